package tenantapi

import (
	"slices"
	"strconv"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestCertificateLimitCountsOnlyTheTenantsOwn(t *testing.T) {
	n := opstest.NewNode(t)
	acme := &logpb.TenantPut{Name: "acme", Prefix: "acme/", Quotas: &logpb.TenantQuotas{Users: 1}}
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: acme}})
	n.MustPropose(&logpb.Item{Tenant: "acme", Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "moved"}}})
	s, err := Deps{Store: n.Store}.scopeOf(api.WithTenant(api.WithPrincipal(t.Context(), api.Principal{Tenant: "acme"}), "acme"))
	if err != nil {
		t.Fatal(err)
	}
	for i, subject := range slices.Repeat([]string{"of-the-park", "moved", "acme.removed"}, certsPerUser/2) {
		if err := s.checkCertLimit(); err != nil {
			t.Fatalf("before certificate %d: %v", i, err)
		}
		cert := &logpb.CertPut{Serial: strconv.Itoa(i + 1), Subject: subject, Kind: "client", Revoked: subject != "moved"}
		n.MustPropose(&logpb.Item{Kind: &logpb.Item_CertPut{CertPut: cert}})
	}
	if err := s.checkCertLimit(); fault.KindOf(err) != fault.Conflict {
		t.Errorf("at the limit: %v", err)
	}
}
