package connector

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/dutycycle"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A backfill is the recorded history that a sink with the since setting delivers before its queue.

const (
	backfillPageMessages = 1000
	backfillPageBytes    = 1 << 20
)

// setBackfillStart copies the since setting of s into put. It fails if an existing connector has another.
func (m *Manager) setBackfillStart(put *logpb.ConnectorPut, s *spec.Spec) error {
	if old := m.Store.Connectors()[s.Name]; old != nil && m.specOf(old).Since != s.Since {
		return fault.ConnectorSinceChanged.New(s.Name)
	}
	since, err := s.SinceMillis(time.Now())
	put.Since = &since
	return err
}

// BackfillWarnings returns a warning for each filter of a new sink with a since setting that no history records. It
// is not an error, because a file that creates the history along with the sink must be accepted.
func (m *Manager) BackfillWarnings(put *logpb.ConnectorPut) (warnings []error) {
	if put.Since == nil || m.Store.Connectors()[put.Name] != nil {
		return nil
	}
	for _, sub := range put.Subscriptions {
		if errors.Is(m.History.Check(sub.Filter), playback.ErrNotRecorded) {
			warnings = append(warnings, fault.ConnectorNoHistory.New(sub.Filter))
		}
	}
	return warnings
}

// backfillReader returns a function that reads the sink's backfill page by page, or nil if none remains. It
// resumes after the last message whose outcome is in the Raft log.
func (r *runner) backfillReader() func(context.Context) (playback.Page, error) {
	rec := r.storedConnector()
	b := rec.GetBackfill()
	if b == nil || b.Done {
		return nil
	}
	q := playback.Query{
		Filters: r.m.specOf(rec).From, From: playback.Cursor{After: session.Pos(b.After)}, UpTo: session.Pos(b.Until),
		Limit: backfillPageMessages, Bytes: backfillPageBytes,
	}
	q.From.Removal = q.UpTo // A history that was removed before the sink existed is not a gap.
	if b.Since != 0 {
		q.From.Skip = playback.Skip{Before: b.Since, Through: q.UpTo}
	}
	located := b.After != 0 || b.Since == 0
	return func(ctx context.Context) (page playback.Page, err error) {
		if !located {
			if q.From, err = r.m.History.Locate(ctx, q.Filters, playback.From{Kind: playback.Since, Time: time.UnixMilli(b.Since)}, 0); err != nil {
				return page, fmt.Errorf("cannot find the start of since in the history: %w", err)
			}
			located, q.From.Removal = true, q.UpTo
		}
		pace := dutycycle.New(ctx, func() {})
		if page, err = r.m.History.Read(q); err != nil {
			return page, fmt.Errorf("cannot read the history: %w", err)
		}
		if q.From = page.Next; page.Waiting && len(page.Records) == 0 {
			return page, r.awaitSegment(ctx)
		}
		return page, errors.Join(pace.PauseIfDue(), ctx.Err())
	}
}

var errAwaitsSegment = errors.New("waiting for a history segment from another node")

// awaitSegment sleeps briefly, and reports in the status that a history segment is being fetched.
func (r *runner) awaitSegment(ctx context.Context) error {
	r.status.withLock(func() { r.status.run.Problem, r.status.run.ProblemCode = describe(errAwaitsSegment) })
	defer r.status.withLock(func() { r.status.run.Problem, r.status.run.ProblemCode = describe(r.status.partialProblem) })
	backoff.Sleep(ctx, minRetryDelay)
	return ctx.Err()
}

func backfillState(b *logpb.Backfill) *connector.Backfill {
	if b == nil {
		return nil
	}
	state := &connector.Backfill{State: connector.Running, Messages: int64(b.Messages), Gaps: int64(b.Gaps)}
	switch {
	case b.Cancelled:
		state.State = connector.Cancelled
	case b.Done:
		state.State = connector.Done
	}
	if b.Since != 0 {
		state.Since = time.UnixMilli(b.Since)
	}
	if b.Time != 0 {
		state.Reached = time.UnixMilli(b.Time)
	}
	return state
}
