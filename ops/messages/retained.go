package messages

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/natural"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// eachRetained calls yield with the retained messages that match filter, in topic order and starting after
// the topic key after, until yield returns false. It fails if ctx ends.
func (s *Service) eachRetained(ctx context.Context, filter string, after []byte, yield func(session.Pos, *session.Message) bool) error {
	if err := topics.ValidFilter(filter); err != nil {
		return fault.Errorf(fault.Invalid, "the filter %.80q cannot be used: the %w", filter, err)
	}
	view := s.Store.View()
	namespace := listing.Namespace(ctx, s.Store.Policy())
	err := view.Retained(filter, after, view.Pos(), func(at session.Pos, m *session.Message) bool {
		_, visible := namespace.Short(m.Topic)
		return ctx.Err() == nil && (!visible || yield(at, m))
	})
	if err = errors.Join(err, view.Close()); err != nil {
		return err
	}
	return ctx.Err()
}

// requireAdminIfReserved protects the topics to which only the server publishes. Wildcards do not match them.
func requireAdminIfReserved(ctx context.Context, filter string) error {
	if !auth.Reserved(filter) {
		return nil
	}
	return api.PrincipalFrom(ctx).Require(api.RoleAdmin, "clearing the server's own topics")
}

// isOld reports whether m has an age of at least ms at the cluster time now. A message without a time is never old.
func isOld(m *session.Message, ms, now int64) bool { return m.Stamp != 0 && now-m.Stamp >= ms }

// ageFilter returns a function that reports whether a message passes the parameter older_than, which may be empty.
func (s *Service) ageFilter(olderThan string) (func(*session.Message) bool, error) {
	if olderThan == "" {
		return func(*session.Message) bool { return true }, nil
	}
	age, err := listing.ParseAge("older_than", olderThan)
	now := s.Changes.ClusterTime()
	return func(m *session.Message) bool { return isOld(m, age, now) }, err
}

// ClearRetained deletes the retained messages that match filter, by publishing an empty one to each topic.
func (s *Service) ClearRetained(ctx context.Context, filter string) (out api.RetainedCleared, err error) {
	out.NotApplied = []string{}
	if err := requireAdminIfReserved(ctx, filter); err != nil {
		return out, err
	}
	var clearing []*logpb.Item
	publisher := s.publisherID(ctx)
	err = s.eachRetained(ctx, filter, nil, func(_ session.Pos, m *session.Message) bool {
		// QoS 1 makes the deletion reach offline subscribers too.
		item := PublishItem(api.Message{Topic: m.Topic, QoS: 1, Retain: true})
		item.GetAdminPublish().Publisher = publisher
		clearing = append(clearing, item)
		return true
	})
	if err != nil {
		return out, err
	}
	api.AskedFrom(ctx).Detail = prose.Count(len(clearing), "topic")
	if len(clearing) == 0 {
		return out, nil
	}
	last, err := s.Changes.ProposeAll(ctx, clearing)
	if err != nil {
		return out, fmt.Errorf("not all of the %d topics were cleared; run the command again: %w", len(clearing), err)
	}
	out.Cleared = len(clearing)
	out.Change, err = s.Changes.AwaitApplied(ctx, last)
	return out, err
}

// One command of ClearOldRetained is limited by these, because apply reads each message.
const (
	maxDeletedMessages = 256
	maxDeletedBytes    = 256 << 10
)

// ClearOldRetained deletes the retained messages that match a filter and have reached an age. Unlike ClearRetained, it
// publishes nothing: a device could take an empty message for a command, or drop a setting that is old but still valid.
func (s *Service) ClearOldRetained(ctx context.Context, q api.OldRetained) (out api.RetainedCleared, err error) {
	out.NotApplied = []string{}
	age, err := listing.ParseAge("older_than", q.OlderThan)
	if q.OlderThan == "" {
		err = fault.Errorf(fault.Invalid, "older_than is missing: specify a duration such as 90m or 30d")
	}
	if err = cmp.Or(err, requireAdminIfReserved(ctx, q.Filter)); err != nil {
		return out, err
	}
	var batch []*logpb.RetainedVersion
	var batchBytes int
	var last uint64
	flush := func() error {
		c := &logpb.RetainedDelete{Messages: batch}
		r, err := s.Cluster.ProposeResult(ctx, &logpb.Item{Kind: &logpb.Item_RetainedDelete{RetainedDelete: c}})
		batch, batchBytes, last, out.Cleared = nil, 0, r.Pos.Index(), out.Cleared+r.Count
		return err
	}
	// An empty command brings this node's state and cluster time up to date, and fails while a member is too old.
	failed := flush()
	if failed != nil {
		return out, failed
	}
	now := s.Store.Stamp()
	err = s.eachRetained(ctx, q.Filter, nil, func(at session.Pos, m *session.Message) bool {
		if isOld(m, age, now) {
			batch, batchBytes = append(batch, &logpb.RetainedVersion{Topic: m.Topic, Pos: uint64(at)}), batchBytes+m.Size()
		}
		if len(batch) == maxDeletedMessages || batchBytes >= maxDeletedBytes {
			failed = flush()
		}
		return failed == nil
	})
	if err = cmp.Or(failed, err); err == nil && len(batch) > 0 {
		err = flush()
	}
	api.AuditSteps(ctx, prose.Count(out.Cleared, "topic"))
	switch {
	case out.Cleared == 0:
	case err != nil:
		err = fmt.Errorf("only %d topics were cleared; run the command again: %w", out.Cleared, err)
	default:
		out.Change, err = s.Changes.AwaitApplied(ctx, last)
	}
	return out, err
}

