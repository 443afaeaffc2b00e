package broker

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mochi-mqtt/server/v2/packets"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// tracer collects the steps of one node.
type tracer struct {
	t     testing.TB
	trace *Trace
	steps []Step // read and not looked at
}

func trace(t testing.TB, n *node, o TraceOptions) *tracer {
	t.Helper()
	c := &tracer{t: t, trace: n.broker.Trace(o)}
	t.Cleanup(c.trace.Close)
	return c
}

// next returns the next step, or none after a while.
func (c *tracer) next() (s Step, ok bool) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
	defer cancel()
	for len(c.steps) == 0 {
		if ctx.Err() != nil {
			return s, false
		}
		lost := 0
		if c.steps, lost = c.trace.Read(ctx); lost > 0 {
			c.t.Errorf("%d steps were lost", lost)
		}
	}
	s, c.steps = c.steps[0], c.steps[1:]
	return s, true
}

// await returns the first step of a kind about a client; what came before it is
// passed over.
func (c *tracer) await(kind StepKind, client string) Step {
	c.t.Helper()
	var seen []Step
	for {
		s, ok := c.next()
		switch {
		case !ok:
			c.t.Fatalf("no step %q about %q comes, but %+v", kind, client, seen)
		case s.Kind == kind && s.Client == client:
			return s
		}
		seen = append(seen, s)
	}
}

// TestTraceWay follows a message of each QoS from one node to another.
func TestTraceWay(t *testing.T) { onVirtualTime(t, testTraceWay) }
func testTraceWay(t *testing.T) {
	c := newCluster(t, 2, Config{})
	a, b := trace(t, c.nodes[0], TraceOptions{}), trace(t, c.nodes[1], TraceOptions{})
	for qos := range byte(3) {
		s := connect(t, c.nodes[1], 5, "sub")
		p := connect(t, c.nodes[0], 5, "pub")
		s.subscribe(sub("way/#", 2))
		p.publish("way/1", "x", qos, false)
		if m := s.message(); string(m.Payload) != "x" {
			t.Fatalf("got %+v", m)
		}
		if got := a.await(StepAccepted, "pub"); got.Topic != "way/1" || got.QoS != qos || got.Publisher != "pub" {
			t.Errorf("QoS %d: accepted: %+v", qos, got)
		}
		if qos == 0 {
			a.await(StepForwarded, "pub")
			b.await(StepArrived, "pub")
			b.await(StepQueued, "sub")
			if got := b.await(StepDelivered, "sub"); got.Topic != "way/1" || got.Publisher != "pub" {
				t.Errorf("QoS 0: delivered: %+v", got)
			}
			s.disconnect()
			p.disconnect()
			continue
		}
		committed := a.await(StepCommitted, "pub")
		queued, delivered := b.await(StepQueued, "sub"), b.await(StepDelivered, "sub")
		if committed.Pos == 0 || queued.Pos != committed.Pos && queued.Pos != 0 || delivered.Topic != "way/1" || delivered.PacketID == 0 {
			t.Errorf("QoS %d: committed %+v, queued %+v, delivered %+v", qos, committed, queued, delivered)
		}
		if got := b.await(StepAcked, "sub"); got.PacketID != delivered.PacketID {
			t.Errorf("QoS %d: acknowledged: %+v of %+v", qos, got, delivered)
		}
		s.disconnect()
		p.disconnect()
	}
}

func TestTraceShowsRefusalByReceiver(t *testing.T) { onVirtualTime(t, testTraceShowsRefusalByReceiver) }
func testTraceShowsRefusalByReceiver(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	tr := trace(t, n, TraceOptions{})
	s, p := connect(t, n, 5, "valve", persistent), connect(t, n, 5, "scada")
	s.subscribe(sub("cmd", 2))
	for _, tt := range []struct {
		qos, typ, reason byte
		want             string
	}{
		{1, codec.TypePuback, 0x87, "refused by its receiver (0x87)"},
		{2, codec.TypePubrec, 0x97, "refused by its receiver (0x97)"},
		{1, codec.TypePuback, 0x10, ""},
	} {
		p.publish("cmd", "open", tt.qos, false)
		s.ack(tt.typ, s.expect(codec.TypePublish).PacketID, tt.reason)
		if got := tr.await(StepAcked, "valve"); got.Why != tt.want {
			t.Errorf("QoS %d, reason 0x%02X: the trace says %q, want %q", tt.qos, tt.reason, got.Why, tt.want)
		}
	}
}

