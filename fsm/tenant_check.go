package fsm

import (
	"cmp"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// These limits are the same for every tenant, and are apart from the park's.
const (
	MaxTenantRules     = 10_000
	maxTenantAPITokens = 20
	maxTenantLogins    = 50
	maxTenantCodes     = 100
	// bytesPerRule makes a long rule count as several, so that the limit on rules also limits their memory.
	bytesPerRule = 256
)

func countRules(rules []*logpb.Rule) (n int64) {
	for _, r := range rules {
		n += int64(1 + len(r.Filter)/bytesPerRule)
	}
	return n
}

// tenantCheck finds out, without changing the state, whether a sequence of commands respects the tenants' boundaries and
// limits. The proposer checks the boundaries too, but an object may have changed hands since.
type tenantCheck struct {
	table   *tenantTable
	tenants Tenants // after the commands so far
	// users and rules are how many each tenant gains.
	users, rules map[string]int64
}

// checkTenants returns the refusal for commands that are applied together, or nil.
func (tt *tenantTable) checkTenants(items ...*logpb.Item) error {
	x := tenantCheck{tt, tt.Tenants, map[string]int64{}, map[string]int64{}}
	for _, it := range items {
		if err := x.add(it); err != nil {
			return err
		}
	}
	for _, name := range sortedKeys(x.users) {
		if err := x.tenants.Get(name).CheckUsers(x.users[name]); err != nil {
			return err
		}
	}
	for _, name := range sortedKeys(x.rules) {
		if more := x.rules[name]; more > 0 && x.tenants.Get(name).counts.rules+more > MaxTenantRules {
			return refused(fault.TenantQuota, name, "rules", MaxTenantRules)
		}
	}
	return nil
}

// CheckTenants returns the error with which apply would now refuse c because of a tenant's boundary or limits.
func (s *Store) CheckTenants(c *logpb.Apply) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.tenants.checkTenants(&logpb.Item{Kind: &logpb.Item_Apply{Apply: c}})
}

func (x *tenantCheck) add(it *logpb.Item) (err error) {
	if it.Tenant != "" {
		if err := x.checkOwner(it); err != nil {
			return err
		}
	}
	switch k := it.Kind.(type) {
	case *logpb.Item_Apply:
		for _, change := range k.Apply.GetChanges() {
			for _, inner := range change.Items {
				err = cmp.Or(err, x.add(inner))
			}
		}
	case *logpb.Item_TenantPut:
		if !x.tenants.Any() {
			err = x.table.checkFirstTenant()
		}
		if err == nil {
			x.tenants, err = x.tenants.After(k.TenantPut)
		}
	case *logpb.Item_UserPut:
		if x.addUser(it.Tenant, k.UserPut.Name); !k.UserPut.Update && !k.UserPut.TakeName {
			err = x.table.checkNewUser(it.Tenant, k.UserPut.Name)
		}
	case *logpb.Item_UserLearn:
		if x.addUser(it.Tenant, k.UserLearn.Name); len(k.UserLearn.Forget) == 0 {
			err = x.table.checkNewUser(it.Tenant, k.UserLearn.Name)
		}
	case *logpb.Item_UserRemove:
		x.users[x.table.objects.users[k.UserRemove.Name].GetTenant()]--
	case *logpb.Item_AclPut:
		if tenant, _ := tenancy.SplitSubject(k.AclPut.Subject); tenant != "" {
			_, err = x.tenants.find(tenant)
			x.rules[tenant] += countRules(k.AclPut.Rules) - countRules(x.table.objects.acls[k.AclPut.Subject].GetRules())
		}
	}
	return err
}

func (x *tenantCheck) addUser(tenant, name string) {
	if x.table.objects.users[name] == nil {
		x.users[tenant]++
	}
}

// checkOwner refuses a command that is confined to a tenant but names a user, code or token of somebody else.
func (x *tenantCheck) checkOwner(it *logpb.Item) error {
	if _, err := x.tenants.find(it.Tenant); err != nil {
		return err
	}
	name := cmp.Or(it.GetUserPut().GetName(), it.GetUserLearn().GetName(), it.GetUserRemove().GetName(), it.GetCertRevoke().GetSubject())
	if u := x.table.objects.users[name]; u != nil && u.Tenant != it.Tenant {
		return refused(fault.TenantDiffers, name)
	}
	if c := it.GetTokenRevoke(); c != nil && x.table.tokens.codes[c.Id].GetTenant() != it.Tenant {
		return refused(fault.TokenNotFound, c.Id)
	}
	if c := it.GetApiTokenRemove(); c != nil && x.table.tokens.apiTokens[c.Id].GetTenant() != it.Tenant {
		return refused(fault.APITokenNotFound, c.Id)
	}
	return nil
}

// checkCodeLimit refuses another enrolment code of a tenant that has too many. It deletes the tenant's expired ones.
func (tt *tokenTable) checkCodeLimit(tenant string) error {
	if tenant == "" {
		return nil
	}
	n := 0
	for _, t := range tt.codes {
		if t.Tenant == tenant && t.ExpiresAt <= tt.now {
			tt.deleteToken(t)
		} else if t.Tenant == tenant {
			n++
		}
	}
	if n >= maxTenantCodes {
		return refused(fault.TenantQuota, tenant, "codes", maxTenantCodes)
	}
	return nil
}

// checkTenantEnrolment returns an error if the tenant of a code, or that of the name, keeps a device from enrolling.
func (tt *tenantTable) checkTenantEnrolment(code *logpb.Token, name string) error {
	switch t, u := tt.Get(code.Tenant), tt.objects.users[name]; {
	case t != nil && t.Suspended:
		return refused(fault.TenantSuspended, t.Name)
	case u == nil:
		return cmp.Or(tt.checkNewUser(code.Tenant, name), t.CheckUsers(1))
	case u.Tenant != code.Tenant:
		return refused(fault.EnrolNameTaken, u.Name)
	}
	return nil
}

// checkTenantSession returns an error if a user must not have the session of a stored client ID. With connects, it also
// checks the quota of connections.
func (tt *tenantTable) checkTenantSession(client, user string, connects bool) error {
	if !tt.Any() {
		return nil
	}
	name, _ := tenancy.SplitClientID(client)
	switch t, u, s := tt.Get(name), tt.objects.users[user], tt.sessions[client]; {
	case t == nil && strings.HasPrefix(client, tenancy.Root):
		return refused(fault.TenantClientID, client)
	case u != nil && u.Tenant != name && user != ConnectorUser: // The user has moved since its login.
		return refused(fault.TenantDiffers, user)
	case t == nil:
		return nil
	default:
		return t.CheckClient(s == nil, connects && (s == nil || s.rec.Owner == ""))
	}
}

// CheckTenantClient predicts whether the quotas of a client's tenant leave room for its claim. It does not block.
func (s *Store) CheckTenantClient(client string) error {
	v := s.visible.Load()
	if t := v.tenants.OfClient(client); t != nil {
		return t.CheckClient(v.session(client) == nil, s.Holder(client).Node == "")
	}
	return nil
}
