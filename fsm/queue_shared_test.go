package fsm

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

const jobs = "$share/g/job/#"

// crew is a shared subscription and who publishes to it.
type crew struct {
	*tape
	publisher uint64
	epochs    map[string]uint64
	sent      int
}

// newCrew has persistent members, in the order in which they subscribed, all connected
// to node a. The cluster is at the last level without windows.
func newCrew(t testing.TB, qos uint32, members ...string) *crew {
	c := &crew{tape: newTape(t), epochs: map[string]uint64{}}
	c.level = levelV040 - 1
	c.up("b")
	c.begin(qos, members...)
	return c
}

func (c *crew) begin(qos uint32, members ...string) {
	_, c.publisher = c.connect("b", &logpb.Claim{Client: "pub", Expiry: session.Never})
	for _, m := range members {
		c.comes(m)
		c.subscribe("a", m, c.epochs[m], qos, jobs)
	}
}

func (c *crew) comes(member string) Result {
	res, e := c.connect("a", &logpb.Claim{Client: member, Expiry: session.Never})
	c.epochs[member] = e
	return res
}

func (c *crew) goes(members ...string) {
	for _, m := range members {
		c.leave("a", m, c.epochs[m])
	}
}

// send publishes and returns the payloads, which are numbers in their order.
func (c *crew) send(n int, qos uint32) (payloads []string) {
	for range n {
		payloads = append(payloads, fmt.Sprint(c.sent))
		c.publish("b", "pub", c.publisher, "job/1", fmt.Sprint(c.sent), qos)
		c.sent++
	}
	return payloads
}

func (c *crew) has(member string, want ...string) {
	c.t.Helper()
	equal(c.t, member+" is owed", c.queue(member, 0), want)
}

// Whoever comes back first gets what came while all were away, in its order; the
// others get nothing of it.
func TestWhoeverComesFirstGetsWhatWaits(t *testing.T) {
	for _, first := range []string{"m1", "m2", "m3"} {
		t.Run(first, func(t *testing.T) {
			c := newCrew(t, 1, "m1", "m2", "m3")
			c.goes("m1", "m2", "m3")
			sent := c.send(10, 1)
			c.comes(first)
			c.has(first, sent...)
			for _, m := range []string{"m1", "m2", "m3"} {
				if m != first {
					c.comes(m)
					c.has(m)
				}
			}
			c.has(first, sent...)
		})
	}
}

// publishes is an entry with many messages of the group.
func (c *crew) publishes(n int, qos uint32) *logpb.Entry {
	items := make([]*logpb.Item, n)
	for i := range items {
		items[i] = &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
			Client: "pub", Epoch: c.publisher, Topic: "job/1", Payload: fmt.Append(make([]byte, 0, 200), c.sent), Qos: qos, PacketId: uint32(c.sent%60_000) + 1,
		}}}
		c.sent++
	}
	return c.pack("b", items...)
}

// A long queue is handed on in parts, none of which holds the log up, in its order, and
// what is published meanwhile comes behind it.
func TestLongQueueIsHandedOnInParts(t *testing.T) {
	c := newCrew(t, 1, "m1", "m2")
	c.goes("m1", "m2")
	for range 15 {
		c.apply(c.publishes(100, 1))
	}
	c.store.gc = newCollector(c.store) // It never runs, and so lists every message that is queued.
	posted := func() int { return len(c.store.gc.pending.posted) }
	before := posted()
	c.comes("m2")
	for parts := 1; ; parts++ {
		now := posted()
		if now-before > maxReassignMessages+1 {
			t.Fatalf("one entry handed %d messages on", now-before)
		}
		if due, ok := c.store.Due(); !ok || due > c.stamp {
			if parts < 3 {
				t.Errorf("all was handed on in %d parts", parts)
			}
			break
		}
		before = now
		c.send(1, 1)
	}
	want := make([]string, c.sent)
	for i := range want {
		want[i] = fmt.Sprint(i)
	}
	v := c.store.View()
	defer v.Close()
	q, err := v.Queue(nil, "m2", 0, c.sent+1)
	require.NoError(t, err)
	got := []string{}
	for _, m := range q {
		got = append(got, string(m.Message.Payload))
	}
	equal(t, "m2 is owed", got, want)
	c.send(1, 1)
	if c.store.state.groups[jobs].mainPlaceholder() != nil {
		t.Error("a keeper is left, and nothing waits for the group")
	}
}

