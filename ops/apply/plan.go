package apply

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
)

// applyPlan holds the changes that make the replicated state match a manifest file, with errors and warnings.
type applyPlan struct {
	*Service
	applyJob
	file *manifest.File
	now  fsm.Objects

	changes     []*logpb.ObjectChange
	differences []api.ObjectChange
	losses      []api.AccessLoss
	errs        []api.FileError
	result      api.ApplyResult

	// kept and pruned count the owner's objects.
	kept, pruned int
	// warned has the warnings that are followed by the objects that they are about, by their text.
	warned map[string]objectsWarning
	// listed has the names in each section that the file has, by kind.
	listed map[string]map[string]bool
	// fileRecord, if set, is stored as the copy of apply.file that is in effect.
	fileRecord *logpb.AppliedFile
}

type objectsWarning struct {
	warning error
	objects []string
}

func (s *Service) buildPlan(ctx context.Context, job applyJob, file *manifest.File, yield eventSink) (*applyPlan, error) {
	if err := s.Changes.CatchUp(ctx); err != nil {
		return nil, err
	}
	p := &applyPlan{Service: s, applyJob: job, file: file, warned: map[string]objectsWarning{}, listed: map[string]map[string]bool{}}
	p.result.Owner, p.result.NotApplied = job.owner, []string{}
	// Hashing passwords can take minutes, so the state is read afterwards.
	if err := s.passwords.Hash(ctx, file, s.Store, job.dryRun, yield.progress); err != nil {
		return nil, err
	}
	p.now = s.Store.Objects()
	shared := &resource.Plan{
		File: file, Now: p.now, Store: s.Store, Pruned: map[string][]string{}, Force: job.force, ExternalLogins: s.ExternalLogins(),
		Fail: p.fail,
	}
	for _, kind := range s.Kinds {
		name, section, listed := kind.Listed(file)
		p.listed[name] = listed
		shared.Pruned[name] = p.pruneSection(name, section, listed)
		for c := range kind.PlanFile(ctx, shared) {
			if fault.KindOf(c.Err) == fault.Unavailable {
				return nil, c.Err
			}
			p.addChange(c)
		}
	}
	for _, kind := range s.Kinds {
		kind.CheckFile(ctx, shared)
	}
	if err := s.Store.CheckTenants(&logpb.Apply{Changes: p.changes}); err != nil && len(p.errs) == 0 {
		p.fail(0, err)
	}
	if p.kept == 0 && p.pruned > 0 && !p.skipMassPruneCheck() {
		p.refuseMassPrune(fmt.Sprintf("all %d objects", p.pruned))
	}
	p.result.Warn(shared.Warnings...)
	for _, text := range slices.Sorted(maps.Keys(p.warned)) {
		p.result.Warn(fault.AtObjects.New(p.warned[text].warning, resource.SummarizeNames(p.warned[text].objects)))
	}
	return p, nil
}

func (p *applyPlan) fail(line int, err error) { p.errs = append(p.errs, api.FileErrorOf(line, err)) }

func (p *applyPlan) addWarning(o fsm.Object, warning error) {
	p.warned[warning.Error()] = objectsWarning{warning, append(p.warned[warning.Error()].objects, o.Kind+" "+o.Name)}
}

