package fsm

import (
	"cmp"
	"container/heap"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

const (
	// maxWallError is how far, in ms, the Raft log's wall time can be from the voters' clocks. The leader corrects it
	// when a check finds it wrong by a second.
	maxWallError = 1100
	// wallJumpHold is how long, in ms, nothing is released after wall time has jumped forward. A new leader records its own
	// clock first, which may be wrong, and replaces it with the voters' median when they have reported theirs.
	wallJumpHold = 3000
	// maxProposalAge is the age, in ms, from which the proposer's clock is taken to be wrong, and not its command to be slow.
	maxProposalAge = 60_000
)

// dueTime returns the wall time at which the message of c is due. The proposer's clock counts as far as the Raft log's
// wall time, which is less precise, confirms it.
func (dq *delayedQueue) dueTime(c *logpb.DelayedPut) int64 {
	start := dq.wallTime() + maxWallError
	if start-c.ReceivedAt < maxProposalAge {
		start = min(max(c.ReceivedAt, dq.now+dq.minWallOffset()), start)
	}
	return start + 1 + int64(c.Seconds)*1000 // The clocks are rounded down.
}

// minWallOffset returns how far wall time is at least ahead of cluster time, in ms. That is less than the recorded
// offset, because cluster time catches up after an outage.
func (cm *common) minWallOffset() int64 {
	ahead := cm.wallTime() - cm.now
	return ahead - min(max(ahead, 0), maxWallError)
}

// nextRelease returns the cluster time at which the first delayed message is due, or 0. None is due while a member is
// too old to release it too.
func (dq *delayedQueue) nextRelease() int64 {
	if len(dq.queue.h) == 0 || dq.queue.earliest() == neverExpires || dq.level < levelV040 {
		return 0
	}
	var previous, last wallOffset
	for _, offset := range dq.wallOffsets[max(len(dq.wallOffsets)-2, 0):] {
		previous, last = last, offset
	}
	at := max(dq.queue.earliest()-dq.minWallOffset(), 1)
	if last.ahead > previous.ahead {
		return max(at, last.since+wallJumpHold)
	}
	return at
}

// correctDueTimes is called before the wall time offset of c is recorded. If that replaces a recent and very different one
// of the same leader, that came from a wrong clock, and so did the due times of the messages that were accepted since.
func (dq *delayedQueue) correctDueTimes(c *logpb.Tick) {
	if len(dq.wallOffsets) == 0 || dq.level < levelV040 {
		return
	}
	wrong := dq.wallOffsets[len(dq.wallOffsets)-1]
	shift, isNewTerm := c.GetAhead()-wrong.ahead, c.Since > wrong.since
	if isNewTerm || dq.now-wrong.since > wallJumpHold || max(shift, -shift) <= 2*maxWallError {
		return
	}
	queue := dq.queue.h
	slices.SortFunc(queue, func(x, y timer) int { return cmp.Compare(y.epoch, x.epoch) }) // the newest first
	for i, t := range queue {
		d := dq.readDelayed(t)
		if d.Stamp < wrong.since {
			break
		}
		if d.Overdue {
			continue
		}
		dq.batch.del(delayedKey(d.Due, d.Pos))
		d.Due, d.Stamp = d.Due+shift+maxWallError, dq.now
		dq.storeDelayed(d)
		queue[i].at = d.Due
	}
	heap.Init(&dq.queue.h)
}
