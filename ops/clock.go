package ops

import (
	"context"
	"errors"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Clock has the leader read cluster time or, with r.Step, advance it.
func (op *Operator) Clock(ctx context.Context, r api.ClockRequest) (api.ClockReading, error) {
	return op.clockRPC.CallLeader(ctx, r)
}

// handleClock runs on the leader. It reads cluster time and counts what would expire in a step by r.By, or
// to wall time if that is 0. With r.Step, it also makes the step.
func (op *Operator) handleClock(_ context.Context, r api.ClockRequest) (api.ClockReading, error) {
	now, err := op.Consensus.Clock()
	if err != nil {
		return api.ClockReading{}, fault.As(fault.Unavailable, err)
	}
	to := now.Wall
	if r.By != 0 {
		to = now.Log.Add(r.By)
	}
	out := api.ClockReading{Log: now.Log, Wall: now.Wall, Known: now.Known, To: to}
	out.Sessions, out.Wills = op.countSessionsDue(to)
	out.Messages, out.DeviceEvents = countRecordsDue(op.Store.Catalogue(), to)
	if !r.Step {
		return out, nil
	}
	if r.By == 0 && !now.Known {
		return out, fault.Errorf(fault.Unavailable, "the leader has not yet received clock readings from a quorum of voters: try again in a few seconds")
	}
	err = op.Consensus.StepClock(to)
	if errors.Is(err, consensus.ErrClockBack) {
		if r.By == 0 && now.Log.Sub(to) < time.Second {
			return out, nil // cluster time is already right: the request may be a repeat
		}
		return out, fault.As(fault.Conflict, err)
	}
	if err != nil {
		return out, fault.As(fault.Unavailable, err)
	}
	out.Stepped, out.Log = true, to
	return out, nil
}

// countSessionsDue counts the sessions that expire and the wills that are published by a cluster time.
func (op *Operator) countSessionsDue(to time.Time) (sessions, wills int) {
	at := to.UnixMilli()
	for s := range op.Store.EachSession {
		if s.ExpiresAt != 0 && s.ExpiresAt <= at {
			sessions++
		}
		if s.WillAt != 0 && s.WillAt <= at {
			wills++
		}
	}
	return sessions, wills
}

// countRecordsDue counts the recorded messages and device events that reach their age limit by a cluster time.
func countRecordsDue(c *fsm.Catalogue, to time.Time) (messages, events uint64) {
	for _, h := range c.Histories {
		messages += c.Stream(h.Messages).ExpiredBy(to.UnixMilli())
	}
	return messages, c.Stream(fsm.DeviceStream).ExpiredBy(to.UnixMilli())
}
