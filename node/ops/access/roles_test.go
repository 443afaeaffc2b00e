package access

import (
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestListRoles(t *testing.T) {
	n := opstest.NewNode(t, fsm.Level)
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
