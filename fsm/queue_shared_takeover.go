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
	for _, m := range plan.absent {
		if allowed, choose := a.spreadOver(plan, budget); !allowed.isSpent() {
			a.reassignFrom(m, anyPos, &allowed, budget.charging(choose))
		}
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
		if m.sess.isPlaceholder() || budget.isSpent() {
			continue
		}
		var to groupMember
		a.reassignFrom(m, anyPos, &reassignBudget{maxBulkMessages, maxBulkBytes}, budget.charging(func(*logpb.Message) groupMember {
			if to.sess == nil {
				f := a.getOrCreateFilter(g.text)
				to = a.newPlaceholder(g, &logpb.Session{Client: placeholderOf(f), Incarnation: a.precedingPos()}, f)
			}
			return to
		}))
	}
	return !budget.isSpent()
}

// takeOverInOrder gives the messages that gone members have left on placeholders to the owners of their partitions.
func (a *applier) takeOverInOrder(plan *dispatchPlan, budget *reassignBudget) {
	// Two placeholders have the same partition if a member got the first messages from one, and then went too. So the
	// one with the newer positions has the older messages.
	from := slices.DeleteFunc(slices.Clone(plan.absent), func(m groupMember) bool { return !m.sess.isPlaceholder() })
	slices.SortStableFunc(from, func(x, y groupMember) int { return cmp.Compare(a.heldBy(y).lastPos(), a.heldBy(x).lastPos()) })
	waiting := a.heldByOthers(plan)
	for _, m := range from {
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
		if !budget.isSpent() && (len(ready) > 0 || !keepsSome) {
			a.reassignFrom(m, func(p session.Pos) bool { return ready[p] }, budget, func(msg *logpb.Message) groupMember {
				return plan.ownerOf(plan.strategy.partitionOf(msg.Topic, msg.Publisher))
			})
		}
	}
}
