package ops

import (
	"context"
	"log/slog"
	"reflect"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

// TestEveryOperationIsDone: the node has a function for each operation that is not made of
// others.
func TestEveryOperationIsDone(t *testing.T) {
	n, cfg := opstest.NewNode(t), &config.Config{DataDir: t.TempDir()}
	configure := func(context.Context, api.ConfigRequest) (r api.ConfigResult, _ error) { return r, nil }
	group := func(context.Context, api.ProfileRequest) ([]api.DeviceGroup, error) { return nil, nil }
	op, err := Open(t.Context(), Deps{
		Config: func() *config.Config { return cfg }, Node: Node{PlanConfig: configure, ApplyConfig: configure, GroupDevices: group},
		// Not n.Cluster, which already serves the RPC of n.Changes.
		Cluster: cluster.New("a", n, n.Store, n), Store: n.Store, Forwarder: struct{ Forwarder }{},
		Logger: slog.New(slog.DiscardHandler), Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := op.Close(); err != nil {
			t.Error(err)
		}
	})
	op.Operations.TenantSummary = op.TenantOperations.TenantSummary // It exists only for a single tenant.
	for _, section := range reflect.ValueOf(op.Operations).Fields() {
		for operation, f := range section.Fields() {
			if _, made := operation.Tag.Lookup("of"); f.IsNil() != made {
				t.Errorf("%s: done by the node: %v, made of others: %v", operation.Name, !f.IsNil(), made)
			}
		}
	}
}
