package admin

import (
	"net/http"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// A tenant's operations are a table of their own, which is served under /v1/tenants/NAME/. A tenant's principal gets only
// that table, so an operation is closed to tenants until somebody adds it there.

// tenantParam is the path parameter that has the tenant's name.
const tenantParam = "tenant"

// withTenant returns p with the tenant of its credential. All principals of the network API pass through here.
func (s *networkAPI) withTenant(p api.Principal) (api.Principal, error) {
	tenant, ok := s.access.OwnerOfCaller(p).Tenant()
	if !ok {
		return api.Principal{}, errSessionEnded
	}
	p.Tenant = tenant
	return p, nil
}

// checkTenantRoute refuses a tenant's principal everything but the tenants' table under its own name. found may be nil.
func checkTenantRoute(p api.Principal, found *route, r *http.Request) error {
	if p.Tenant == "" || found != nil && found.forTenants && strings.HasPrefix(r.URL.EscapedPath(), api.TenantPath(p.Tenant, "/v1/")) {
		return nil
	}
	return fault.TenantDenied.New(p.Tenant)
}

// confineToTenant wraps the handler of a tenant's operation, and gives it the tenant that the path names.
func confineToTenant(handler http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		tenant := r.PathValue(tenantParam)
		err := tenancy.CheckName(tenant)
		if own := api.PrincipalFrom(r.Context()).Tenant; own != "" && own != tenant {
			err = fault.TenantDenied.New(own)
		}
		if err != nil {
			writeError(w, err)
			return
		}
		handler(w, r.WithContext(api.WithTenant(r.Context(), tenant)))
	}
}

// refuseForTenant answers a request for an operation that tenants do not have. It must not be "not found", which a
// command that removes something would take for a success.
func refuseForTenant(w http.ResponseWriter, r *http.Request) {
	writeError(w, fault.Errorf(fault.Invalid, "%s %s does not exist for a single tenant: omit the tenant", r.Method, r.URL.Path))
}
