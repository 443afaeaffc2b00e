package resource

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

// AnyKind is a Kind of any type, as apply and export use it.
type AnyKind interface {
	manifest.AnySection
	// Listed returns the kind's name, its section key, and the object names in f (nil without that section).
	Listed(f *manifest.File) (kind, section string, names map[string]bool)
	// PlanFile yields the removal of each pruned object, and then a change for each entry of the file.
	PlanFile(ctx context.Context, p *Plan) iter.Seq[*Change]
	CheckFile(ctx context.Context, p *Plan)
	// Declarable returns the stored objects by name, without the automatic ones that no file owns.
	Declarable(now fsm.Objects) []fsm.Object
	Export(now fsm.Objects, f *manifest.File) (warnings []string, err error)
}

// Plan gives the hooks of a Kind the file being applied and the current state, and collects their findings.
// A single edit is planned as a file with one entry, and its Now comes from fsm.Store.ObjectsFor.
type Plan struct {
	File  *manifest.File
	Now   fsm.Objects
	Store change.ObjectState
	// Pruned has the sorted names of the objects that pruning removes, for the kinds planned so far.
	Pruned map[string][]string
	Force  bool
	// ExternalLogins means that a name can log in without a stored user.
	ExternalLogins bool
	// Fail rejects the file because of a line, or as a whole for line 0.
	Fail     func(line int, err error)
	Warnings []error
}

// Warn adds a warning about a line of the file. The line of a single edit is 0.
func (p *Plan) Warn(line int, warning error) {
	if line > 0 {
		warning = fault.AtLine.New(line, warning)
	}
	p.Warnings = append(p.Warnings, warning)
}

// Prunes reports whether pruning removes an object.
func (p *Plan) Prunes(kind, name string) bool {
	_, found := slices.BinarySearch(p.Pruned[kind], name)
	return found
}

// Change is what a plan does to one object.
type Change struct {
	fsm.Object
	Line    int    // in the file, or 0
	Version string // in Plan.Now; empty if the object does not exist
	// Items are the Raft log commands that make the object match the file; none if it already does.
	Items   []*logpb.Item
	Details []string
	Err     error
	// Loss describes data that the change deletes. Such a change needs force.
	Loss error
	// Note is a warning that is given once, followed by the objects that have it.
	Note error

	// Pruned means that the file does not list the object, and Removes that its entry asks for its removal.
	Pruned, Removes bool
	// Preset means that the object is unchanged since init, so a file that changes it becomes its owner.
	Preset bool
	// KeepUnowned exempts the object from adopt_unowned.
	KeepUnowned bool
}

// Listed returns the kind's name, its section key, and the object names in f (nil without that section).
func (k *Kind[T]) Listed(f *manifest.File) (kind, section string, names map[string]bool) {
	if entries := manifest.Entries[T](f, k.Kind); entries != nil {
		names = make(map[string]bool, len(entries))
		for i := range entries {
			names[entries[i].Name] = true
		}
	}
	return k.Kind, k.Key, names
}

// PlanFile yields the change of each pruned or listed object. It reuses one Change, so do not keep it.
func (k *Kind[T]) PlanFile(ctx context.Context, p *Plan) iter.Seq[*Change] {
	return func(yield func(*Change) bool) {
		c, entries := new(Change), manifest.Entries[T](p.File, k.Kind)
		for _, name := range p.Pruned[k.Kind] {
			*c = Change{Object: k.Object(name), Pruned: true}
			if k.planChange(ctx, p, c, nil); !yield(c) {
				return
			}
		}
		for i := range entries {
			*c = Change{Object: k.Object(entries[i].Name), Line: entries[i].Line}
			if k.planChange(ctx, p, c, &entries[i].Value); !yield(c) {
				return
			}
		}
	}
}

// planChange fills in c with the commands that set the object to next, or remove it if next is nil.
func (k *Kind[T]) planChange(ctx context.Context, p *Plan, c *Change, next *T) {
	switch c.Version = p.Now.Version(c.Object); {
	case next == nil:
		c.Items = []*logpb.Item{k.Remove(c.Name)}
	case k.Compare != nil:
		c.Err = k.Compare(ctx, p, c, next)
	default:
		var old *T
		old, c.Err = k.Get(p.Now, c.Name)
		if c.Details = manifest.Differences(old, next, c.Version != ""); len(c.Details) > 0 {
			c.Items = []*logpb.Item{k.Put(c.Name, next)}
		}
	}
	if c.Err == nil && k.Review != nil {
		c.Err = k.Review(p, c, next)
	}
}

// CheckFile runs the kind's CheckAll hook, if it has one.
func (k *Kind[T]) CheckFile(ctx context.Context, p *Plan) {
	if k.CheckAll != nil {
		k.CheckAll(ctx, p)
	}
}

// Declarable returns the stored objects sorted by name, except automatic ones that no file owns.
func (k *Kind[T]) Declarable(now fsm.Objects) (all []fsm.Object) {
	for _, name := range slices.Sorted(slices.Values(k.Names(now))) {
		o := k.Object(name)
		if now.Version(o) != "" && (now.Owners[o] != "" || k.Automatic == nil || !k.Automatic(now, name)) {
			all = append(all, o)
		}
	}
	return all
}

// SummarizeNames joins the first five names and counts the rest, for a warning.
func SummarizeNames(names []string) string {
	const most = 5
	if len(names) <= most {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}
