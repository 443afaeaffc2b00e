package tenantapi

import (
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestTenantSeesTheTopicOfDeniedQueuedMessages(t *testing.T) {
	n := opstest.NewNode(t)
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: "acme", Prefix: "acme/"}}})
	s, err := Deps{Store: n.Store}.scopeOf(api.WithTenant(api.WithPrincipal(t.Context(), api.Principal{Tenant: "acme"}), "acme"))
	if err != nil {
		t.Fatal(err)
	}
	for reason, want := range map[string]string{problems.QueueDenied: "topic a", problems.QueueUnreadable: "topic a", problems.QueuesFull: ""} {
		var p problems.Problem
		p.Kind, p.Reason, p.Client, p.Detail = problems.KindQueue, reason, tenancy.ClientID("acme", "plc"), "topic acme/a"
		if !s.shortenProblem(&p) || p.Detail != want {
			t.Errorf("%s has the detail %q, want %q", reason, p.Detail, want)
		}
	}
}
