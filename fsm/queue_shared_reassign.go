package fsm

import (
	"cmp"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// redistributeShared passes the unacknowledged messages of the shared subscriptions in subs to other members.
// ended says that s has left their groups, and has not just disconnected.
func (a *applier) redistributeShared(s *sess, subs []*sub, ended bool) {
	for _, n := range subs {
		g := n.filter.group
		if ended && a.hasWindow(n) {
			a.reportDropped(groupMember{s, n})
		}
		switch {
		case g == nil:
		case ended && a.reached >= LevelV070 && n.isShared() && g.isAbandoned():
			if s.isPlaceholder() {
				break // Its messages have been moved or discarded.
			}
			if !a.hasWindow(n) || a.holdsReassignable(groupMember{s, n}) {
				a.moveToPlaceholder(s, n)
			}
			(&refuser{a: a, text: g.text}).refuseBacklog(g)
		case ended && g.isAbandoned():
			// The last member has left, so end the placeholders and drop their messages.
			for l := g.memberList(); len(l) > 0; l = g.memberList() {
				a.endSession(l[0].sess)
			}
		case a.level < levelHandover:
			a.legacyReassign(s, n, ended)
		default:
			if ended && !s.isPlaceholder() && (!a.hasWindow(n) || a.holdsReassignable(groupMember{s, n})) {
				a.moveToPlaceholder(s, n)
			}
			a.scheduleReassign(g)
		}
	}
}

// These limit the shared messages that are reassigned after one Raft entry, because that holds the apply lock.
// The messages that the entry itself has left waiting are added, or a busy group would never catch up.
const (
	maxReassignMessages = 512
	maxReassignBytes    = 1 << 20

	// These are the most in any case. They exceed what one member can hold.
	maxBulkMessages = 1 << 16
	maxBulkBytes    = 4 * maxHeldBytes
)

// reassignBudget is how much more may be reassigned between the members of share groups after this Raft entry.
type reassignBudget struct{ messages, bytes int }

func (l *reassignBudget) isSpent() bool { return l.messages <= 0 || l.bytes <= 0 }

func (l *reassignBudget) spend(m *logpb.Message) {
	l.messages--
	l.bytes -= int(messageSize(m))
}

// scheduleReassign marks g, so that its waiting messages are given to its members after the current entry.
func (st *state) scheduleReassign(g *group) {
	st.pendingGroups[g.text] = 0
}

// scheduleGroupsOf schedules a reassignment in the share groups of s, whose members or queues have changed.
func (st *state) scheduleGroupsOf(s *sess) {
	s.isLoadKnown = false
	for _, n := range s.sharedSubs() {
		n.filter.group.plan = nil
		st.scheduleReassign(n.filter.group)
	}
}

// resetGroup discards all that is cached about g, and schedules a reassignment.
func (st *state) resetGroup(g *group) {
	for _, m := range g.memberList() {
		m.sub.filter.held, m.sess.isLoadKnown = nil, false
	}
	g.plan = nil
	st.scheduleReassign(g)
}

// resetGroups calls resetGroup for all share groups but those that hold imported queues.
func (st *state) resetGroups() {
	for text, g := range st.groups {
		if !IsDeposit(text) {
			st.resetGroup(g)
		}
	}
}

// nextReassign returns the cluster time at which a share group is next scheduled, or 0 if none is.
func (st *state) nextReassign() (due int64) {
	if st.level < levelHandover {
		return 0
	}
	for _, at := range st.pendingGroups {
		if at = max(at, st.now); due == 0 || at < due {
			due = at
		}
	}
	return due
}

// reassignScheduled moves queued messages to online members in the scheduled share groups, up to the limit for
// one Raft entry. Nodes may differ in which groups are scheduled, but only in those with nothing to move.
func (a *applier) reassignScheduled() {
	budget := reassignBudget{
		min(maxReassignMessages+a.deferred.messages, maxBulkMessages), min(maxReassignBytes+a.deferred.bytes, maxBulkBytes),
	}
	a.deferred = reassignBudget{}
	if a.reached >= LevelV070 {
		a.waitingGroups.scheduleIfOutdated(a.objects.policy, a.pendingGroups)
	}
	if len(a.pendingGroups) == 0 || a.level < levelHandover {
		return
	}
	if a.hasShareWindows() {
		a.dispatchScheduled(&budget)
		return
	}
	for _, text := range sortedKeys(a.pendingGroups) {
		if g := a.groups[text]; g != nil && !a.legacyReassignGroup(g, &budget) {
			return
		}
		delete(a.pendingGroups, text)
	}
}

// memberChooser returns the member of a share group, or the queue, to which a waiting message moves. The zero
// value discards it.
type memberChooser func(*logpb.Message) groupMember

// canReassign returns a predicate for the queued messages of s that may go to another member.
// Acknowledged messages may not, nor may QoS 2 messages whose delivery has begun [MQTT-4.8.2-5].
func (s *sess) canReassign() func(session.Pos) bool {
	acked := s.ackedOutOfOrder()
	return func(p session.Pos) bool {
		_, isAcked := acked[p]
		return !isAcked && s.outbound[p] == nil
	}
}

// reassignFrom moves those messages of m that are ready and can be reassigned. It returns false if the budget ran out.
func (a *applier) reassignFrom(m groupMember, ready func(session.Pos) bool, budget *reassignBudget, choose memberChooser) (done bool) {
	s, f := m.sess, m.sub.filter
	canReassign := s.canReassign()
	var first, last, passed session.Pos // the first and last that stay, and the last one moved before first
	list, done := a.readSharedBacklog(m.sub, s.cursorPos(), budget, func(p session.Pos) bool {
		movable := canReassign(p)
		if movable && ready(p) {
			return true
		}
		if last = p; movable || !s.isPlaceholder() { // On a placeholder, the others are done.
			first = cmp.Or(first, p)
		}
		return false
	})
	var given receiptMoves
	for _, w := range list {
		a.reassignMessage(w, s, choose(w.msg), &given)
		if first == 0 || w.pos < first {
			passed = w.pos
		} else {
			a.deletePosting(f, w)
		}
		if f.group.plan, s.isLoadKnown = nil, false; f.held != nil {
			f.held.remove(w.pos)
		}
	}
	a.receipts.appendMoveReceipts(&given)
	if done && first == 0 && s.isPlaceholder() {
		a.endSession(s)
		return true
	}
	if passed > 0 {
		n := *m.sub
		if n.since = passed; a.receipts.hasReceipts(s) {
			n.began = m.sub.matchesSince()
		}
		a.attachSub(s, &n)
		a.putSubscription(s, &n)
		a.touched = append(a.touched, f)
	}
	if done && first > 0 {
		// Match what a restarted node would load, now that the later postings are deleted.
		f.lastPos.Store(uint64(last))
	}
	return done
}

// reassignMessage queues w, which was queued for from, again for to. It gets a new position, because the
// receiver's cursor may be past the old one.
func (a *applier) reassignMessage(w postedMessage, from *sess, to groupMember, moves *receiptMoves) {
	if to.sess == nil {
		return
	}
	p, m := a.takePos(), messageOf(w.msg)
	if a.hasShareWindows() && !to.sess.isPlaceholder() {
		a.addHeld(to, p, m)
	}
	failure := from.failureOf(w)
	a.enqueueFailed(p, m, []*filter{to.sub.filter}, failure)
	a.tenants.countMoved(m.Publisher, p, m, to.sub.filter)
	a.receipts.collectMove(moves, w, from, to, p)
	if to.sess.rec.Owner == a.node {
		a.emit(Event{Kind: EventAssigned, Client: to.sess.client, Pos: p, Message: m, Picks: []Pick{to.pick()}, Number: uint64(failure.GetAloneUntil())})
	}
}
