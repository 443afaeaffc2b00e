package fsm

import (
	"strings"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// CheckNewUser refuses to create a user in a tenant, or in the park for "", if its name belongs to another tenant. A device
// that a tenant has removed could otherwise return with an old sheet, file, backup, enrolment code or account. Apply makes
// this check for every new user except those with UserPut.take_name. Proposers call it for their dry runs.
func CheckNewUser(p *auth.Policy, tenant, name string) error {
	if _, exists := p.User(name); exists {
		return nil
	}
	if owner := p.TenantOfUnusedName(name); owner != "" && owner != tenant {
		return refused(fault.TenantOwnsName, name, owner)
	}
	return nil
}

func (st *state) checkNewUser(tenant, name string) error {
	if st.reached < LevelV060 {
		return nil
	}
	return CheckNewUser(st.policy, tenant, name)
}

// rememberFormerUser records the tenant of a user that is being removed. Its device may still have a certificate or a
// JWT, and would otherwise return as a client of the park. A name with the tenant's prefix needs none while the
// tenant's own record stays, so a tenant's administrator cannot add any number of them.
func (a *applier) rememberFormerUser(u *logpb.User) {
	t := a.tenants.Get(u.Tenant)
	if t == nil || a.reached < LevelV050 {
		return
	}
	if strings.HasPrefix(u.Name, tenancy.UserPrefix(t.Name)) && (!t.Removing || a.wasUsed(t)) {
		return
	}
	a.formerUsers[u.Name] = t.Name
	a.set(namedKey(keyFormerUser, u.Name), []byte(t.Name))
	a.policy = a.policy.WithFormerUser(u.Name, t.Name)
}

// forgetFormerUser deletes the record of a removed user whose name is in use again.
func (a *applier) forgetFormerUser(name string) {
	if a.formerUsers[name] != "" {
		delete(a.formerUsers, name)
		a.del(namedKey(keyFormerUser, name))
		a.policy = a.policy.WithFormerUser(name, "")
	}
}
