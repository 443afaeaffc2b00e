package access

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
)

// ListRoles returns the roles that a user has or that have ACL rules, in no particular order.
func (s *Service) ListRoles(ctx context.Context) ([]api.RoleUsage, error) {
	policy, roles := s.Store.Policy().Within(api.TenantFrom(ctx)), map[string]api.RoleUsage{}
	index := policy.Roles()
	for u := range policy.EachUser {
		held := index.Of(u)
		slices.Sort(held)
		for _, name := range slices.Compact(held) { // a backend can grant a role that the user already has
			roles[name] = api.RoleUsage{Name: name, Users: roles[name].Users + 1}
		}
	}
	for subject := range policy.EachSubject {
		if name, is := strings.CutPrefix(subject, auth.RoleSubject("")); is {
			acl, _ := policy.ACL(subject)
			roles[name] = api.RoleUsage{Name: name, Users: roles[name].Users, Rules: len(acl.Rules)}
		}
	}
	return slices.Collect(maps.Values(roles)), nil
}
