package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// durableLoads go to persistent sessions, with random payloads.
var durableLoads = map[string]loadgen.Config{
	"64B":   {Scenario: loadgen.Pairs, Clients: 100, Window: 100, QoS: 1, Size: 64},
	"1KiB":  {Scenario: loadgen.Pairs, Clients: 100, Window: 20, QoS: 1, Size: 1 << 10},
	"16KiB": {Scenario: loadgen.Pairs, Clients: 20, Window: 20, QoS: 1, Size: 16 << 10},
	"500KB": {Scenario: loadgen.Pairs, Clients: 20, Window: 4, QoS: 1, Size: 500_000},
	"paced": {Scenario: loadgen.Rate, Clients: 100, Rate: 1000, QoS: 1, Size: 64},
	"wait1": {Scenario: loadgen.Pairs, Clients: 1, Window: 1, QoS: 1, Size: 64},
	"wait2": {Scenario: loadgen.Pairs, Clients: 1, Window: 1, QoS: 2, Size: 64},
}

// snapshotWithin bounds how long a run is extended for a snapshot.
const snapshotWithin = 30 * time.Second

const (
	snapshotIndex = "mqcluster_consensus_snapshot_index"
	storeSeconds  = "mqcluster_consensus_store_seconds"
)

func (s *starter) durableCase(name string, each time.Duration) (bench.Case, bool) {
	c, ok := durableLoads[name]
	c.Duration, c.Persistent, c.Random, c.Strict, c.Wait = each, true, true, true, 20*time.Second
	return bench.Case{Name: name, Config: c, Run: func(ctx context.Context, t bench.Target, c loadgen.Config) (loadgen.Report, error) {
		return s.runDurable(ctx, name, t, c)
	}}, ok
}

// runDurable runs a load, and adds its disk writes, memory, snapshots and delays to the report.
func (s *starter) runDurable(ctx context.Context, name string, t bench.Target, c loadgen.Config) (loadgen.Report, error) {
	s.settle()
	o := &observer{pids: t.PIDs}
	if cluster := s.clusters[t.Name]; cluster != nil {
		o.nodes = cluster.Nodes
	}
	fullLoad := c.Scenario == loadgen.Pairs && c.Window > 1
	if s.snapshots && fullLoad && o.nodes != nil {
		o.enough = make(chan struct{})
		c.Until = o.enough
	}
	links, carried := s.networks[t.Name], int64(0)
	if links != nil {
		carried = links.carried.Load()
	}
	var begin sync.Once
	c.OnSample = func() { // first called when all clients are connected
		begin.Do(func() {
			if t.Name == rabbitTarget {
				o.fail(s.rabbit.checkQueues(ctx, c.Clients))
			}
			o.start(ctx, c.Duration)
			if s.profiles != "" {
				o.profile(ctx, filepath.Join(s.profiles, name+"-"+t.Name), c.Duration)
			}
		})
	}
	report, err := loadgen.Run(ctx, c)
	if err = errors.Join(err, o.stop(ctx)); report.Delivered == 0 {
		return report, err
	}
	payload := report.Delivered * int64(c.Size)
	var written, peak int64
	for _, p := range report.Processes {
		written, peak = written+p.Written, max(peak, p.RSSPeak)
	}
	report.AddFigure("length", "s", report.Seconds)
	report.AddFigure("written", "bytes per payload byte", float64(written)/float64(payload))
	report.AddFigure("peak memory", "MiB", float64(peak)/(1<<20))
	report.AddFigure("peak anonymous memory", "MiB", float64(o.anonymous)/(1<<20))
	if o.last == nil {
		return report, err
	}
	report.AddFigure("snapshots", "per node", float64(slices.Min(o.snapshots)))
	report.AddFigure("log write", "ms", milliseconds(o.logWrite()))
	if o.enough != nil && slices.Min(o.snapshots) == 0 {
		err = errors.Join(err, fmt.Errorf("not every node took a snapshot in %.0f s: the counts are %v", report.Seconds, o.snapshots))
	}
	if links != nil {
		d := delays{sync: o.logWrite(), carried: links.carried.Load() - carried, payload: payload}
		var probe error
		d.roundTrip, probe = links.roundTrip()
		report.AddFigure("round trip", "ms", milliseconds(d.roundTrip))
		kind, _, _ := strings.Cut(t.Name, "@")
		err = errors.Join(err, probe, profiles[kind].check(d))
	}
	return report, err
}

