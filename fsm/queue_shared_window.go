package fsm

import (
	"cmp"
	"math"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// hasShareWindows reports whether share groups limit each member to its window, and keep the rest in their queues.
func (cm *common) hasShareWindows() bool { return cm.level >= levelV040 }

// defaultWindow is the window of a connection that has not stated one. It is the default of limits.max_inflight.
const defaultWindow = 1024

// maxHeldBytes is the size of its unacknowledged messages at which a member gets no more, if its group keeps the
// order. When such a member goes offline, they all move in one Raft entry.
const maxHeldBytes = 16 << 20

// window returns how many unacknowledged messages s may hold from all its share groups together.
func (s *sess) window() int { return int(cmp.Or(s.rec.Window, defaultWindow)) }

// capacity is the window, and the messages that its node keeps ready so that a fast member need not wait for a commit.
func (s *sess) capacity() int { return s.window() + int(s.rec.Prefetch) }

// heldMessages lists the messages that a share group has given to one member, and that are not acknowledged. It
// is a cache of the member's postings after its cursor.
type heldMessages struct {
	strategy ShareStrategy // for which the partitions were computed
	list     []heldMessage // by position
	bytes    int
}

type heldMessage struct {
	pos             session.Pos
	size, partition int32
	header          jobHeader
}

func (h *heldMessages) add(p session.Pos, m *session.Message) {
	h.list = append(h.list, heldMessage{p, int32(m.Size()), int32(h.strategy.partitionOf(m.Topic, m.Publisher)), headerOf(m)})
	h.bytes += m.Size()
}

func (h *heldMessages) search(p session.Pos) (int, bool) {
	return slices.BinarySearchFunc(h.list, p, func(o heldMessage, p session.Pos) int { return cmp.Compare(o.pos, p) })
}

// remove deletes the message at p from the list, and reports whether it was there.
func (h *heldMessages) remove(p session.Pos) bool {
	i, found := h.search(p)
	if !found {
		return false
	}
	if h.bytes -= int(h.list[i].size); i == 0 {
		h.list = h.list[1:]
	} else {
		h.list = slices.Delete(h.list, i, i+1)
	}
	return true
}

// lastPos returns the position of the newest message, or 0.
func (h *heldMessages) lastPos() session.Pos {
	if len(h.list) == 0 {
		return 0
	}
	return h.list[len(h.list)-1].pos
}

// heldBy returns the unacknowledged messages of a member. It reads them from the store if they are not cached.
func (a *applier) heldBy(m groupMember) *heldMessages {
	f, done := m.sub.filter, max(m.sess.cursorPos(), m.sub.since)
	if f.held == nil {
		f.held = &heldMessages{strategy: a.visible.strategyOf(f.group)}
		for all := false; !all && a.err == nil; {
			var part []postedMessage
			budget := reassignBudget{maxReassignMessages, maxReassignBytes}
			part, all = a.readSharedBacklog(m.sub, max(done, f.held.lastPos()), &budget, anyPos)
			for _, w := range part {
				f.held.add(w.pos, messageOf(w.msg))
			}
		}
	}
	h := f.held
	for len(h.list) > 0 && h.list[0].pos <= done {
		h.remove(h.list[0].pos)
	}
	return h
}

// loadOf returns how many unacknowledged messages s holds from all its share groups, and how many it has skipped.
func (a *applier) loadOf(s *sess) int {
	if !s.isLoadKnown {
		s.load, s.isLoadKnown = s.skipped, true
		for _, n := range s.sharedSubs() {
			if a.hasWindow(n) {
				s.load += int32(len(a.heldBy(groupMember{s, n}).list))
			}
		}
	}
	return int(s.load)
}

// addHeld records that a member is given the message at p. The caller queues it afterwards.
func (a *applier) addHeld(to groupMember, p session.Pos, m *session.Message) {
	h := a.heldBy(to)
	h.add(p, m)
	to.sess.load++
	if plan := to.sub.filter.group.plan; plan != nil && plan.holders != nil {
		plan.holders.add(h.list[len(h.list)-1].partition, to.sess)
	}
}

func anyPos(session.Pos) bool { return true }

// isShared reports whether n is a shared subscription, and not the private one of an imported queue.
func (n *sub) isShared() bool { return n.filter.group != nil && !isImportSub(n) }

// hasWindow reports whether n is a shared subscription whose messages count towards a window.
func (a *applier) hasWindow(n *sub) bool { return n.isShared() && n.QoS > 0 && a.hasShareWindows() }

// holdsSharedMessages reports whether m is a member of a share group, and has unacknowledged messages in its window.
func (a *applier) holdsSharedMessages(m groupMember) bool {
	return a.hasWindow(m.sub) && len(a.heldBy(m).list) > 0
}

// applyMemberProgress makes room in the windows of s for what it has acknowledged. Its cursor has already moved.
func (a *applier) applyMemberProgress(s *sess, p *logpb.SessionProgress) {
	for _, filter := range p.Suspend {
		if n := s.findSub(filter); n != nil && n.isShared() && !n.suspended && a.hasShareWindows() {
			a.detachHeld(s, n, true)
		}
	}
	if a.reached >= levelV050 && p.Window != 0 && (p.Prefetch != s.rec.Prefetch || p.LastJob > s.rec.LastJob) {
		s.rec.Prefetch, s.rec.LastJob = p.Prefetch, max(s.rec.LastJob, p.LastJob)
		a.putSession(s)
	}
	for _, n := range s.sharedSubs() {
		if !a.hasWindow(n) {
			continue
		}
		if p.Window != 0 && p.Window != s.rec.Window {
			s.setWindow(p.Window)
			a.putSession(s)
			a.scheduleGroupsOf(s) // Whether skipped messages fill the window decides who owns a partition.
		}
		for _, at := range p.Acknowledged {
			a.removeHeld(groupMember{s, n}, session.Pos(at))
		}
		s.isLoadKnown = false
		g := n.filter.group
		if g.plan != nil {
			g.plan.holders = nil
		}
		a.scheduleReassign(g)
	}
}

// detachHeld returns the messages that a shared subscription holds to its group. If suspended, it gets no further ones.
func (a *applier) detachHeld(s *sess, old *sub, suspended bool) {
	a.receipts.receiptsOnUnsubscribe(s, old)
	n := &sub{Subscription: old.Subscription, filter: a.getOrCreateFilter(old.Filter), since: session.Pos(a.precedingPos())}
	n.suspended, n.reader = suspended, old.reader
	old.filter.remove(s)
	a.touched = append(a.touched, old.filter)
	a.attachSub(s, n)
	a.putSubscription(s, n)
	a.redistributeShared(s, []*sub{old}, true)
}

// leaveBeforeDowngrade returns the messages of the shared subscriptions that s is about to repeat at QoS 0. Such a
// subscription has no queue, so they would be deleted.
func leaveBeforeDowngrade(a *applier, s *sess, subs []*logpb.Subscription) {
	for _, want := range subs {
		if old := s.findSub(want.Filter); want.Qos == 0 && old != nil && a.holdsSharedMessages(groupMember{s, old}) {
			a.detachHeld(s, old, old.suspended)
		}
	}
}

// resumeSuspended ends the suspensions of s for a new connection, which checks the ACL rules again.
func (a *applier) resumeSuspended(s *sess) {
	for _, old := range s.sharedSubs() {
		if old.suspended {
			n := *old
			n.suspended = false
			a.attachSub(s, &n)
			a.putSubscription(s, &n)
		}
	}
}

// removeHeld deletes a message that m has acknowledged before an older one, so that one slow job does not use up
// its whole window. It ignores a position that m does not hold.
func (a *applier) removeHeld(m groupMember, p session.Pos) {
	h := a.heldBy(m)
	if !h.remove(p) {
		return
	}
	stored, _ := a.readSharedBacklog(m.sub, p-1, &reassignBudget{1, math.MaxInt}, anyPos)
	for _, w := range stored {
		a.deletePosting(m.sub.filter, w)
	}
	// Match what a restarted node would load, now that the newest posting may be deleted.
	m.sub.filter.lastPos.Store(uint64(h.lastPos()))
}

// forgetUnsent deletes the QoS 2 states of shared messages that a connection never wrote to its client. Their
// delivery has not begun, so they can go to another member instead of being lost with the session.
func (a *applier) forgetUnsent(s *sess, positions []uint64) {
	for _, p := range positions {
		if o := s.outbound[session.Pos(p)]; a.hasShareWindows() && session.OutState(o.GetState()) == session.OutSent {
			a.deleteOutState(s, session.Pos(p))
		}
	}
}
