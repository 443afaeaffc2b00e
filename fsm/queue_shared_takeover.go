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
			f := a.getOrCreateFilter(g.text)
			to = a.newPlaceholder(g, &logpb.Session{Client: placeholderOf(f), Incarnation: a.precedingPos()}, f)
		}
		return to
	}))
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

// takeOverInOrder gives the messages that gone members have left on placeholders to the owners of their partitions.
func (a *applier) takeOverInOrder(plan *dispatchPlan, budget *reassignBudget) {
	// Two placeholders have the same partition if a member got the first messages from one, and then went too. So the
	// one with the newer positions has the older messages.
	from := slices.DeleteFunc(slices.Clone(plan.absent), func(m groupMember) bool { return !m.sess.isPlaceholder() })
	slices.SortStableFunc(from, func(x, y groupMember) int { return cmp.Compare(a.heldBy(y).lastPos(), a.heldBy(x).lastPos()) })
	waiting := a.heldByOthers(plan)
	for _, m := range from {
		if budget.isSpent() {
			return
		}
		canReassign, ready, given := m.sess.canReassign(), map[session.Pos]bool{}, map[*sess]int{}
		keepsSome := false
		for _, held := range a.heldBy(m).list {
			switch to := plan.ownerOf(int(held.partition)); {
			case !canReassign(held.pos):
			case waiting[held.partition] || given[to.sess] >= a.roomOf(to, plan.maxWindow):
				waiting[held.partition], keepsSome = true, true
			default:
				ready[held.pos] = true
				given[to.sess]++
			}
		}
		if len(ready) > 0 || !keepsSome {
			a.reassignFrom(m, func(p session.Pos) bool { return ready[p] }, budget, func(msg *logpb.Message) groupMember {
				return plan.ownerOf(plan.strategy.partitionOf(msg.Topic, msg.Publisher))
			})
		}
	}
}
