package broker

import (
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// retainedOf returns what a new client is given for a topic.
func retainedOf(t *testing.T, n *node, topic string) string {
	t.Helper()
	r := connect(t, n, 5, "reader")
	defer r.disconnect()
	r.subscribe(sub(topic, 0))
	return string(r.message().Payload)
}

// TestDeviceStaysOnline: the common pattern of a device, with a retained will that says
// "offline" and "online" after each CONNACK, while it takes over from itself: what it said
// last is what stays.
func TestDeviceStaysOnline(t *testing.T) { onVirtualTime(t, testDeviceStaysOnline) }
func testDeviceStaysOnline(t *testing.T) {
	c := newCluster(t, 2, Config{})
	for i := range 60 {
		topic := fmt.Sprint("state/", i)
		for try := range 3 {
			p := connect(t, c.nodes[(i+try)%(1+i%2)], 4, fmt.Sprint("d", i), withWill(topic, "offline", 1, true))
			p.write(p.frame(topic, "online", codec.PublishOptions{Retain: true}))
		}
		c.settle()
	}
	for i := range 60 {
		if got := retainedOf(t, c.nodes[i%2], fmt.Sprint("state/", i)); got != "online" {
			t.Errorf("device %d is connected and retained as %q", i, got)
		}
	}
}

// TestRetainedBeforeReconnect: what a client published before it left is there before
// it is back, on whatever node, also at QoS 0.
func TestRetainedBeforeReconnect(t *testing.T) { onVirtualTime(t, testRetainedBeforeReconnect) }
func testRetainedBeforeReconnect(t *testing.T) {
	c := newCluster(t, 2, Config{})
	for _, version := range []byte{4, 5} {
		for i := range 100 {
			topic := fmt.Sprintf("v%d/%d", version, i)
			p := connect(t, c.nodes[0], version, "d")
			p.write(p.frame(topic, "old", codec.PublishOptions{Retain: true}))
			p.write(append(p.frame(topic, "new", codec.PublishOptions{Retain: true}), 0xe0, 0))
			connect(t, c.nodes[i%2], version, "d").disconnect()
		}
		for i := range 100 {
			if got := retainedOf(t, c.nodes[1], fmt.Sprintf("v%d/%d", version, i)); got != "new" {
				t.Errorf("version %d, topic %d: %q is retained", version, i, got)
			}
		}
	}
}

// slowWeb is a WebSocket whose reader takes its time with what it has read already.
type slowWeb struct {
	net.Conn
	ahead []byte
	waits atomic.Bool
}

func (w *slowWeb) NetConn() net.Conn { return w.Conn }
func (w *slowWeb) Hasten()           {}
func (w *slowWeb) Waits() bool       { return w.waits.Load() }

func (w *slowWeb) Read(p []byte) (int, error) {
	if len(w.ahead) == 0 {
		w.ahead = make([]byte, 4096)
		w.waits.Store(true)
		n, err := w.Conn.Read(w.ahead)
		w.waits.Store(false)
		if w.ahead = w.ahead[:n]; err != nil {
			return 0, err
		}
	}
	time.Sleep(5 * time.Millisecond)
	n := copy(p[:min(len(p), 10)], w.ahead)
	w.ahead = w.ahead[n:]
	return n, nil
}

// TestWebSocketYields: what a client sent over a WebSocket counts, if the client is back
// before its former connection has read all of it.
func TestWebSocketYields(t *testing.T) { onVirtualTime(t, testWebSocketYields) }
func testWebSocketYields(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	for _, leaves := range []bool{false, true} {
		n.wrap.Store(new(func(c net.Conn) net.Conn { return &slowWeb{Conn: c} }))
		p := connect(t, n, 4, "d")
		var all []byte
		for i := range 10 {
			all = append(all, p.frame(fmt.Sprintf("%t/%d", leaves, i), "new", codec.PublishOptions{Retain: true})...)
		}
		if p.write(all); leaves {
			p.conn.Close()
		}
		n.wrap.Store(nil)
		connect(t, n, 4, "d").disconnect()
		r := connect(t, n, 5, "reader").subscribe(sub(fmt.Sprintf("%t/#", leaves), 0))
		for range 10 {
			r.message()
		}
		r.disconnect()
	}
}

// TestPacketsTakeEffectInOrder: what a client publishes before it subscribes is no live
// message for it, and what it publishes before it unsubscribes is.
func TestPacketsTakeEffectInOrder(t *testing.T) {
	for qos := range byte(3) {
		for _, retain := range []bool{false, true} {
			runOnVirtualTime(t, fmt.Sprintf("QoS %d, retain %t", qos, retain), func(t *testing.T) {
				p := connect(t, newCluster(t, 1, Config{}).nodes[0], 4, "p")
				p.write(append(p.frame("a", "x", codec.PublishOptions{QoS: qos, Retain: retain, PacketID: 9}), 0x82, 6, 0, 1, 0, 1, 'a', 0))
				p.skipTo(packets.Suback)
				if retain {
					if m := p.message(); !m.FixedHeader.Retain {
						t.Error("its own earlier message came as a live one")
					}
				}
				p.write(append(p.frame("a", "y", codec.PublishOptions{QoS: qos, PacketID: 10}), 0xa2, 5, 0, 2, 0, 1, 'a'))
				p.skipTo(packets.Unsuback)
				p.wantMessages("a", "y")
			})
		}
	}
}

// TestHoldsUntilReleased: what a connection had sent is in its release only, so nobody may
// take the session for one that was left behind before the log has that.
func TestHoldsUntilReleased(t *testing.T) { onVirtualTime(t, testHoldsUntilReleased) }
func testHoldsUntilReleased(t *testing.T) {
	c := newCluster(t, 1, Config{ProgressInterval: time.Millisecond})
	n := c.nodes[0]
	p := connect(t, n, 5, "d", persistent)
	epoch := n.store.Holder("d").Epoch
	n.unleased.Store(true)
	p.conn.Close()
	until(t, func() bool { return n.broker.Stats().Connected == 0 }, "a client is still connected")
	if !n.broker.HasConnection("d", epoch) {
		t.Error("the end of the connection is not in the log, and the broker knows nothing of it")
	}
	n.unleased.Store(false)
	n.broker.SetServing(true)
	until(t, func() bool { return n.store.Holder("d").Node == "" }, "the node still holds the session")
	c.settle()
	if n.broker.HasConnection("d", epoch) {
		t.Error("the end of the connection is in the log, and the broker still waits for it")
	}
}

// TestEndIsToldWithoutTheLog: a client that leaves in order while its node gets nothing
// into the log, and is back elsewhere, has left in order: its will does not fire.
// That holds as well where the link between the nodes breaks under the question.
func TestEndIsToldWithoutTheLog(t *testing.T) { onVirtualTime(t, testEndIsToldWithoutTheLog) }
func testEndIsToldWithoutTheLog(t *testing.T) {
	for _, breaks := range []bool{false, true} {
		c := newCluster(t, 2, Config{})
		watch := connect(t, c.nodes[1], 5, "watch").subscribe(sub("w", 1))
		d := connect(t, c.nodes[0], 5, "d", withWill("w", "gone", 1, false))
		c.nodes[0].hold(func(*logpb.Item) bool { return true })
		if c.losesAnswer.Store(breaks); !breaks {
			d.write(d.frame("a", "x", codec.PublishOptions{QoS: 1, PacketID: 1}))
		}
		d.write([]byte{0xe0, 0})
		connect(t, c.nodes[1], 5, "d")
		c.nodes[0].releaseHeld()
		watch.quiet()
	}
}

// TestDelayedClaimStillAsks: a claim that waited for the log, as in an election, and only then
// learns of the former connection still asks how it ended. No will fires after its DISCONNECT.
func TestDelayedClaimStillAsks(t *testing.T) { onVirtualTime(t, testDelayedClaimStillAsks) }
func testDelayedClaimStillAsks(t *testing.T) {
	c := newCluster(t, 2, Config{})
	watch := connect(t, c.nodes[0], 5, "watch").subscribe(sub("w", 1))
	hangs := make(chan struct{}, 1)
	c.nodes[1].hold(func(*logpb.Item) bool { hangs <- struct{}{}; return true })
	next := connectRaw(t, c.nodes[1], 5, "d")
	<-hangs
	former := connect(t, c.nodes[0], 5, "d", withWill("w", "gone", 1, false))
	c.nodes[0].hold(func(*logpb.Item) bool { return true })
	former.write([]byte{0xe0, 0})
	time.Sleep(takeoverTimeout + time.Millisecond)
	c.nodes[1].releaseHeld()
	next.expect(packets.Connack)
	c.nodes[0].releaseHeld()
	watch.quiet()
}

// TestStatesKeepTheirOrder: retained messages of QoS 0 and 1 that a node applies in one go reach
// a subscriber as the log has them, also while it is still being sent older ones.
func TestStatesKeepTheirOrder(t *testing.T) { onVirtualTime(t, testStatesKeepTheirOrder) }
func testStatesKeepTheirOrder(t *testing.T) {
	for _, older := range []int{0, 5} {
		n := newCluster(t, 1, Config{RetainedRate: minScansPerSecond}).nodes[0] // one at a time
		d, watch := keepTopics(t, n, 0, older), connect(t, n, 5, "watch")
		watch.subscribe(sub("r/#", 1))
		var all []byte
		for i := older; i < 20; i++ {
			all = append(all, d.frame("r/state", fmt.Sprint(i), codec.PublishOptions{Retain: true, QoS: byte(i % 2), PacketID: uint16(i)})...)
		}
		d.write(all)
		for i := range 20 {
			if got := string(watch.message().Payload); got != fmt.Sprint(i) {
				t.Fatalf("after %d older ones state %s came in the place of %d", older, got, i)
			}
		}
	}
}

// TestLateClaimGivesWay: a CONNECT that hung in a node does not take the session from the
// connection that its client has made since.
func TestLateClaimGivesWay(t *testing.T) { onVirtualTime(t, testLateClaimGivesWay) }
func testLateClaimGivesWay(t *testing.T) {
	c := newCluster(t, 2, Config{})
	hangs := make(chan struct{}, 1)
	c.nodes[0].hold(func(*logpb.Item) bool { hangs <- struct{}{}; return true })
	late := connectRaw(t, c.nodes[0], 5, "d")
	<-hangs
	since := connect(t, c.nodes[1], 5, "d")
	time.Sleep(staleClaimTimeout + time.Millisecond) // which makes it late
	c.nodes[0].releaseHeld()
	late.closed(0)
	since.quiet()
}

// A connection with a publish in flight submits its own disconnect record, ahead of the claim that has ended it.
func TestEMQXReasonOfABusyTakeover(t *testing.T) {
	for reason, options := range map[string][]option{"discarded": nil, "takenover": {persistent}} {
		runOnVirtualTime(t, reason, func(t *testing.T) {
			c := newCluster(t, 2, Config{})
			c.putSetting("compatibility.emqx", "on")
			c.commit(&logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{
				Subject: auth.Everyone, Rules: []*logpb.Rule{{Allow: true, Action: 3, Filter: "#"}, {Allow: true, Action: 3, Filter: "$SYS/#"}},
			}}})
			watcher := connect(t, c.nodes[0], 5, "watcher").subscribe(sub("$SYS/brokers/+/clients/d/disconnected", 0))
			old := connect(t, c.nodes[0], 5, "d", persistent)
			resume := make(chan struct{})
			c.submit(submitted{done: func(fsm.Result) { <-resume }}) // The log waits here.
			old.write(old.frame("t", "x", codec.PublishOptions{QoS: 1, Retain: true, PacketID: 1}))
			c.settle()
			time.AfterFunc(takeoverFlushTimeout/2, func() { close(resume) })
			connect(t, c.nodes[1], 5, "d", options...)
			if event := string(watcher.message().Payload); !strings.Contains(event, `"reason":"`+reason+`"`) {
				t.Errorf("got %s", event)
			}
		})
	}
}
