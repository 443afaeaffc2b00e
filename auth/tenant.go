package auth

import (
	"errors"
	"maps"
	"strings"

	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

var (
	// ErrTenant means that a login names no tenant, an unknown one, or one that the user or the listener is not of.
	ErrTenant = errors.New("the login has the wrong tenant")
	// ErrSuspended means that the client's tenant is suspended.
	ErrSuspended = errors.New("the tenant is suspended")
)

// Tenant is what permissions and logins need to know of a tenant. A removed tenant is also suspended.
type Tenant struct {
	*tenancy.Namespace
	Suspended, Removed bool
}

// WithTenants returns the next version of the policy, with these tenants by name. The map must not change afterwards.
func (p *Policy) WithTenants(all map[string]Tenant) *Policy {
	if len(all) == 0 && !p.HasTenants() {
		return p
	}
	next := *p
	next.version, next.tenants = p.version+1, all
	return &next
}

// HasTenants reports whether names that begin with tenancy.Root are reserved. Until then they are ordinary names.
func (p *Policy) HasTenants() bool { return len(p.tenants) > 0 }

// Tenant returns the tenant of that name. For the park, the result has a nil Namespace.
func (p *Policy) Tenant(name string) (Tenant, bool) {
	t, ok := p.tenants[name]
	return t, ok
}

// WithFormerUsers returns the policy with these tenants of removed users, by user name, at the same version.
func (p *Policy) WithFormerUsers(all map[string]string) *Policy {
	next := *p
	next.former = newShards(maps.All(all))
	return &next
}

// WithFormerUser returns the policy in which a removed user was of a tenant, or with "" of none, at the same version.
func (p *Policy) WithFormerUser(name, tenant string) *Policy {
	next := *p
	if tenant == "" {
		next.former = withoutEntry(p.former, name)
	} else {
		next.former = withEntry(p.former, name, tenant)
	}
	return &next
}

// TenantOfName returns the tenant that a user name belongs to, or "". A name stays a tenant's when its user is removed,
// and one that begins with tenancy.UserPrefix is the tenant's before the user is added.
func (p *Policy) TenantOfName(name string) string {
	if u, known := p.Find(name); known {
		return u.Tenant
	}
	return p.TenantOfUnusedName(name)
}

// TenantOfUnusedName is TenantOfName for a name that no user has. It ignores aliases, so all nodes get the same result
// even if two users have had the same one.
func (p *Policy) TenantOfUnusedName(name string) string {
	if tenant, removed := lookup(p.former, name); removed {
		return tenant
	}
	tenant, _, _ := strings.Cut(name, ".")
	if _, exists := p.tenants[tenant]; exists && strings.HasPrefix(name, tenancy.UserPrefix(tenant)) {
		return tenant
	}
	return ""
}

// SplitClientID returns the tenant of a stored client ID, and the ID that the client sent.
func (p *Policy) SplitClientID(stored string) (tenant, short string) {
	if !p.HasTenants() {
		return "", stored
	}
	return tenancy.SplitClientID(stored)
}

// Within returns a view that has only the users and ACLs of one tenant, or of the park for "". Its subjects, client IDs
// and topics are short names, so code that knows nothing of tenants can check and explain their rules.
func (p *Policy) Within(tenant string) *Policy {
	view := *p
	view.isView, view.viewOf, view.tenants = true, tenant, nil
	return &view
}

// viewFor returns the view that decides the permissions of w, and changes w to the client ID in that view. ok is false
// if w has no permissions, because its tenant is suspended or is not that of its user.
func (p *Policy) viewFor(w *Who) (view *Policy, namespace *tenancy.Namespace, ok bool) {
	if !p.HasTenants() {
		return p, nil, true
	}
	tenant, short := tenancy.SplitClientID(w.ClientID)
	u, known := lookup(p.users, w.User)
	if ok = !known || u.Tenant == tenant; tenant == "" {
		return p, nil, ok
	}
	w.ClientID = short
	t, exists := p.tenants[tenant]
	return p.Within(tenant), t.Namespace, ok && exists && !t.Suspended
}

// shows reports whether the policy, which may be a view, has the objects of a tenant.
func (p *Policy) shows(tenant string) bool { return !p.isView || p.viewOf == tenant }

// publishName returns the name under which the ACL rules judge a publish to a stored topic, or "" if none can allow it.
func (r *Rights) publishName(stored string) string {
	short, ok := r.namespace.Short(stored)
	if !ok || r.namespace != nil && tenancy.IsBroadcast(short) || r.hasTenants && strings.HasPrefix(short, tenancy.Root) {
		return ""
	}
	return short
}

// readName is publishName for a topic or filter that the client reads. Denying all names outside the namespace is a
// second barrier behind the translation of filters.
func (r *Rights) readName(stored string) string {
	if short, ok := r.namespace.Short(stored); ok {
		return short
	}
	return ""
}
