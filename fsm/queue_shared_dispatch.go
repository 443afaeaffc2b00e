package fsm

import (
	"cmp"
	"math"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A share group gives a new message to a member at once if that has room, and no older message waits. Otherwise the
// message goes into a queue of the group. After each Raft entry, waiting messages go to the members that have room.

// A member is busy from one busyShare-th of its window on. Under load, several entries of messages are applied
// before its report is, and the rest of the window has to take those.
const busyShare = 8

// pickMembers chooses a member of each share group for the message at p, and appends the filters on which it is to
// be queued. plain are the other filters that match it.
func (a *applier) pickMembers(shared [][]*group, p session.Pos, m *session.Message, plain, filters []*filter) ([]Pick, []*filter) {
	a.shared = a.shared[:0]
	for _, groups := range shared {
		a.shared = append(a.shared, groups...)
	}
	// The order of a trie's matches differs between nodes.
	slices.SortFunc(a.shared, func(x, y *group) int { return strings.Compare(x.text, y.text) })
	var picks []Pick
	for _, g := range a.shared {
		plan := a.planOf(g)
		if m.QoS == 0 || plan.hasQoS0 {
			job := headerOf(m)
			to, found := chooseByStrategy(plan.strategy, g.candidatesFor(plan.policy, job), m.Topic, m.Publisher, uint64(p), a.reached)
			if found && (m.QoS == 0 || to.sub.QoS == 0 && (plan.subscriber == nil || to.mayTake(plan.policy, job))) {
				picks = append(picks, to.pick())
				continue
			}
		}
		if m.QoS > 0 && plan.subscriber != nil {
			pick, f := a.routeShared(g, p, m, plain)
			picks, filters = append(picks, pick), append(filters, f)
		}
	}
	return picks, filters
}

// routeShared returns the filter on which g queues the message at p: that of a member, or of one of its own queues.
func (a *applier) routeShared(g *group, p session.Pos, m *session.Message, plain []*filter) (Pick, *filter) {
	plan := a.planOf(g)
	partition := plan.strategy.partitionOf(m.Topic, m.Publisher)
	behindUnsorted := slices.ContainsFunc(plan.unsorted, groupMember.hasQueued)
	// A session has one acknowledgement for a position. So if it gets the message in another way too, the group's
	// copy goes through the queue, which gives it a position of its own.
	to, found := a.workerWithRoom(plan, partition, headerOf(m))
	if found && !behindUnsorted && to.sess.pickedAt != p && !slices.ContainsFunc(plain, func(f *filter) bool { return f.subs[to.sess] != nil }) {
		a.addHeld(to, p, m)
		pick := to.pick()
		to.sess.pickedAt = p
		pick.Busy = busyShare*a.loadOf(to.sess) >= to.sess.window() || busyShare*a.heldBy(to).bytes >= maxHeldBytes
		return pick, to.sub.filter
	}
	queue := plan.main
	switch {
	case plan.strategy != ShareSpread && !behindUnsorted:
		queue = a.partitionQueue(g, partition, p-1)
	case queue.sess == nil:
		queue = a.newGroupQueue(g, "", p-1)
	}
	a.deferred.messages++
	a.deferred.bytes += m.Size()
	a.scheduleReassign(g)
	return Pick{Subscription: plan.subscriber.Subscription}, queue.sub.filter
}

// workerWithRoom returns the worker that can take a new message of a partition now, if there is one.
func (a *applier) workerWithRoom(plan *dispatchPlan, partition int, job jobHeader) (groupMember, bool) {
	switch {
	case len(plan.workers) == 0:
		return groupMember{}, false
	case plan.strategy != ShareSpread:
		to, found := plan.takerOf(partition, job)
		front, deferred := plan.frontOf(partition)
		isNext := !front.hasQueued() && front == plan.partitions[partition].queue && (deferred.sess == nil || plan.mayPassOffline())
		return to, found && isNext && a.roomOf(to, math.MaxInt) > 0 && !a.isBlocked(plan, partition, to)
	}
	to, found := a.leastLoaded(plan, math.MaxInt, job)
	if planted == localMember {
		to = preferLocalMember(plan.workers, a.node, to)
	}
	return to, found
}

// partitionQueue returns the queue of a partition of g. A new one is for the messages after the given position.
func (a *applier) partitionQueue(g *group, partition int, after session.Pos) groupMember {
	plan := a.planOf(g)
	if q := plan.partitions[partition].queue; q.sess != nil {
		return q
	}
	return a.newGroupQueue(g, partitionPrefix(plan.strategy, partition), after)
}

// dispatchScheduled runs dispatch for the share groups that are due, until the budget runs out.
func (a *applier) dispatchScheduled(budget *reassignBudget) {
	var due []string
	for text, at := range a.pendingGroups {
		if at <= a.now {
			due = append(due, text)
		}
	}
	// The order changes with each entry, so that one group with a long backlog does not starve the others.
	rank := func(text string) uint64 { return mixBits(xxhash.Sum64String(text) ^ a.index) }
	slices.SortFunc(due, func(x, y string) int { return cmp.Or(cmp.Compare(rank(x), rank(y)), strings.Compare(x, y)) })
	for _, text := range due {
		g := a.groups[text]
		if g != nil {
			a.dispatch(g, budget)
		}
		a.waitingGroups.update(text, g)
		if budget.isSpent() {
			a.pendingGroups[text] = 0
			return
		}
		delete(a.pendingGroups, text)
		if g != nil && a.planOf(g).expires != 0 {
			a.pendingGroups[text] = g.plan.expires
		}
	}
}

// dispatch gives the waiting messages of g to its workers, as far as their windows and the budget allow. It also
// removes the members that have finished leaving.
func (a *applier) dispatch(g *group, budget *reassignBudget) {
	a.requeueRetries(g, budget)
	switch plan := a.planOf(g); {
	case len(plan.workers) == 0 || len(plan.absent) == 0:
	case plan.strategy == ShareSpread && plan.isSelective: // See selector.dispatchAnywhere.
	case plan.strategy == ShareSpread:
		a.takeOverAnywhere(plan, budget)
	case a.setAside(g, budget):
		a.takeOverInOrder(g, budget)
	}
	for _, m := range a.planOf(g).leaving {
		if !a.holdsSharedMessages(m) {
			edit := a.editSubs(m.sess)
			a.removeSubscription(edit, m.sub)
			edit.commit()
		}
	}
	for _, q := range a.planOf(g).refused {
		if !q.hasQueued() && a.reached >= LevelV070 { // Its messages have expired, or a limit has dropped them.
			a.endSession(q.sess)
		}
	}
	if plan := a.planOf(g); plan.isSelective && plan.strategy == ShareSpread {
		newSelector(a, g, budget).dispatchAnywhere()
		return
	}
	a.dispatchPartitions(g, budget)
	if a.dispatchUnsorted(g, budget) {
		a.dispatchPartitions(g, budget)
	}
}

// spreadOver returns how much of the budget the workers have room for, and how ShareSpread chooses among them.
func (a *applier) spreadOver(plan *dispatchPlan, budget *reassignBudget) (reassignBudget, memberChooser) {
	room := 0
	for _, m := range plan.workers {
		room += a.roomOf(m, plan.maxWindow)
	}
	return reassignBudget{min(room, budget.messages), budget.bytes}, func(m *logpb.Message) groupMember {
		to, _ := a.leastLoaded(plan, plan.maxWindow, headerOfRecord(m))
		return to
	}
}

// dispatchUnsorted moves the messages that are in no current partition. With ShareSpread they go to the workers, and
// otherwise to their partitions. It reports whether any moved.
func (a *applier) dispatchUnsorted(g *group, budget *reassignBudget) (moved bool) {
	plan := a.planOf(g)
	for _, q := range plan.unsorted {
		if q.hasQueued() {
			allowed, choose := a.spreadOver(plan, budget)
			if plan.strategy != ShareSpread {
				allowed = *budget
				choose = func(msg *logpb.Message) groupMember {
					return a.partitionQueue(g, plan.strategy.partitionOf(msg.Topic, msg.Publisher), session.Pos(a.precedingPos()))
				}
			}
			moved = a.moveOldest(q, allowed, budget, choose) || moved
		}
		if q.hasQueued() {
			break
		}
		if q != plan.main {
			a.endSession(q.sess)
		}
	}
	return moved
}

// dispatchPartitions gives the waiting messages of each partition of g to its owner. It begins with the partitions
// that have gone longest without a turn.
func (a *applier) dispatchPartitions(g *group, budget *reassignBudget) {
	plan := a.planOf(g)
	if plan.isSelective {
		newSelector(a, g, budget).dispatchPartitions()
		return
	}
	var waiting []int
	for i := range plan.partitions {
		if len(plan.workers) > 0 && plan.partitions[i].queue.hasQueued() && a.roomOf(plan.ownerOf(i), plan.maxWindow) > 0 && !a.isBlocked(plan, i, plan.ownerOf(i)) {
			waiting = append(waiting, i)
		}
	}
	slices.SortStableFunc(waiting, func(x, y int) int {
		return cmp.Compare(plan.partitions[x].queue.sess.cursorPos(), plan.partitions[y].queue.sess.cursorPos())
	})
	for _, i := range waiting {
		to := plan.ownerOf(i)
		allowed := reassignBudget{min(a.roomOf(to, plan.maxWindow), budget.messages), min(budget.bytes, maxHeldBytes)}
		a.moveOldest(plan.partitions[i].queue, allowed, budget, func(*logpb.Message) groupMember { return to })
	}
}

// moveOldest moves as many messages from the front of a group's queue as allowed, and takes them from the budget.
// It reports whether any moved.
func (a *applier) moveOldest(q groupMember, allowed reassignBudget, budget *reassignBudget, choose memberChooser) bool {
	if allowed.isSpent() {
		return false
	}
	list, _ := a.readSharedBacklog(q.sub, q.sess.cursorPos(), &allowed, anyPos)
	if len(list) == 0 {
		return false
	}
	var moves receiptMoves
	for _, w := range list {
		budget.spend(w.msg)
		a.reassignMessage(w, q.sess, choose(w.msg), &moves)
	}
	a.receipts.appendMoveReceipts(&moves)
	a.moveCursor(q.sess, list[len(list)-1].pos)
	return true
}
