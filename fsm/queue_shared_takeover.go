package fsm

import (
	"cmp"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// The unacknowledged messages of a member that has gone are older than those in its group's queues, so the workers
// take them over first.

// takeOverAnywhere gives the messages of the absent members to any workers that have room.
func (a *applier) takeOverAnywhere(plan *dispatchPlan, budget *reassignBudget) {
	allowed, choose := a.spreadOver(plan, budget)
	for _, m := range plan.absent {
		if allowed.isSpent() {
			return
		}
		a.reassignFrom(m, anyPos, &allowed, budget.charging(choose))
	}
}

// charging returns a memberChooser that also takes each message from the budget.
func (l *reassignBudget) charging(choose memberChooser) memberChooser {
	return func(m *logpb.Message) groupMember {
		l.spend(m)
		return choose(m)
	}
}

// setAside moves the messages of each offline member of g to a placeholder, all in one entry. If only some had moved
// when the member returns, it would work on the later ones while another works on the earlier ones. It returns false
// if the budget ran out.
func (a *applier) setAside(g *group, budget *reassignBudget) bool {
	for _, m := range a.planOf(g).absent {
		if !m.sess.isPlaceholder() && !budget.isSpent() {
			a.returnToGroup(m, anyPos, budget)
		}
	}
	return !budget.isSpent()
}

// returnToGroup moves the messages of m that are ready to a new placeholder. It may overdraw the budget.
func (a *applier) returnToGroup(m groupMember, ready func(session.Pos) bool, budget *reassignBudget) {
	var to groupMember
	g := m.sub.filter.group
	a.reassignFrom(m, ready, &reassignBudget{maxBulkMessages, maxBulkBytes}, budget.charging(func(*logpb.Message) groupMember {
		if to.sess == nil {
			to = a.newEmptyPlaceholder(g, nil)
		}
		return to
	}))
}

// applyShareReturn returns the messages that a member was given but not sent to their groups. If they are too many for
// one entry, it returns the newest, and leaves r.Matched false so that the command is repeated.
func (a *applier) applyShareReturn(c *logpb.ShareReturn, r *Result) {
	s := a.sessionAtEpoch(c.Client, c.Epoch, r)
	if s == nil {
		return
	}
	s.rec.Prefetch = 0
	a.putSession(s)
	budget := reassignBudget{maxBulkMessages / 2, maxHeldBytes}
	for _, n := range s.sharedSubs() {
		m, first := groupMember{s, n}, session.Pos(0)
		for _, held := range slices.Backward(a.heldBy(m).list) {
			if uint64(held.pos) <= c.After || budget.isSpent() {
				break
			}
			first, budget.messages, budget.bytes = held.pos, budget.messages-1, budget.bytes-int(held.size)
		}
		if first != 0 {
			a.returnToGroup(m, func(p session.Pos) bool { return p >= first }, new(reassignBudget))
		}
	}
	a.scheduleGroupsOf(s)
	r.Matched = !budget.isSpent()
}

// spareSharedMessages returns the shared messages of s up to a position to their groups. A trim for the limits of
// its other subscriptions is about to move its cursor past them.
func (a *applier) spareSharedMessages(s *sess, upTo session.Pos) {
	for _, n := range s.sharedSubs() {
		if a.hasWindow(n) && !s.isPlaceholder() {
			a.returnToGroup(groupMember{s, n}, func(p session.Pos) bool { return p <= upTo }, new(reassignBudget))
		}
	}
}

// sortOldestFirst sorts the placeholders with what members have left or returned.
//
// Two of them have the same partition if a member got the first messages from one, or returned the last ones to it, and then
// went. So the one that was filled later has the older messages. If those have kept their positions, Horizon says when that was.
func sortOldestFirst(a *applier, placeholders []groupMember) {
	filledAt := func(m groupMember) uint64 { return max(uint64(a.heldBy(m).lastPos()), m.sess.rec.Horizon) }
	slices.SortStableFunc(placeholders, func(x, y groupMember) int { return cmp.Compare(filledAt(y), filledAt(x)) })
}

// takeOverInOrder gives the messages that gone members have left on placeholders to the workers of their partitions. One that
// only an offline member may take stays where it is.
func (a *applier) takeOverInOrder(g *group, budget *reassignBudget) {
	plan, refuser := a.planOf(g), refuser{a: a, text: g.text}
	from := slices.DeleteFunc(slices.Clone(plan.absent), func(m groupMember) bool { return !m.sess.isPlaceholder() })
	sortOldestFirst(a, from)
	holders := a.activeHolders(plan)
	for _, m := range from {
		if budget.isSpent() {
			return
		}
		canReassign, ready, given := m.sess.canReassign(), map[session.Pos]bool{}, map[*sess]int{}
		keepsSome := false
		for _, held := range a.heldBy(m).list {
			to, found := plan.takerOf(int(held.partition), held.header)
			switch {
			case !canReassign(held.pos):
			case !found && len(takersAmong(plan.members, plan.policy, held.header)) == 0:
				ready[held.pos] = true
			case !found && plan.mayPassOffline():
				keepsSome = true
			case !found || holders.hasOtherThan(to.sess, held.partition) || given[to.sess] >= a.roomOf(to, plan.maxWindow):
				holders.add(held.partition, m.sess)
				keepsSome = true
			default:
				holders.add(held.partition, to.sess)
				ready[held.pos] = true
				given[to.sess]++
			}
		}
		if len(ready) > 0 || !keepsSome {
			a.reassignFrom(m, func(p session.Pos) bool { return ready[p] }, budget, func(msg *logpb.Message) groupMember {
				if to, found := plan.takerOf(plan.strategy.partitionOf(msg.Topic, msg.Publisher), headerOfRecord(msg)); found {
					return to
				}
				return refuser.refuseUnreadable(plan, msg)
			})
		}
	}
}
