package apply

import (
	"testing"
)

const tenantsFile = `
users: {gate: {}}
tenants:
  acme:
    quotas: {users: 2}
    acls: {"role:meters": ["allow publish meters/%u/#"]}
    users: {acme.m1: {roles: [meters]}, acme.m2: {}}
  beta: {prefix: b/, acls: {"*": []}}
`

func TestTenantsInAFile(t *testing.T) {
	s := newSite(t)
	s.writes(1, tenantsFile, "", "add tenant acme", "add acl acme/role:meters", "add user acme.m1")
	s.writes(0, tenantsFile, "prune")

	other := newSite(t)
	other.writes(1, s.text(), "")
	if _, has := other.Store.Policy().ACL("beta/*"); has || other.text() != s.text() || other.Store.User("acme.m1").Tenant != "acme" {
		t.Errorf("the export was not reproduced:\n%s\nwant:\n%s", other.text(), s.text())
	}

	for text, words := range map[string]string{
		"users: {acme.m1: {}}":                                  "belongs to another tenant",
		"tenants: {beta: {users: {gate: {}}}}":                  "belongs to another tenant",
		"tenants: {x: {users: {u: {}}}, y: {users: {u: {}}}}":   "must be unique",
		"tenants: {acme: {quotas: {users: 2}, users: {u: {}}}}": "limit for users",
		"tenants: {x: {prefix: c/}, y: {prefix: c/d/}}":         "overlaps",
		"tenants: {beta: {prefix: c/}}":                         "cannot change",
		"tenants: {park: {}}":                                   "not a valid tenant name",
	} {
		s.rejects(text, "", words)
	}
	s.rejects("tenants: {beta: {}}", "prune force", "never removes a tenant")
}

func TestPruningStaysWithinTheListedSections(t *testing.T) {
	s := newSite(t)
	s.writes(1, tenantsFile, "")
	s.writes(1, "tenants: {beta: {}, acme: {users: {acme.m2: {}}}}", "prune")
	s.hasUsers("acme.m2 gate")
	s.writes(1, "users: {}", "prune")
	s.hasUsers("acme.m2")
}
