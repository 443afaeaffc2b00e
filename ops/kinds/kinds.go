// Package kinds lists the kinds of stored objects that a file can declare.
package kinds

import (
	"context"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/connector"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/connectors"
	"github.com/mqcluster/mqcluster/ops/histories"
	"github.com/mqcluster/mqcluster/ops/manifest"
	"github.com/mqcluster/mqcluster/ops/resource"
	"github.com/mqcluster/mqcluster/ops/settings"
	"github.com/mqcluster/mqcluster/ops/shares"
	"github.com/mqcluster/mqcluster/ops/tenants"
)

// All returns every kind, in the order of an export, in which their changes are applied too. Reading and
// checking a file need no argument.
func All(m *connector.Manager, freeSpace func(context.Context) []histories.NodeSpace, t *tenants.Service) []resource.AnyKind {
	return []resource.AnyKind{
		settings.Kind, tenants.Kind(t), access.ACLKind, access.UserKind, connectors.Kind(m), histories.Kind(freeSpace), shares.Kind,
	}
}

// Parse reads a file and its secrets without a cluster.
func Parse(text []byte, resolve manifest.Resolver) (*manifest.File, []api.FileError) {
	return manifest.Parse(All(nil, nil, nil), text, resolve, 0)
}

// Check returns the errors for which any cluster would reject a file. It reads no secret.
func Check(ctx context.Context, text []byte) []api.FileError {
	file, errs := Parse(text, manifest.CheckOnly)
	if errs != nil {
		return errs
	}
	p := &resource.Plan{
		File: file, Now: fsm.Objects{Catalogue: new(fsm.Catalogue), Policy: auth.NewPolicy(0, nil, nil)},
		Fail: func(line int, err error) { errs = append(errs, api.FileError{Line: line, Message: err.Error()}) },
	}
	for _, kind := range All(nil, nil, nil) {
		kind.CheckFile(ctx, p)
	}
	return manifest.SortErrors(errs)
}

// Schema returns the JSON Schema of a file.
func Schema() ([]byte, error) { return manifest.Schema(All(nil, nil, nil)) }