// Nodes come to the same state however the log is cut into batches while messages are
// handed on, and where a node starts in the middle of it.
func TestHandingOnIsTheSameOnAllNodes(t *testing.T) {
	c := newCrew(t, 2, "m1", "m2", "m3", "m4")
	c.send(40, 2)
	var begun session.Pos // the last of m4
	for _, m := range []string{"m1", "m2", "m3", "m4"} {
		v := c.store.View()
		q, err := v.Queue(nil, m, 0, 2)
		require.NoError(t, err)
		v.Close()
		for i, w := range q {
			c.admin("a", &logpb.Item{Kind: &logpb.Item_Outbound{Outbound: &logpb.Outbound{
				Client: m, Epoch: c.epochs[m], Marks: []*logpb.Out{{Pos: uint64(w.Pos), PacketId: uint32(i + 1), State: 1}},
			}}})
			begun = w.Pos
		}
	}
	c.goes("m1", "m2", "m3", "m4")
	for range 15 {
		c.apply(c.publishes(100, 1))
	}
	from := len(c.logs)
	tick := func() { c.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}}) }
	c.comes("m1")
	tick()
	c.apply(c.publishes(100, 2))
	c.comes("m2")
	tick()
	c.goes("m1") // with hundreds
	tick()
	c.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "m1"}}})
	c.goes("m2")
	c.comes("m3")
	for due, ok := c.store.Due(); ok && due <= c.stamp; due, ok = c.store.Due() {
		tick()
	}
	c.comes("m4")
	c.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "m4", Epoch: c.epochs["m4"], Cursor: uint64(begun)}}})
	c.trim(&logpb.Trim{Reason: TrimAge, All: uint64(session.At(c.index, 0))})
	want := dump(t, c.store)
	whole := c.open(vfs.NewMem())
	whole.ApplyBatch(c.logs)
	same(t, "in one batch", want, dump(t, whole))
	for cut := from; cut < len(c.logs); cut++ {
		fs := vfs.NewMem()
		half := c.open(fs)
		half.ApplyBatch(c.logs[:cut])
		require.NoError(t, half.Close())
		again := c.open(fs)
		again.ApplyBatch(c.logs[cut:])
		same(t, fmt.Sprintf("started after entry %d of %d", cut, len(c.logs)), want, dump(t, again))
		require.NoError(t, again.Close())
	}
}

// BenchmarkComeBack is how long the apply lock is held by the claim of the first member of
// a group for which 100,000 messages wait, and by the longest of the entries that follow
// until it has them all.
func BenchmarkComeBack(b *testing.B) {
	const waiting = 100_000
	// The timer includes the preparation. Otherwise there would be thousands of iterations, and each keeps its store.
	for b.Loop() {
		c := newCrew(b, 1, "m1", "m2")
		c.goes("m1", "m2")
		var items []*logpb.Item
		for range 100 {
			items = append(items, &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
				Client: "pub", Epoch: c.publisher, Topic: "job/1", Payload: make([]byte, 200), Qos: 1,
			}}})
		}
		for range waiting / 100 {
			c.apply(c.pack("b", items...))
		}
		entries, longest, total := 0, time.Duration(0), time.Duration(0)
		claim := c.entry(c.pack("a", &logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: "m2", Expiry: session.Never}}}))
		claimed := time.Now()
		c.store.Apply(claim)
		b.ReportMetric(float64(time.Since(claimed).Nanoseconds()), "ns/op")
		for {
			if due, ok := c.store.Due(); !ok || due > c.stamp {
				break
			}
			tick := c.entry(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
			begun := time.Now()
			c.store.Apply(tick)
			took := time.Since(begun)
			entries, longest, total = entries+1, max(longest, took), total+took
		}
		if n, _, err := c.store.Waiting("m2", waiting+1); err != nil || n != waiting {
			b.Fatalf("m2 has %d of %d messages: %v", n, waiting, err)
		}
		b.ReportMetric(float64(entries), "entries")
		b.ReportMetric(float64(longest.Microseconds())/1000, "ms/longest")
		b.ReportMetric(float64(total.Microseconds())/1000, "ms/all")
	}
}
