// Package apply implements apply, export and apply.file. It compares a file with the replicated state,
// and commits the difference. Package ops/kinds lists what a file can declare.
package apply

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/redact"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// State is the part of fsm.Store that the service reads.
type State interface {
	access.PasswordState
	change.ObjectState
	Applies() *logpb.ApplyState
	CheckTenants(c *logpb.Apply) error
	Objects() fsm.Objects
}

// Service implements apply, which turns a manifest file into Raft log commands, and export, its reverse.
type Service struct {
	Config     func() *config.Config
	Cluster    *cluster.Cluster
	Term       func() uint64 // of Raft
	Store      State
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	Changes    *change.Service
	Kinds      []resource.AnyKind
	Hasher     access.Hasher
	// Losses asks every node which of its clients the changes would affect.
	Losses func(context.Context, *logpb.Apply) (all access.NodeLosses, unasked []string)
	// ExternalLogins reports whether a name can log in without a stored user.
	ExternalLogins func() bool

	passwords   *access.FilePasswords
	stepChanges int           // for splitIntoSteps
	settleDelay time.Duration // for applyFile
	compareRPC  *cluster.RPC[string, copyComparison]
	// busy admits one file at a time, because parsing a large one needs several hundred megabytes.
	busy    chan struct{}
	watched fileWatch
	ownCopy fileCopy
	copies  copiesWatch
}

// Register adds the operations to o and serves their RPC.
func (s *Service) Register(o *api.Operations) error {
	s.stepChanges, s.settleDelay, s.busy = stepChanges, settleDelay, make(chan struct{}, 1)
	s.passwords = access.NewFilePasswords(s.Hasher)
	s.compareRPC = cluster.Serve(s.Cluster, "/v1/apply/compare", s.handleCompareCopy)
	o.Apply, o.PlanApply, o.Export = s.Apply, s.PlanApply, s.Export
	return s.Registerer.Register(s.watched.newFailureGauge())
}

// Apply makes the cluster match the manifest in q, and streams progress, errors and the result to yield.
func (s *Service) Apply(ctx context.Context, q api.ApplyRequest, yield func(api.ApplyEvent) error) error {
	return s.runJob(ctx, jobFromRequest(q, false), yield)
}

// PlanApply is the dry run of Apply: it streams the differences and affected clients, and changes nothing.
func (s *Service) PlanApply(ctx context.Context, q api.ApplyRequest, yield func(api.ApplyEvent) error) error {
	return s.runJob(ctx, jobFromRequest(q, true), yield)
}

// applyJob is one manifest file to apply, with its options.
type applyJob struct {
	text    []byte
	resolve manifest.Resolver
	owner   string // unless the file names one
	// sharedOwner means that other files may have the same owner, so nothing is pruned in its name.
	sharedOwner bool

	prune, adopt, force, dryRun bool
	// beforeCommit, if set, can cancel the job just before its first command is proposed.
	beforeCommit func() error
	// checkOrder, if set, can refuse each plan before it is executed.
	checkOrder func(*applyPlan) error
	// partlyApplied is set once a step is in effect.
	partlyApplied bool
}

// defaultOwner is the owner of a file that names none and comes with a request.
const defaultOwner = "default"

func jobFromRequest(q api.ApplyRequest, dryRun bool) applyJob {
	return applyJob{text: []byte(q.Text), resolve: manifest.MapResolver(q.Secrets), owner: defaultOwner, sharedOwner: true, prune: q.Prune, adopt: q.Adopt, force: q.Force, dryRun: dryRun}
}

type eventSink func(api.ApplyEvent) error

func discardEvents(api.ApplyEvent) error { return nil }

// progress sends a progress message. It ignores errors: if the caller is gone, its context ends the work.
func (yield eventSink) progress(format string, args ...any) {
	_ = yield(api.ApplyEvent{Progress: fmt.Sprintf(format, args...)})
}

// sendInChunks sends a list in events of 200 elements, so that none is too large for a client.
func sendInChunks[T any](yield eventSink, all []T, event func([]T) api.ApplyEvent) error {
	for some := range slices.Chunk(all, 200) {
		if err := yield(event(some)); err != nil {
			return err
		}
	}
	return nil
}

