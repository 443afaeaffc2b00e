// Package shares implements the operations and the metrics of share groups.
package shares

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/listing"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	AppliedIndex() uint64
	FailureQueues(name string) map[string]int64
	Limits() fsm.Limits
	ObjectsFor(one fsm.Object) fsm.Objects
	PlanSharePurge(filter string) (*logpb.Trim, error)
	ShareFiltersOf(name string) []string
	ShareFiltersWithRefused() []string
	ShareGroup(filter string) (*fsm.ShareGroup, error)
	ShareNames() map[string]bool
	View() fsm.View
	Wall(stamp int64) time.Time
}

// Service describes share groups and sets their strategies.
type Service struct {
	Store      State
	Changes    *change.Service
	Registerer prometheus.Registerer
}

// Register adds the operations to o, and registers the metrics.
func (s *Service) Register(o *api.Operations) error {
	o.SetShare, o.ListShares, o.ShowShare = s.SetShare, s.ListShares, s.ShowShare
	o.ListShareMembers, o.ListShareRefused = s.ListShareMembers, s.ListShareRefused
	o.RetryShareRefused, o.DiscardShareRefused = s.RetryShareRefused, s.DiscardShareRefused
	return s.Registerer.Register(collector{s})
}

// SetShare sets the strategy of a share group.
func (s *Service) SetShare(ctx context.Context, r api.ShareRequest) (api.Change, error) {
	out, err := Kind.Set(ctx, s.Changes, resource.Request{Name: r.Name, IfVersion: r.IfVersion},
		func(fsm.Objects) (Definition, error) { return Definition{r.Strategy}, nil })
	switch filters := len(s.Store.ShareFiltersOf(r.Name)); {
	case err != nil:
	case hasOrderPerFilter(r.Strategy, filters):
		out.Warn(fault.ShareOrderPerFilter.New())
	case filters == 0:
		out.Warn(fault.ShareUnused.New(r.Name))
	}
	return out, err
}

func hasOrderPerFilter(strategy string, filters int) bool {
	return filters > 1 && strategy != string(fsm.ShareSpread)
}

func (s *Service) objects() fsm.Objects { return s.Store.ObjectsFor(Kind.Object("")) }

// names returns each group that has members, a strategy or refused messages, and whether it has ended.
func (s *Service) names() map[string]bool {
	all := s.Store.ShareNames()
	for name := range s.objects().Shares {
		if _, exists := all[name]; !exists {
			all[name] = false
		}
	}
	return all
}

// ListShares returns a page of the share groups. It measures only the backlogs of that page.
func (s *Service) ListShares(ctx context.Context, q api.ShareQuery) (api.Page[api.ShareGroup], error) {
	all, search := s.names(), strings.ToLower(q.Search)
	maps.DeleteFunc(all, func(name string, _ bool) bool { return !listing.ContainsFold(name, search) })
	page := api.Page[api.ShareGroup]{Items: []api.ShareGroup{}, Total: new(len(all))}
	bytesLeft := api.PageBytes(ctx, api.ListBytes)
	if q.Brief {
		bytesLeft = briefPageBytes
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if name <= q.Cursor {
			continue
		}
		if len(page.Items) == cmp.Or(q.Limit, api.DefaultPageSize) || bytesLeft <= 0 {
			page.Next = page.Items[len(page.Items)-1].Name
			break
		}
		g, err := s.describe(ctx, name, s.Store.ShareFiltersOf(name))
		if err != nil {
			return page, err
		}
		if q.Brief {
			g = withoutMembers(g)
		}
		page.Items = append(page.Items, g)
		for _, f := range g.Filters {
			bytesLeft -= len(f.Filter)
			for _, m := range f.Members {
				bytesLeft -= len(m.Client)
			}
		}
	}
	return page, nil
}

// ShowShare returns the strategy, members and backlog of one share group.
func (s *Service) ShowShare(ctx context.Context, name string) (api.ShareGroup, error) {
	filters, err := s.filtersOf(name)
	if err != nil {
		return api.ShareGroup{}, err
	}
	return s.describe(ctx, name, filters)
}

// These limit the pages that are meant for a browser.
const (
	briefPageBytes = 128 << 10 // of filters and client IDs
	briefFilters   = 3
)

