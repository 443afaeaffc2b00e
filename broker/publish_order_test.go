package broker

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

func isPublish(it *logpb.Item) bool { return it.GetPublish() != nil }

// slowMesh delays what the mesh brings to n until a node flushes it.
func (c *cluster) slowMesh(n *node) {
	flush := func() {
		c.releaseForwards()
		c.delayedNode.Store(n)
	}
	c.flush.Store(&flush)
	c.delayedNode.Store(n)
}

func TestOrderOfOneClient(t *testing.T) {
	subscribers := map[string][]option{
		"clean": nil, "persistent": {persistent},
		"small window": {receiveMaximum(2)}, "persistent with a small window": {persistent, receiveMaximum(2)},
	}
	for name, opts := range subscribers {
		runOnVirtualTime(t, name, func(t *testing.T) {
			c := newCluster(t, 2, Config{})
			subs := []*peer{connect(t, c.nodes[0], 5, "near", opts...), connect(t, c.nodes[1], 5, "far", opts...)}
			for _, s := range subs {
				s.subscribe(sub("t", 2))
			}
			c.slowMesh(c.nodes[1])
			for seed := range uint64(30) {
				random := rand.New(rand.NewPCG(seed, 0))
				p := connect(t, c.nodes[0], 5, fmt.Sprint("p", seed), withWill("t", "will", byte(random.IntN(3)), false))
				var want []string
				for i := range uint16(12) {
					o := codec.PublishOptions{QoS: byte(max(random.IntN(5)-2, 0)), Retain: random.IntN(5) == 0, PacketID: i + 1}
					want = append(want, fmt.Sprint(seed, "-", i))
					p.write(p.frame("t", want[i], o))
					if random.IntN(3) == 0 { // so that the next one may find the log idle
						p.ping()
						c.settle()
					}
				}
				p.send(&packets.Packet{FixedHeader: packets.FixedHeader{Type: packets.Disconnect}, ReasonCode: 0x04})
				for _, s := range subs {
					s.wantMessages("t", append(want, "will")...)
				}
			}
		})
	}
}

// A subscriber whose messages are still being read from the log gets a QoS 0 message in its place.
func TestOrderWhileBehind(t *testing.T) { onVirtualTime(t, testOrderWhileBehind) }
func testOrderWhileBehind(t *testing.T) {
	n := newCluster(t, 1, Config{MaxQueuedMessages: 2}).nodes[0]
	s := connect(t, n, 5, "s", persistent, receiveMaximum(1)).subscribe(sub("t", 1))
	p := connect(t, n, 5, "p")
	var want []string
	for i := range 12 {
		qos := byte(1)
		if i == 7 {
			qos = 0
		}
		want = append(want, fmt.Sprint(qos, ":", i))
		p.publish("t", fmt.Sprint(i), qos, false)
	}
	s.wantQoS(want...)
}

// A subscriber reads its queue while the events of a batch are still being handled.
func TestQueueDoesNotOvertakeQoS0OfItsBatch(t *testing.T) {
	onVirtualTime(t, testQueueDoesNotOvertakeQoS0OfItsBatch)
}
func testQueueDoesNotOvertakeQoS0OfItsBatch(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s := connect(t, n, 5, "s", persistent).subscribe(sub("t", 1))
	p := connect(t, n, 5, "p")
	n.beforeEvent.Store(new(func(ev fsm.Event) {
		if ev.Kind != fsm.EventMessage {
			return
		}
		n.broker.findClient("s").markBehind(ev.Pos - 2)
		time.Sleep(100 * time.Millisecond) // time for the writer to go wrong
		earlier := &session.Message{Topic: "t", Payload: []byte("first"), Publisher: "p"}
		n.broker.Apply(fsm.Event{Kind: fsm.EventMessage, Pos: ev.Pos - 1, Message: earlier, Aside: new(any)})
	}))
	p.publish("t", "second", 1, false)
	s.wantQoS("0:first", "1:second")
}

func TestQoS0PassesWhatIsNotAcknowledged(t *testing.T) {
	onVirtualTime(t, testQoS0PassesWhatIsNotAcknowledged)
}
func testQoS0PassesWhatIsNotAcknowledged(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s := connect(t, n, 5, "s", receiveMaximum(1)).subscribe(sub("t", 1))
	p := connect(t, n, 5, "p")
	p.publish("t", "unacknowledged", 1, false)
	p.publish("t", "blocked", 1, false)
	p.publish("t", "live", 0, false)
	first := s.expect(packets.Publish)
	s.wantQoS("0:live")
	s.ack(codec.TypePuback, first.PacketID, 0)
	s.wantQoS("1:blocked")
}

// The log does not move. Only the client that has a message in it waits.
func TestPlainQoS0NeedsNoLog(t *testing.T) { onVirtualTime(t, testPlainQoS0NeedsNoLog) }
func testPlainQoS0NeedsNoLog(t *testing.T) {
	c := newCluster(t, 2, Config{})
	s := connect(t, c.nodes[1], 5, "s").subscribe(sub("t", 1))
	mixed, plain := connect(t, c.nodes[0], 5, "mixed"), connect(t, c.nodes[0], 5, "plain")
	c.nodes[0].hold(isPublish)
	mixed.write(mixed.frame("t", "config", codec.PublishOptions{QoS: 1, PacketID: 1}))
	mixed.publish("t", "state", 0, false)
	mixed.quiet()
	plain.publish("t", "reading", 0, false)
	s.wantQoS("0:reading")
	c.nodes[0].releaseHeld()
	s.wantQoS("1:config", "0:state")
	c.settle()
	c.nodes[0].hold(isPublish)
	mixed.publish("t", "later", 0, false)
	s.wantQoS("0:later")
}

