package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// If a worker may not take every message of its group, a message that has to wait for another member moves to a deferred queue,
// so that it does not hold up the rest. Such a queue records the members that may take none of its messages, as the digests of
// their access. It is read again only for another member, so a message moves about once for each change of the members' access.
//
// With ShareSpread, there is a deferred queue for each set of digests. With the other strategies, only a message that no worker
// may take is deferred. The deferred queues of a partition precede its own queue, and a newer one precedes an older one.
// With ShareFirst, the later messages wait behind it.

// deferredPrefix and a number precede the ID that the main queue or the partition has.
const deferredPrefix = "deferred/"

// selector gives the waiting messages of a share group to the workers that may take them.
type selector struct {
	a       *applier
	g       *group
	budget  *reassignBudget
	refuser refuser
}

func newSelector(a *applier, g *group, budget *reassignBudget) *selector {
	return &selector{a: a, g: g, budget: budget, refuser: refuser{a: a, text: g.text}}
}

// digestsOf returns the sorted digests of the members' access, each once.
func (p *dispatchPlan) digestsOf(members []groupMember) (all []uint64) {
	for _, m := range members {
		all = append(all, m.accessUnder(p.policy).digest)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// isOutdated reports whether messages in q were deferred for a member that has left, or whose access has changed.
func (p *dispatchPlan) isOutdated(q groupMember) bool {
	return slices.ContainsFunc(q.sess.rec.Deferral.GetAwaited(), func(digest uint64) bool {
		_, found := slices.BinarySearch(p.digests, digest)
		return !found
	})
}

// mayHaveWorkFor reports whether a queue may have a message that a worker may take.
func (p *dispatchPlan) mayHaveWorkFor(q, worker groupMember) bool {
	_, isDenied := slices.BinarySearch(q.sess.rec.Deferral.GetDenied(), worker.accessUnder(p.policy).digest)
	return !isDenied
}

// takerOf returns the worker that gets a message of a partition: its owner, or else the next in rank that may take the message.
// The plan must have a worker.
func (p *dispatchPlan) takerOf(partition int, job jobHeader) (_ groupMember, found bool) {
	if owner := p.ownerOf(partition); !p.isSelective || owner.mayTake(p.policy, job) {
		return owner, true
	}
	return partitionOwner(p.strategy, takersAmong(p.workers, p.policy, job), partition, p.level)
}

// mayPassOffline reports whether later messages of a partition may pass one that only an offline member may take. They may if
// the partition has many keys, because all of those would otherwise stop until that member returns.
func (p *dispatchPlan) mayPassOffline() bool { return p.strategy != ShareFirst }

// dispatchAnywhere gives out the messages of a group with ShareSpread: those of the absent members first, and then the deferred ones.
func (d *selector) dispatchAnywhere() {
	plan := d.a.planOf(d.g)
	deferred := slices.Clone(plan.deferred)
	place := func(m *logpb.Message) groupMember {
		job := headerOfRecord(m)
		if to, found := d.a.leastLoaded(plan, plan.maxWindow, job); found {
			return to
		}
		denied := plan.digestsOf(slices.DeleteFunc(slices.Clone(plan.members), func(o groupMember) bool { return o.mayTake(plan.policy, job) }))
		var to groupMember
		for _, q := range deferred {
			if d.a.sessions[q.sess.client] == q.sess && slices.Equal(q.sess.rec.Deferral.Denied, denied) && !plan.isOutdated(q) {
				to = q
			}
		}
		next := d.deferOrRefuse(plan, m, to, "", denied)
		if next != to && !next.sess.isRefusedQueue() {
			deferred = append(deferred, next)
		}
		return next
	}
	for _, m := range plan.absent {
		if !d.budget.isSpent() {
			d.a.reassignFrom(m, anyPos, d.budget, place)
		}
	}
	for _, q := range slices.Concat(plan.deferred, plan.unsorted) {
		isWanted := func(w groupMember) bool { return d.a.roomOf(w, plan.maxWindow) > 0 && plan.mayHaveWorkFor(q, w) }
		d.drain(q, func(jobHeader) bool { return plan.isOutdated(q) || slices.ContainsFunc(plan.workers, isWanted) }, place)
		if !q.hasQueued() && q != plan.main {
			d.a.endSession(q.sess)
		}
	}
}

// dispatchPartitions gives out the messages of a group that keeps the order. It begins with the partitions that have gone
// longest without a turn.
func (d *selector) dispatchPartitions() {
	plan := d.a.planOf(d.g)
	var waiting []int
	for i, p := range plan.partitions {
		if p.queue.hasQueued() || len(p.deferred) > 0 {
			waiting = append(waiting, i)
		}
	}
	turn := func(i int) uint64 {
		if q := plan.partitions[i].queue; q.sess != nil {
			return q.sess.cursor.Load()
		}
		return 0
	}
	slices.SortStableFunc(waiting, func(x, y int) int { return cmp.Compare(turn(x), turn(y)) })
	for _, i := range waiting {
		for d.dispatchPartition(i) {
		}
	}
}

// dispatchPartition gives out the messages of the first queue of a partition that may have one for a worker. It reports whether
// it has emptied a deferred queue, so that the next one is due.
func (d *selector) dispatchPartition(partition int) (more bool) {
	a := d.a
	q, previous := a.planOf(d.g).frontOf(partition)
	canMove := func(job jobHeader) bool {
		plan := a.planOf(d.g)
		if previous.sess != nil && !plan.mayPassOffline() {
			return false
		}
		to, found := plan.takerOf(partition, job)
		return !found || a.roomOf(to, plan.maxWindow) > 0 && !a.isBlocked(plan, partition, to)
	}
	d.drain(q, canMove, func(m *logpb.Message) groupMember {
		plan := a.planOf(d.g)
		to, found := plan.takerOf(partition, headerOfRecord(m))
		if !found {
			to = d.deferOrRefuse(plan, m, previous, partitionPrefix(plan.strategy, partition), plan.digestsOf(plan.workers))
			if !to.sess.isRefusedQueue() {
				previous = to
			}
		}
		return to
	})
	if more = q.sess != nil && q.sess.rec.Deferral != nil && !q.hasQueued(); more {
		a.endSession(q.sess)
	}
	return more
}

// frontOf returns the first queue of a partition that has to be read, and the deferred queue before it. Either may not exist.
func (p *dispatchPlan) frontOf(partition int) (front, previous groupMember) {
	for _, q := range slices.Backward(p.partitions[partition].deferred) {
		if !q.hasQueued() || p.isOutdated(q) || slices.ContainsFunc(p.workers, func(w groupMember) bool { return p.mayHaveWorkFor(q, w) }) {
			return q, previous
		}
		previous = q
	}
	return p.partitions[partition].queue, previous
}

// deferOrRefuse returns the queue for a message that no worker takes now. If a member may take it later, that is q, or a new
// deferred queue with a prefix if q does not exist. denied is what holds for all messages of that queue afterwards.
func (d *selector) deferOrRefuse(plan *dispatchPlan, m *logpb.Message, q groupMember, prefix string, denied []uint64) groupMember {
	takers := takersAmong(plan.members, plan.policy, headerOfRecord(m))
	if len(takers) == 0 {
		return d.refuser.refuseUnreadable(plan, m)
	}
	if q.sess == nil {
		f := d.a.getOrCreateFilter(d.g.text)
		client := fmt.Sprintf("\x00%s%d/%s%s", deferredPrefix, f.id, prefix, d.g.text)
		q = d.a.newPlaceholder(d.g, &logpb.Session{Client: client, Incarnation: d.a.precedingPos(), Deferral: new(logpb.Deferral)}, f)
	}
	rec, digest := q.sess.rec.Deferral, takers[0].accessUnder(plan.policy).digest
	if i, known := slices.BinarySearch(rec.Awaited, digest); !known || !slices.Equal(rec.Denied, denied) {
		rec.Denied, rec.Awaited = denied, slices.Compact(slices.Insert(rec.Awaited, i, digest))
		d.a.putSession(q.sess)
	}
	return q
}

// drain moves messages from the front of a queue for as long as canMove and the budget allow. Each read is twice as long as the
// one before, because it is not known how many can move.
func (d *selector) drain(q groupMember, canMove func(jobHeader) bool, choose memberChooser) {
	a := d.a
	for count := 1; q.hasQueued() && !d.budget.isSpent() && a.err == nil; count *= 2 {
		f := q.sub.filter
		if f.front != nil && f.front.after == q.sess.cursorPos() && !canMove(f.front.header) {
			return
		}
		list, _ := a.readSharedBacklog(q.sub, q.sess.cursorPos(), &reassignBudget{min(count, d.budget.messages), d.budget.bytes}, anyPos)
		var moves receiptMoves
		moved := 0
		for ; moved < len(list) && canMove(headerOfRecord(list[moved].msg)); moved++ {
			w := list[moved]
			d.budget.spend(w.msg)
			a.reassignMessage(w, q.sess, choose(w.msg), &moves)
		}
		if a.receipts.appendMoveReceipts(&moves); moved > 0 {
			a.moveCursor(q.sess, list[moved-1].pos)
		}
		if moved < len(list) {
			f.front = &queueFront{q.sess.cursorPos(), headerOfRecord(list[moved].msg)}
		}
		if moved < len(list) || moved == 0 {
			return
		}
	}
}

// queueFront caches the first message of a group's queue after a position, so that it is not read again while it has to wait.
type queueFront struct {
	after  session.Pos
	header jobHeader
}
