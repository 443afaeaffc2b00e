// Package dutycycle limits a long background job to half of one core, by pausing it for as long as it has
// run.
package dutycycle

import (
	"context"
	"time"
)

// Throttle throttles one job, which calls Step regularly. It is not safe for concurrent use.
type Throttle struct {
	ctx         context.Context //nolint:containedctx // it lives only as long as the job
	beforePause func()
	steps       int
	resumed     time.Time
}

// Step reads the clock once in stepsPerCheck calls. A job runs for at least minWorkTime between pauses.
const (
	stepsPerCheck = 256
	minWorkTime   = 5 * time.Millisecond
)

// New returns a throttle for one job. It calls beforePause before each pause, and ends a pause when ctx ends.
func New(ctx context.Context, beforePause func()) *Throttle {
	return &Throttle{ctx: ctx, beforePause: beforePause, resumed: time.Now()}
}

// Step counts one short unit of work, and sometimes sleeps. It returns an error if ctx ends during the sleep.
func (p *Throttle) Step() error {
	if p.steps++; p.steps%stepsPerCheck != 0 {
		return nil
	}
	return p.PauseIfDue()
}

// PauseIfDue sleeps for as long as the job has run since its last pause, if that is at least minWorkTime. Unlike
// Step it reads the clock on every call, which suits long units of work.
func (p *Throttle) PauseIfDue() error {
	worked := time.Since(p.resumed)
	if worked < minWorkTime {
		return nil
	}
	p.beforePause()
	select {
	case <-p.ctx.Done():
		return p.ctx.Err()
	case <-time.After(worked):
	}
	p.resumed = time.Now()
	return nil
}