// observer samples a target's memory during a run, and the metrics of mqcluster's nodes.
type observer struct {
	pids   []int
	nodes  []*localcluster.Node
	enough chan struct{} // if not nil, closed when every node has taken a snapshot

	cancel context.CancelFunc
	wg     sync.WaitGroup
	mu     sync.Mutex
	err    error

	anonymous   int64                // the most that one process had
	first, last []map[string]float64 // metrics, by node
	snapshots   []int                // at least so many: two between samples count as one
}

func (o *observer) fail(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.err = errors.Join(o.err, err)
}

func (o *observer) start(ctx context.Context, length time.Duration) {
	for _, pid := range o.pids {
		o.fail(os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0)) // resets the peak of resident memory
	}
	o.fail(o.mustScrape(ctx))
	ctx, o.cancel = context.WithCancel(ctx)
	o.wg.Go(func() {
		const every, ticksPerScrape = 250 * time.Millisecond, 4
		tick, began, enough := time.NewTicker(every), time.Now(), o.enough
		defer tick.Stop()
		for i := 1; ; i++ {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			for _, pid := range o.pids {
				u, _ := process.UsageOf(pid) // the load reports a process that has ended
				o.anonymous = max(o.anonymous, u.Own)
			}
			if enough == nil || i%ticksPerScrape != 0 {
				continue // scraping would add to the CPU time of a light load
			}
			_ = o.scrape(ctx) // a saturated node may answer late
			if time.Since(began) >= length-every && (o.last == nil || slices.Min(o.snapshots) > 0 || time.Since(began) > length+snapshotWithin) {
				close(enough)
				enough = nil
			}
		}
	})
}

func (o *observer) profile(ctx context.Context, dir string, length time.Duration) {
	for _, n := range o.nodes {
		o.wg.Go(func() {
			_, err := n.RunCommand(ctx, "", "debug", filepath.Join(dir, n.Name), "--cpu", min(max(length, time.Second), 30*time.Second).String())
			o.fail(err)
		})
	}
}

func (o *observer) stop(ctx context.Context) error {
	if o.cancel == nil {
		return nil
	}
	o.cancel()
	o.wg.Wait()
	return errors.Join(o.err, o.mustScrape(ctx))
}

func (o *observer) mustScrape(ctx context.Context) error {
	return poll.UntilNil(5*time.Second, 100*time.Millisecond, func() error { return o.scrape(ctx) })
}

func (o *observer) scrape(ctx context.Context) error {
	var all []map[string]float64
	for _, n := range o.nodes {
		m, err := n.Metrics(ctx)
		if err != nil {
			return err
		}
		all = append(all, m)
	}
	o.record(all)
	return nil
}

func (o *observer) record(metrics []map[string]float64) {
	if o.first == nil {
		o.first, o.last, o.snapshots = metrics, metrics, make([]int, len(metrics))
	}
	for i, m := range metrics {
		if m[snapshotIndex] > o.last[i][snapshotIndex] {
			o.snapshots[i]++
		}
	}
	o.last = metrics
}

// logWrite is the mean duration of a synced write to the Raft log, on the fastest node.
func (o *observer) logWrite() time.Duration {
	least := math.Inf(1)
	for i, last := range o.last {
		growth := func(suffix string) float64 { return last[storeSeconds+suffix] - o.first[i][storeSeconds+suffix] }
		least = min(least, growth("_sum")/max(growth("_count"), 1))
	}
	return time.Duration(least * float64(time.Second))
}
