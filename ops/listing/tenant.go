package listing

import (
	"cmp"
	"context"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// Includes reports whether the request of ctx may list an object of a tenant. The park's requests list those of all.
func Includes(ctx context.Context, tenant string) bool {
	return MatchesTenant(api.TenantFrom(ctx), tenant)
}

// MatchesTenant reports whether an object of a tenant matches a query's filter, which is empty, a name, or tenancy.Park.
func MatchesTenant(filter, tenant string) bool {
	return filter == "" || filter == cmp.Or(tenant, tenancy.Park)
}

// Client returns a stored client ID as the request of ctx knows it, and whether it may list that client.
func Client(ctx context.Context, stored string) (id string, ok bool) {
	own := api.TenantFrom(ctx)
	if own == "" {
		return stored, true
	}
	tenant, id := tenancy.SplitClientID(stored)
	return id, tenant == own
}

// Namespace returns the namespace to which the request of ctx is confined, or nil.
func Namespace(ctx context.Context, policy *auth.Policy) *tenancy.Namespace {
	t, _ := policy.Tenant(api.TenantFrom(ctx))
	return t.Namespace
}
