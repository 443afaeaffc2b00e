package fsm

import (
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// With the setting queue.qos0, QoS 0 messages, and all messages that match a QoS 0 subscription, are queued for
// offline sessions. They are never acknowledged, so a session records the spans of the Raft log in which it was
// offline. What was queued inside a span is sent once, and the rest was offered to a connection when it was
// published. If a connection ends without a disconnect record, what it may have been sent is not sent again.

// maxOfflineSpans is how many of its latest offline periods a session keeps if it never empties its queue.
const maxOfflineSpans = 16

// shouldQueueQoS0 reports whether n is a QoS 0 subscription for which the setting queue.qos0 queues messages.
func (a *applier) shouldQueueQoS0(s *sess, n *sub) bool {
	return a.limits.QueueQoS0 && n.QoS == 0 && n.filter.group == nil && s.rec.Expiry > 0 && s.ledger == nil
}

// hasOpenSpan reports whether s is offline and new QoS 0 messages are being queued for it.
func (s *sess) hasOpenSpan() bool {
	n := len(s.rec.Zero)
	return n > 0 && s.rec.Zero[n-1].To == 0
}

// openOfflineSpan starts queueing QoS 0 messages for s at the current position, if queue.qos0 applies to it.
func (a *applier) openOfflineSpan(s *sess) {
	if !a.limits.QueueQoS0 || s.rec.Expiry == 0 || s.hasOpenSpan() || s.ledger != nil {
		return
	}
	at := uint64(s.cursorPos())
	l := slices.DeleteFunc(slices.Clone(s.rec.Zero), func(z *logpb.Span) bool { return z.To <= at })
	if len(l) >= maxOfflineSpans {
		l = l[len(l)-maxOfflineSpans+1:]
	}
	s.rec.Zero = append(l, &logpb.Span{From: uint64(session.At(a.index, a.posOffset) - 1)})
	s.countOffline(1)
}

// closeOfflineSpan stops queueing QoS 0 messages for s at p, the position at which it reconnected.
func (a *applier) closeOfflineSpan(s *sess, p session.Pos) {
	if !s.hasOpenSpan() {
		return
	}
	s.countOffline(-1)
	l := slices.Clone(s.rec.Zero)
	l[len(l)-1] = &logpb.Span{From: l[len(l)-1].From, To: uint64(p)}
	s.rec.Zero = l
}

// dropQueuedQoS0 discards the QoS 0 messages queued for s, because they may have been sent or s has ended.
func (a *applier) dropQueuedQoS0(s *sess) {
	if s.hasOpenSpan() {
		s.countOffline(-1)
	}
	s.rec.Zero = nil
}

// countOffline adds delta to the number of offline subscribers of each non-shared filter of s.
func (s *sess) countOffline(delta int64) {
	for _, n := range s.subList() {
		if n.filter.group == nil {
			n.filter.offlineSubs.Add(delta)
		}
	}
}

// enableQoS0Queues updates existing subscriptions and offline sessions when queue.qos0 is switched on.
func (a *applier) enableQoS0Queues() {
	p := session.At(a.index, a.posOffset) - 1
	// Map order is harmless, because each session writes only its own keys.
	for _, s := range scan(a.state, a.sessions) {
		edit := a.editSubs(s)
		for _, n := range s.subList() {
			if a.shouldQueueQoS0(s, n) && !n.queuesQoS0 {
				m := *n
				if m.queuesQoS0, m.since = true, p; a.visible.receipts.Overlaps(n.Filter) {
					m.began = n.matchesSince()
				}
				edit.put(&m)
				a.putSubscription(s, &m)
			}
		}
		edit.commit()
		if s.rec.Owner == "" {
			a.openOfflineSpan(s)
			a.putSession(s)
		}
	}
}

// disableQoS0Queues discards queued QoS 0 messages and stops queueing them when queue.qos0 is switched off.
func (a *applier) disableQoS0Queues() {
	for _, client := range sortedKeys(scan(a.state, a.sessions)) { // the order of the receipt events is stored
		s := a.sessions[client]
		if len(s.rec.Zero) > 0 {
			a.receipts.receiptsOnQoS0Drop(s)
			a.dropQueuedQoS0(s)
			a.putSession(s)
		}
		edit := a.editSubs(s)
		for _, n := range s.subList() {
			if n.queuesQoS0 {
				m := *n
				m.queuesQoS0 = false
				edit.put(&m)
				a.putSubscription(s, &m)
				a.touched = append(a.touched, n.filter)
			}
		}
		edit.commit()
	}
}

// closedOfflineSpans returns the past ranges of positions in which QoS 0 messages were queued for s.
func (s *sess) closedOfflineSpans() (l []session.Span) {
	for _, z := range s.rec.Zero {
		if z.To != 0 {
			l = append(l, session.Span{From: session.Pos(z.From), To: session.Pos(z.To)})
		}
	}
	return l
}

// Queues reports whether a QoS 0 message on topic must go through the Raft log, because it is recorded, retained as a
// Sparkplug certificate, or queued for a connector or an offline session. It is safe for concurrent use and does not block.
func (s *Store) Queues(topic string) bool {
	t := s.visible.Load()
	if matchHistory(t.recordedQoS0, topic) != nil || t.certificateTopic(topic) != "" {
		return true
	}
	if t.connectorQoS0 != nil && len(t.connectorQoS0.Match(make([][]string, 0, 4), topic)) > 0 {
		return true
	}
	if !t.limits.QueueQoS0 {
		return false
	}
	return slices.ContainsFunc(t.plain.Load().Match(nil, topic), func(f *filter) bool { return f.offlineSubs.Load() > 0 })
}
