package bridge

import (
	"bytes"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Each broker retains the message that reaches it last, so two messages on one topic that cross in flight
// would leave each side with the other's. Therefore the local message wins until the remote broker has
// acknowledged it: a remote one is meanwhile delivered without the retain flag.

// Store gives read access to this cluster's replicated state.
type Store interface {
	FullQueueFor(topic, publisher, tenant string) string
	View() fsm.View
	// Wall converts cluster time to wall-clock time.
	Wall(stamp int64) time.Time
}

func (b *Bridge) localClientID() string { return fsm.ConnectorClient(b.Name) }

func (b *Bridge) withView(f func(fsm.View) error) error {
	view := b.Store.View()
	return errors.Join(f(view), view.Close())
}

// retainedValue is a retained message of this cluster and its position. Message is nil if the topic has none.
type retainedValue struct {
	*session.Message
	pos session.Pos
}

func (b *Bridge) localRetained(topic string) (v retainedValue, err error) {
	err = b.withView(func(view fsm.View) error {
		return view.Retained(topic, nil, view.Pos(), func(pos session.Pos, m *session.Message) bool {
			v = retainedValue{m, pos}
			return false
		})
	})
	return v, err
}

func (v retainedValue) hasPayload(payload []byte) bool {
	return v.Message != nil && bytes.Equal(v.Payload, payload)
}

// hasPermanently reports whether v has this payload and does not expire.
func (v retainedValue) hasPermanently(payload []byte) bool {
	return v.hasPayload(payload) && v.ExpiresAt == 0
}

// isTwoWay reports whether the retained messages of a local topic are bridged in both directions.
func (r *Relay) isTwoWay(topic string) bool {
	there, _, out := r.Spec.Topics.Map(spec.Out, topic)
	if !out || r.link.NoRetain {
		return false
	}
	back, _, in := r.Spec.Topics.Map(spec.In, there)
	return in && back == topic
}

// isQueueable reports whether both m and a rule for it have QoS 1 or 2, so that m is queued during an outage.
func (r *Relay) isQueueable(m *session.Message) bool {
	return m.QoS > 0 && slices.ContainsFunc(r.outSubs, func(s session.Subscription) bool { return s.QoS > 0 && topics.Match(s.Filter, m.Topic) })
}

// isMissedQoS0 reports whether v was published locally at QoS 0, and may not have reached the remote broker.
func (r *Relay) isMissedQoS0(v retainedValue) bool {
	if v.Message == nil || v.Publisher == r.localClientID() || r.isQueueable(v.Message) {
		return false
	}
	upTo := session.Pos(r.progress.upTo.Load())
	if upTo == 0 && r.Spec.First != "local" && r.isTwoWay(v.Topic) && !r.wasBridgedBefore(v.Topic) {
		upTo = r.DefinedAt // For messages older than the rule, the remote side wins.
	}
	return v.pos > upTo
}

// wasBridgedBefore reports whether a rule covered a local topic before this Bridge first connected. An edit
// of that rule clears progress.upTo, but does not make it a new rule.
func (r *Relay) wasBridgedBefore(topic string) bool {
	there, _, _ := r.Spec.Topics.Map(spec.Out, topic)
	had := r.progress.initialFilters.Load()
	return had != nil && slices.ContainsFunc(*had, func(f string) bool { return topics.Match(f, there) })
}

// retainedBacklog indexes by topic the queued retained messages that the remote broker has not acknowledged.
// It scans the bridge's queue on demand, and each message once.
type retainedBacklog struct {
	mu      sync.Mutex
	newest  map[string]session.Pos
	last    session.Pos // the highest in newest
	scanned session.Pos
	acked   session.Pos // the highest that the remote broker has acknowledged
}

func (q *retainedBacklog) markAcked(pos session.Pos) {
	if pos.Retained() {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.acked = max(q.acked, pos); q.acked >= q.last {
		q.newest = nil
	}
}

// scanBacklogLocked adds newly queued retained messages to r.backlog, whose mutex the caller holds.
func (r *Relay) scanBacklogLocked(view fsm.View) error {
	q := &r.backlog
	for q.scanned = max(q.scanned, q.acked); ; {
		chunk, err := view.Queue(nil, r.localClientID(), q.scanned, 256)
		if err != nil || len(chunk) == 0 {
			return err
		}
		for _, one := range chunk {
			if q.scanned = one.Pos; one.Message.Retain && one.Message.Publisher != r.localClientID() && r.isQueueable(one.Message) {
				if q.newest == nil {
					q.newest = map[string]session.Pos{}
				}
				q.newest[one.Message.Topic], q.last = one.Pos, one.Pos
			}
		}
	}
}

// hasQueuedRetained reports whether a retained message or deletion on a local topic is queued for the bridge.
func (r *Relay) hasQueuedRetained(topic string) (yes bool, err error) {
	q := &r.backlog
	q.mu.Lock()
	defer q.mu.Unlock()
	err = r.withView(func(view fsm.View) error {
		if err := r.scanBacklogLocked(view); err != nil || q.newest[topic] <= q.acked {
			return err
		}
		// A limit or an operator may have removed it from the queue.
		next, err := view.Queue(nil, r.localClientID(), q.newest[topic]-1, 1)
		yes = len(next) > 0 && next[0].Pos == q.newest[topic]
		return err
	})
	return yes, err
}

// hasQueuedTwoWay reports whether a retained message is queued on a two-way topic, and so could cross one
// that is queued on the remote broker.
func (r *Relay) hasQueuedTwoWay() (yes bool, err error) {
	if r.link.NoRetain || len(r.outSubs) == 0 || len(r.filters) == 0 {
		return false, nil
	}
	q := &r.backlog
	q.mu.Lock()
	defer q.mu.Unlock()
	err = r.withView(r.scanBacklogLocked)
	for topic, pos := range q.newest {
		if pos > q.acked && r.isTwoWay(topic) {
			return true, err
		}
	}
	return false, err
}

// initialRetained recognises the retained messages that the remote broker sends in response to a SUBSCRIBE:
// the first retained message of each topic between the SUBSCRIBE and the end of the remote queue.
type initialRetained struct {
	// newSession means that the bridge has no earlier remote session to resume.
	connectedBefore, newSession bool
	// wanted are the filters whose retained messages must be copied. With 3.1.1, the others deliver some too.
	wanted []string

	mu      sync.Mutex
	filters []string
	inSync  map[string]bool // by local topic seen: whether both sides now retain the same payload
}

func (p *initialRetained) expect(filter string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.filters = append(p.filters, filter); p.inSync == nil {
		p.inSync = map[string]bool{}
	}
}

func (p *initialRetained) hasFilters() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.filters) > 0
}

