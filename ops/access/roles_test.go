package access

import (
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestListRoles(t *testing.T) {
	n := opstest.NewNode(t)
	n.MustPropose(UserItem(&logpb.UserPut{Name: "a", SetRoles: true, Roles: []string{"sensor", "spare"}}))
	n.MustPropose(UserItem(&logpb.UserPut{Name: "b", SetRoles: true, Roles: []string{"sensor"}}))
	for _, subject := range []string{"role:sensor", "role:service", "user:a", "*"} {
		n.MustPropose(ACLItem(auth.ACL{Subject: subject, Rules: []auth.Rule{{Allow: true, Action: auth.Publish, Filter: "#"}}}))
	}
	got, err := (&Service{Store: n.Store}).ListRoles(t.Context())
	slices.SortFunc(got, func(a, b api.RoleUsage) int { return strings.Compare(a.Name, b.Name) })
	want := []api.RoleUsage{{Name: "sensor", Users: 2, Rules: 1}, {Name: "service", Rules: 1}, {Name: "spare", Users: 1}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
}

func TestRolesOfEveryClientCount(t *testing.T) {
	n := opstest.NewNode(t)
	n.LogIn("fleet", "m1", "meter")
	n.LogIn("fleet", "m2", "meter", "base")
	n.LogIn("fleet", "panel", "base")
	s := &Service{Store: n.Store}
	if roles, _ := s.ListRoles(t.Context()); len(roles) != 2 || !slices.Contains(roles, api.RoleUsage{Name: "meter", Users: 1}) {
		t.Errorf("the roles are %v", roles)
	}
	if users, _ := s.FindUsers(t.Context(), api.UserQuery{Role: "meter"}); len(users) != 1 {
		t.Errorf("the role's users are %v", users)
	}
	// mqcluster doctor looks for unused rules in this list.
	if users, _ := s.FindUsers(t.Context(), api.UserQuery{}); !slices.Equal(users[0].Origin.Roles, []string{"base", "meter"}) {
		t.Errorf("the user is listed with %q", users[0].Origin.Roles)
	}
	if warnings := subjectWarnings(n.Store.Policy(), "role:meter", false); len(warnings) > 0 {
		t.Errorf("rules for the role get the warnings %q", warnings)
	}
	if users := countUsersOfSubject(n.Store.Policy(), "role:meter"); users != 1 {
		t.Errorf("a change of the role's rules concerns %d users", users)
	}
}
