package tenants

import (
	"context"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/ops/listing"
)

// readersQuery asks who in the park reads what some users publish, and will miss it under a tenant's prefix.
type readersQuery struct {
	Prefix    string   `json:"prefix"`
	Published []string `json:"published"` // filters
	Users     []string `json:"users"`     // sorted
}

// matcher returns a function that reports whether a reader with a filter will miss messages.
func (q *readersQuery) matcher() func(filter string) bool {
	published := topics.NewFilterSet(q.Published)
	return func(filter string) bool {
		_, filter, _ = topics.SplitShared(filter)
		if topics.Overlaps(filter, q.Prefix+"#") && !strings.HasPrefix(filter, "+") {
			return false
		}
		return published.Overlaps(filter)
	}
}

// findReaders names the histories, connectors and sessions that q asks for, and the nodes that did not answer.
func (s *Service) findReaders(ctx context.Context, q readersQuery) (names, unreachable []string) {
	misses := q.matcher()
	for _, h := range s.Store.Catalogue().Histories {
		if slices.ContainsFunc(h.Put().Filters, misses) {
			names = append(names, "history "+h.Name)
		}
	}
	for name, c := range s.Store.Connectors() {
		if slices.ContainsFunc(c.Put.Subscriptions, func(sub *logpb.Subscription) bool { return misses(sub.Filter) }) {
			names = append(names, "connector "+name)
		}
	}
	names = append(names, s.sessionsThatStay(q, func(client string) bool {
		return slices.ContainsFunc(s.Store.Session(client).GetSubscriptions(), func(sub *logpb.SessionSubscription) bool {
			return misses(sub.Subscription.Filter)
		})
	})...)
	// The subscriptions of a clean session may be known only to its node.
	for _, node := range s.readersRPC.CallAllWithin(ctx, listing.NodeTimeout, q) {
		if names = append(names, node.Out...); node.Err != nil {
			unreachable = append(unreachable, node.Node)
		}
	}
	return names, unreachable
}

func (s *Service) handleReaders(_ context.Context, q readersQuery) ([]string, error) {
	misses := q.matcher()
	return s.sessionsThatStay(q, func(client string) bool {
		return slices.ContainsFunc(s.Broker.Subscriptions(client), func(sub session.Subscription) bool { return misses(sub.Filter) })
	}), nil
}

// sessionsThatStay names the selected sessions of clients that stay in the park.
func (s *Service) sessionsThatStay(q readersQuery, selects func(client string) bool) (names []string) {
	for one := range s.Store.EachSession {
		_, moves := slices.BinarySearch(q.Users, one.User)
		if !moves && one.User != fsm.ConnectorUser && s.Store.Tenants().OfClient(one.Client) == nil && selects(one.Client) {
			names = append(names, "session "+one.Client)
		}
	}
	return names
}
