package broker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Step is one event in a Trace, such as a message being accepted, queued, delivered or dropped on this node.
type Step struct {
	At   time.Time
	Kind StepKind
	// Client is the publisher until the message is in the Raft log or on the mesh, and a receiver after that.
	Client    string
	Publisher string
	Topic     string
	QoS       byte
	// Pos is the message's position in the Raft log, and PacketID its ID on the connection. Either may be 0.
	Pos      session.Pos
	PacketID uint16
	// Why gives details, such as the reason for a drop.
	Why string

	// These are set only for StepPublished. Payload may be truncated, and Size is its full length.
	Payload    []byte
	Properties []byte
	Size       int
	Retain     bool
	Expiry     uint32 // see ExpiryInterval

	trim *logpb.Trim // set only for stepTrimmed
}

// StepKind says what happened to a message or client in a Step of a trace.
type StepKind string

// These are the kinds of Step.
const (
	StepAccepted  StepKind = "accepted"     // the publisher is allowed to send it
	StepCommitted StepKind = "committed"    // a quorum has it on disk
	StepForwarded StepKind = "forwarded"    // it was sent to the nodes with subscribers
	StepArrived   StepKind = "arrived"      // it came from another node
	StepQueued    StepKind = "queued"       // it is in a receiver's send queue in memory
	StepWaits     StepKind = "waits"        // it waits in a receiver's stored queue
	StepDelivered StepKind = "delivered"    // it was written to the receiver's connection
	StepAcked     StepKind = "acknowledged" // the receiver has acknowledged it
	StepDropped   StepKind = "dropped"
	// StepRefused concerns no message: a request of the client was refused.
	StepRefused StepKind = "refused"
	// StepAdmitted concerns no message: a user of an external authentication backend has logged in.
	StepAdmitted StepKind = "admitted"

	// StepPublished is the only kind in a payload trace: the message passed this node, with or without receivers.
	StepPublished StepKind = "published"

	// stepTrimmed marks a trim of the stored queues. Read expands it into a StepDropped for each message.
	stepTrimmed StepKind = "trimmed"
)

// TraceOptions selects the messages that a trace follows.
type TraceOptions struct {
	Client string // the publisher or a receiver; "" matches any
	Filter string // a valid, non-shared topic filter; "" matches every topic
	// Payload, if positive, requests a payload trace: one step per message, with up to this many bytes of
	// its payload. It covers messages from all nodes, because the peers forward what matches Filter.
	Payload int
}

// These limit how many steps a trace buffers, and how many can be read per second. The limits of a payload
// trace are lower, because people read its output.
const (
	maxTraceSteps   = 10_000
	maxTraceRate    = 5000
	maxPayloadSteps = 50
	maxPayloadRate  = 500
	// maxTraceStored is how many stored messages a trace remembers, to name those that a queue limit drops.
	maxTraceStored = 50_000
)

// A Trace follows messages through this node until it is closed. It never delays them: if steps arrive faster
// than they are read, the oldest are lost. It lacks the early steps of messages that predate it.
type Trace struct {
	TraceOptions
	stop  func() // removes the trace from its broker
	steps eventRing[Step]
	rate  int

	// Only Read uses these.
	lastRead   uint64    // number of the last step that was read
	nextReadAt time.Time // enforces rate
	stored     map[storedKey]Step
}

// storedKey identifies a message that waits in a client's stored queue.
type storedKey struct {
	client string
	pos    session.Pos
}

// Trace starts a trace of the messages that o selects. The caller must close it.
func (b *Broker) Trace(o TraceOptions) *Trace {
	t := &Trace{TraceOptions: o, rate: maxTraceRate, steps: eventRing[Step]{capacity: maxTraceSteps}, stored: map[storedKey]Step{}}
	t.stop = func() { b.removeTrace(t) }
	if o.Payload > 0 {
		t.rate, t.steps.capacity = maxPayloadRate, maxPayloadSteps
	}
	b.subMu.Lock()
	defer b.subMu.Unlock()
	if o.Payload > 0 {
		b.addObserver(o.Filter)
	}
	b.setTraces(append(b.allTraces(), t))
	return t
}

// Close ends the trace. It may be called more than once.
func (t *Trace) Close() { t.stop() }

func (b *Broker) removeTrace(t *Trace) {
	b.subMu.Lock()
	defer b.subMu.Unlock()
	all := b.allTraces()
	i := slices.Index(all, t)
	if i < 0 {
		return
	}
	b.setTraces(slices.Delete(all, i, i+1))
	if t.Payload > 0 {
		b.removeObserver(t.Filter)
	}
}

// addObserver registers a filter like a subscription, so that the peers forward matching messages. The caller holds subMu.
func (b *Broker) addObserver(filter string) {
	b.trie.Update(func(tx *topics.Tx[*filterEntry]) {
		e, ok := tx.Get(filter)
		if !ok {
			e = &filterEntry{}
			tx.Set(filter, e)
			b.deps.Routes.AddFilter(filter)
		}
		e.observers++
	})
}

