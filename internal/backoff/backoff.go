// Package backoff computes exponentially growing delays between retries. Callers count
// their own retries, because each resets the count and is woken early for its own reasons.
package backoff

import (
	"context"
	"math/rand/v2"
	"time"
)

// A Policy is an exponential backoff: the delay starts at First and doubles with each retry, up to Max.
type Policy struct {
	First, Max time.Duration
	// Jitter spreads each delay evenly between half and one and a half times its value,
	// so that peers which failed together do not retry together.
	Jitter bool
}

// Delay returns the delay before retry n, counted from 0.
func (p Policy) Delay(n int) time.Duration {
	d := p.Max
	if p.First <= p.Max>>n { // shifting First instead could overflow
		d = p.First << n
	}
	if p.Jitter {
		d = d/2 + rand.N(d) //nolint:gosec // spreads load, protects nothing
	}
	return d
}

// Wait sleeps before retry n. It returns false if ctx ends first.
func (p Policy) Wait(ctx context.Context, n int) bool { return Sleep(ctx, p.Delay(n)) }

// Sleep waits for d, or until ctx ends. It returns false if ctx has ended.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