// addChange adds an object's change to the plan, or an error if it needs --force or has another owner.
func (p *applyPlan) addChange(c *resource.Change) {
	switch {
	case c.Err != nil:
		p.fail(c.Line, fault.AtObject.New(c.Kind, c.Name, c.Err))
		return
	case c.Loss != nil && !p.force:
		p.fail(c.Line, fault.ApplyNeedsForce.New(c.Loss, c.Kind))
	case c.Loss != nil:
		p.result.Warn(c.Loss)
	}
	if c.Note != nil {
		p.addWarning(c.Object, c.Note)
	}
	owner, exists, removes := p.now.Owners[c.Object], c.Version != "", c.Removes || c.Pruned
	adopts := exists && owner != p.owner && (p.adopt || owner == "" && p.file.AdoptUnowned && !c.KeepUnowned)
	switch {
	case c.Pruned:
	case owner == p.owner:
		p.kept++
	case adopts:
		c.Details = append(c.Details, fmt.Sprintf("owner: %s -> %s", cmp.Or(owner, "none"), p.owner))
	case owner != "" && len(c.Items) > 0:
		p.fail(c.Line, fault.ApplyOtherOwner.New(c.Kind, c.Name, owner, p.owner))
		return
	case owner != "":
		p.addWarning(c.Object, fault.ObjectsOfOtherOwner.New(owner))
	case exists && p.prune && !removes && !c.Preset:
		p.addWarning(c.Object, fault.ObjectsUnowned.New())
	}
	if len(c.Items) == 0 && !adopts {
		p.result.Unchanged++
		return
	}
	action, count := api.ActionChange, &p.result.Changed
	if removes {
		action, count = api.ActionRemove, &p.result.Removed
	} else if !exists {
		action, count = api.ActionAdd, &p.result.Added
	}
	*count++
	change := &logpb.ObjectChange{
		Kind: c.Kind, Name: c.Name, Version: c.Version, Exists: exists,
		Owner: owner, Own: (adopts || !exists || c.Preset) && !removes, Items: c.Items,
	}
	p.changes = append(p.changes, change)
	p.differences = append(p.differences, api.ObjectChange{Action: action, Kind: c.Kind, Name: c.Name, Details: c.Details})
}

// Up to smallPrune objects of a section can be pruned however few stay, and up to largePrune if half stay.
const (
	smallPrune = 10
	largePrune = 100
)

// pruneSection returns the sorted names of the owner's objects of a kind that pruning removes. listed
// is nil if the file does not have the section.
func (p *applyPlan) pruneSection(kind, section string, listed map[string]bool) []string {
	if p.prune && p.sharedOwner && listed != nil && p.refuseOwnerlessPrune(kind, listed) {
		return nil
	}
	var gone []string
	owned := 0
	for o, owner := range p.now.Owners {
		if o.Kind == kind && owner == p.owner {
			if owned++; !listed[o.Name] {
				gone = append(gone, o.Name)
			}
		}
	}
	slices.Sort(gone)
	for _, name := range gone {
		switch o := (fsm.Object{Kind: kind, Name: name}); {
		case !p.hasSectionOf(o) && p.prune:
			p.addWarning(o, fault.ObjectsWithoutSection.New())
		case !p.hasSectionOf(o):
		case !p.prune:
			p.addWarning(o, fault.ObjectsPrunable.New(p.owner))
		}
	}
	unlisted := len(gone)
	gone = slices.DeleteFunc(gone, func(name string) bool { return !p.prune || !p.hasSectionOf(fsm.Object{Kind: kind, Name: name}) })
	p.kept += unlisted - len(gone)
	if len(gone) > min(max(smallPrune, owned/2), largePrune) && !p.skipMassPruneCheck() {
		p.refuseMassPrune(fmt.Sprintf("%d of the %d %s", len(gone), owned, section))
	}
	p.pruned += len(gone)
	return gone
}

// hasSectionOf reports whether the file has the section in which a stored object would be listed.
func (p *applyPlan) hasSectionOf(o fsm.Object) bool {
	var tenant string
	switch o.Kind {
	case fsm.KindUser:
		tenant = p.now.Users[o.Name].GetTenant()
	case fsm.KindACL:
		tenant, _ = tenancy.SplitSubject(o.Name)
	}
	return p.file.HasSection(o.Kind, tenant)
}

// refuseOwnerlessPrune fails the plan and returns true if a file without an owner omits an object that any
// such file created. That includes apply.file, whose dry run would otherwise hide what the node will remove.
func (p *applyPlan) refuseOwnerlessPrune(kind string, listed map[string]bool) bool {
	for o, owner := range p.now.Owners {
		if o.Kind == kind && !listed[o.Name] && p.hasSectionOf(o) && (owner == defaultOwner || owner == applyFileKey) {
			p.fail(0, fault.PruneNeedsOwner.New(defaultOwner, applyFileKey))
			return true
		}
	}
	return false
}

