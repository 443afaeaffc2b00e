package tenants

import (
	"testing"

	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/opstest"
)

func TestUsageIsKeptWhenTheClusterHasNoQuorum(t *testing.T) {
	n := opstest.NewNode(t)
	n.BeforePropose = func() error { return fsm.ErrNotProposed }
	var m usageMeter
	m.add("acme", "2027-01-01", broker.TenantTraffic{MessagesIn: 7}, fsm.TenantAmounts{})
	err := m.report(nil, func(c *logpb.TenantUsage) error {
		return n.Cluster.Propose(t.Context(), &logpb.Item{Kind: &logpb.Item_TenantUsage{TenantUsage: c}})
	})
	if got := m.pending[[2]string{"acme", "2027-01-01"}].GetMessagesIn(); err == nil || got != 7 {
		t.Errorf("%d messages are kept after %v", got, err)
	}
}