const (
	maxExampleTopics = 10
	maxExampleBytes  = 256
)

// CountRetained returns the number and size of the retained messages that match a filter, with example topics.
func (s *Service) CountRetained(ctx context.Context, q api.RetainedCountQuery) (api.RetainedCount, error) {
	out := api.RetainedCount{Examples: []string{}}
	wanted, err := s.ageFilter(q.OlderThan)
	if err != nil {
		return out, err
	}
	err = s.eachRetained(ctx, q.Filter, nil, func(_ session.Pos, m *session.Message) bool {
		if !wanted(m) {
			return true
		}
		out.Count, out.Bytes = out.Count+1, out.Bytes+int64(len(m.Payload))
		topic := auth.Shorten(m.Topic, maxExampleBytes)
		if i, _ := slices.BinarySearchFunc(out.Examples, topic, natural.Compare); i < maxExampleTopics {
			out.Examples = slices.Insert(out.Examples, i, topic)[:min(out.Count, maxExampleTopics)]
		}
		return true
	})
	return out, err
}

// Retained returns one page of the retained messages that match a filter, in topic order.
func (s *Service) Retained(ctx context.Context, q api.RetainedQuery) (page api.Page[api.RetainedMessage], err error) {
	page.Items = []api.RetainedMessage{}
	after, err := base64.RawURLEncoding.DecodeString(q.Cursor)
	if err != nil {
		return page, listing.InvalidCursor()
	}
	wanted, err := s.ageFilter(q.OlderThan)
	if err != nil {
		return page, err
	}
	payloads, names, full := api.PageBytes(ctx, listing.MaxPayloadBytes), api.PageBytes(ctx, api.ListBytes), false
	err = s.eachRetained(ctx, cmp.Or(q.Filter, "#"), after, func(_ session.Pos, m *session.Message) bool {
		if !wanted(m) {
			return true
		}
		if full = len(page.Items) == q.Limit || payloads < 0 || names <= 0; full {
			return false
		}
		payloads, names = payloads-len(m.Payload), names-len(m.Topic)-len(m.Publisher)
		page.Items = append(page.Items, s.toAPIRetained(m))
		return true
	})
	if full {
		page.Next = api.RetainedCursor(page.Items[len(page.Items)-1].Topic)
	}
	return page, err
}

func (s *Service) toAPIRetained(m *session.Message) api.RetainedMessage {
	return api.RetainedMessage{
		Topic: m.Topic, Payload: m.Payload, QoS: int(m.QoS), Publisher: m.Publisher,
		At: s.Store.Wall(m.Stamp), Expires: s.Store.Wall(m.ExpiresAt), Stamp: m.Stamp, ExpiresAt: m.ExpiresAt,
	}
}

// RetainedAt returns the retained message of a topic, or a NotFound error.
func (s *Service) RetainedAt(_ context.Context, topic string) (api.RetainedMessage, error) {
	if err := checkPublishTopic(topic); err != nil {
		return api.RetainedMessage{}, err
	}
	v := s.Store.View()
	m, err := ReadRetained(v, topic)
	if err = errors.Join(err, v.Close()); err != nil {
		return api.RetainedMessage{}, err
	}
	if m == nil {
		return api.RetainedMessage{}, fault.Errorf(fault.NotFound, "topic %q has no retained message: see GET /v1/retained", topic)
	}
	return s.toAPIRetained(m), nil
}

// ReadRetained returns the retained message of a topic in v, or nil if there is none.
func ReadRetained(v fsm.View, topic string) (found *session.Message, err error) {
	err = v.Retained(topic, nil, v.Pos(), func(_ session.Pos, m *session.Message) bool {
		found = m
		return false
	})
	return found, err
}
