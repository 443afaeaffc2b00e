package broker

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

func started(ready <-chan struct{}) bool {
	select {
	case <-ready:
		return true
	default:
		return ready == nil
	}
}

// fill begins items until one has to wait, and returns how many bytes did not.
func (t *inflightQuota) fill(all *nodeInflight, cost int64) (bytes int64, waiting <-chan struct{}) {
	for {
		if ready := t.acquire(all, cost); ready != nil {
			return bytes, ready
		}
		bytes += cost
	}
}

func TestShareFollowsContention(t *testing.T) {
	const item = 16 << 10
	var all nodeInflight
	var gateway, idle, rival inflightQuota
	if !started(idle.acquire(&all, item)) {
		t.Fatal("the first item waits")
	}
	got, waiting := gateway.fill(&all, item)
	if got != maxInflightBytes-item {
		t.Errorf("beside a nearly idle user, a gateway has %d bytes in flight, want all that is left: %d", got, maxInflightBytes-item)
	}
	idle.release(&all, item)
	if !started(idle.acquire(&all, 4*maxInflightBytes)) {
		t.Error("a user with nothing in flight waits behind a full window")
	}
	idle.release(&all, 4*maxInflightBytes)
	if got, _ := rival.fill(&all, item); got != maxInflightBytes/2 {
		t.Errorf("a second busy user has %d bytes in flight, want half: %d", got, maxInflightBytes/2)
	}
	for !started(waiting) {
		gateway.release(&all, item)
	}
	if gateway.bytes > maxInflightBytes/2 || gateway.bytes < maxInflightBytes*3/8 {
		t.Errorf("the gateway goes on with %d bytes in flight, want a little under half", gateway.bytes)
	}
}

// Whatever users do, everybody gets a turn, the clients of one user in order, and the counts
// return to zero.
func TestSharesAtRandom(t *testing.T) {
	type item struct {
		user  int
		cost  int64
		ready <-chan struct{}
	}
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		var all nodeInflight
		var users [5]inflightQuota
		var items []item
		endOne := func() {
			i := slices.IndexFunc(items, func(it item) bool { return started(it.ready) })
			if i < 0 {
				t.Fatalf("seed %d: %d items wait and none is in flight", seed, len(items))
			}
			if slices.ContainsFunc(items[:i], func(it item) bool { return it.user == items[i].user }) {
				t.Fatalf("seed %d: an item overtook one of the same user", seed)
			}
			users[items[i].user].release(&all, items[i].cost)
			items = slices.Delete(items, i, i+1)
		}
		const largest = 1 << 20
		for range 500 {
			if len(items) > 0 && random.IntN(5) < 2 {
				endOne()
				continue
			}
			it := item{user: random.IntN(len(users)), cost: 1 + random.Int64N(largest>>random.IntN(10))}
			it.ready = users[it.user].acquire(&all, it.cost)
			items = append(items, it)
			if n := all.bytes.Load(); n > 3*maxInflightBytes+int64(len(users))*largest {
				t.Fatalf("seed %d: %d bytes are in flight", seed, n)
			}
		}
		for len(items) > 0 {
			endOne()
		}
		if all.bytes.Load() != 0 || all.users.Load() != 0 {
			t.Fatalf("seed %d: %d bytes of %d users are left", seed, all.bytes.Load(), all.users.Load())
		}
	}
}

// Large messages of one client are all acknowledged, in order, however many are sent.
func TestLargeMessagesTakeTurns(t *testing.T) { onVirtualTime(t, testLargeMessagesTakeTurns) }
func testLargeMessagesTakeTurns(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	s := connect(t, n, 5, "s").subscribe(sub("t", 1))
	p := connect(t, n, 5, "p")
	large := strings.Repeat("x", 600_000)
	go func() {
		for id := uint16(1); id <= 10; id++ {
			p.write(p.frame("t", large, codec.PublishOptions{QoS: 1, PacketID: id}))
		}
	}()
	for id := uint16(1); id <= 10; id++ {
		if a := p.expect(packets.Puback); a.PacketID != id || a.ReasonCode != 0 {
			t.Fatalf("PUBACK %d, 0x%02X; want %d", a.PacketID, a.ReasonCode, id)
		}
	}
	for range 10 {
		s.wantMessages("t", large)
	}
	until(t, func() bool { return n.broker.inflight.bytes.Load() == 0 }, "a turn does not end")
}