// TestTraceDrops: each policy by which the broker drops a message says so, and counts
// it once.
func TestTraceDrops(t *testing.T) {
	publish := func(p *peer, topic, payload string, o codec.PublishOptions) { p.write(p.frame(topic, payload, o)) }
	deny := func(n *node, of bool) {
		f := func(publish bool, topic string) bool { return publish == of && topic == "drop/1" }
		n.denied.Store(&f)
		n.version.Add(1)
	}
	for reason, do := range map[string]struct {
		client string // whom the drop is about
		run    func(t *testing.T, n *node, p *peer)
	}{
		dropPublishDenied: {"pub", func(t *testing.T, n *node, p *peer) {
			deny(n, true)
			publish(p, "drop/1", "x", codec.PublishOptions{})
		}},
		dropDenied: {"sub", func(t *testing.T, n *node, p *peer) {
			connect(t, n, 5, "sub").subscribe(sub("drop/#", 1))
			deny(n, false)
			publish(p, "drop/1", "x", codec.PublishOptions{QoS: 1, PacketID: 1})
		}},
		dropTooLarge: {"sub", func(t *testing.T, n *node, p *peer) {
			connect(t, n, 5, "sub", func(p *packets.Packet) { p.Properties.MaximumPacketSize = 40 }).subscribe(sub("drop/#", 1))
			publish(p, "drop/1", "a payload that is too large for a packet of forty bytes", codec.PublishOptions{QoS: 1, PacketID: 1})
		}},
		dropQueueFull: {"sub", func(t *testing.T, n *node, p *peer) {
			// The first is under way and not acknowledged, the second waits.
			s := connect(t, n, 5, "sub", receiveMaximum(1)).subscribe(sub("drop/#", 1))
			publish(p, "drop/1", "x", codec.PublishOptions{QoS: 1, PacketID: 1})
			s.expect(packets.Publish)
			publish(p, "drop/1", "x", codec.PublishOptions{QoS: 1, PacketID: 2})
			publish(p, "drop/1", "x", codec.PublishOptions{QoS: 1, PacketID: 3})
		}},
		dropExpired: {"sub", func(t *testing.T, n *node, p *peer) {
			s := connect(t, n, 5, "sub", persistent).subscribe(sub("drop/#", 1))
			s.disconnect()
			publish(p, "drop/1", "x", codec.PublishOptions{QoS: 1, PacketID: 1, HasExpiry: true, Expiry: 1})
			p.expect(packets.Puback)
			n.c.skew.Add(60_000)
			connect(t, n, 5, "sub", func(p *packets.Packet) { persistent(p); p.Connect.Clean = false })
		}},
		dropUnproposed: {"pub", func(t *testing.T, n *node, p *peer) {
			n.unleased.Store(true)
			publish(p, "drop/1", "x", codec.PublishOptions{Retain: true})
		}},
		dropDiskFull: {"pub", func(t *testing.T, n *node, p *peer) {
			n.diskLow.Store(true)
			publish(p, "drop/1", "x", codec.PublishOptions{QoS: 1, PacketID: 1})
		}},
	} {
		runOnVirtualTime(t, reason, func(t *testing.T) {
			n := newCluster(t, 1, Config{MaxQueuedMessages: 1}).nodes[0]
			p := connect(t, n, 5, "pub")
			steps := trace(t, n, TraceOptions{})
			do.run(t, n, p)
			got := steps.await(StepDropped, do.client)
			if got.Why != reason || got.Topic != "drop/1" {
				t.Errorf("dropped: %+v", got)
			}
			until(t, func() bool { return n.broker.Stats().Dropped > 0 }, "the drop was traced but not counted")
			// The message that fills the queue is lost with the connection.
			if n := n.broker.Stats().Dropped; n != 1 && !(reason == dropQueueFull && n == 2) {
				t.Errorf("%d were counted", n)
			}
			n.unleased.Store(false)
		})
	}
}

