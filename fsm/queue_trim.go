package fsm

import (
	"cmp"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// readsQueues reports whether e has a Trim command, the state of a skipped message, or one that refers to a retained
// message. Those read messages from the store, so earlier writes must be committed.
func readsQueues(e *logpb.Entry) bool {
	reads := func(p *logpb.Pack) bool {
		return slices.ContainsFunc(p.GetItems(), func(it *logpb.Item) bool {
			marks := it.GetOutbound().GetMarks()
			return it.GetTrim() != nil || slices.ContainsFunc(marks, isSkipped) || slices.ContainsFunc(marks, refersToSent)
		})
	}
	return reads(e.GetPack()) || slices.ContainsFunc(e.GetPacks().GetPacks(), reads)
}

// applyTrim drops the oldest messages of queues by moving the sessions' cursors. It never drops messages of its
// own Raft entry: they are not in the store yet, and the leader cannot have meant them.
func (a *applier) applyTrim(c *logpb.Trim) {
	before, isPurge := session.At(a.index, 0)-1, c.Reason == 0
	if isPurge && c.Dropped > 0 {
		a.emit(Event{Kind: EventPurged, Number: c.Dropped})
	}
	if all := min(session.Pos(c.All), before); all > 0 {
		a.receipts.receiptsOnTrimAll(all, c.Reason)
		// Map order is harmless, because each session writes only its own keys.
		for s := range a.backloggedSessions(func(int) {}) {
			a.dropQueuedUpTo(s, all, c.Reason)
		}
		a.devices.recordTrimAll(all, c.Reason)
	}
	isSharedLimit := c.Reason == TrimTotalMessages || c.Reason == TrimTotalBytes || c.Reason == TrimTenantBytes
	sparesJobs := c.Reason == TrimMessages || c.Reason == TrimBytes || (isSharedLimit || isPurge) && a.reached >= LevelV070
	for _, t := range c.Sessions {
		if s := a.sessions[t.Client]; s != nil && s.rec.Incarnation == t.Incarnation {
			from, to := s.cursorPos(), min(session.Pos(t.To), before)
			if to > from && sparesJobs {
				a.spareSharedMessages(s, to)
				if a.reached >= LevelV070 {
					to = s.posBeforeJobs(to, a.heldBy)
				}
			}
			a.dropQueuedUpTo(s, to, c.Reason)
			a.devices.recordTrim(s, from, c.Reason)
			a.receipts.receiptsAfterTrim(s, from, c.Reason)
		}
	}
	if (c.Reason == TrimTotalMessages || c.Reason == TrimTotalBytes) && len(a.moved) > 0 {
		a.stored.trimIndex.Store(a.index)
	}
}

// posBeforeJobs lowers the position of a trim so that it drops no job that the member s could still return to its group.
// One Raft entry returns only so many bytes, and the next trim continues.
func (s *sess) posBeforeJobs(to session.Pos, heldBy func(groupMember) *heldMessages) session.Pos {
	for _, n := range s.sharedSubs() {
		if s.isPlaceholder() || !n.isShared() || n.QoS == 0 {
			continue
		}
		canReassign := s.canReassign()
		for _, held := range heldBy(groupMember{s, n}).list {
			if canReassign(held.pos) {
				to = min(to, held.pos-1)
			}
		}
	}
	return to
}

// dropQueuedUpTo discards the unacknowledged messages of s up to a position, by moving its cursor over them.
func (a *applier) dropQueuedUpTo(s *sess, to session.Pos, reason uint32) {
	was := s.cursorPos()
	if to <= was {
		return
	}
	if s.ledger != nil {
		a.connectors.countTrimmed(s, to, reason)
	}
	for p, o := range s.outbound {
		if p > was && p <= to && !isSkipped(o) {
			a.preserveOutState(s, o)
		}
	}
	a.receipts.receiptsBeforeTrim(s, to)
	a.moveCursor(s, to)
	if a.hasShareWindows() {
		a.scheduleGroupsOf(s)
	}
	if left := s.inflightAfterCursor(s.rec.Inflight); len(left) < len(s.rec.Inflight) {
		s.rec.Inflight = left
		a.putSession(s)
	}
}

// preserveOutState keeps the state of an unfinished outbound QoS 2 message that a trim drops. The client may
// have it, and would take a new message with its packet ID for a duplicate. Before PUBREC, the state also gets
// a copy of the message, so that it can be sent again.
func (a *applier) preserveOutState(s *sess, o *logpb.Out) {
	p := session.Pos(o.Pos)
	switch session.OutState(o.State) {
	case session.OutDone:
		a.deleteOutState(s, p)
	case session.OutSent:
		m, n, err := a.readQueuedMessage(s, p)
		if a.err = cmp.Or(a.err, err); m == nil {
			return
		}
		if a.reached >= LevelV070 && !n.isShared() { // A job may still be skipped, and its state then needs the content.
			m = a.sentMessages.store(a.batch, p, m)
		}
		a.putOutState(s, &logpb.Out{Pos: o.Pos, PacketId: o.PacketId, State: o.State, Message: m, Copies: o.Copies})
	}
}

// readQueuedMessage reads the message at p and finds a subscription through which it is queued for s, or returns nil.
// That is deterministic, because no node collects a posting that the session's cursor has not passed.
func (a *applier) readQueuedMessage(s *sess, p session.Pos) (*logpb.Message, *sub, error) {
	for _, n := range s.subList() {
		if _, gone := a.removedPostings[posting{n.filter.id, p}]; gone || n.QoS == 0 || p <= n.since || uint64(p) > n.filter.lastPos.Load() {
			continue
		}
		_, closer, err := a.db.Get(postingKey(n.filter.id, p))
		if errors.Is(err, pebble.ErrNotFound) {
			continue
		}
		if err == nil {
			err = closer.Close()
		}
		if err != nil {
			return nil, nil, err
		}
		m, err := a.readMessage(p)
		if m != nil {
			m.Filters = nil
		}
		return m, n, err
	}
	return nil, nil, nil
}

// acceptTrimmedOutState reports whether to accept a QoS 2 state for a message at or before the cursor. A delivery
// that has begun continues, with its stored copy. A new one is refused, as no later connection could resend it.
func (a *applier) acceptTrimmedOutState(s *sess, m *logpb.Out) bool {
	if session.OutState(m.State) != session.OutSent {
		return true
	}
	old := s.outbound[session.Pos(m.Pos)]
	if old == nil || m.Copy != 0 { // The record may be that of another copy.
		return false
	}
	m.Message = cmp.Or(m.Message, old.Message)
	return true
}

// inflightAfterCursor returns a copy of l without the messages that the cursor of s has passed.
func (s *sess) inflightAfterCursor(l []*logpb.Inflight) []*logpb.Inflight {
	at := s.cursorPos()
	return slices.DeleteFunc(slices.Clone(l), func(f *logpb.Inflight) bool { return session.Pos(f.Pos) <= at })
}
