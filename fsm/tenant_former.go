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

func (tt *tenantTable) checkNewUser(tenant, name string) error {
	if tt.reached < levelV060 {
		return nil
	}
	return CheckNewUser(tt.objects.policy, tenant, name)
}

// rememberFormerUser records the tenant of a user that is being removed. Its device may still have a certificate or a
// JWT, and would otherwise return as a client of the park. A name with the tenant's prefix needs none while the
// tenant's own record stays, so a tenant's administrator cannot add any number of them.
func (ot *objectTable) rememberFormerUser(u *logpb.User) {
	t := ot.tenants.Get(u.Tenant)
	if t == nil || ot.reached < levelV050 {
		return
	}
	if strings.HasPrefix(u.Name, tenancy.UserPrefix(t.Name)) && (!t.Removing || ot.tenants.wasUsed(t)) {
		return
	}
	ot.formerUsers[u.Name] = t.Name
	ot.batch.set(namedKey(keyFormerUser, u.Name), []byte(t.Name))
	ot.policy = ot.policy.WithFormerUser(u.Name, t.Name)
}

// forgetFormerUser deletes the record of a removed user whose name is in use again.
func (ot *objectTable) forgetFormerUser(name string) {
	if ot.formerUsers[name] != "" {
		delete(ot.formerUsers, name)
		ot.batch.del(namedKey(keyFormerUser, name))
		ot.policy = ot.policy.WithFormerUser(name, "")
	}
}