// TestTraceWants: of a message that is wanted all is told, its acknowledgement
// included; of others nothing.
func TestTraceWants(t *testing.T) { onVirtualTime(t, testTraceWants) }
func testTraceWants(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	steps := trace(t, n, TraceOptions{Client: "pub", Filter: "x/wanted"})
	s, p := connect(t, n, 5, "sub"), connect(t, n, 5, "pub")
	s.subscribe(sub("x/#", 2))
	for qos := range byte(3) {
		for _, topic := range []string{"x/other", "x/wanted"} {
			p.publish(topic, "y", qos, false)
			s.wantMessages(topic, "y")
		}
		kinds := map[StepKind]int{}
		for want := 3 + min(int(qos), 1)*2; len(kinds) < want; {
			s, ok := steps.next()
			if !ok {
				t.Fatalf("QoS %d: only %v are told", qos, kinds)
			}
			kinds[s.Kind]++
			if s.Topic != "x/wanted" || s.Publisher != "pub" {
				t.Errorf("QoS %d: %+v is told", qos, s)
			}
		}
		for kind, n := range kinds {
			if n != 1 {
				t.Errorf("QoS %d: %d steps %q", qos, n, kind)
			}
		}
	}
}

// TestTraceOff: without a trace nothing is told, and what is made for one is not made.
func TestTraceOff(t *testing.T) { synctest.Test(t, testTraceOff) } // AllocsPerRun cannot run in parallel.
func testTraceOff(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	tr := n.broker.Trace(TraceOptions{})
	tr.Close()
	tr.Close()
	s, p := connect(t, n, 5, "sub"), connect(t, n, 5, "pub")
	s.subscribe(sub("#", 1))
	for qos := range byte(2) {
		p.publish("x", "y", qos, false)
		s.wantMessages("x", "y")
	}
	if tr.steps.last > 0 || n.broker.traces.Load() != nil {
		t.Errorf("%d steps were told", tr.steps.last)
	}
	message := &outMessage{m: &session.Message{Topic: "x"}}
	cl := n.broker.findClient("sub")
	if allocs := testing.AllocsPerRun(1000, func() { cl.traceMessage(StepQueued, message, "") }); allocs > 0 {
		t.Errorf("a step for nobody allocates %v times", allocs)
	}
}

func told(steps []Step) (out []string) {
	for _, s := range steps {
		out = append(out, string(s.Kind)+" "+s.Client+" "+s.Topic+" "+s.Why)
	}
	return out
}

// TestTraceMatches: a trace of a client has what it sends and what it gets, one of a
// filter what its topic matches.
func TestTraceMatches(t *testing.T) { onVirtualTime(t, testTraceMatches) }
func testTraceMatches(t *testing.T) {
	b := newCluster(t, 1, Config{}).nodes[0].broker
	for _, tt := range []struct {
		of   TraceOptions
		want []string
	}{
		{TraceOptions{Filter: "a/#"}, []string{"accepted pub a/1 ", "delivered sub a/1 ", "acknowledged sub a/1 "}},
		{TraceOptions{Client: "other"}, []string{"delivered other b/1 ", "acknowledged other b/1 "}},
		{TraceOptions{Client: "pub", Filter: "b/+"}, []string{"delivered other b/1 ", "acknowledged other b/1 "}},
		{TraceOptions{Client: "nobody"}, nil},
	} {
		tr := b.Trace(tt.of)
		for _, s := range []Step{
			{Kind: StepAccepted, Client: "pub", Publisher: "pub", Topic: "a/1"},
			{Kind: StepDelivered, Client: "sub", Publisher: "pub", Topic: "a/1", PacketID: 3},
			{Kind: StepDelivered, Client: "other", Publisher: "pub", Topic: "b/1", PacketID: 3},
			{Kind: StepAcked, Client: "sub", Publisher: "pub", Topic: "a/1", PacketID: 3},
			{Kind: StepAcked, Client: "other", Publisher: "pub", Topic: "b/1", PacketID: 3},
		} {
			b.TraceStep(s)
		}
		if got := told(readNow(t, tr)); !slices.Equal(got, tt.want) {
			t.Errorf("%+v: %q, want %q", tt.of, got, tt.want)
		}
		tr.Close()
	}
}

