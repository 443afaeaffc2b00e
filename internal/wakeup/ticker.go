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

// OnSignal is like Every for a task that is mostly idle. do returns how long it has nothing to do, and the ticks of
// that time are skipped, unless wake is signalled. A result of 0 means the next tick, as for a retry.
func OnSignal(ctx context.Context, d time.Duration, wake <-chan struct{}, do func(context.Context) (idle time.Duration)) {
	Every(ctx, d, func(ctx context.Context) {
		if idle := do(ctx); idle > d {
			select {
			case <-ctx.Done():
			case <-wake:
			case <-time.After(idle - d/2): // The tick that follows is the one at the end of that time.
			}
		}
	})
}

// UntilNextTick returns the time until the next wall clock multiple of d.
func UntilNextTick(d time.Duration) time.Duration {
	now := time.Now()
	return now.Truncate(d).Add(d).Sub(now)
}