// removeObserver undoes addObserver. The caller holds subMu.
func (b *Broker) removeObserver(filter string) {
	b.trie.Update(func(tx *topics.Tx[*filterEntry]) {
		if e, ok := tx.Get(filter); ok {
			e.observers--
			b.pruneEntry(tx, filter, e)
		}
	})
}

// allTraces returns a copy of the list of active traces.
func (b *Broker) allTraces() []*Trace {
	if p := b.traces.Load(); p != nil {
		return slices.Clone(*p)
	}
	return nil
}

// setTraces replaces the list of active traces. The caller holds subMu.
func (b *Broker) setTraces(all []*Trace) {
	if len(all) == 0 {
		b.traces.Store(nil)
		return
	}
	b.traces.Store(&all)
}

// Read returns the steps since the last call, and how many earlier ones were lost. It blocks until there is a
// step or ctx ends. Only one goroutine may call it at a time.
func (t *Trace) Read(ctx context.Context) (steps []Step, lost int) {
	if wait := time.Until(t.nextReadAt); wait > 0 {
		if !backoff.Sleep(ctx, wait) {
			return nil, 0
		}
	}
	steps, last, missed := t.steps.readAfter(ctx, t.lastRead, t.steps.capacity)
	t.lastRead, t.nextReadAt = last, time.Now().Add(time.Duration(len(steps))*time.Second/time.Duration(t.rate))
	return t.expandTrims(steps), int(missed)
}

// expandTrims replaces each stepTrimmed by a StepDropped for every traced message that the trim removed from a
// stored queue. To know these, it tracks the StepWaits and StepDelivered steps.
func (t *Trace) expandTrims(steps []Step) []Step {
	out := steps[:0:0]
	for _, s := range steps {
		key := storedKey{s.Client, s.Pos.Message()}
		switch s.Kind {
		case StepWaits:
			// A share group's message is delivered at another position, so it would never be removed from stored.
			if _, _, isGroup := topics.SplitShared(s.Client); !isGroup && len(t.stored) < maxTraceStored {
				t.stored[key] = s
			}
		case StepDelivered:
			delete(t.stored, key)
		case stepTrimmed:
			for k, m := range t.stored {
				if k.pos <= session.Pos(s.trim.All) || slices.ContainsFunc(s.trim.Sessions, func(o *logpb.SessionTrim) bool {
					return o.Client == k.client && k.pos <= session.Pos(o.To)
				}) {
					delete(t.stored, k)
					m.At, m.Kind, m.Why = s.At, StepDropped, s.Why
					out = append(out, m)
				}
			}
			continue
		}
		out = append(out, s)
	}
	return out
}

// matches reports whether t wants the steps that concern client, for a message from publisher to topic.
func (t *Trace) matches(client, publisher, topic string) bool {
	return t.Payload == 0 && (t.Client == "" || client == t.Client || publisher == t.Client) && t.matchesTopic(topic)
}

func (t *Trace) matchesTopic(topic string) bool {
	return t.Filter == "" || topics.Match(t.Filter, topic)
}

// IsTopicTraced reports whether any trace, other than a payload trace, may want steps for a message to topic.
func (b *Broker) IsTopicTraced(topic string) bool {
	all := b.traces.Load()
	return all != nil && slices.ContainsFunc(*all, func(t *Trace) bool { return t.Payload == 0 && t.matchesTopic(topic) })
}

// isTraced reports whether any trace wants the steps that concern client, for a message from publisher to
// topic. Callers check it before they build a Step, and it costs one atomic load while there is no trace.
func (b *Broker) isTraced(client, publisher, topic string) bool {
	all := b.traces.Load()
	return all != nil && slices.ContainsFunc(*all, func(t *Trace) bool { return t.matches(client, publisher, topic) })
}

// TraceStep timestamps a step and adds it to the traces that match it. It does not block.
func (b *Broker) TraceStep(s Step) {
	all := b.traces.Load()
	if all == nil {
		return
	}
	s.At = time.Now()
	for _, t := range *all {
		if t.matches(s.Client, s.Publisher, s.Topic) {
			t.steps.add(s)
		}
	}
}

// traceLogin adds to the traces of this client which external authentication backend admitted its user.
func (who *identity) traceLogin() {
	if who.b.deps.DescribeUser != nil {
		who.traceClientEvent(StepAdmitted, func() string { return who.b.deps.DescribeUser(who.user) })
	}
}

// traceClientEvent adds a step without a message to this client's unfiltered traces, unless why returns "".
func (who *identity) traceClientEvent(kind StepKind, why func() string) {
	all := who.b.traces.Load()
	if all == nil {
		return
	}
	for _, t := range *all {
		if t.Payload == 0 && t.Client == who.id && t.Filter == "" && why() != "" {
			t.steps.add(Step{At: time.Now(), Kind: kind, Client: who.id, Why: why()})
		}
	}
}

// TraceTrim notifies the traces that a queue limit has dropped messages from stored queues, and why.
func (b *Broker) TraceTrim(trim *logpb.Trim, why string) {
	if all := b.traces.Load(); all != nil {
		for _, t := range *all {
			t.steps.add(Step{At: time.Now(), Kind: stepTrimmed, Why: why, trim: trim})
		}
	}
}