// withoutMembers returns g with only its first filters, and without their members.
func withoutMembers(g api.ShareGroup) api.ShareGroup {
	g.Filters = slices.Clone(g.Filters[:min(len(g.Filters), briefFilters)])
	for i := range g.Filters {
		g.Filters[i].Members = []api.ShareMember{}
	}
	return g
}

// ListShareMembers returns a page of the members of a share group. Its cursor is the number of members before it.
func (s *Service) ListShareMembers(ctx context.Context, q api.ShareMemberQuery) (api.ShareMembers, error) {
	skip, err := strconv.Atoi(cmp.Or(q.Cursor, "0"))
	if err != nil || skip < 0 {
		return api.ShareMembers{}, listing.InvalidCursor()
	}
	g, err := s.ShowShare(ctx, q.Name)
	page := api.ShareMembers{Group: withoutMembers(g), Items: []api.ShareMember{}}
	seen, bytesLeft := 0, briefPageBytes
	for _, f := range g.Filters {
		for _, m := range f.Members {
			if len(page.Items) == cmp.Or(q.Limit, api.DefaultPageSize) || bytesLeft <= 0 {
				page.Next = strconv.Itoa(seen)
				return page, err
			}
			if seen++; seen > skip {
				m.Filter = f.Filter
				page.Items = append(page.Items, m)
				bytesLeft -= len(m.Filter) + len(m.Client)
			}
		}
	}
	return page, err
}

func (s *Service) describe(ctx context.Context, name string, filters []string) (api.ShareGroup, error) {
	now := s.objects()
	out := api.ShareGroup{
		Name: name, Strategy: strategyOf(now, name), Version: cmp.Or(now.Version(Kind.Object(name)), "0"),
		Filters: []api.ShareFilter{},
	}
	counted := map[string]bool{} // A client can be a member with several filters.
	for _, filter := range filters {
		g, err := s.Store.ShareGroup(filter)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return out, err
		}
		if g == nil {
			continue // Its last member has just left.
		}
		f := api.ShareFilter{Filter: filter, Members: []api.ShareMember{}}
		f.Backlog, f.Waiting, f.Oldest, f.Full = int64(g.Waiting), int64(g.Waiting), s.Store.Wall(g.Oldest), g.Full
		f.Retrying, f.Deferred, f.Refused, f.RefusedReason = int64(g.Retrying), int64(g.Deferred), int64(g.Refused), refusalReasons[g.Cause]
		out.Retrying, out.Deferred, out.Refused = out.Retrying+f.Retrying, out.Deferred+f.Deferred, out.Refused+f.Refused
		for _, m := range g.Members {
			f.Members, f.Backlog = append(f.Members, toAPIMember(m, g.Strategy)), f.Backlog+int64(m.Held)
			if !counted[m.Client] && m.Node != "" {
				out.Connected++
			}
			counted[m.Client] = true
		}
		out.Filters = append(out.Filters, f)
		out.Backlog, out.Waiting, out.Full = out.Backlog+f.Backlog, out.Waiting+f.Waiting, out.Full || f.Full
		if out.Oldest.IsZero() || g.Oldest != 0 && f.Oldest.Before(out.Oldest) {
			out.Oldest = f.Oldest
		}
	}
	out.FilterCount, out.MemberCount = len(out.Filters), len(counted)
	out.OrderPerFilter = hasOrderPerFilter(out.Strategy, out.FilterCount)
	return out, nil
}

func toAPIMember(m fsm.ShareMember, strategy fsm.ShareStrategy) api.ShareMember {
	out := api.ShareMember{Client: m.Client, Node: m.Node, QoS: int(m.QoS), Held: m.Held, Skipped: m.Skipped, Window: m.Window}
	switch {
	case m.Leaving:
		out.State = "leaving"
	case m.Suspended:
		out.State = "denied"
	case m.Node == "":
		out.State = "offline"
	case strategy != fsm.ShareFirst:
		out.State = "online"
	case m.Partitions > 0:
		out.State = "active"
	default:
		out.State = "standby"
	}
	if strategy == fsm.ShareTopic || strategy == fsm.ShareClient {
		out.Partitions = &m.Partitions
	}
	return out
}
