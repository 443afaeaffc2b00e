package messages

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// publishDelayed stores a message to $delayed/SECONDS/TOPIC.
func (s *Service) publishDelayed(ctx context.Context, m api.Message) (api.Published, error) {
	seconds, target, ok := topics.SplitDelayed(m.Topic)
	if !ok {
		return api.Published{}, fault.DelayInvalid.New(m.Topic, topics.MaxDelay)
	}
	m.Topic = target
	if err := cmp.Or(s.checkMessage(ctx, &m), s.checkDiskSpace()); err != nil {
		return api.Published{}, err
	}
	p := PublishItem(m).GetAdminPublish()
	put := &logpb.DelayedPut{Seconds: seconds, ReceivedAt: time.Now().UnixMilli(), Message: &logpb.Delayed{
		Topic: p.Topic, Payload: p.Payload, Properties: p.Properties, Qos: p.Qos, Retain: p.Retain, Expiry: p.Expiry,
		Client: s.publisherID(ctx), FromApi: true, Tenant: api.TenantFrom(ctx),
	}}
	r, err := s.proposeAudited(ctx, &logpb.Item{Kind: &logpb.Item_DelayedPut{DelayedPut: put}})
	if err != nil {
		return api.Published{}, err
	}
	return api.Published{Index: r.Pos.Index(), Position: fsm.Offset{Pos: r.Pos}.String()}, nil
}

// delayedCursor is the format of a cursor: the due time and the position of the last message of a page.
const delayedCursor = "%d-%d"

// ListDelayed returns one page of the delayed messages that match a filter, in the order in which they are due.
func (s *Service) ListDelayed(ctx context.Context, q api.DelayedQuery) (api.Page[api.DelayedMessage], error) {
	page := api.Page[api.DelayedMessage]{Items: []api.DelayedMessage{}}
	if err := checkDelayedFilter(q.Filter); err != nil && q.Filter != "" {
		return page, err
	}
	last, room := new(logpb.Delayed), api.PageBytes(ctx, api.ListBytes)
	if _, err := fmt.Sscanf(q.Cursor, delayedCursor, &last.Due, &last.Pos); err != nil && q.Cursor != "" {
		return page, listing.InvalidCursor()
	}
	err := s.Store.EachDelayed(last.Due, last.Pos, func(d *logpb.Delayed) bool {
		switch {
		case q.Filter != "" && !topics.Match(q.Filter, d.Topic), !listing.Includes(ctx, d.Tenant):
		case len(page.Items) == q.Limit || room <= 0:
			page.Next = fmt.Sprintf(delayedCursor, last.Due, last.Pos)
		default:
			m := toAPIDelayed(d)
			page.Items, last = append(page.Items, m), d
			room -= len(m.Topic) + len(m.Payload) + len(m.Publisher)
		}
		return page.Next == "" && ctx.Err() == nil
	})
	return page, cmp.Or(err, ctx.Err())
}

func checkDelayedFilter(filter string) error {
	if err := topics.ValidFilter(filter); err != nil {
		return fault.FilterInvalid.New(filter, err)
	}
	if topics.IsDelayed(filter) {
		return fault.Errorf(fault.Invalid, "the filter applies to the topics after $delayed/SECONDS/: leave that prefix out")
	}
	return nil
}

func toAPIDelayed(d *logpb.Delayed) api.DelayedMessage {
	return api.DelayedMessage{
		Position: fsm.Offset{Pos: session.Pos(d.Pos)}.String(), Due: time.UnixMilli(d.Due), Topic: d.Topic,
		Payload: bytes.Clone(d.Payload[:min(len(d.Payload), api.TailPayload)]), Size: len(d.Payload),
		QoS: int(d.Qos), Retain: d.Retain, Publisher: d.Client, User: d.User, Overdue: d.Overdue,
	}
}

// CancelDelayed deletes the delayed message at a position. If it succeeds, the message is never published.
func (s *Service) CancelDelayed(ctx context.Context, position string) (api.Change, error) {
	at, err := fsm.ParseOffset(position)
	if err != nil || at.N != 0 {
		return api.Change{}, fault.Errorf(fault.Invalid, "%.60q is not a valid position: use one from mqcluster delayed list", position)
	}
	api.AuditCount(ctx, 1)
	cancel := &logpb.DelayedCancel{Pos: uint64(at.Pos)}
	return s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_DelayedCancel{DelayedCancel: cancel}})
}

