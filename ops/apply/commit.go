package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

// maxPlans limits how often one file is planned. Each retry means that another change made progress.
const maxPlans = 20

// errStalePlan means that the state machine refused a step, and that the file should be planned again.
var errStalePlan = fault.Errorf(fault.Conflict, "other changes keep overtaking this apply: apply the file again later")

// planAndExecute plans and executes a job, and starts again if a concurrent change makes the plan stale.
func (s *Service) planAndExecute(ctx context.Context, job applyJob, file *manifest.File, yield eventSink) error {
	for plans := 1; ; plans++ {
		p, err := s.buildPlan(ctx, job, file, yield)
		if err == nil {
			err = p.execute(ctx, yield)
		}
		switch {
		case errors.Is(err, errStalePlan) && plans < maxPlans:
			job.partlyApplied = p.partlyApplied
			yield.progress("another change was committed first: planning again")
		case job.partlyApplied && fault.KindOf(err) == fault.Invalid:
			return fault.Errorf(fault.Invalid, "the file is partly applied, and the rest was rejected after another change")
		case job.partlyApplied && err != nil:
			return fmt.Errorf("the file is partly applied: %w", err)
		default:
			return err
		}
	}
}

// commit proposes the steps in order. Each is conditional on the version that the one before it leaves.
func (p *applyPlan) commit(ctx context.Context, steps []*logpb.Item, asked *api.Asked, yield eventSink) error {
	if p.partlyApplied {
		p.result.Warn(fault.ApplyInterrupted.New())
	}
	for i, step := range steps {
		yield.progress("committing %d changes: step %d of %d", len(p.changes), i+1, len(steps))
		if len(steps) > 1 {
			asked.Detail = fmt.Sprintf("step %d of %d of: %s", i+1, len(steps), p.auditDetail())
		}
		change, err := p.Changes.Commit(ctx, step)
		if err != nil {
			return cmp.Or(p.checkConflict(step, err), explainPartialApply(err, i, len(steps)))
		}
		p.result.Index, p.result.NotApplied, p.partlyApplied = change.Index, change.NotApplied, true
	}
	return nil
}

// checkConflict returns an error if a step was refused because another apply or an edit came first.
//
// Planning again could undo that edit, or put the older of two files of one owner in effect, so the
// loser fails. That is only safe while it has changed nothing.
func (p *applyPlan) checkConflict(step *logpb.Item, err error) error {
	code := fault.From(err).Code
	edited := code == fault.EditConflict || code == fault.ApplyConflict
	switch {
	case !edited && code != fault.ApplyOvertaken:
		return nil
	case p.partlyApplied:
		return errStalePlan
	case edited:
		return fmt.Errorf("nothing was changed: %w", err)
	}
	base := step.GetApply().GetBaseVersion()
	sameOwner := func(o *logpb.OwnerVersion) bool { return o.Owner == p.owner && o.Version > base }
	if p.sharedOwner || !slices.ContainsFunc(p.Store.Applies().GetOwners(), sameOwner) {
		return errStalePlan
	}
	return fault.Errorf(fault.Conflict, "another file of owner %s was applied at the same time, so this one changed nothing: "+
		"if it is the newer one, apply it again", p.owner)
}

// explainPartialApply adds to the error of a step how much of the file is in effect.
func explainPartialApply(err error, done, steps int) error {
	switch {
	case steps > 1:
		return fault.Errorf(cmp.Or(fault.KindOf(err), fault.Unavailable),
			"%v; at least %d of %d steps are in effect: apply the file again to finish", err, done, steps)
	case fault.KindOf(err) == fault.Unavailable:
		return fault.Errorf(fault.Unavailable,
			"%v; the file was applied either completely or not at all, and it is safe to apply it again", err)
	}
	return err
}

// stepCommand returns the Raft log command for the changes of a step. Steps are counted from 0.
func (p *applyPlan) stepCommand(step int, changes []*logpb.ObjectChange) *logpb.Item {
	c := &logpb.Apply{Owner: p.owner, Changes: changes, File: p.fileRecord, BaseVersion: new(p.now.Applies.GetVersion() + uint64(step))}
	return &logpb.Item{Kind: &logpb.Item_Apply{Apply: c}}
}
