package main

import (
	"context"
	"fmt"

	"github.com/mqcluster/mqcluster/internal/localcluster"
)

// found makes three nodes and waits until they serve. deviceCA is whose certificates
// their listeners want.
func (p *fleet) found(ctx context.Context, deviceCA string) error {
	p.cluster = localcluster.Cluster{Program: p.program, Dir: p.dir}
	for _, name := range []string{"a", "b", "c"} {
		n, err := p.cluster.Add(name)
		if err != nil {
			return err
		}
		flags := []string{"--listener", "tls,address=" + n.Clients + ",require_client_cert=true,client_ca_file=" + deviceCA +
			",min_version=1.3,proxy_from=127.0.0.0/8", "--drain.delay", "0s"} // they stop all at once
		if p.memory != "" {
			flags = append(flags, "--auth.argon2-memory", p.memory)
		}
		if err := p.cluster.InitOrJoin(ctx, n, flags...); err != nil {
			return err
		}
		if err := n.AwaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// victim is the leader, and how many clients it serves.
func (p *fleet) victim(ctx context.Context) (*localcluster.Node, int, error) {
	v, err := p.cluster.Nodes[0].Status(ctx)
	if err != nil {
		return nil, 0, err
	}
	for _, n := range p.cluster.Nodes {
		for _, m := range v.Members {
			if n.Name == v.Leader && m.Node == v.Leader {
				return n, m.Clients, nil
			}
		}
	}
	return nil, 0, fmt.Errorf("the status names no leader among the members: %+v", v)
}
