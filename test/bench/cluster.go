package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen/bench"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// startCluster starts n nodes that anybody may use. Of several, publishers get
// the first and subscribers the last.
func (s *starter) startCluster(ctx context.Context, name, root string, n int) (bench.Target, error) {
	t := bench.Target{Name: name, MutualTLS: s.pki.client}
	c := &localcluster.Cluster{Program: s.mqcluster, Dir: root}
	kind, version, other := strings.Cut(name, "@")
	if other {
		if c.Program = s.versions[version]; c.Program == "" {
			return t, fmt.Errorf("no -version is named %q", version)
		}
	}
	flags := []string{"--limits.retained-rate", "0", "--drain.delay", "0s"}
	if kind == youngFleet || kind == agedFleet {
		flags = append(flags, cheapHashes...)
	}
	if kind == agedFleet && !s.realAge {
		if err := s.useVirtualClock(ctx, c); err != nil {
			return t, err
		}
	}
	p, delayed := profiles[kind]
	links := &network{oneWay: p.roundTrip / 2}
	s.clusters[name], s.ends[name] = c, func() error { defer links.close(); return c.Stop(readyIn) }
	if delayed {
		s.networks[name] = links
		if err := slowDown(c, p.sync); err != nil {
			return t, err
		}
	}
	for i := range n {
		node, err := c.Add(fmt.Sprintf("%s-%c", kind, 'a'+i))
		if err != nil {
			return t, err
		}
		if delayed {
			if node.Advertise, err = links.proxy(node.Mesh); err != nil {
				return t, err
			}
		}
		secure, err := process.FreeAddresses(2)
		if err != nil {
			return t, err
		}
		if err := c.InitOrJoin(ctx, node, append(flags, "--listener", "tcp,address="+node.Clients+",allow_plaintext,allow_anonymous",
			"--listener", "tls,address="+secure[0]+",allow_anonymous",
			"--listener", "tls,address="+secure[1]+",allow_anonymous,require_client_cert,cert_file="+s.pki.cert+",key_file="+s.pki.key+",client_ca_file="+s.pki.ca)...); err != nil {
			return t, err
		}
		if err := node.AwaitReady(ctx); err != nil {
			return t, err
		}
		t.Addrs, t.TLSAddrs, t.MutualAddrs = append(t.Addrs, node.Clients), append(t.TLSAddrs, secure[0]), append(t.MutualAddrs, secure[1])
		t.PIDs = append(t.PIDs, node.Process().PID())
	}
	if err := awaitWhole(ctx, c); err != nil {
		return t, err
	}
	t.PubAddrs, t.SubAddrs = t.Addrs[:1], t.Addrs[n-1:]
	first := c.Nodes[0].Dir
	if _, err := c.RunCommand(ctx, "", "acl", "set", "*", "allow both #", "--data-dir", first); err != nil {
		return t, err
	}
	roots, err := mtls.ReadPool(filepath.Join(first, "tls", "ca.crt"))
	t.TLS = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13} // a case may want an older one
	return t, err
}

func awaitWhole(ctx context.Context, c *localcluster.Cluster) error {
	const maxVoters = 5 // the default of cluster.voters
	return poll.Await(ctx, readyIn, "all nodes are ready, and vote if they can", func() (bool, error) {
		if len(c.Nodes) <= maxVoters {
			return c.IsHealthy(ctx), c.ExitError()
		}
		status, err := c.Nodes[0].Status(ctx)
		unready := slices.ContainsFunc(c.Nodes, func(n *localcluster.Node) bool { return !n.Ready(ctx) })
		return err == nil && status.Voters() == maxVoters && !unready, c.ExitError()
	})
}

// last is the node of a cluster that has the subscribers; nil for a target of another kind.
func (s *starter) last(target string) *localcluster.Node {
	c := s.clusters[target]
	if c == nil {
		return nil
	}
	return c.Nodes[len(c.Nodes)-1]
}