// selectDelayed catches up with the leader, and calls f for the caller's delayed messages that match a filter.
func (s *Service) selectDelayed(ctx context.Context, filter string, onlyOverdue bool, f func(*logpb.Delayed)) error {
	if err := cmp.Or(checkDelayedFilter(filter), s.Changes.CatchUp(ctx)); err != nil {
		return err
	}
	return s.Store.EachDelayed(0, 0, func(d *logpb.Delayed) bool {
		if (d.Overdue || !onlyOverdue) && topics.Match(filter, d.Topic) && listing.Includes(ctx, d.Tenant) {
			f(d)
		}
		return true
	})
}

// ClearDelayed cancels the delayed messages whose topics match a filter. It does not count those that are published meanwhile.
func (s *Service) ClearDelayed(ctx context.Context, filter string) (api.DelayedCleared, error) {
	return s.clearDelayed(ctx, filter, false)
}

// ClearOverdue is like ClearDelayed, but cancels only overdue messages.
func (s *Service) ClearOverdue(ctx context.Context, filter string) (api.DelayedCleared, error) {
	return s.clearDelayed(ctx, filter, true)
}

func (s *Service) clearDelayed(ctx context.Context, filter string, onlyOverdue bool) (out api.DelayedCleared, err error) {
	out.NotApplied = []string{}
	var cancels []*logpb.Item
	err = s.selectDelayed(ctx, filter, onlyOverdue, func(d *logpb.Delayed) {
		cancels = append(cancels, &logpb.Item{Kind: &logpb.Item_DelayedCancel{DelayedCancel: &logpb.DelayedCancel{Pos: d.Pos}}})
	})
	if err != nil || len(cancels) == 0 {
		return out, err
	}
	var cancelled atomic.Int64
	last, err := s.Changes.ProposeEach(ctx, cancels, func(_ int, err error) error {
		if err == nil {
			cancelled.Add(1)
		} else if fault.From(err).Code == fault.DelayedNotFound {
			return nil
		}
		return err
	})
	out.Cancelled = int(cancelled.Load())
	api.AuditCount(ctx, out.Cancelled)
	if err != nil {
		return out, fmt.Errorf("not all of the %d messages were cancelled; run the command again: %w", len(cancels), err)
	}
	out.Change, err = s.Changes.AwaitApplied(ctx, last)
	return out, err
}

// One command publishes at most this many overdue messages, and stops after this many bytes, so that it does not delay others.
const (
	maxPublishStep      = 64
	maxPublishStepBytes = 4 << 20
)

// PublishOverdue publishes the overdue messages whose topics match a filter, in the order in which they were due.
func (s *Service) PublishOverdue(ctx context.Context, filter string) (out api.DelayedPublished, err error) {
	out.NotApplied = []string{}
	var steps [][]uint64
	room := 0
	err = s.selectDelayed(ctx, filter, true, func(d *logpb.Delayed) {
		if room <= 0 || len(steps[len(steps)-1]) == maxPublishStep {
			steps, room = append(steps, nil), maxPublishStepBytes
		}
		steps[len(steps)-1] = append(steps[len(steps)-1], d.Pos)
		room -= len(d.Payload)
	})
	if err = cmp.Or(err, s.checkDiskSpace()); err != nil || len(steps) == 0 {
		return out, err
	}
	defer func() { api.AuditSteps(ctx, fmt.Sprint("messages: ", out.Published)) }()
	var r fsm.Result
	for _, positions := range steps {
		publish := &logpb.Item_DelayedPublish{DelayedPublish: &logpb.DelayedPublish{Positions: positions}}
		if r, err = s.Changes.Cluster.ProposeResult(ctx, &logpb.Item{Kind: publish, Tenant: api.TenantFrom(ctx)}); err != nil {
			return out, fmt.Errorf("only %d messages are known to be published; run the command again: %w", out.Published, err)
		}
		out.Published, out.Skipped = out.Published+r.Count, out.Skipped+len(positions)-r.Count
	}
	out.Change, err = s.Changes.AwaitApplied(ctx, r.Pos.Index())
	return out, err
}
