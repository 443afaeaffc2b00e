package connector

import (
	"context"
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/connector/bridge"
	"github.com/mqcluster/mqcluster/connector/sink"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/client"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// recentTrimPeriod is how long a queue counts as full after a limit has dropped messages from it.
const recentTrimPeriod = time.Minute

// sinkLink is the link of a sink: a sink.Feed whose queue is the runner's session.
type sinkLink struct {
	sink.Feed
	r *runner
}

func (r *runner) newSinkLink(target sink.Target, strict bool) *sinkLink {
	return &sinkLink{r: r, Feed: sink.Feed{
		Target: target, Queue: r, RetryClientID: fsm.RefusedClient(r.name), WallTime: r.m.Store.Wall,
		OnWritten: r.status.countWritten, OnRejecting: r.status.setRejecting, Stop: r.stopping.Done(), StartSingle: r.startSingle, StrictOrder: strict,
		ReadBackfill: r.backfillReader(), Failures: r.ambiguousFailures, Pacer: r.pacer, OnChecking: r.status.setChecking,
		BufferBytes: func() int { return r.m.memoryShare() / 2 }, // The batch that is being written takes the other half.
	}}
}

func (f *sinkLink) Run(local bridge.SessionConn) error {
	defer func() { f.r.startSingle, f.r.ambiguousFailures = f.StartSingle, f.Failures }()
	return f.Feed.Run(local)
}

// Cursor returns the position up to which the connector's session has acknowledged its queue.
func (r *runner) Cursor() session.Pos { return r.m.Store.Cursor(r.client) }

// IsTrimming reports whether a limit has recently dropped messages from the connector's queue.
func (r *runner) IsTrimming() bool {
	at, err := r.m.Store.TrimmedAt(r.name)
	return err == nil && at != 0 && r.m.Store.Stamp()-at < recentTrimPeriod.Milliseconds()
}

// Settle records the outcomes of a sink's messages in the Raft log, and blocks until that is applied.
func (r *runner) Settle(ctx context.Context, s sink.Settlement) error {
	note := &logpb.Settlement{UpTo: uint64(s.UpTo), Delivered: s.Delivered, Filtered: s.Filtered, Expired: r.local.Expired(s.UpTo)}
	if p := s.Backfill; p != nil {
		note.Backfill = &logpb.Backfill{After: uint64(p.After), Time: p.Millis, Messages: p.Messages, Gaps: p.Gaps, Done: p.Done}
	}
	for _, m := range s.Rejected {
		one := rejectedMessage{Message: m.Message}
		one.reason, one.code = describe(m.Reason)
		note.Rejected = append(note.Rejected, r.m.newRejection(r.name, one, m.Pos()))
	}
	return r.proposeSettlement(ctx, note)
}

// rejectForBridge adds a bridge's message to the rejected queue, and blocks until that is applied. While the connector
// is full, it fails for an incoming QoS 1 or 2 message, which therefore stays on the remote broker.
func (r *runner) rejectForBridge(ctx context.Context, b bridge.Rejection) error {
	if b.Way == spec.In && b.Message.QoS > 0 && r.m.Store.FullQueues().Refuses(r.client, "") {
		return fmt.Errorf("all incoming messages wait, because this connector's queue is too full to keep a rejected one on %.80q: %w",
			b.Message.Topic, client.Reason(codec.ReasonQuotaExceeded))
	}
	one := rejectedMessage{Message: sink.Message{Message: *b.Message, At: b.At}, inbound: b.Way == spec.In}
	one.reason, one.code = describe(b.Reason)
	stamps, err := r.m.Store.Moments([]session.Pos{b.At})
	if one.Stamp = stamps[b.At]; err != nil {
		return err
	}
	return r.proposeSettlement(ctx, &logpb.Settlement{Rejected: []*logpb.Rejection{r.m.newRejection(r.name, one, b.At)}})
}

// proposeSettlement commits the message outcomes in s.
func (r *runner) proposeSettlement(ctx context.Context, s *logpb.Settlement) error {
	s.Epoch = r.local.Epoch()
	if err := r.proposeNote(ctx, &logpb.ConnectorNote{Settlement: s}); err != nil {
		return err
	}
	if len(s.Rejected) > 0 {
		r.status.countRejected(len(s.Rejected))
	}
	return nil
}