// tracePayload adds a copy of m, which may alias a read buffer, to the payload traces that match its topic.
func (b *Broker) tracePayload(m *session.Message) {
	all := b.traces.Load()
	if all == nil {
		return
	}
	at := m.Stamp
	if at == 0 {
		at = b.clock.millis()
	}
	for _, t := range *all {
		if t.Payload == 0 || !t.matchesTopic(m.Topic) {
			continue
		}
		t.steps.add(Step{
			At: time.UnixMilli(at), Kind: StepPublished, Publisher: m.Publisher,
			Topic: strings.Clone(m.Topic), QoS: m.QoS, Retain: m.Retain, // The topic may alias a large buffer.
			Payload: bytes.Clone(m.Payload[:min(len(m.Payload), t.Payload)]), Size: len(m.Payload), Properties: bytes.Clone(m.Properties),
			Expiry: ExpiryInterval(m),
		})
	}
}

// traceMessage traces a step of a message in the client's main send queue, if the message is traced.
func (who *identity) traceMessage(kind StepKind, m *outMessage, why string) {
	if m.traced {
		who.b.TraceStep(Step{Kind: kind, Client: who.id, Publisher: m.m.Publisher, Topic: m.m.Topic, QoS: m.qos, Pos: m.pos, PacketID: m.id, Why: why})
	}
}

// traceQoS0 traces a step of a QoS 0 entry for who. A traced message always has its own entry, with m set.
func (who *identity) traceQoS0(kind StepKind, p *qos0Entry, why string) {
	if p.m != nil && who.b.isTraced(who.id, p.m.Publisher, p.m.Topic) {
		who.b.TraceStep(Step{Kind: kind, Client: who.id, Publisher: p.m.Publisher, Topic: p.m.Topic, Why: why})
	}
}

// traceLeftInStore traces that m stays in the client's stored queue for now, because the connection is behind.
func (who *identity) traceLeftInStore(pos session.Pos, mg *mergedSubs, m *session.Message) {
	if who.b.isTraced(who.id, m.Publisher, m.Topic) {
		who.b.TraceStep(Step{Kind: StepWaits, Client: who.id, Publisher: m.Publisher, Topic: m.Topic, QoS: mg.deliveryQoS(m), Pos: pos, Why: "the connection is behind"})
	}
}

// traceArrival traces that a QoS 0 message came over the mesh, or locally for a shared subscription's member.
func (b *Broker) traceArrival(m *session.Message) {
	if b.isTraced(m.Publisher, m.Publisher, m.Topic) {
		b.TraceStep(Step{Kind: StepArrived, Client: m.Publisher, Publisher: m.Publisher, Topic: m.Topic})
	}
}

// traceAck traces that the client acknowledged a message, or refused it with a reason code of 0x80 or above. It also
// observes the acknowledgement latency of a sampled message.
func (who *identity) traceAck(id uint16, f *inflightMessage, reason byte) {
	if f.tracking == nil {
		return
	}
	who.b.latency.observe(who.b.latency.ack, f.tracking.sentAt)
	m := f.tracking.m
	if m == nil {
		return
	}
	why := ""
	if reason >= 0x80 {
		why = fmt.Sprintf("refused by its receiver (0x%02X)", reason)
	}
	who.b.TraceStep(Step{Kind: StepAcked, Client: who.id, Publisher: m.Publisher, Topic: m.Topic, QoS: f.qos, Pos: f.pos, PacketID: id, Why: why})
}

// traceCommitResult traces whether a message that the client published was committed to the Raft log or dropped.
func (who *identity) traceCommitResult(topic string, qos byte, r fsm.Result) {
	kind, why := StepCommitted, ""
	switch {
	case errors.Is(r.Err, fsm.ErrNotProposed):
		kind, why = StepDropped, dropUnproposed
	case errors.Is(r.Err, fsm.ErrRefused):
		kind, why = StepDropped, refusedDelayLimit
	case r.Err != nil:
		kind, why = StepDropped, "outcome unknown: the connection is closed unacknowledged"
	case r.Duplicate:
		why = "its packet id was accepted before: it counts once"
	case topics.IsDelayed(topic):
		why = "it waits for its due time"
	case !r.Matched:
		why = "nobody waits for it in the log"
	}
	who.b.TraceStep(Step{Kind: kind, Client: who.id, Publisher: who.id, Topic: topic, QoS: qos, Pos: r.Pos, Why: why})
}

// tracePublish traces a step of a PUBLISH from the client, and reports whether any trace follows that message.
func (who *identity) tracePublish(kind StepKind, topic string, p *codec.PublishPacket, why string) (traced bool) {
	if traced = who.b.isTraced(who.id, who.id, topic); traced {
		who.b.TraceStep(Step{Kind: kind, Client: who.id, Publisher: who.id, Topic: topic, QoS: p.QoS, PacketID: p.PacketID, Why: why})
	}
	return traced
}
