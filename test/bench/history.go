package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// startRecording starts three nodes that record the whole load. The history is so small that every
// round also pays for sealing and trimming segments.
func (s *starter) startRecording(ctx context.Context, name, root string, flags ...string) (bench.Target, error) {
	t, err := s.startCluster(ctx, name, root, 3)
	if err != nil {
		return t, err
	}
	return t, record(ctx, s.last(name), "4MiB", flags...)
}

func record(ctx context.Context, n *localcluster.Node, maxBytes string, flags ...string) error {
	_, err := n.RunCommand(ctx, "", append([]string{"history", "set", "bench", "b/#", "--max-bytes", maxBytes}, flags...)...)
	return err
}

// historyCase measures how reading one topic's recent messages, and the node's memory, depend on the
// size of the history. The load comes in ten equal periods. The newest period is read after the first
// and after the tenth.
func (s *starter) historyCase(messages int) bench.Case {
	const periods, topics = 10, 1000
	period := loadgen.Config{Scenario: loadgen.Pairs, Clients: topics, Count: max(messages/periods/topics, 1), QoS: 1, Window: 10, Size: 64, Strict: true}
	return bench.Case{Name: "history", Fresh: true, MaxRounds: 1, Config: period, Run: func(ctx context.Context, t bench.Target, c loadgen.Config) (report loadgen.Report, err error) {
		n := s.last(t.Name)
		if n == nil {
			return report, errors.New("the history case needs a cluster that this program has started")
		}
		// A period fills about three segments, and none is trimmed.
		if err := record(ctx, n, fmt.Sprint(max(64*messages, 1<<20))); err != nil {
			return report, err
		}
		c.PIDs = nil // the node is restarted
		var costs []readCost
		for i := range periods {
			began := time.Now()
			if report, err = loadgen.Run(ctx, c); err != nil {
				return report, err
			}
			if i == 0 || i == periods-1 {
				cost, err := readPeriod(ctx, n, began, c.Count)
				if err != nil {
					return report, err
				}
				costs = append(costs, cost)
			}
		}
		compare := func(name, unit string, bytes, small, large int64) {
			report.AddFigure(name, unit, float64(small)/float64(bytes))
			report.AddFigure(name+", tenfold history", unit, float64(large)/float64(bytes))
			report.AddFigure("growth of "+name, "times", float64(large)/float64(small))
		}
		compare("reading", "KiB", 1<<10, costs[0].read, costs[1].read)
		compare("memory", "MiB", 1<<20, costs[0].memory, costs[1].memory)
		compare("memory under load", "MiB", 1<<20, costs[0].loaded, costs[1].loaded)
		return report, nil
	}}
}

// readCost is what a node has read for one query, its own memory afterwards, and its memory at the end
// of the load, in bytes.
type readCost struct{ read, memory, loaded int64 }

// readPeriod reads the messages of one topic since a time. It restarts the node first, so that neither
// its caches nor the garbage of the load affect the figures.
func readPeriod(ctx context.Context, n *localcluster.Node, since time.Time, want int) (cost readCost, err error) {
	loaded, err := process.UsageOf(n.Process().PID())
	if err != nil {
		return cost, err
	}
	newest, err := readHistory(ctx, n, "b/#", "--last", "1")
	if err != nil || len(newest) != 1 {
		return cost, errors.Join(errors.New("the history has no newest message"), err)
	}
	if err := errors.Join(process.Stop(readyIn, n.Process()), n.Start(), n.AwaitReady(ctx)); err != nil {
		return cost, err
	}
	before, err := awaitIdle(n)
	if err != nil {
		return cost, err
	}
	found, err := readHistory(ctx, n, newest[0].Topic, "--since", since.Format(time.RFC3339Nano))
	if err != nil || len(found) != want {
		return cost, errors.Join(fmt.Errorf("read %d messages of %s, expected %d", len(found), newest[0].Topic, want), err)
	}
	after, err := process.UsageOf(n.Process().PID())
	return readCost{after.Read - before.Read, after.Own, loaded.Own}, err
}

// awaitIdle waits until a node has finished sealing and compacting, which also read files.
func awaitIdle(n *localcluster.Node) (u process.Usage, err error) {
	err = poll.UntilNil(readyIn, time.Second, func() error {
		before := u.Read
		if u, err = process.UsageOf(n.Process().PID()); err == nil && u.Read-before > 32<<10 {
			return errors.New("the node keeps reading files")
		}
		return err
	})
	return u, err
}

type recorded struct{ Topic string }

func readHistory(ctx context.Context, n *localcluster.Node, args ...string) (all []recorded, err error) {
	out, err := n.RunCommand(ctx, "", append([]string{"history", "read", "-o", "json"}, args...)...)
	for dec := json.NewDecoder(strings.NewReader(out)); err == nil && dec.More(); {
		var r recorded
		err = dec.Decode(&r)
		all = append(all, r)
	}
	return all, err
}
