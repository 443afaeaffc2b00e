package cli

import (
	"context"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
)

// FetchStatus returns a node's status with its verdict. A node before 0.5.0, which keeps running for a while after its
// binary is replaced, gives none. The same judge is then applied to its overview.
func FetchStatus(ctx context.Context, c *api.Client) (api.Status, error) {
	s, err := c.Status(ctx)
	if err != nil || s.Health.Level != "" {
		return s, err
	}
	o, _ := c.Overview(ctx) // Without it, a member that has a lease counts as ready.
	for i := range s.Members {
		m := &s.Members[i]
		if m.Ready = m.Lease > 0; i < len(o.Nodes) && o.Nodes[i].Node == m.Node {
			m.Ready, m.Draining = o.Nodes[i].Ready, o.Nodes[i].Draining
		}
	}
	s.Health = alarm.Judge(&s)
	return s, nil
}