// reject sends a file's errors, redacted. The error that it returns is audited, so it quotes none of them.
func (yield eventSink) reject(errs []api.FileError) error {
	for i := range errs {
		errs[i].Message = redact.Text(errs[i].Message)
	}
	err := sendInChunks(yield, errs, func(some []api.FileError) api.ApplyEvent { return api.ApplyEvent{Errors: some} })
	return cmp.Or(err, fault.FileRejected.New())
}

// acquireApplySlot waits until no other file is in progress on this node.
func (s *Service) acquireApplySlot(ctx context.Context, yield eventSink) (release func(), err error) {
	for tick := time.Tick(time.Second); ; {
		select {
		case s.busy <- struct{}{}:
			return func() { <-s.busy }, nil
		case <-tick:
			yield.progress("waiting for another apply on this node")
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (s *Service) runJob(ctx context.Context, job applyJob, yield eventSink) error {
	release, err := s.acquireApplySlot(ctx, yield)
	if err != nil {
		return err
	}
	defer release()
	yield.progress("reading the file")
	// A file without aliases has at most four values for each element, and the reader counts each twice.
	file, errs := manifest.Parse(s.Kinds, job.text, job.resolve, 8*api.MaxElements(ctx))
	if errs != nil {
		return yield.reject(errs)
	}
	if file.Owner != "" {
		job.owner, job.sharedOwner = file.Owner, false
	}
	api.AskedFrom(ctx).Subject = job.owner
	return s.planAndExecute(ctx, job, file, yield)
}

// execute previews, rejects or commits a plan, and reports the outcome.
func (p *applyPlan) execute(ctx context.Context, yield eventSink) error {
	if p.checkOrder != nil {
		if err := p.checkOrder(p); err != nil {
			return err
		}
	}
	var items []*logpb.Item
	for i, step := range splitIntoSteps(p.changes, p.stepChanges, p.ExternalLogins()) {
		item := p.stepCommand(i, step)
		if items = append(items, item); proto.Size(item) > maxStepBytes {
			p.fail(0, fault.ApplyStepTooLarge.New(len(step), maxStepBytes>>20))
		}
	}
	if p.dryRun {
		p.result.Drift = p.findDrift()
		return p.preview(ctx, yield)
	}
	if len(p.errs) > 0 {
		return yield.reject(manifest.SortErrors(p.errs))
	}
	asked := api.AskedFrom(ctx)
	if asked.Detail = p.auditDetail(); len(p.changes) == 0 && p.fileRecord == nil {
		asked.Note() // Skip the audit record, which would be a write to the Raft log.
		return p.sendResult(yield)
	}
	if p.beforeCommit != nil {
		if err := p.beforeCommit(); err != nil {
			return err
		}
	}
	if len(p.changes) == 0 { // only the record of apply.file changes, which is not audited
		if err := p.Cluster.Propose(ctx, items[0]); err != nil {
			return err
		}
	} else if err := p.commit(ctx, items, asked, yield); err != nil {
		return err
	}
	return p.sendResult(yield)
}

// preview ends a dry run. It shows the differences of a refused file too: they explain a refused prune.
func (p *applyPlan) preview(ctx context.Context, yield eventSink) error {
	if len(p.changes) == 0 && len(p.errs) == 0 {
		return p.sendResult(yield)
	}
	if len(p.errs) > 0 {
		return cmp.Or(p.sendDifferences(yield), yield.reject(manifest.SortErrors(p.errs)))
	}
	yield.progress("checking the connected clients")
	losses, unasked := p.Losses(ctx, p.stepCommand(0, p.changes).GetApply())
	p.losses, p.result.Affected, p.result.Unasked = losses.First, losses.Count, unasked
	return p.sendResult(yield)
}

// Export writes the state as a file that Apply accepts.
func (s *Service) Export(ctx context.Context) (out api.Exported, err error) {
	release, err := s.acquireApplySlot(ctx, discardEvents)
	if err != nil {
		return out, err
	}
	defer release()
	if err := s.Changes.CatchUp(ctx); err != nil {
		// A cluster that has lost its quorum is when an export is needed most.
		out.Warnings = append(out.Warnings, "the export may lack recent changes: "+err.Error())
	}
	now, file := s.Store.Objects(), new(manifest.File)
	for _, kind := range s.Kinds {
		warnings, err := kind.Export(now, file)
		if err != nil {
			return out, err
		}
		out.Warnings = append(out.Warnings, warnings...)
	}
	out.Text = string(manifest.Marshal(s.Kinds, file))
	return out, nil
}