func (p *initialRetained) topicCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.inSync)
}

func (p *initialRetained) stopExpecting() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.filters = nil
}

// awaits reports whether the next retained message on a topic, given by both its names, answers a SUBSCRIBE.
func (p *initialRetained) awaits(remote, local string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, seen := p.inSync[local]
	return !seen && slices.ContainsFunc(p.filters, func(f string) bool { return topics.Match(f, remote) })
}

func (p *initialRetained) markSeen(local string, inSync bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.inSync != nil {
		p.inSync[local] = inSync
	}
}

func (p *initialRetained) isInSync(local string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.inSync[local]
}

func (p *initialRetained) forgetTopics() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inSync = nil
}

// retainAction is how the relay treats a message that has the retain flag.
type retainAction byte

const (
	forward retainAction = iota
	forwardUnretained
	drop
)

// decideIncoming chooses the action for a retained message from the remote broker, and updates the history.
// topic is its local topic, and echo means that it came from this cluster.
func (r *Relay) decideIncoming(m *session.Message, topic string, echo bool) (v retainAction, err error) {
	twoWay, ours := r.isTwoWay(topic), false
	if twoWay {
		if ours, err = r.hasQueuedRetained(topic); err != nil {
			return v, err
		}
	}
	if !r.initial.awaits(m.Topic, topic) {
		if ours {
			v = forwardUnretained
		} else if twoWay && !echo {
			r.History.record(topic, m.Payload, false)
		}
		return v, nil
	}
	here, err := r.localRetained(topic)
	if twoWay && !ours {
		former, last := r.History.lookup(topic, m.Payload)
		behind := r.progress.remoteBehind.Load()
		if here.Message == nil {
			ours = last || behind && (former || echo) // It was deleted locally.
		} else {
			ours = r.isMissedQoS0(here) || r.initial.newSession && r.Spec.First == "local" || behind && here.Publisher != r.localClientID()
		}
		ours = ours || r.migrationKeepsLocal(topic, here)
		r.History.record(topic, m.Payload, ours && here.Message == nil || here.hasPermanently(m.Payload))
	}
	ours = ours || echo
	r.initial.markSeen(topic, !ours || here.hasPayload(m.Payload))
	// This is not a live message, so subscribers do not need it if it is outdated or unchanged.
	if ours || r.initial.connectedBefore && here.hasPayload(m.Payload) {
		v = drop
	}
	return v, err
}

