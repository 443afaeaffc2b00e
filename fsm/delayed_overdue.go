package fsm

import (
	"math"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// neverExpires is the time of the timer of an overdue message without an expiry interval.
const neverExpires = math.MaxInt64

// overdueExpiry returns the wall time at which d would have expired if it had been published when it was due.
func overdueExpiry(d *logpb.Delayed) int64 {
	if d.Expiry == nil {
		return neverExpires
	}
	return d.Due + int64(d.GetExpiry())*1000
}

// setAsideUnlessExpired stores a message again that was taken from the queue too late to be published. A late command
// can do harm, but the message was acknowledged, so an operator decides.
func (dq *delayedQueue) setAsideUnlessExpired(d *logpb.Delayed) {
	if dq.reached < LevelV070 || overdueExpiry(d) <= dq.now+dq.minWallOffset() {
		dq.batch.emit(Event{Kind: EventDelayedLate, Message: dq.messageOf(d)})
		return
	}
	d.Overdue = true
	dq.storeDelayed(d)
	dq.indexDelayed(d)
	dq.batch.emit(Event{Kind: EventDelayedOverdue, Message: dq.messageOf(d)})
}

// applyDelayedPublish publishes overdue messages, and returns how many. A tenant can publish only its own.
func (dq *delayedQueue) applyDelayedPublish(tenant string, c *logpb.DelayedPublish) (published int) {
	for _, pos := range c.Positions {
		i := slices.IndexFunc(dq.queue.h, func(t timer) bool { return t.epoch == pos })
		if i < 0 || tenant != "" && dq.queue.h[i].client != tenant {
			continue
		}
		// Messages expire in steps, so one may still be stored after its time.
		d := dq.readDelayed(dq.queue.h[i])
		if d.Overdue && overdueExpiry(d) > dq.now+dq.minWallOffset() && dq.isDelayedPermitted(d) {
			dq.publishDelayed(dq.takeDelayed(i))
			published++
		}
	}
	return published
}