// readNow reads what a trace has, without waiting for more.
func readNow(t *testing.T, tr *Trace) []Step {
	tr.nextReadAt = time.Time{}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	steps, lost := tr.Read(ctx)
	if lost > 0 {
		t.Errorf("%d steps were lost", lost)
	}
	return steps
}

// TestTraceOfALimit: what a limit gives up of a queue is told, each message once, and
// nothing else of it.
func TestTraceOfALimit(t *testing.T) { onVirtualTime(t, testTraceOfALimit) }
func testTraceOfALimit(t *testing.T) {
	b := newCluster(t, 1, Config{}).nodes[0].broker
	tr := b.Trace(TraceOptions{Filter: "#"})
	defer tr.Close()
	for i := range 4 {
		b.TraceStep(Step{Kind: StepWaits, Client: "dev", Publisher: "pub", Topic: "t", Pos: session.At(uint64(10+i), 0)})
	}
	b.TraceStep(Step{Kind: StepDelivered, Client: "dev", Topic: "t", Pos: session.At(10, 0)})
	readNow(t, tr)
	trim := func(client string, to uint64) {
		b.TraceTrim(&logpb.Trim{Sessions: []*logpb.SessionTrim{{Client: client, To: uint64(session.At(to, 0))}}}, "messages")
	}
	trim("other", 20)
	trim("dev", 11)
	trim("dev", 11)
	if got := readNow(t, tr); len(got) != 1 || told(got)[0] != "dropped dev t messages" || got[0].Pos != session.At(11, 0) {
		t.Errorf("%+v", got)
	}
	b.TraceTrim(&logpb.Trim{All: uint64(session.At(20, 0))}, "age")
	if got := readNow(t, tr); len(got) != 2 {
		t.Errorf("of all: %+v", got)
	}
}

// TestTraceIsBounded: what nobody reads in time is lost, and counted, and nobody reads more
// in a second than a trace has.
func TestTraceIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := new(Broker)
		tr := b.Trace(TraceOptions{Client: "pub"})
		for range maxTraceSteps + 5 {
			b.TraceStep(Step{Kind: StepAccepted, Client: "pub", Topic: "t"})
		}
		steps, lost := tr.Read(t.Context())
		if len(steps) != maxTraceSteps || lost != 5 {
			t.Errorf("%d steps, %d lost", len(steps), lost)
		}
		b.TraceStep(Step{Kind: StepAccepted, Client: "pub", Topic: "t"})
		began := time.Now()
		if steps, lost = tr.Read(t.Context()); len(steps) != 1 || lost != 0 || time.Since(began) != maxTraceSteps/maxTraceRate*time.Second {
			t.Errorf("%d steps, %d lost, after %v", len(steps), lost, time.Since(began))
		}
	})
}

// TestStages: messages are timed in every part of their way.
func TestStages(t *testing.T) {
	s := stageLatency{start: time.Now()}
	marks := 0
	for range 100_000 {
		if s.sample() != 0 {
			marks++
		}
	}
	if marks < 500 || marks > 1200 {
		t.Errorf("of 100,000 messages %d are timed, and not one in %d", marks, latencySampleRate)
	}
}

// BenchmarkStageMark is what every message pays for the few that are timed.
func BenchmarkStageMark(b *testing.B) {
	s := stageLatency{start: time.Now()}
	for b.Loop() {
		s.sample()
	}
}

// BenchmarkTraceOff is what every step pays while nobody traces.
func BenchmarkTraceOff(b *testing.B) {
	c := &client{b: &Broker{}}
	m := &outMessage{m: &session.Message{Topic: "x"}}
	for b.Loop() {
		c.traceMessage(StepQueued, m, "")
	}
}