// recordIncoming updates the history after this cluster has acknowledged a message from the remote broker.
func (r *Relay) recordIncoming(m *session.Message) error {
	if !m.Retain {
		return nil
	}
	topic, _, _ := r.Spec.Topics.Map(spec.In, m.Topic)
	if !r.isTwoWay(topic) {
		return nil
	}
	here, err := r.localRetained(topic)
	if here.hasPermanently(m.Payload) {
		r.History.record(topic, m.Payload, true)
	}
	return err
}

// decideOutgoing chooses the action for a retained message from this cluster, and updates the history. Only
// the goroutine that reads the local side calls it.
func (r *Relay) decideOutgoing(m *session.Message, from codec.Origin) (v retainAction, err error) {
	pos := from.Pos
	if pos.Retained() && r.isRepeatedCopy(m.Topic, pos) {
		return drop, nil
	}
	if r.link.NoRetain {
		return forwardUnretained, nil
	}
	now, err := r.localRetained(m.Topic)
	defer func() {
		if v == forward {
			r.History.record(m.Topic, m.Payload, now.hasPermanently(m.Payload))
			if len(m.Payload) == 0 {
				r.History.recordRemoval(m.Topic)
			}
		}
	}()
	if err != nil || now.Message == nil || now.Stamp < from.Stamp || m.QoS > 0 && now.pos <= pos.Message() {
		return forward, err
	}
	// The topic's retained message is a later one or, at QoS 0 only, this one.
	resent := !r.isQueueable(now.Message) && uint64(now.pos) <= r.resendsUpTo.Load()
	switch {
	case now.Publisher == r.localClientID():
		if r.isTwoWay(m.Topic) {
			return forwardUnretained, nil
		}
	case m.QoS == 0 && now.hasPayload(m.Payload):
		if resent {
			return drop, nil
		}
		r.qos0.read = max(r.qos0.read, now.pos)
	case resent, !r.isQueueable(now.Message) && now.pos <= r.qos0.read: // QoS 0 has overtaken the queue.
		return forwardUnretained, nil
	}
	return forward, nil
}

// isRepeatedCopy records a retained message, and reports whether an overlapping new rule has already sent it.
func (r *Relay) isRepeatedCopy(topic string, pos session.Pos) bool {
	matches := 0
	for _, s := range r.outSubs {
		if topics.Match(s.Filter, topic) {
			matches++
		}
	}
	before := r.copied[pos]
	if matches > 1 {
		r.copied[pos] = true
	}
	return before
}
