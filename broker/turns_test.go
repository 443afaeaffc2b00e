package broker

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/broker/codec"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// Of the large items of a user no more than a few are under way, and one of any size is.
func TestTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := newTurns()
		var in atomic.Int32
		for _, bytes := range []int{largeUnder / 2, largeUnder / 2, largeUnder / 4, 4 * largeUnder} {
			go func() {
				turns.begin(bytes)
				in.Add(1)
			}()
			synctest.Wait()
		}
		for i, step := range []struct{ back, want int }{{0, 2}, {largeUnder / 2, 3}, {largeUnder / 2, 3}, {largeUnder / 4, 4}, {4 * largeUnder, 4}} {
			turns.end(step.back)
			synctest.Wait()
			if got := int(in.Load()); got != step.want {
				t.Errorf("step %d: %d have had their turn, want %d", i, got, step.want)
			}
		}
	})
}

// The pause after a large item follows what it took, but an outage does not go on in it.
func TestPauseAfterATurn(t *testing.T) {
	for took, want := range map[time.Duration]time.Duration{10 * time.Millisecond: 30 * time.Millisecond, 10 * time.Second: 600 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			c := &client{b: new(Broker), account: &account{turns: newTurns()}}
			c.b.shared.Store(1)
			done := c.turn(largeUnder)
			time.Sleep(took) // on its way into the log
			done()
			ended := time.Now()
			c.turn(largeUnder)
			if got := time.Since(ended); got != want {
				t.Errorf("after %v the next turn came in %v, want %v", took, got, want)
			}
		})
	}
}

// Large messages of one client are all acknowledged, in order, however many are sent.
func TestLargeMessagesTakeTurns(t *testing.T) {
	c := newCluster(t, 1, Config{})
	n := c.nodes[0]
	s := connect(t, n, 5, "s")
	s.subscribe(sub("t", 1))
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
	n.broker.accounts.mu.Lock()
	turns := n.broker.accounts.byUser[""].turns
	n.broker.accounts.mu.Unlock()
	until(t, func() bool {
		turns.mu.Lock()
		defer turns.mu.Unlock()
		return turns.bytes == 0
	}, "a turn does not end")
}

// Messages for which thousands of filters are to be looked through take turns like large
// ones: others are served meanwhile.
func TestManyStepsTakeTurns(t *testing.T) {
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
	for k := range 8 {
		p := connect(t, n, 5, fmt.Sprint("p", k))
		go func() {
			for i := range 1000 { // another topic each time, which nobody has looked for yet
				topic := fmt.Sprint("wild", strings.Repeat("/a", levels), "/", k, "-", i)
				p.write(p.frame(topic, "", codec.PublishOptions{QoS: 1, PacketID: uint16(i + 1)}))
			}
		}()
		p.expect(packets.Puback)
	}
	other, start := connect(t, n, 5, "other"), time.Now()
	for id := uint16(1); id <= 5; id++ {
		other.write(other.frame("t", "", codec.PublishOptions{QoS: 1, PacketID: id}))
		other.expect(packets.Puback)
	}
	if took := time.Since(start); took > 3*time.Second { // without turns it is twenty
		t.Errorf("five messages of another client took %v", took)
	}
}

// Who sends as fast as he can has no more under way into the log than his share, while
// others use it too: what they send comes behind that.
func TestFastSenderLeavesWay(t *testing.T) {
	n := newCluster(t, 1, Config{ReceiveMaximum: 1000}).nodes[0]
	connect(t, n, 5, "calm", withUser("calm", "")).publish("t", "", 1, false)
	fast := connect(t, n, 5, "fast", withUser("fast", ""))
	fast.publish("t", "", 1, false)
	n.broker.shared.Store(math.MaxInt64 / 2) // not only for a second
	n.hold(func(it *logpb.Item) bool { return it.GetPublish() != nil })
	const messages, size = 900, 1000
	go func() {
		for id := range uint16(messages) {
			fast.write(fast.frame("t", strings.Repeat("x", size), codec.PublishOptions{QoS: 1, PacketID: id + 1}))
		}
	}()
	waits := func(c *client) bool { return c.id == "fast" && c.busy.Load() }
	until(t, func() bool { return slices.ContainsFunc(n.broker.holders(), waits) }, "the reader goes on")
	n.held.mu.Lock()
	under := len(n.held.kept)
	n.held.mu.Unlock()
	if under == 0 || under > smallUnder/size {
		t.Errorf("%d messages are under way", under)
	}
	n.letGo()
	for id := range uint16(messages) {
		if a := fast.expect(packets.Puback); a.PacketID != id+1 {
			t.Fatalf("PUBACK %d, want %d", a.PacketID, id+1)
		}
	}
}

// A user who is alone at a node is not held back, not even after all its clients had left.
func TestLoneUserSharesWithNobody(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	connect(t, n, 5, "first", withUser("anna", "")).disconnect()
	until(t, func() bool { return n.broker.find("first") == nil }, "the client does not leave")
	connect(t, n, 5, "second", withUser("anna", ""))
	if n.broker.isShared() {
		t.Error("one user counts as two")
	}
	connect(t, n, 5, "third", withUser("bert", ""))
	if n.broker.shared.Load() == 0 {
		t.Error("two users count as one")
	}
}
