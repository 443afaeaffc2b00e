// Package wakeup wakes goroutines, and aligns periodic timers so that an idle process wakes up less often. At
// ordinary load, waking threads costs a node more CPU than its work does.
package wakeup

import (
	"context"
	"iter"
	"time"
)

// BaseInterval is the interval at which an idle Raft follower's timers wake it. Longer intervals are multiples of it.
const BaseInterval = 200 * time.Millisecond

// Ticks yields every d until ctx ends; the first tick may come sooner. Ticks fall on wall clock multiples of
// d, so that one wake-up serves many timers.
func Ticks(ctx context.Context, d time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		timer := time.NewTimer(d)
		defer timer.Stop()
		for last := (time.Time{}); ctx.Err() == nil; {
			timer.Reset(max(UntilNextTick(d), d/2-time.Since(last))) // the wall clock may have been set
			select {
			case <-ctx.Done():
			case last = <-timer.C:
				if !yield(last) {
					return
				}
			}
		}
	}
}

// Every calls do at once, and then at each wall clock multiple of d. It blocks until ctx ends.
func Every(ctx context.Context, d time.Duration, do func(context.Context)) {
	do(ctx)
	for range Ticks(ctx, d) {
		do(ctx)
	}
}

// UntilNextTick returns the time until the next wall clock multiple of d.
func UntilNextTick(d time.Duration) time.Duration {
	now := time.Now()
	return now.Truncate(d).Add(d).Sub(now)
}