// Messages for which thousands of filters are to be looked through take turns like large
// ones: others are served meanwhile.
func TestManyStepsTakeTurns(t *testing.T) { onVirtualTime(t, testManyStepsTakeTurns) }
func testManyStepsTakeTurns(t *testing.T) {
	const levels = 12
	n := newCluster(t, 1, Config{}).nodes[0]
	var subs []packets.Subscription
	for i := range 1 << levels {
		filter := "wild"
		for bit := range levels {
			filter += []string{"/+", "/a"}[i>>bit&1]
		}
		if subs = append(subs, sub(filter+"/end", 0)); len(subs) == 512 {
			connect(t, n, 5, fmt.Sprint("s", i)).subscribe(subs...)
			subs = nil
		}
	}
	var publishers []*peer
	for k := range 8 {
		publishers = append(publishers, connect(t, n, 5, fmt.Sprint("p", k)))
	}
	other, committed := connect(t, n, 5, "other"), 0
	n.hold(isPublish)
	defer n.releaseHeld()
	for k, p := range publishers {
		for i := range 1000 { // another topic each time, which nobody has looked for yet
			topic := fmt.Sprint("wild", strings.Repeat("/a", levels), "/", k, "-", i)
			p.write(p.frame(topic, "", codec.PublishOptions{QoS: 1, PacketID: uint16(i + 1)}))
		}
	}
	for id := uint16(1); id <= 5; id++ {
		other.write(other.frame("t", "", codec.PublishOptions{QoS: 1, PacketID: id}))
		for synctest.Wait(); len(other.in) == 0 && n.holding() > 0; n.commitHeld() {
			committed += n.holding()
		}
		other.expect(packets.Puback)
	}
	if committed > 500 { // without turns it is all 8,000
		t.Errorf("five messages of another client waited for %d others", committed)
	}
}

// A client that sends as fast as it can has the whole window in flight and no more. Another
// user's message does not wait for a turn.
func TestFastSenderLeavesWay(t *testing.T) { onVirtualTime(t, testFastSenderLeavesWay) }
func testFastSenderLeavesWay(t *testing.T) {
	n := newCluster(t, 1, Config{ReceiveMaximum: 1000}).nodes[0]
	calm := connect(t, n, 5, "calm", withUser("calm", ""))
	fast := connect(t, n, 5, "fast", withUser("fast", ""))
	n.hold(func(it *logpb.Item) bool { return it.GetPublish().GetClient() == "fast" })
	const messages, size = 900, 16 << 10
	go func() {
		for id := range uint16(messages) {
			fast.write(fast.frame("t", strings.Repeat("x", size), codec.PublishOptions{QoS: 1, PacketID: id + 1}))
		}
	}()
	waits := func(c *client) bool {
		return c.id == "fast" && c.readerBlocked.Load() && n.broker.inflight.bytes.Load() >= maxInflightBytes
	}
	until(t, func() bool { return slices.ContainsFunc(n.broker.connectedClients(), waits) }, "the reader goes on")
	calm.publish("t", "", 1, false)
	under := n.holding()
	if most := maxInflightBytes / size; under < most*9/10 || under > most {
		t.Errorf("%d messages are in flight, want about %d", under, most)
	}
	n.releaseHeld()
	for id := range uint16(messages) {
		if a := fast.expect(packets.Puback); a.PacketID != id+1 {
			t.Fatalf("PUBACK %d, want %d", a.PacketID, id+1)
		}
	}
}
