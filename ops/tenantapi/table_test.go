package tenantapi

import (
	"reflect"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

// An adapter that forgot its scope would call the park's operation, which is nil here, and panic.
func TestEveryAdapterRefusesASuspendedOrUnknownTenant(t *testing.T) {
	n := opstest.NewNode(t)
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: "acme", Prefix: "acme/"}}})
	n.MustPropose(&logpb.Item{Kind: &logpb.Item_TenantSuspend{TenantSuspend: &logpb.TenantSuspend{Name: "acme", Suspended: true}}})
	table, open := Operations(Deps{Park: new(api.Operations), Store: n.Store}), 0
	table.TenantSummary, table.TenantUsage = nil, nil
	for operation, endpoints := range table.All() {
		if operation.Func.IsNil() {
			continue
		}
		open++
		for tenant, want := range map[string]fault.Code{"acme": fault.TenantSuspended, "none": fault.TenantNotFound, "": fault.TenantNotFound} {
			args := []reflect.Value{reflect.ValueOf(api.WithTenant(api.WithPrincipal(t.Context(), api.Principal{Tenant: tenant}), tenant))}
			for len(args) < operation.Func.Type().NumIn() {
				args = append(args, reflect.Zero(operation.Func.Type().In(len(args))))
			}
			results := operation.Func.Call(args)
			if err, _ := results[len(results)-1].Interface().(error); err == nil || fault.From(err).Code != want {
				t.Errorf("%s for %q: %v", endpoints[0].Pattern(), tenant, err)
			}
		}
	}
	if open == 0 {
		t.Error("the table is empty")
	}
}
