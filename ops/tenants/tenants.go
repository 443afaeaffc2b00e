// Package tenants implements the park's operations on tenants, their section of apply, their usage and their metrics.
// Package tenantapi has what a tenant can do by itself.
package tenants

import (
	"cmp"
	"context"
	"log/slog"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/listing"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	AppliedIndex() uint64
	Bans() *auth.Bans
	Catalogue() *fsm.Catalogue
	CheckTenantMove(c *logpb.TenantMove) error
	Connectors() map[string]*logpb.Connector
	EachDelayed(due int64, pos uint64, f func(*logpb.Delayed) bool) error
	EachSession(yield func(fsm.SessionBrief) bool)
	Limits() fsm.Limits
	ListBans() []*logpb.Ban
	NextRemovalStep(t *fsm.Tenant) (*logpb.TenantRemove, error)
	Objects() fsm.Objects
	ObjectsFor(one fsm.Object) fsm.Objects
	Policy() *auth.Policy
	Session(client string) *logpb.Session
	Tenants() fsm.Tenants
	Tokens() []*logpb.Token
	Usage() map[string][]*logpb.UsageDay
	View() fsm.View
	Waiting(client string, limit int) (messages int, bytes int64, err error)
	Wall(stamp int64) time.Time
}

// Broker is the part of broker.Broker that the service uses.
type Broker interface {
	Subscriptions(client string) []session.Subscription
	TenantTraffic(name string) broker.TenantTraffic
}

// Service manages the tenants.
type Service struct {
	Cluster    *cluster.Cluster
	Store      State
	Broker     Broker
	Changes    *change.Service
	Logger     *slog.Logger
	Registerer prometheus.Registerer

	queuedRPC  *cluster.RPC[cluster.None, map[string]int64]
	reportRPC  *cluster.RPC[string, cluster.None]
	readersRPC *cluster.RPC[readersQuery, []string]
	refusals   *prometheus.CounterVec

	reportMu iolock.Mutex
	meter    usageMeter // under reportMu
}

// Register adds the operations to o, and registers their RPCs and the metrics.
func (s *Service) Register(o *api.Operations) error {
	s.queuedRPC = cluster.Serve(s.Cluster, "/v1/tenants/queued", s.handleQueued)
	s.reportRPC = cluster.Serve(s.Cluster, "/v1/tenants/report", s.handleReport)
	s.readersRPC = cluster.Serve(s.Cluster, "/v1/tenants/readers", s.handleReaders)
	o.SetTenant, o.ListTenants, o.ShowTenant = s.SetTenant, s.ListTenants, s.ShowTenant
	o.SuspendTenant, o.ResumeTenant = s.setSuspended(true), s.setSuspended(false)
	o.RemoveTenant, o.MoveToTenant, o.TenantUsage = s.RemoveTenant, s.MoveToTenant, s.Usage
	return s.registerMetrics()
}

// SetTenant creates a tenant, or changes the quotas that the request has.
func (s *Service) SetTenant(ctx context.Context, r api.TenantRequest) (api.Change, error) {
	kind, q := Kind(s), resource.Request{Name: r.Name, IfVersion: r.IfVersion, Force: r.Force}
	return kind.Set(ctx, s.Changes, q, func(now fsm.Objects) (Definition, error) {
		d := kind.Default
		if t := now.Tenants.Get(r.Name); t != nil {
			d = *definitionOf(t)
		}
		d.Prefix = cmp.Or(r.Prefix, d.Prefix)
		d.Quotas.update(r.Quotas)
		return d, nil
	})
}

// ListTenants returns the tenants that have not been removed.
func (s *Service) ListTenants(ctx context.Context) ([]api.Tenant, error) {
	return s.describe(ctx, s.Store.Tenants().List()...), nil
}

// ShowTenant returns a tenant, which may be a removed one.
func (s *Service) ShowTenant(ctx context.Context, name string) (api.Tenant, error) {
	t := s.Store.Tenants().Get(name)
	if t == nil {
		return api.Tenant{}, fault.TenantNotFound.New(name)
	}
	return s.describe(ctx, t)[0], nil
}

// describe converts tenants, with the queued bytes that only the leader knows.
func (s *Service) describe(ctx context.Context, tenants ...*fsm.Tenant) []api.Tenant {
	all := make([]api.Tenant, len(tenants))
	if len(all) == 0 {
		return all
	}
	ctx, cancel := context.WithTimeout(ctx, listing.NodeTimeout)
	defer cancel()
	queued, err := s.queuedRPC.CallLeader(ctx, cluster.None{})
	for i, t := range tenants {
		all[i] = s.toAPI(t)
		all[i].Used.QueueBytes, all[i].QueueUnknown = queued[t.Name], err != nil
	}
	return all
}

func (s *Service) handleQueued(context.Context, cluster.None) (map[string]int64, error) {
	queued := map[string]int64{}
	for _, t := range s.Store.Tenants().List() {
		queued[t.Name] = t.Used().QueueBytes
	}
	return queued, nil
}

func (s *Service) toAPI(t *fsm.Tenant) api.Tenant {
	q := t.Quotas
	out := api.Tenant{
		Name: t.Name, Prefix: t.Prefix, State: api.TenantActive, Created: s.Store.Wall(t.CreatedAt),
		Version: strconv.FormatUint(t.Version, 10), Used: api.TenantAmounts(t.Used()),
		Delayed: t.Delayed(), DelayedLimit: s.Store.Limits().DelayedOfTenant(),
		Quotas: api.TenantQuotas{MessageRate: q.GetMessageRate(), ByteRate: q.GetByteRate(), TenantAmounts: api.TenantAmounts{
			Connections: q.GetConnections(), Sessions: q.GetSessions(), Users: q.GetUsers(),
			RetainedBytes: q.GetRetainedBytes(), QueueBytes: q.GetQueueBytes(),
		}},
	}
	if f := t.Flood(); f != nil {
		out.Throttled, out.FloodedQueue, out.FloodedHistory = true, f.Queue, f.History
	}
	switch {
	case t.Removed:
		out.State = api.TenantRemoved
	case t.Removing:
		out.State = api.TenantRemoving
	case t.Suspended:
		out.State = api.TenantSuspended
	}
	return out
}

func (s *Service) setSuspended(suspended bool) api.Do[string, api.Change] {
	return func(ctx context.Context, name string) (api.Change, error) {
		c := &logpb.TenantSuspend{Name: name, Suspended: suspended}
		change, err := s.Changes.Commit(ctx, &logpb.Item{Kind: &logpb.Item_TenantSuspend{TenantSuspend: c}})
		return change, asNotFound(err)
	}
}

// asNotFound corrects the kind of error with which apply refuses a missing tenant. All its refusals arrive as conflicts.
func asNotFound(err error) error {
	if err != nil && fault.From(err).Code == fault.TenantNotFound {
		return fault.As(fault.NotFound, err)
	}
	return err
}
