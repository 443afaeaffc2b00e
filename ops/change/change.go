// Package change commits administrative changes through the Raft log, waits until all nodes have
// applied them, and keeps the audit log. The other subjects of ops make their changes with it.
package change

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mqcluster/mqcluster/admin/syslog"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/redact"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	ObjectState
	Ahead() time.Duration
	AppliedIndex() uint64
	Audit(f func(*logpb.Audit) bool) error
	Stamp() int64
	Wall(stamp int64) time.Time
}

// ObjectState is the part of fsm.Store that is read to check a change to a stored object.
type ObjectState interface {
	Account(name string) (fsm.Account, error)
	Limits() fsm.Limits
	ObjectsFor(one fsm.Object) fsm.Objects
	View() fsm.View
}

// Service commits changes on behalf of API requests. It implements admin.Auditor.
type Service struct {
	Cluster *cluster.Cluster
	Store   State
	Logger  *slog.Logger
	Syslog  *syslog.Sink // nil if audit.syslog is not set
	// WaitApplied and AwaitEnforced run on the leader. Each returns the nodes that are still behind.
	WaitApplied   func(ctx context.Context, index uint64) (missing []string, err error)
	AwaitEnforced func(ctx context.Context, missing []string) []string
	// LeaderApplied asks the leader for the last index that it has applied.
	LeaderApplied func(context.Context) (uint64, error)

	appliedRPC *cluster.RPC[uint64, []string]
}

// Register adds the operations to o and serves their RPCs.
func (s *Service) Register(o *api.Operations) {
	s.appliedRPC = cluster.Serve(s.Cluster, "/v1/applied", s.handleWaitApplied)
	o.ListAudit = s.ListAudit
}

// appliedTimeout is how long a change waits for every node that holds a lease to apply it.
const appliedTimeout = 5 * time.Second

// PollInterval is the pause between polls of the cluster's state, such as for a new leader.
const PollInterval = 100 * time.Millisecond

// Commit proposes a command with its audit record, and waits until every node with a lease has applied it.
func (s *Service) Commit(ctx context.Context, item *logpb.Item) (api.Change, error) {
	r, err := s.ProposeAudited(ctx, item)
	if err != nil {
		return api.Change{}, err
	}
	return s.AwaitApplied(ctx, r.Pos.Index())
}

// ProposeAudited proposes a command with its audit record, and returns the result once this node has applied it.
func (s *Service) ProposeAudited(ctx context.Context, item *logpb.Item) (fsm.Result, error) {
	confine(ctx, item)
	if !hasSecret(item) {
		item.By = s.Requester(ctx)
	}
	r, err := s.Cluster.ProposeResult(ctx, item)
	if item.By != nil && (err == nil || errors.Is(r.Err, fsm.ErrRefused)) {
		api.AskedFrom(ctx).Note() // Apply has stored the audit record, even of a refusal.
	}
	return r, err
}

// confine marks the command of a request that is confined to a tenant, so that apply checks whose objects it changes.
func confine(ctx context.Context, item *logpb.Item) {
	item.Tenant = cmp.Or(api.TenantFrom(ctx), item.Tenant)
}

// hasSecret reports whether a command contains a secret, and so must not carry its own audit record. Apply
// stores the arguments of refusals there and cannot redact them, because the patterns would become part of
// the replicated state; Audited writes a redacted record instead. The command of a manifest is not scanned:
// its refusals come from its plan, and it can be large.
func hasSecret(item *logpb.Item) bool {
	if item.GetApply() != nil {
		return false
	}
	text := item.String()
	return redact.Text(text) != text
}

// AwaitApplied waits until every leaseholder has applied the change at an index.
func (s *Service) AwaitApplied(ctx context.Context, index uint64) (api.Change, error) {
	c := api.Change{Index: index, NotApplied: []string{}}
	var missing []string
	// A committed change survives a change of leader, so ask the new one.
	err := retryAcrossElection(ctx, func() (err error) {
		missing, err = s.NotApplied(ctx, index)
		return err
	})
	if err != nil {
		return c, fault.ChangeUnconfirmed.New(err)
	}
	c.NotApplied = append(c.NotApplied, missing...)
	return c, nil
}

// retryAcrossElection repeats a call to the leader until it succeeds or appliedTimeout has passed, and
// returns its last error.
func retryAcrossElection(ctx context.Context, call func() error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, appliedTimeout)
	defer cancel()
	_ = cluster.Await(ctx, PollInterval, func() bool {
		err = call()
		return err == nil
	})
	return err
}

// NotApplied has the leader wait for an index, and returns the leaseholders that have not applied it.
func (s *Service) NotApplied(ctx context.Context, index uint64) ([]string, error) {
	return s.appliedRPC.CallLeader(ctx, index)
}

func (s *Service) handleWaitApplied(ctx context.Context, index uint64) ([]string, error) {
	within, cancel := context.WithTimeout(ctx, appliedTimeout)
	defer cancel()
	missing, err := s.WaitApplied(within, index)
	if errors.Is(err, context.DeadlineExceeded) {
		err = nil
	}
	if err != nil {
		return missing, err
	}
	return s.AwaitEnforced(ctx, missing), nil
}

