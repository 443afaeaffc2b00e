package broker

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// Counts tell rates by level, over the windows that ran, and are bounded.
func TestCounts(t *testing.T) {
	now := time.Unix(1000, 0)
	m := newPublishCounts(func() time.Time { return now })
	m.exact.Store(true)
	count := func(n int, topic string) {
		for range n {
			m.add("p", topic, 100)
		}
	}
	near := func(got, want float64) bool { return math.Abs(got-want) < 0.01 }
	count(50, "a/b")
	count(20, "a/c/d")
	count(10, "a")
	count(5, "/x")
	now = now.Add(2 * time.Second)
	sums, other := m.ratesByLevel("", 2*time.Second)
	if a := sums["a"]; a == nil || !near(a.Messages, 40) || !near(a.Bytes, 4000) || !a.Below || other != 0 {
		t.Errorf("a: %+v, other %v", a, other)
	}
	if e := sums[""]; e == nil || !near(e.Messages, 2.5) || !e.Below {
		t.Errorf("the empty level: %+v", e)
	}
	sums, _ = m.ratesByLevel("a/", 2*time.Second)
	if len(sums) != 2 || !near(sums["b"].Messages, 25) || sums["b"].Below || !near(sums["c"].Messages, 10) || !sums["c"].Below {
		t.Errorf("below a: %+v", sums)
	}
	// The window before counts on; the one before that does not.
	now = now.Add(4 * time.Second)
	sums, _ = m.ratesByLevel("", 6*time.Second)
	if a := sums["a"]; a == nil || !near(a.Messages, 80.0/6) {
		t.Errorf("a, a window later: %+v", a)
	}
	now = now.Add(5 * time.Second)
	if sums, _ = m.ratesByLevel("", 11*time.Second); len(sums) != 0 {
		t.Errorf("two windows later: %+v", sums)
	}
	for i := range 2 * maxCountedNames {
		m.add("p", fmt.Sprint("many/", i), 1)
	}
	kept := 0
	for i := range m.topics.shards {
		kept += len(m.topics.shards[i].names)
	}
	if _, other = m.ratesByLevel("", 11*time.Second); kept > maxCountedNames || other == 0 {
		t.Errorf("%d topics are kept, %v a second are not", kept, other)
	}
}

// Nothing is measured until somebody asks, and a while after nobody does any more.
func TestTopicRates(t *testing.T) { onVirtualTime(t, testTopicRates) }
func testTopicRates(t *testing.T) {
	c := newCluster(t, 1, Config{})
	b := c.nodes[0].broker
	p := connect(t, c.nodes[0], 5, "p")
	p.publish("a/b", "x", 1, false)
	if b.counts.Load() != nil {
		t.Fatal("topics are measured although nobody asked")
	}
	b.TopicRates("", 10)
	p.publish("a/b", "x", 1, false)
	sums, _ := b.counts.Load().ratesByLevel("a/", time.Second)
	if r := sums["b"]; len(sums) != 1 || r == nil || r.Messages != 1 || r.Bytes != 1 {
		t.Errorf("%+v", sums)
	}
}

// The busiest clients and topics come first, with about as many messages as they
// have published.
func TestBusiest(t *testing.T) { onVirtualTime(t, testBusiest) }
func testBusiest(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	p, q := connect(t, n, 5, "pub"), connect(t, n, 5, "quiet")
	n.broker.TopPublishers(1)
	for range 2000 {
		p.write(p.frame("busy", "x", codec.PublishOptions{}))
	}
	p.publish("busy", "x", 1, false) // all before it were read
	q.publish("other", "x", 1, false)
	clients, topics := n.broker.TopPublishers(1)
	for what, got := range map[string]int64{"client": clients["pub"], "topic": topics["busy"]} {
		if got < 1000 || got > 3500 {
			t.Errorf("2,001 messages were estimated as %d by %s", got, what)
		}
	}
	if len(clients) != 1 || len(topics) != 1 {
		t.Errorf("more than one: %v, %v", clients, topics)
	}
}

