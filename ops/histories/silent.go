package histories

import (
	"cmp"
	"context"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// findWatchingHistory returns a history that watches its topics. It first catches up with the leader, because every
// topic would seem silent on a node that is cut off.
func (s *Service) findWatchingHistory(ctx context.Context, name string) (*fsm.History, error) {
	if err := s.Changes.CatchUp(ctx); err != nil {
		return nil, err
	}
	h, err := findHistory(s.Store.Catalogue(), name)
	if err == nil && h.ExpectEvery == 0 {
		return nil, fault.Errorf(fault.Conflict, "history %s does not watch its topics: run mqcluster history set %[1]s --expect-every DURATION", name)
	}
	return h, err
}

// SilentTopics returns a page of the silent topics of a history, in byte order.
func (s *Service) SilentTopics(ctx context.Context, q api.SilentQuery) (api.Page[api.SilentTopic], error) {
	page := api.Page[api.SilentTopic]{Items: []api.SilentTopic{}, Total: new(0)}
	h, err := s.findWatchingHistory(ctx, q.Name)
	if err != nil {
		return page, err
	}
	now, search := s.Changes.ClusterTime(), strings.ToLower(q.Search)
	err = s.Store.EachWatchedTopic(h, listing.UntilCancelled(ctx, func(t fsm.WatchedTopic) bool {
		if !h.IsSilent(t, now) || !listing.ContainsFold(t.Topic, search) {
			return true
		}
		switch *page.Total++; {
		case t.Topic <= q.Cursor:
		case len(page.Items) < max(q.Limit, 1):
			page.Items = append(page.Items, api.SilentTopic{Topic: t.Topic, Last: s.Store.Wall(t.Stamp).UTC()})
		default:
			page.Next = page.Items[len(page.Items)-1].Topic
		}
		return true
	}))
	return page, cmp.Or(err, ctx.Err())
}

// ForgetTopics stops watching the topics that match a filter. It writes nothing if there are none.
func (s *Service) ForgetTopics(ctx context.Context, r api.TopicsToForget) (out api.ForgottenTopics, err error) {
	if err := topics.ValidFilter(r.Filter); err != nil {
		return out, fault.Errorf(fault.Invalid, "%.80q is not a valid topic filter: %w", r.Filter, err)
	}
	h, err := s.findWatchingHistory(ctx, r.Name)
	if err != nil {
		return out, err
	}
	out.NotApplied = []string{}
	err = s.Store.EachWatchedTopic(h, func(t fsm.WatchedTopic) bool {
		if topics.Match(r.Filter, t.Topic) {
			out.Topics++
		}
		return true
	})
	if err == nil && out.Topics > 0 {
		forget := &logpb.HistoryForget{Stream: uint64(h.Messages), Filter: r.Filter}
		out.Change, err = s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_HistoryForget{HistoryForget: forget}})
	}
	return out, err
}