// CatchUp waits until this node reaches the leader's applied index, so that later reads are not stale.
func (s *Service) CatchUp(ctx context.Context) error {
	applied, err := s.LeaderApplied(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, cluster.Timeout)
	defer cancel()
	if cluster.Await(ctx, 10*time.Millisecond, func() bool { return s.Store.AppliedIndex() >= applied }) != nil {
		return fault.Errorf(fault.Unavailable, "node %s has not caught up with the leader: try again, or use another node", s.Cluster.Node())
	}
	return nil
}

// Barrier commits an empty command, so that this node has applied every write acknowledged before the call.
func (s *Service) Barrier(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.Timeout)
	defer cancel()
	var err error
	// A snapshot or an election can leave the outcome unknown. The command is empty, so repeating it is safe.
	_ = cluster.Await(ctx, PollInterval, func() bool {
		_, err = s.Cluster.ProposeResult(ctx, &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{}}})
		return err == nil || fault.From(err).Code != fault.OutcomeUnknown
	})
	if err != nil {
		return fault.Errorf(fault.Unavailable, "without a leader, this node cannot confirm that it has all acknowledged data (%s): try again, use a node that has quorum, or back up its current data with --stale", err)
	}
	return nil
}

// ClusterTime estimates the cluster time in Unix ms from the local clock, as the last entry may be old.
func (s *Service) ClusterTime() int64 {
	return max(s.Store.Stamp(), time.Now().Add(-s.Store.Ahead()).UnixMilli())
}

func (s *Service) HasLeader() bool {
	_, ok := s.Cluster.Leader()
	return ok
}

// concurrentProposals is how many proposals ProposeAll keeps in flight. It is the size of a batch, so that
// they share one Raft log entry and one disk write.
const concurrentProposals = 64

// ProposeAll proposes the commands concurrently, in any order, and returns the highest Raft index.
func (s *Service) ProposeAll(ctx context.Context, items []*logpb.Item) (uint64, error) {
	return s.ProposeEach(ctx, items, func(_ int, err error) error { return err })
}

// ProposeEach is like ProposeAll, but lets check decide whether the result of the command at a position is an error
// that stops the others. check may be called concurrently.
func (s *Service) ProposeEach(ctx context.Context, items []*logpb.Item, check func(i int, err error) error) (uint64, error) {
	api.AskedFrom(ctx).InSteps = true
	indexes := make([]uint64, len(items))
	err := InParallel(ctx, len(items), concurrentProposals, func(ctx context.Context, i int) error {
		confine(ctx, items[i])
		r, err := s.Cluster.ProposeResult(ctx, items[i])
		indexes[i] = r.Pos.Index()
		return check(i, err)
	})
	return slices.MaxFunc(indexes, cmp.Compare[uint64]), err
}

// InParallel calls f for 0 to n-1 on up to workers goroutines, waits for them, and returns the first error.
// An error cancels the context of the other calls.
func InParallel(ctx context.Context, n, workers int, f func(ctx context.Context, i int) error) error {
	group, calls := errgroup.WithContext(ctx)
	group.SetLimit(workers)
	for i := 0; i < n && calls.Err() == nil; i++ {
		group.Go(func() error { return f(calls, i) })
	}
	if group.Wait() != nil {
		return context.Cause(calls)
	}
	return context.Cause(ctx)
}

// Edit commits a change that depends on the current state of an object. It passes the latest
// fsm.Store.ObjectsFor to decide, which returns the command, or nil if there is nothing to change. The Raft
// log refuses that command with a Conflict if the object has changed in between, on any node.
func (s *Service) Edit(ctx context.Context, o fsm.Object, decide func(fsm.Objects) (*logpb.Item, error)) (api.Change, error) {
	unchanged := api.Change{NotApplied: []string{}}
	// Like a proposal, an edit waits out a change of leader.
	if err := retryAcrossElection(ctx, func() error { return s.CatchUp(ctx) }); err != nil {
		return unchanged, fault.Errorf(fault.Unavailable, "%w (%v)", fsm.ErrNotProposed, err)
	}
	now := s.Store.ObjectsFor(o)
	item, err := decide(now)
	if err != nil || item == nil {
		return unchanged, err
	}
	item.Condition = Condition(now, o)
	return s.Commit(ctx, item)
}

// EditLatest is Edit for a request without a condition of its own, which must not fail merely because another
// overlapped it. It calls decide again if the object has changed in between.
func (s *Service) EditLatest(ctx context.Context, o fsm.Object,
	decide func(fsm.Objects) (*logpb.Item, error)) (api.Change, error) {
	const maxAttempts = 10 // Each conflict means that another edit succeeded.
	for attempt := 1; ; attempt++ {
		c, err := s.Edit(ctx, o, decide)
		if err == nil || fault.From(err).Code != fault.EditConflict || attempt == maxAttempts {
			return c, err
		}
	}
}

// Condition returns a command's precondition that the object still has the version that it has in now.
func Condition(now fsm.Objects, o fsm.Object) *logpb.Condition {
	return &logpb.Condition{Kind: o.Kind, Name: o.Name, Version: now.Version(o)}
}

// CheckVersion compares an object with the if_version of a request. The empty version matches any
// state, and "0" means that the object must not exist.
func CheckVersion(now fsm.Objects, o fsm.Object, ifVersion string) error {
	switch ifVersion {
	case "", cmp.Or(now.Version(o), "0"):
		return nil
	case "0":
		return fault.ObjectExists.New(o.Kind, o.Name)
	}
	return fault.EditConflict.New(o.Kind, o.Name)
}
