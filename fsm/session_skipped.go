package fsm

import (
	"cmp"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A cursor stops at the first message that is not acknowledged. If a client skips one, its node therefore stores an
// outbound state for it, also at QoS 1, and apply copies the message into that. The cursor can then pass it. The state
// lasts until the client acknowledges the message, and a new connection sends it again.

// isSkipped reports whether a stored state belongs to a skipped message that is still unacknowledged. o may be nil.
func isSkipped(o *logpb.Out) bool {
	isOpen := func(o *logpb.Out) bool { return o.GetSkipped() && session.OutState(o.State) != session.OutDone }
	return isOpen(o) || slices.ContainsFunc(o.GetCopies(), isOpen)
}

// countSkipped updates the count of skipped messages for an outbound state that replaces another. Either may be nil.
func (s *sess) countSkipped(old, next *logpb.Out) {
	switch was, is := isSkipped(old), isSkipped(next); {
	case was == is:
		return
	case is:
		s.skipped++
	default:
		s.skipped--
	}
	s.isLoadKnown = false
	s.setWindow(s.rec.Window)
}

func (s *sess) setWindow(window uint32) {
	s.rec.Window = window
	s.isStuck.Store(int(s.skipped) >= s.window())
}

// detachSkipped makes rec, the new state of a skipped message, independent of the queue of s. It returns false if the
// queue no longer has the message.
func (a *applier) detachSkipped(s *sess, rec *logpb.Out) bool {
	p := session.Pos(rec.Pos)
	old := s.outbound[p]
	message := old.GetMessage()
	rec.Share = old.GetShare()
	if !isSkipped(old) && p > s.cursorPos() {
		m, n, err := a.readQueuedMessage(s, p)
		if a.err = cmp.Or(a.err, err); m == nil {
			return false
		}
		if message = m; a.hasWindow(n) {
			rec.Share, m.Failure = n.Filter, s.failureOf(postedMessage{pos: p, msg: m})
			a.removeHeld(groupMember{s, n}, p)
		}
	}
	if session.OutState(rec.State) == session.OutSent {
		rec.Message = message
	}
	return true
}

// returnSkipped gives the skipped QoS 1 messages of s back to their share groups, because its connection has ended. If
// failed, that counts as an attempt. A message whose group has ended is set aside, or below LevelV070 stays with s.
func (a *applier) returnSkipped(s *sess, failed bool) {
	if s.skipped == 0 {
		return
	}
	var moves receiptMoves
	placeholders := map[*group]groupMember{}
	for _, p := range slices.Sorted(maps.Keys(s.outbound)) {
		o := s.outbound[p]
		g := a.groups[o.Share]
		if o.Share == "" || g == nil && a.reached < LevelV070 || !o.Qos1 || !isSkipped(o) {
			continue
		}
		a.deleteOutState(s, p)
		w := postedMessage{pos: p, msg: o.Message}
		if g == nil || g.isAbandoned() {
			a.reassignMessage(w, s, (&refuser{a: a, text: o.Share}).refuse(w.msg, RefusedEnded), &moves)
			a.emit(Event{Kind: EventShareEnded, Client: o.Share, Number: 1})
			continue
		}
		if failed {
			w.msg.Failure = a.nextFailure(s, w.msg.Failure, s.rec.LastJob > o.Pos)
			if a.setAsideIfRefused(g, w, s, &moves) {
				continue
			}
		}
		if placeholders[g].sess == nil {
			placeholders[g] = a.newEmptyPlaceholder(g, nil)
		}
		a.reassignMessage(w, s, placeholders[g], &moves)
		a.scheduleReassign(g)
	}
	a.receipts.appendMoveReceipts(&moves)
}

// reportSkippedQoS2 is reportDropped for the skipped QoS 2 messages of a session that is about to end.
func (a *applier) reportSkippedQoS2(s *sess) {
	for _, o := range s.outbound { // Map order is harmless, because these events are only counted.
		if o.Share != "" && !o.Qos1 && session.OutState(o.State) == session.OutSent {
			a.emit(Event{Kind: EventShareDropped, Client: o.Share, Number: 1})
		}
	}
}
