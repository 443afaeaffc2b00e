// Package tenantapi builds the table of operations that is served for a single tenant.
//
// The table is closed by default: it has an operation only if there is an adapter for it here. An adapter translates the
// request to stored names, refuses what belongs to others, calls the park's operation, and translates the response. The
// tenant gets only the fields that fields.go lists. Lists must leave out others' objects before they are paged or counted,
// so their services ask package listing.
package tenantapi

import (
	"context"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// State is the part of fsm.Store that the adapters read.
type State interface {
	Cert(serial string) *logpb.Cert
	CertsOf(subject string) []*logpb.Cert
	EachCert(yield func(*logpb.Cert) bool)
	Policy() *auth.Policy
	Tenants() fsm.Tenants
}

// Broker is the part of broker.Broker that the adapters use.
type Broker interface {
	ChargeTenant(t *fsm.Tenant, size int) (exceeded string)
	CountTenantMessage(name string, payloadBytes int)
}

// Deps has what the adapters use.
type Deps struct {
	Park   *api.Operations
	Store  State
	Broker Broker
	// CatchUp waits until the store has all that the leader has applied.
	CatchUp func(context.Context) error
	// CountRefusals counts what a quota has refused.
	CountRefusals func(tenant, quota string, n int)
}

// Operations returns the tenants' table. The context of each call must name its tenant; see api.WithTenant.
func Operations(d Deps) (o api.Operations) {
	// Only these two work for a suspended tenant's own administrators.
	o.TenantSummary = func(ctx context.Context, _ string) (api.Tenant, error) {
		t, err := d.Park.ShowTenant(ctx, api.TenantFrom(ctx))
		return chosenFields(t), err
	}
	o.TenantUsage = func(ctx context.Context, q api.UsageQuery) (api.UsageStatement, error) {
		q.Tenant = api.TenantFrom(ctx)
		statement, err := d.Park.TenantUsage(ctx, q)
		return chosenFields(statement), err
	}
	d.addUsers(&o)
	d.addCredentials(&o)
	d.addDevices(&o)
	d.addMessages(&o)
	return o
}

// scope is the tenant of one request. The adapters are its methods.
type scope struct {
	Deps
	*tenancy.Namespace
	tenant *fsm.Tenant
	byPark bool // the caller is one of the park's administrators
}

func (d Deps) scopeOf(ctx context.Context) (scope, error) {
	t, byPark := d.Store.Tenants().Get(api.TenantFrom(ctx)), api.PrincipalFrom(ctx).Tenant == ""
	switch {
	case t == nil || t.Removing:
		// A request that removes something would report "not found" as a success.
		return scope{}, fault.As(fault.Conflict, fault.TenantNotFound.New(api.TenantFrom(ctx)))
	case t.Suspended && !byPark:
		return scope{}, fault.TenantSuspended.New(t.Name)
	}
	return scope{d, t.Namespace, t, byPark}, nil
}

// do makes an operation of an adapter.
func do[Q, A any](d Deps, adapter func(scope, context.Context, Q) (A, error)) api.Do[Q, A] {
	return func(ctx context.Context, q Q) (none A, _ error) {
		s, err := d.scopeOf(ctx)
		if err != nil {
			return none, err
		}
		answer, err := adapter(s, ctx, q)
		return chosenFields(answer), s.shortError(err)
	}
}

// ask is do for an operation without a request.
func ask[A any](d Deps, adapter func(scope, context.Context) (A, error)) api.Ask[A] {
	operation := do(d, func(s scope, ctx context.Context, _ api.None) (A, error) { return adapter(s, ctx) })
	return func(ctx context.Context) (A, error) { return operation(ctx, api.None{}) }
}

// shortError replaces the stored client IDs and the quoted topics in an error with their short names.
func (s scope) shortError(err error) error {
	if err == nil || fault.KindOf(err) == "" {
		return err
	}
	e, short := fault.From(err), strings.NewReplacer(s.SystemPrefix, "", `"`+s.Prefix, `"`)
	e.Msg = short.Replace(e.Msg)
	for name, value := range e.Args {
		e.Args[name] = short.Replace(value)
	}
	return e
}

func (s scope) requirePark(what string) error {
	if s.byPark {
		return nil
	}
	return fault.Errorf(fault.Denied, "only the park's administrators can %s", what)
}

func (s scope) ownsUser(name string) bool {
	u, _ := s.Store.Policy().User(name)
	return u.Tenant == s.Name
}

// storedClient returns the stored form of a client ID or of a cursor that is one. An empty one stays empty.
func (s scope) storedClient(short string) string {
	if short == "" {
		return ""
	}
	return tenancy.ClientID(s.Name, short)
}

// shortClient returns the short form of a client ID, or "" if the client is not the tenant's.
func (s scope) shortClient(stored string) string {
	if tenant, short := tenancy.SplitClientID(stored); tenant == s.Name {
		return short
	}
	return ""
}

// shortTopic returns the short form of a topic or filter, or "" if it has none.
func (s scope) shortTopic(stored string) string {
	if short, ok := s.Short(stored); ok {
		return short
	}
	return ""
}

// keep removes the items for which own returns false. own may change the others.
func keep[T any](all []T, own func(*T) bool) []T {
	kept := []T{}
	for _, item := range all {
		if own(&item) {
			kept = append(kept, item)
		}
	}
	return kept
}
