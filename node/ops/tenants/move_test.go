package tenants

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/opstest"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestMoveDoesNotDropDelayedMessagesUnasked(t *testing.T) {
	n := opstest.NewNode(t, fsm.Level)
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: "acme", Prefix: "acme/"}}})
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "m1"}}})
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: "d1", User: "m1"}}})
	put := &logpb.DelayedPut{Seconds: 600, Epoch: n.Store.Session("d1").Epoch, Message: &logpb.Delayed{Topic: "a", Client: "d1"}}
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_DelayedPut{DelayedPut: put}})
	s := &Service{Cluster: n.Cluster, Store: n.Store, Changes: n.Changes, Broker: new(broker.Broker), Registerer: prometheus.NewRegistry()}
	require.NoError(t, s.Register(new(api.Operations)))
	for _, discard := range []bool{false, true} {
		q := api.TenantMove{Name: "acme", Users: []string{"m1"}, DiscardQueues: discard}
		err := s.MoveToTenant(t.Context(), q, func(api.TenantMoveEvent) error { return nil })
		if u, _ := n.Store.Policy().User("m1"); (err == nil) != discard || (u.Tenant == "acme") != discard {
			t.Errorf("with discard %t, the user is in %q: %v", discard, u.Tenant, err)
		}
		kept := false
		if err := n.Store.EachDelayed(0, 0, func(*logpb.Delayed) bool { kept = true; return false }); err != nil || kept == discard {
			t.Errorf("with discard %t, the message is kept: %t (%v)", discard, kept, err)
		}
	}
}
