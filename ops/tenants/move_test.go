package tenants

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/test/support/opstest"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// moveSite is a node with the tenant acme.
type moveSite struct {
	*opstest.Node
	t       *testing.T
	service *Service
}

func newMoveSite(t *testing.T) moveSite {
	n := opstest.NewNode(t)
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: "acme", Prefix: "acme/"}}})
	s := &Service{Cluster: n.Cluster, Store: n.Store, Changes: n.Changes, Broker: new(broker.Broker), Registerer: prometheus.NewRegistry()}
	require.NoError(t, s.Register(new(api.Operations)))
	return moveSite{n, t, s}
}

func (n moveSite) setRules(subject string, rules ...string) {
	acl, err := api.Acl{Subject: subject, Rules: rules}.Parse()
	require.NoError(n.t, err)
	n.MustPropose(access.ACLItem(acl))
}

// move moves users to acme, and returns the warnings.
func (n moveSite) move(q api.TenantMove) (warnings []string) {
	q.Name = "acme"
	require.NoError(n.t, n.service.MoveToTenant(n.t.Context(), q, func(e api.TenantMoveEvent) error {
		if e.Result != nil {
			warnings = e.Result.Warnings
		}
		return nil
	}))
	return warnings
}

func TestMoveDoesNotDropDelayedMessagesUnasked(t *testing.T) {
	n := newMoveSite(t)
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "m1"}}})
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: "d1", User: "m1"}}})
	put := &logpb.DelayedPut{Seconds: 600, Epoch: n.Store.Session("d1").Epoch, Message: &logpb.Delayed{Topic: "a", Client: "d1"}}
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_DelayedPut{DelayedPut: put}})
	for _, discard := range []bool{false, true} {
		q := api.TenantMove{Name: "acme", Users: []string{"m1"}, DiscardQueues: discard}
		err := n.service.MoveToTenant(t.Context(), q, func(api.TenantMoveEvent) error { return nil })
		if u, _ := n.Store.Policy().User("m1"); (err == nil) != discard || (u.Tenant == "acme") != discard {
			t.Errorf("with discard %t, the user is in %q: %v", discard, u.Tenant, err)
		}
		kept := false
		if err := n.Store.EachDelayed(0, 0, func(*logpb.Delayed) bool { kept = true; return false }); err != nil || kept == discard {
			t.Errorf("with discard %t, the message is kept: %t (%v)", discard, kept, err)
		}
	}
}

func TestMoveCarriesTheRolesOfEveryClient(t *testing.T) {
	for name, q := range map[string]api.TenantMove{"by name": {Users: []string{"fleet"}}, "by role": {Roles: []string{"meter"}}} {
		t.Run(name, func(t *testing.T) {
			n := newMoveSite(t)
			n.setRules("role:base", "allow both plant/#")
			n.setRules("role:guest", "deny publish plant/valve")
			n.setRules("role:meter", "allow publish meters/#")
			n.setRules("role:pump", "allow publish pumps/#")
			n.setRules("acme/role:pump", "allow publish wells/#")
			n.setRules("role:staff", "deny both meters/#", "allow both #")
			n.LogIn("fleet", "kiosk", "guest", "base")
			n.LogIn("fleet", "m1", "meter")
			n.LogIn("fleet", "p1", "pump")
			n.LogIn("fleet", "panel", "base")

			warnings := strings.Join(n.move(q), "\n")
			for _, want := range []string{"may not publish to: pumps/#", "access to: wells/#", "role:staff (deny both acme/meters/#)"} {
				if !strings.Contains(warnings, want) {
					t.Errorf("%q is not among the warnings:\n%s", want, warnings)
				}
			}
			may := func(client, topic string) bool {
				return n.Store.Policy().RightsOf(auth.Who{User: "fleet", ClientID: "$tenant/acme/" + client}).MayPublish("acme/" + topic)
			}
			if kiosk, meter, panel := may("kiosk", "plant/valve"), may("m1", "meters/1"), may("panel", "plant/valve"); kiosk || !meter || !panel {
				t.Errorf("may publish: the kiosk %t, the meter %t, the panel %t", kiosk, meter, panel)
			}
		})
	}
}

func TestMoveNamesTheParksEnrolmentCodes(t *testing.T) {
	n := newMoveSite(t)
	n.MustPropose(access.UserItem(&logpb.UserPut{Name: "meter-1"}))
	for _, c := range []struct {
		id, tenant, prefix string
		expires            int64
	}{
		{"fits", "", "meter-", 1 << 60}, {"whole", "", "meter-1", 1 << 60}, {"longer", "", "meter-10", 1 << 60},
		{"other", "", "lamp-", 1 << 60}, {"tenants", "acme", "meter-", 1 << 60}, {"expired", "", "meter-", 0},
	} {
		put := &logpb.TokenPut{Id: c.id, Uses: 1, ExpiresAt: c.expires, Enrolment: &logpb.Enrolment{Group: "g", Prefix: c.prefix}}
		n.MustPropose(&logpb.Item{Tenant: c.tenant, Kind: &logpb.Item_TokenPut{TokenPut: put}})
	}
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_TokenPut{TokenPut: &logpb.TokenPut{Id: "join", Uses: 1, ExpiresAt: 1 << 60}}})
	warnings := n.move(api.TenantMove{Users: []string{"meter-1"}, DryRun: true})
	if !slices.ContainsFunc(warnings, func(w string) bool {
		return strings.Contains(w, "enrolment revoke") && strings.HasSuffix(w, ": fits, whole")
	}) {
		t.Errorf("the warnings are %q", warnings)
	}
}

func TestMoveDoesLinearWork(t *testing.T) {
	allocations := func(users int) float64 {
		n, q := newMoveSite(t), api.TenantMove{DryRun: true}
		n.setRules("role:scada", "allow both #")
		for i := range users {
			name := fmt.Sprint("m", i)
			n.MustPropose(access.UserItem(&logpb.UserPut{Name: name}))
			n.setRules("user:"+name, "deny both site/"+name+"/config", "allow both site/"+name+"/#")
			if i%2 == 0 {
				q.Users = append(q.Users, name)
			}
		}
		return testing.AllocsPerRun(1, func() { n.move(q) })
	}
	if small, large := allocations(60), allocations(600); large > 15*small {
		t.Errorf("ten times the users need %.0f allocations instead of %.0f", large, small)
	}
}