// A trace with payloads has what is published on any node, once, by either road, and what
// clients get is the same with it.
func TestTail(t *testing.T) { onVirtualTime(t, testTail) }
func testTail(t *testing.T) {
	c := newCluster(t, 2, Config{})
	b := c.nodes[0].broker
	tail := trace(t, c.nodes[0], TraceOptions{Filter: "a/+", Payload: 4})
	s := connect(t, c.nodes[0], 5, "s").subscribe(sub("a/+", 1))
	for i, n := range c.nodes {
		p := connect(t, n, 5, fmt.Sprint("p", i))
		p.publish("a/x", fmt.Sprint(i, " and more"), 1, false)
		p.publish("b", "elsewhere", 1, false)
		if got, _ := tail.next(); string(got.Payload) != fmt.Sprint(i, " an") || got.Size != 10 || got.Topic != "a/x" || got.QoS != 1 || got.Publisher != fmt.Sprint("p", i) {
			t.Errorf("%+v", got)
		}
		s.message()
	}
	p := connect(t, c.nodes[0], 5, "q")
	p.publish("a/x", "zero", 0, false)
	if got, _ := tail.next(); string(got.Payload) != "zero" || got.QoS != 0 || time.Since(got.At).Abs() > time.Minute {
		t.Errorf("%+v", got)
	}
	s.message()
	last := tail.trace.steps.last
	tail.trace.Close()
	tail.trace.Close()
	p.publish("a/x", "after", 1, false)
	s.message()
	if len(tail.steps) > 0 || tail.trace.steps.last != last {
		t.Error("something came after the end")
	}
	if b.traces.Load() != nil {
		t.Error("a trace is left")
	}
}

// A trace that nobody reads holds nothing up, and counts what it leaves out.
func TestFullTail(t *testing.T) { onVirtualTime(t, testFullTail) }
func testFullTail(t *testing.T) {
	c := newCluster(t, 1, Config{})
	tail := c.nodes[0].broker.Trace(TraceOptions{Filter: "#", Payload: 1})
	defer tail.Close()
	p := connect(t, c.nodes[0], 5, "p")
	for range maxPayloadSteps + 10 {
		p.publish("a", "x", 1, false)
	}
	if steps, lost := tail.Read(t.Context()); lost != 10 || len(steps) != maxPayloadSteps {
		t.Errorf("%d were left out, want 10", lost)
	}
}

// Clients that come and go are told in order; who asks late learns how many it missed.
func TestClientEvents(t *testing.T) { onVirtualTime(t, testClientEvents) }
func testClientEvents(t *testing.T) {
	c := newCluster(t, 1, Config{})
	b := c.nodes[0].broker
	_, from, _ := b.ClientEvents(t.Context(), 1<<63, 10)
	p := connect(t, c.nodes[0], 5, "p")
	p.disconnect()
	var got []ClientEvent
	last := from
	for len(got) < 2 {
		var some []ClientEvent
		some, last, _ = b.ClientEvents(t.Context(), last, 10)
		got = append(got, some...)
	}
	if !got[0].Connected || got[1].Connected || got[0].Client != "p" || got[1].Reason != "the client disconnected" {
		t.Errorf("%+v", got)
	}
	for range maxClientEvents + 100 {
		b.recordClientEvent(ClientEvent{Client: "x"})
	}
	events, _, missed := b.ClientEvents(t.Context(), last, 1)
	if missed != 100 || len(events) != 1 {
		t.Errorf("missed %d, %d events", missed, len(events))
	}
}

// What is told of a connection is what the broker has of it.
func TestClientStates(t *testing.T) { onVirtualTime(t, testClientStates) }
func testClientStates(t *testing.T) {
	c := newCluster(t, 1, Config{})
	b := c.nodes[0].broker
	s := connect(t, c.nodes[0], 5, "s", persistent).subscribe(sub("a", 1))
	p := connect(t, c.nodes[0], 5, "p")
	for range 3 {
		p.publish("a", "x", 1, false)
	}
	for range 3 {
		s.skipTo(packets.Publish) // and no word about it
	}
	b.findClient("p").flow.lastRead.Store(b.tick.Load() - int64(3*time.Second))
	got := b.ClientStates([]string{"s", "nobody", "p"})
	if len(got) != 2 || got[0].Client != "s" || got[1].Client != "p" {
		t.Fatalf("%+v", got)
	}
	if got[0].InFlight != 3 || got[1].InFlight != 0 || got[0].Queued != 0 {
		t.Errorf("%+v", got)
	}
	if got[1].Quiet < 3000 {
		t.Errorf("p is quiet for %d ms", got[1].Quiet)
	}
	p.subscribe(sub("z", 0), sub("b/#", 1)) // a clean session: the log knows none of these
	if n := b.ClientStates([]string{"p"})[0].Subscriptions; n != 2 {
		t.Errorf("p has %d subscriptions", n)
	}
	if subs := b.Subscriptions("p"); len(subs) != 2 || subs[0].Filter != "b/#" || subs[0].QoS != 1 || b.Subscriptions("nobody") != nil {
		t.Errorf("p subscribes to %+v", subs)
	}
}
