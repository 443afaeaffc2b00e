package auth

import (
	"maps"
	"slices"
)

// RoleIndex tells which roles the users of a Policy have. An HTTP backend may give each client of a user other roles, and
// all of them count. The first question about such a user reads all stored logins, so keep the index for further
// questions. It is not safe for concurrent use.
type RoleIndex struct {
	policy    *Policy
	ofClients map[string]map[string]bool // by user name
}

// Roles returns a new index of the users' roles.
func (p *Policy) Roles() *RoleIndex { return &RoleIndex{policy: p} }

// Of returns the user's own roles and then the granted ones, in a new slice. A role may occur twice.
func (x *RoleIndex) Of(u User) []string { return slices.Concat(u.Roles, x.Granted(u)) }

// Has reports whether the user, or any of its clients, has a role.
func (x *RoleIndex) Has(u User, role string) bool { return slices.Contains(x.Of(u), role) }

// Granted returns the roles from the user's backend or enrolment: those of the latest grant in their order, and then
// those that only other clients have. They are read-only.
func (x *RoleIndex) Granted(u User) []string {
	switch {
	case u.Grant == nil:
		return nil
	case u.Source != FromHTTP:
		return u.Grant.Roles
	case x.ofClients == nil:
		x.readLogins()
	}
	isLatest := func(role string) bool { return slices.Contains(u.Grant.Roles, role) }
	return slices.Concat(u.Grant.Roles, slices.DeleteFunc(slices.Sorted(maps.Keys(x.ofClients[u.Name])), isLatest))
}

func (x *RoleIndex) readLogins() {
	x.ofClients = map[string]map[string]bool{}
	for l := range x.policy.EachClientLogin {
		for _, role := range l.Grant.Roles {
			if x.ofClients[l.User] == nil {
				x.ofClients[l.User] = map[string]bool{}
			}
			x.ofClients[l.User][role] = true
		}
	}
}
