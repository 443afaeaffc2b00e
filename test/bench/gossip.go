package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// atRest is how long gossip is watched while nothing happens.
const atRest = 8 * time.Second

// spreading makes the case of many filters ask every node but the subscribers', and
// measure what the nodes of a cluster gossip at rest, before and after.
func (s *starter) spreading(k bench.Case) bench.Case {
	k.Run = func(ctx context.Context, t bench.Target, c loadgen.Config) (loadgen.Report, error) {
		others := slices.DeleteFunc(slices.Clone(t.Addrs), func(a string) bool { return slices.Contains(c.SubAddrs, a) })
		cluster := s.clusters[t.Name]
		if len(others) == 0 || cluster == nil {
			return loadgen.Run(ctx, c)
		}
		c.PubAddrs = others
		if err := acquainted(ctx, cluster); err != nil {
			return loadgen.Report{}, err
		}
		before, err := gossipRate(ctx, cluster, atRest)
		if err != nil {
			return loadgen.Report{}, err
		}
		var after float64
		c.AfterFill = func(ctx context.Context) (err error) {
			after, err = gossipRate(ctx, cluster, atRest)
			return err
		}
		report, err := loadgen.Run(ctx, c)
		report.Figures = append(report.Figures,
			loadgen.Figure{Name: "gossip at rest", Unit: "bytes/s", Value: after},
			loadgen.Figure{Name: "gossip after", Unit: "of before", Value: after / max(before, 1)})
		return report, err
	}
	return k
}

// acquainted waits until the nodes of a cluster that was just started all know one
// another: until then they gossip less than at rest.
func acquainted(ctx context.Context, c *localcluster.Cluster) error {
	return poll.Await(ctx, readyIn, "all nodes know one another by gossip", func() (bool, error) {
		alive, err := total(ctx, c, "mqcluster_gossip_alive_peers")
		return int(alive) == len(c.Nodes)*(len(c.Nodes)-1), err
	})
}

// gossipRate is what all nodes together gossip in a second, over a length of time.
func gossipRate(ctx context.Context, c *localcluster.Cluster, length time.Duration) (float64, error) {
	from, err := total(ctx, c, "mqcluster_gossip_sent_bytes_total")
	if err != nil {
		return 0, err
	}
	start := time.Now()
	select {
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	case <-time.After(length):
	}
	to, err := total(ctx, c, "mqcluster_gossip_sent_bytes_total")
	return (to - from) / time.Since(start).Seconds(), err
}

// total adds up a metric of all nodes.
func total(ctx context.Context, c *localcluster.Cluster, name string) (sum float64, err error) {
	for _, n := range c.Nodes {
		m, err := n.Metrics(ctx)
		if err != nil {
			return 0, err
		}
		v, ok := m[name]
		if !ok {
			return 0, fmt.Errorf("node %s does not have the metric %s", n.Name, name)
		}
		sum += v
	}
	return sum, nil
}
