package ratelimit

import (
	"context"
	"sync"
	"time"
)

// catchUp is how much lateness the next events may make up for, since timers are too coarse for high rates.
const catchUp = 10 * time.Millisecond

// Pacer spaces events evenly. Unlike a token bucket it allows no burst, so its limit holds in every window.
// It is safe for concurrent use. A nil Pacer imposes no limit.
type Pacer struct {
	interval time.Duration
	turn     chan struct{} // admits one caller of Take at a time

	mu           sync.Mutex
	next         time.Time // of the next event, at the earliest
	delayedUntil time.Time
}

// NewPacer returns a Pacer for count events in a period of at least a second, or nil if count is 0. It stays 3%
// below that, which covers catchUp and uneven network delays. The first event waits too, because a
// predecessor of the Pacer, possibly on another node, may just have had one.
func NewPacer(count int, period time.Duration) *Pacer {
	if count == 0 {
		return nil
	}
	interval := period * 103 / 100 / time.Duration(count)
	return &Pacer{interval: interval, turn: make(chan struct{}, 1), next: time.Now().Add(interval + catchUp)}
}

// Delay returns how long an event must wait that has ahead others before it. Call it only for an event that
// is ready, because IsDelaying reports the wait.
func (p *Pacer) Delay(ahead int) time.Duration {
	if p == nil {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	wait := max(time.Until(p.next), 0)
	if wait > 0 {
		p.delayedUntil = p.next
	}
	return wait + time.Duration(ahead)*p.interval
}

// Record counts an event for which Delay has returned 0. The caller must be the only source of events.
func (p *Pacer) Record() {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next = p.next.Add(max(time.Since(p.next)-catchUp, 0) + p.interval)
}

// Wait blocks until an event is allowed, or until ctx ends. It does not record the event.
func (p *Pacer) Wait(ctx context.Context) error {
	select {
	case <-ctx.Done():
	case <-time.After(p.Delay(0)):
	}
	return context.Cause(ctx)
}

// Take is Wait and Record for concurrent sources of events, which must share ctx.
func (p *Pacer) Take(ctx context.Context) error {
	if p == nil {
		return nil
	}
	p.turn <- struct{}{}
	defer func() { <-p.turn }()
	defer p.Record()
	return p.Wait(ctx)
}

// IsDelaying reports whether an event is waiting, or was within the last second.
func (p *Pacer) IsDelaying() bool {
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.delayedUntil) < time.Second
}
