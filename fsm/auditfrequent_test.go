package fsm

import (
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func publishBy(actor string) *logpb.Item {
	return &logpb.Item{
		By:   &logpb.By{Actor: actor, Operation: "publish", Frequent: true},
		Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: "a", Publisher: APIPublisherPrefix + actor}},
	}
}

func TestBusyPublisherDisplacesOnlyItsOwnRecords(t *testing.T) {
	r := newTape(t)
	r.admin("a", &logpb.Item{Kind: &logpb.Item_AuditPut{AuditPut: &logpb.AuditPut{By: &logpb.By{Actor: "token erp", Operation: "user/add"}}}})
	r.admin("a", publishBy("user anna"))
	for range maxAuditRecords/100 + 5 {
		r.apply(r.pack("a", slices.Repeat([]*logpb.Item{publishBy("token erp")}, 100)...))
	}
	kept := map[string]int{}
	err := r.store.Audit(func(rec *logpb.Audit) bool {
		kept[rec.By.Actor+" "+rec.By.Operation]++
		return true
	})
	require.NoError(t, err)
	equal(t, "records", []int{kept["token erp user/add"], kept["user anna publish"], kept["token erp publish"]}, []int{1, 1, maxAuditRecords - 1})

	// A node that restarts must go on to evict the same records.
	loaded, err := loadState(r.store.gen.Load().db, "a")
	require.NoError(t, err)
	if !reflect.DeepEqual(loaded.audit.frequent, r.store.state.audit.frequent) {
		t.Error("the lists differ after a restart")
	}
}

func TestTenantsPublishesDisplaceNoChanges(t *testing.T) {
	for level, wantChanges := range map[uint32]int{levelV040: maxAuditRecords / 4, levelV050: 3000} {
		r := newTapeAt(t, level)
		record := func(tenant string, frequent bool) {
			put := &logpb.AuditPut{By: &logpb.By{Tenant: tenant, Frequent: frequent}}
			r.apply(r.pack("a", slices.Repeat([]*logpb.Item{{Kind: &logpb.Item_AuditPut{AuditPut: put}}}, 3000)...))
		}
		record("acme", false)
		for _, neighbour := range []string{"b", "c", "d"} {
			record(neighbour, true)
		}
		if got := r.store.state.audit.tenantChanges.count; got != wantChanges || r.store.AuditReach() != (AuditReach{}) {
			t.Errorf("level %d keeps %d changes, want %d; reach %v", level, got, wantChanges, r.store.AuditReach())
		}
		for range 3 {
			record("runaway", false)
		}
		if level == levelV050 && r.store.AuditReach() == (AuditReach{}) {
			t.Error("recent changes are displaced without an alarm")
		}
	}
}

func TestEvictionAmongEqualListsTakesTheOldest(t *testing.T) {
	var f frequentAudit
	for i := range 60 {
		f.add(auditRef{pos: session.Pos(i)}, [2]string{fmt.Sprint(i % 20)})
	}
	for i := range 60 {
		if got := f.evictFromLongest(); got != session.Pos(i) {
			t.Fatalf("evicted %d, want %d", got, i)
		}
	}
	if len(f.lists) != 0 {
		t.Errorf("%d empty lists are left", len(f.lists))
	}
}
