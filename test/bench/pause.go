package main

import (
	"context"
	"errors"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// leaderSignals are keyed by the name of the case.
var leaderSignals = map[string]syscall.Signal{"sigkill": syscall.SIGKILL, "sigstop": syscall.SIGSTOP, "sigterm": syscall.SIGTERM}

// pauseCase measures the longest wait for a PUBACK when the leader gets a signal. The publisher
// and its subscriber are on the two other nodes.
func (s *starter) pauseCase(name string, signal syscall.Signal) bench.Case {
	const margin = 500 * time.Millisecond // of load before the signal and after the election
	c := loadgen.Config{Scenario: loadgen.Pairs, Clients: 1, Window: 1, QoS: 1, Size: 64, Persistent: true, Random: true, Duration: margin, Wait: readyIn}
	return bench.Case{Name: name, Config: c, Fresh: true, Run: func(ctx context.Context, t bench.Target, c loadgen.Config) (loadgen.Report, error) {
		leader, others, err := s.leaderOf(ctx, t.Name)
		if err != nil {
			return loadgen.Report{}, err
		}
		defer s.clusters[t.Name].Kill() // a graceful stop is slow without a quorum
		var failure error
		var begin sync.Once
		var wg sync.WaitGroup
		over := make(chan struct{})
		c.Addrs, c.PubAddrs, c.SubAddrs = nil, []string{others[0].Clients}, []string{others[1].Clients}
		c.PIDs, c.Until = nil, over
		c.OnSample = func() {
			begin.Do(func() {
				wg.Go(func() {
					defer close(over)
					failure = errors.Join(pause(ctx, margin), leader.Process().Signal(signal), awaitLeader(ctx, others), pause(ctx, margin))
				})
			})
		}
		report, err := loadgen.Run(ctx, c)
		wg.Wait()
		if report.AckLatency != nil {
			report.AddFigure("pause", "ms", report.AckLatency.Max)
		}
		return report, errors.Join(err, failure)
	}}
}

// leaderOf returns the leader of a target with three nodes, and the two others.
func (s *starter) leaderOf(ctx context.Context, target string) (leader *localcluster.Node, others []*localcluster.Node, err error) {
	c := s.clusters[target]
	if c == nil || len(c.Nodes) != 3 {
		return nil, nil, errors.New("this case needs three nodes of mqcluster")
	}
	leader, err = c.Leader(ctx, c.Nodes...)
	return leader, slices.DeleteFunc(slices.Clone(c.Nodes), func(n *localcluster.Node) bool { return n == leader }), err
}

func awaitLeader(ctx context.Context, nodes []*localcluster.Node) error {
	return poll.Await(ctx, readyIn, "another node becomes the leader", func() (bool, error) {
		leaders, _ := sumOf(ctx, nodes, "mqcluster_consensus_leader") // a node that does not answer is asked again
		return leaders > 0, pause(ctx, 200*time.Millisecond)          // frequent scrapes would slow the election down
	})
}

// sumOf adds up a metric of the nodes.
func sumOf(ctx context.Context, nodes []*localcluster.Node, metric string) (sum float64, errs error) {
	for _, n := range nodes {
		m, err := n.Metrics(ctx)
		sum, errs = sum+m[metric], errors.Join(errs, err)
	}
	return sum, errs
}
