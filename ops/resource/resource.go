// Package resource derives the operations on a kind of stored object from one description of it: reading,
// conditional edits, removal, and its section of mqcluster apply and mqcluster export.
package resource

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/manifest"
)

// Kind describes a kind of stored object, such as users. T is the definition of one object in a manifest.
type Kind[T any] struct {
	manifest.Section[T]

	// Names and Get read the stored objects. Get returns nil for one that is missing or that a file
	// cannot describe. A kind with Compare needs no Put, and its Get is asked only for objects that exist.
	Names func(now fsm.Objects) []string
	Get   func(now fsm.Objects, name string) (*T, error)
	// Put and Remove return the Raft log commands.
	Put    func(name string, object *T) *logpb.Item
	Remove func(name string) *logpb.Item

	// The other fields are optional. The last three are called in this order.

	// NotFound is the error of Load, Update and Delete. Its argument is the name.
	NotFound fault.Code
	// Automatic reports whether the cluster made an object by itself. Such an object is not drift.
	Automatic func(now fsm.Objects, name string) bool
	// Unexported describes the objects for which Get returns nil, in the warning of an export.
	Unexported string
	// Compare sets the Items and Details of a change, for a kind that Get and Put cannot compare.
	Compare func(ctx context.Context, p *Plan, c *Change, next *T) error
	// Review adds losses and warnings to the change of each object. next is nil if the object is removed.
	Review func(p *Plan, c *Change, next *T) error
	// CheckAll checks the objects together, when all kinds have been planned, and calls Plan.Fail.
	// It also runs in apply --check, where Plan.Now is empty and Plan.Store is nil.
	CheckAll func(ctx context.Context, p *Plan)
}

// State is the part of fsm.Store that Load reads.
type State interface {
	ObjectsFor(one fsm.Object) fsm.Objects
}

// Load returns the state of one object, as fsm.Store.ObjectsFor does, or a NotFound error.
func (k *Kind[T]) Load(store State, name string) (fsm.Objects, error) {
	now := store.ObjectsFor(k.Object(name))
	return now, k.CheckExists(now, name)
}

// CheckExists returns a NotFound error if there is no such object.
func (k *Kind[T]) CheckExists(now fsm.Objects, name string) error {
	if now.Version(k.Object(name)) == "" {
		return k.NotFound.New(name)
	}
	return nil
}

// Object returns the identifier (kind and name) of the object with this name.
func (k *Kind[T]) Object(name string) fsm.Object { return fsm.Object{Kind: k.Kind, Name: name} }

// Request names the object of a Set, Update or Delete, with the conditions of the change.
type Request struct {
	Name string
	// IfVersion is as for change.CheckVersion.
	IfVersion string
	// Force allows a change that deletes data.
	Force bool
	// Overwrite is for a change that does not depend on the object's state. It is written even if it
	// changes nothing, and of two such changes both succeed.
	Overwrite bool
}

// commit proposes the command that decide returns. Without Overwrite, it is conditional on what decide saw.
func (k *Kind[T]) commit(ctx context.Context, changes *change.Service, q Request,
	decide func(fsm.Objects) (*logpb.Item, error)) (api.Change, error) {
	if !q.Overwrite {
		return changes.Edit(ctx, k.Object(q.Name), decide)
	}
	item, err := decide(changes.Store.ObjectsFor(k.Object(q.Name)))
	if err != nil {
		return api.Change{}, err
	}
	return changes.Commit(ctx, item)
}

// Set creates or replaces an object with what define returns, with the same checks and warnings as apply.
// Without q.Overwrite, it writes nothing if the object already matches. It does not change the owner.
func (k *Kind[T]) Set(ctx context.Context, changes *change.Service, q Request,
	define func(now fsm.Objects) (T, error)) (api.Change, error) {
	p := &Plan{File: new(manifest.File), Store: changes.Store, Force: q.Force}
	out, err := k.commit(ctx, changes, q, func(now fsm.Objects) (*logpb.Item, error) {
		next, err := define(now)
		if err = cmp.Or(err, change.CheckVersion(now, k.Object(q.Name), q.IfVersion)); err != nil {
			return nil, err
		}
		if k.CheckName != nil {
			err = k.CheckName(q.Name)
		}
		if k.Validate != nil && err == nil {
			err = k.Validate(q.Name, &next)
		}
		if err != nil {
			return nil, fault.As(fault.Invalid, err)
		}
		p.Now = now
		manifest.SetEntries(p.File, k.Kind, []manifest.Entry[T]{{Name: q.Name, Value: next}})
		item, err := k.planEdit(ctx, p, q.Name, &next)
		if item == nil && q.Overwrite {
			item = k.Put(q.Name, &next)
		}
		return item, err
	})
	out.Warn(p.Warnings...)
	return out, err
}

// Update commits a command that the caller has built for an existing object.
func (k *Kind[T]) Update(ctx context.Context, changes *change.Service, q Request, item *logpb.Item) (api.Change, error) {
	return k.commit(ctx, changes, q, func(now fsm.Objects) (*logpb.Item, error) {
		return item, cmp.Or(k.CheckExists(now, q.Name), change.CheckVersion(now, k.Object(q.Name), q.IfVersion))
	})
}

// Delete removes an object through the Raft log. It checks q.IfVersion, and needs q.Force if data is lost.
func (k *Kind[T]) Delete(ctx context.Context, changes *change.Service, q Request) (api.Change, error) {
	return k.commit(ctx, changes, q, func(now fsm.Objects) (*logpb.Item, error) {
		if err := cmp.Or(k.CheckExists(now, q.Name), change.CheckVersion(now, k.Object(q.Name), q.IfVersion)); err != nil {
			return nil, err
		}
		return k.planEdit(ctx, &Plan{File: new(manifest.File), Now: now, Store: changes.Store, Force: q.Force}, q.Name, nil)
	})
}

// planEdit returns the command for a change of one object, or nil, and describes it for the audit log.
func (k *Kind[T]) planEdit(ctx context.Context, p *Plan, name string, next *T) (item *logpb.Item, _ error) {
	c := &Change{Object: k.Object(name)}
	k.planChange(ctx, p, c, next)
	// A Compare hook may show values that not every reader of the audit log should see.
	if k.Compare == nil && len(c.Details) > 0 {
		api.AskedFrom(ctx).Detail = strings.Join(c.Details, "; ")
	}
	switch {
	case c.Err != nil:
		return nil, fault.As(cmp.Or(fault.KindOf(c.Err), fault.Invalid), c.Err)
	case c.Loss != nil && !p.Force:
		return nil, fault.ForceRequired.New(c.Loss)
	case len(c.Items) > 0:
		item = c.Items[0]
	}
	p.Fail = func(_ int, err error) { c.Err = cmp.Or(c.Err, err) }
	k.CheckFile(ctx, p)
	return item, fault.As(fault.Conflict, c.Err)
}

// Export adds the stored objects to a file, and returns a warning if it leaves some out.
func (k *Kind[T]) Export(now fsm.Objects, f *manifest.File) (warnings []string, err error) {
	names := k.Names(now)
	all := make([]manifest.Entry[T], 0, len(names))
	for _, name := range names {
		if object, err := k.Get(now, name); err != nil {
			return nil, err
		} else if object != nil {
			all = append(all, manifest.Entry[T]{Name: name, Value: *object})
		}
	}
	if manifest.SetEntries(f, k.Kind, all); len(all) < len(names) {
		warnings = append(warnings, fmt.Sprint(len(names)-len(all), " ", k.Unexported))
	}
	return warnings, nil
}