// A stream of QoS 0 that has followed another message into the log leaves it again.
func TestQoS0StopsFollowing(t *testing.T) { onVirtualTime(t, testQoS0StopsFollowing) }
func testQoS0StopsFollowing(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s := connect(t, n, 5, "s").subscribe(sub("t", 1))
	p := connect(t, n, 5, "p")
	n.hold(isPublish)
	p.publish("t", "retained", 0, true)
	p.quiet()
	time.Sleep(followLogTimeout)
	began := n.broker.tick.Load()
	until(t, func() bool { return n.broker.tick.Load() > began }, "the clock stands still")
	p.publish("t", "plain", 0, false)
	until(t, n.broker.findClient("p").readerBlocked.Load, "the reader does not wait")
	n.releaseHeld()
	s.wantQoS("0:retained", "0:plain")
	if got := n.broker.n.logged.Load(); got != 1 {
		t.Errorf("%d messages went through the log, want 1", got)
	}
}

// The last message of a connection that the broker closes does not pass one that is still in flight.
func TestQoS0FollowsWhileClosing(t *testing.T) { onVirtualTime(t, testQoS0FollowsWhileClosing) }
func testQoS0FollowsWhileClosing(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s := connect(t, n, 5, "s").subscribe(sub("t", 1))
	p := connect(t, n, 5, "p")
	n.hold(func(it *logpb.Item) bool { return isPublish(it) || it.GetRelease() != nil })
	p.publish("t", "retained", 0, true)
	time.Sleep(3 * followLogTimeout) // until the broker's coarse clock has passed it too
	p.publish("t", "plain", 0, false)
	publisher := n.broker.findClient("p")
	until(t, publisher.readerBlocked.Load, "the reader does not wait")
	publisher.disconnect(n.broker.withWillGrace(fsm.ReasonNodeUnavailable))
	synctest.Wait()
	n.releaseHeld()
	s.wantQoS("0:retained", "0:plain")
}

// While a peer is late, the QoS 0 messages of a client that mixes take the log, and no others do.
func TestMixedClientAvoidsALatePeer(t *testing.T) { onVirtualTime(t, testMixedClientAvoidsALatePeer) }
func testMixedClientAvoidsALatePeer(t *testing.T) {
	c := newCluster(t, 2, Config{})
	s := connect(t, c.nodes[1], 5, "s").subscribe(sub("t", 1))
	p, plain := connect(t, c.nodes[0], 5, "p"), connect(t, c.nodes[0], 5, "plain")
	c.delayedNode.Store(c.nodes[1])
	c.nodes[0].hasLatePeer.Store(true)
	plain.publish("t", "plain", 0, false)
	plain.quiet()
	p.publish("t", "first", 1, false)
	c.settle()
	p.publish("t", "data", 0, false)
	p.publish("t", "last", 1, false)
	s.wantQoS("1:first", "0:data", "1:last")
	c.releaseForwards()
	s.wantQoS("0:plain")
}

func TestQoS0TakesADetour(t *testing.T) { onVirtualTime(t, testQoS0TakesADetour) }
func testQoS0TakesADetour(t *testing.T) {
	c := newCluster(t, 2, Config{})
	s, p := connect(t, c.nodes[1], 5, "s").subscribe(sub("t", 1)), connect(t, c.nodes[0], 5, "p")
	c.delayedNode.Store(c.nodes[1])
	c.nodes[0].detour.Store(^uint64(0))
	p.publish("unwanted", "x", 0, false)
	p.publish("t", "data", 0, false)
	s.wantQoS("0:data")
	if logged, forwarded := c.nodes[0].broker.n.logged.Load(), c.releaseForwards(); logged != 1 || forwarded != 0 {
		t.Errorf("%d messages went through the log and %d were forwarded, want 1 and 0", logged, forwarded)
	}
	c.nodes[0].probeSucceeds.Store(true)
	p.publish("t", "direct", 0, false)
	if s.wantQoS("0:direct"); c.nodes[0].broker.n.logged.Load() != 1 {
		t.Error("a message goes through the log although the link has proved to work")
	}
}

// A peer that was too slow to wait for drops what the log has overtaken, and nothing else.
func TestOvertakenQoS0IsDropped(t *testing.T) { onVirtualTime(t, testOvertakenQoS0IsDropped) }
func testOvertakenQoS0IsDropped(t *testing.T) {
	c := newCluster(t, 2, Config{})
	s := connect(t, c.nodes[1], 5, "s").subscribe(sub("t", 1))
	p, other := connect(t, c.nodes[0], 5, "p"), connect(t, c.nodes[0], 5, "other")
	c.delayedNode.Store(c.nodes[1])
	other.publish("t", "other", 0, false)
	other.quiet()
	p.publish("t", "stale", 0, false)
	p.publish("t", "newest", 1, false)
	c.settle()
	p.publish("t", "later", 0, false)
	if synctest.Wait(); c.releaseForwards() != 3 {
		t.Fatal("the messages are not forwarded")
	}
	s.wantQoS("1:newest")
	got := map[string]bool{string(s.message().Payload): true, string(s.message().Payload): true}
	if !got["other"] || !got["later"] {
		t.Errorf("got %v, want other and later", got)
	}
	s.quiet()
	if n := counterValue(t, c.nodes[1].broker.m.dropsBy[dropOvertaken]); n != 1 {
		t.Errorf("%v drops are counted, want 1", n)
	}
	until(t, func() bool { return strings.Contains(c.nodes[1].problemLog.String(), "overtaken") }, "the loss is not reported")
}