// skipMassPruneCheck reports whether mass pruning is allowed, or the whole file has already been refused.
func (p *applyPlan) skipMassPruneCheck() bool {
	return p.force || p.file.AllowMassPrune || slices.ContainsFunc(p.errs, func(e api.FileError) bool { return e.Line == 0 })
}

func (p *applyPlan) refuseMassPrune(what string) {
	p.fail(0, fault.PruneTooMany.New(what, p.owner))
}

// auditDetail describes the changes for the audit log, removals first, as far as a record has space.
func (p *applyPlan) auditDetail() string {
	const most = 100
	text, n := p.result.Summary(), 0
	for _, action := range []string{api.ActionRemove, api.ActionChange, api.ActionAdd} {
		for _, d := range p.differences {
			if d.Action == action && n < most {
				text, n = text+"; "+action+" "+d.Kind+" "+d.Name, n+1
			}
		}
	}
	return text
}

func (p *applyPlan) sendDifferences(yield eventSink) error {
	return sendInChunks(yield, p.differences, func(some []api.ObjectChange) api.ApplyEvent { return api.ApplyEvent{Differences: some} })
}

// sendResult sends the differences, losses and result. It never fails: the change stands if the caller is gone.
func (p *applyPlan) sendResult(yield eventSink) error {
	_ = p.sendDifferences(yield)
	_ = sendInChunks(yield, p.losses, func(some []api.AccessLoss) api.ApplyEvent { return api.ApplyEvent{Losses: some} })
	_ = yield(api.ApplyEvent{Result: &p.result})
	return nil
}

// maxUnlisted limits how many objects that are missing from the file a dry run names.
const maxUnlisted = 100

// findDrift reports whether the cluster differs from the file, and the related objects that the file omits.
func (p *applyPlan) findDrift() *api.Drift {
	subjects := map[string]bool{} // whose rules apply to a user of the file
	for name := range p.listed[fsm.KindUser] {
		tenant := p.now.Users[name].GetTenant()
		subjects[tenancy.Subject(tenant, auth.Everyone)], subjects[tenancy.Subject(tenant, auth.UserSubject(name))] = true, true
		for _, role := range p.now.Users[name].GetRoles() {
			subjects[tenancy.Subject(tenant, auth.RoleSubject(role))] = true
		}
	}
	byReason := map[string][]api.UnlistedObject{}
	for _, kind := range p.Kinds {
		for _, o := range kind.Declarable(p.now) {
			if reason := p.driftReason(o, subjects); reason != "" {
				byReason[reason] = append(byReason[reason], api.UnlistedObject{Kind: o.Kind, Name: o.Name, Reason: reason})
			}
		}
	}
	// Objects that change access come first, so that many others cannot hide them.
	all := slices.Concat(byReason[api.DriftRules], byReason[api.DriftRole], byReason[api.DriftPrunable], byReason[api.DriftUnowned])
	return &api.Drift{
		Found: len(p.changes)+len(all) > 0, UnlistedCount: len(all),
		Unlisted: append([]api.UnlistedObject{}, all[:min(len(all), maxUnlisted)]...),
	}
}

// driftReason returns why an object counts as drift, or "".
func (p *applyPlan) driftReason(o fsm.Object, subjects map[string]bool) string {
	section, owner := p.listed[o.Kind], p.now.Owners[o]
	fileDefines := func(role string) bool {
		return p.listed[fsm.KindACL][tenancy.Subject(p.now.Users[o.Name].Tenant, auth.RoleSubject(role))]
	}
	switch {
	case section[o.Name]:
	case owner == p.owner && p.hasSectionOf(o) && !p.prune: // with prune, it is among the differences
		return api.DriftPrunable
	case owner != "":
	case o.Kind == fsm.KindACL && subjects[o.Name]:
		return api.DriftRules
	case o.Kind == fsm.KindUser && slices.ContainsFunc(p.now.Users[o.Name].Roles, fileDefines):
		return api.DriftRole
	case p.hasSectionOf(o):
		return api.DriftUnowned
	}
	return ""
}
