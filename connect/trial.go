package connect

import (
	"context"

	"github.com/mqcluster/mqcluster/admin/connector"
	"github.com/mqcluster/mqcluster/fault"
)

// Try is an operation: it logs in at a connector's target and changes nothing, here or there.
func (m *Manager) Try(ctx context.Context, q connector.Request) (t connector.Trial, err error) {
	s, err := m.read(q)
	if err != nil {
		return t, err
	}
	ctx, cancel := context.WithTimeout(ctx, openTime)
	defer cancel()
	found, err := m.tryTarget(ctx, s, nil)
	if t.Node, t.Found = m.Cluster.Node(), found.Found; err != nil {
		return t, fault.Errorf(fault.Conflict, "connector %s would not run on node %s: %s", s.Name, t.Node, oneLine(err.Error()))
	}
	return t, nil
}
