package node

import (
	"context"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/floating"
	"github.com/mqcluster/mqcluster/internal/metricset"
	"github.com/mqcluster/mqcluster/ops/endpoint"
)

func (n *Node) openEndpoint(context.Context) error {
	read := n.deps.ReadEndpoint
	if read == nil {
		read = func(ctx context.Context) floating.Report {
			return floating.Local().Read(ctx, n.Config().Mesh.Advertise)
		}
	}
	n.endpoint = endpoint.Serve(n.cluster, read)
	return nil
}

// recordEndpoint updates this node's member record.
func (n *Node) recordEndpoint(ctx context.Context) {
	if !n.hasLease() {
		return
	}
	if err := n.endpoint.Record(ctx, n.Config().Drain.Grace); err != nil {
		n.log.Debug("failed to record the node's endpoint; will retry", "err", err)
	}
}

// newPortWarnings names the new listeners that HAProxy does not offer at the floating address yet.
func (n *Node) newPortWarnings(next []config.Listener) (all []string) {
	e, _ := n.endpoint.Status()
	for _, l := range next {
		hasPort := func(old config.Listener) bool { return portOf(old.Address) == portOf(l.Address) }
		if e != nil && !slices.ContainsFunc(n.Config().Listeners, hasPort) {
			all = append(all, fmt.Sprintf("to offer port %s at the floating address, repeat mqcluster endpoint install %s on every host once all nodes listen on it",
				portOf(l.Address), e.Address))
		}
	}
	return all
}

func (n *Node) endpointGauges() []gauge {
	isAmong := func(hosts func(*api.FloatingAddress) []string) func() float64 {
		return func() float64 {
			e, _ := n.endpoint.Status()
			return metricset.Bool(e != nil && slices.Contains(hosts(e), n.Config().Node.ID))
		}
	}
	return []gauge{
		{"node_endpoint_holder", "1 if this node's host holds the floating address.", nil, isAmong(func(e *api.FloatingAddress) []string { return e.Holders })},
		{"node_endpoint_standby", "1 if this node's host could take the floating address.", nil, isAmong(func(e *api.FloatingAddress) []string { return e.Standbys })},
	}
}
