//go:build linux

package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
)

const (
	soakVolume = 2 << 30
	// soakWarm is the smallest run, in bytes, whose first half fills the caches and the log.
	soakWarm = 2e9
)

// soakGauge is a resource that must not grow.
type soakGauge struct {
	name  string
	slack float64 // allowed rise from the third quarter of the run to the fourth
	read  func(*harness.Node) float64
}

func soakGauges() []soakGauge {
	return []soakGauge{
		{"disk MB", 100, func(n *harness.Node) float64 { free, all := n.Disk.Space(); return float64(all-free) / 1e6 }},
		{"heap MB", 24, func(n *harness.Node) float64 { return n.Metric("mqcluster_node_memory_used_bytes") / 1e6 }},
		{"goroutines", soakVisitors, func(n *harness.Node) float64 { return n.Metric("go_goroutines") }},
		{"descriptors", soakVisitors / 2, func(n *harness.Node) float64 { return n.Metric("process_open_fds") }},
	}
}

// flat compares the lower quartiles of two periods. Snapshots, restarts and messages in
// flight make peaks; a leak raises the floor.
func (g soakGauge) flat(earlier, later []float64) (from, to float64, ok bool) {
	if len(earlier) == 0 || len(later) == 0 {
		return 0, 0, false
	}
	floor := func(v []float64) float64 { return slices.Sorted(slices.Values(v))[len(v)/4] }
	from, to = floor(earlier), floor(later)
	return from, to, to-from <= g.slack
}

type soakSeries struct {
	node, gauge string
	quarter     int64
}

type soakRun struct {
	t       *testing.T
	c       *harness.Cluster
	load    *soakLoad
	began   time.Time
	samples map[soakSeries][]float64
}

// TestSoak passes traffic through small volumes while nodes restart; make proof NAME=soak sets the
// sizes. A restart would hide a leak of memory, so the last node runs throughout.
func TestSoak(t *testing.T) {
	if why := harness.MayMount(); why != "" && os.Getenv("SOAK_MB") != "" {
		t.Fatalf("the soak test at full size needs volumes: %s", why) // a skip would look like success
	}
	mustMount(t)
	t.Parallel()
	bytes, clients := harness.SizeFromEnv(t, "SOAK_MB", 60)*1e6, harness.SizeFromEnv(t, "SOAK_CLIENTS", 1500)
	rounds := int64(harness.SizeFromEnv(t, "SOAK_RESTARTS", 2))
	// A visitor that leaves just as its node drains keeps its session for drain.grace, which must end before finish counts.
	c := harness.NewCluster(t, harness.Options{Disks: true, DiskSize: soakVolume, Flags: []string{"--drain.grace", "2s"}})
	witness := c.Nodes[2]
	// Device records and events grow until they reach their limits. These limits are reached in
	// the first half of a run, so that any growth in the second half is a leak.
	witness.CLI("setting", "set", "devices.max", fmt.Sprint(soakDevices(int64(clients))))
	witness.CLI("setting", "set", "devices.max_bytes", fmt.Sprint(max(clients*8, 64<<10)))
	r := &soakRun{t: t, c: c, load: startSoakLoad(c, bytes, clients), began: time.Now(), samples: map[soakSeries][]float64{}}
	for round := range rounds {
		at := func(tenths int64) int64 { return (round*10 + tenths) * 100 / rounds }
		r.load.allowed.Store(at(11))
		r.runTo(at(2))
		victim, how := c.Leader(), "SIGTERM"
		if victim == witness {
			victim = c.Nodes[round/2%2]
		}
		if round%2 == 0 {
			victim.Kill()
			how = "kill -9"
		} else {
			victim.Stop()
		}
		r.runTo(at(4))
		victim.Start()
		took := victim.WaitReadyz(200, 2*harness.Patience)
		t.Logf("%s is ready %v after the start that followed %s", victim.ID, took.Round(100*time.Millisecond), how)
		r.runTo(at(10))
		r.report(witness)
	}
	r.finish(witness)
	if bytes >= soakWarm {
		r.judge(witness)
	}
}

// soakDevices is devices.max for a run with this many client IDs.
func soakDevices(clients int64) int64 { return clients/4 + 2*soakStreams }

// runTo takes samples until the load has come so far, in thousandths.
func (r *soakRun) runTo(goal int64) {
	r.t.Helper()
	for last := int64(-1); last < goal; {
		harness.Await(r.t, 3*harness.Patience, func() bool { return r.load.progress() > last || r.load.ctx.Err() != nil },
			func() string { return fmt.Sprintf("the load is stuck at %d of 1000", last) })
		if err := context.Cause(r.load.ctx); err != nil {
			r.report(r.c.Running()...)
			r.t.Fatal(err)
		}
		if last = r.load.progress(); last < 500 || r.load.bytes < soakWarm {
			continue
		}
		for _, n := range r.c.Running() {
			for _, g := range soakGauges() {
				key := soakSeries{n.ID, g.name, min(last/250+1, 4)}
				r.samples[key] = append(r.samples[key], g.read(n))
			}
		}
	}
}

func (r *soakRun) report(nodes ...*harness.Node) {
	for _, n := range nodes {
		line := fmt.Sprintf("%v: %d MB, %d client IDs; %s", time.Since(r.began).Round(time.Second), r.load.published.Load()/1e6, r.load.visited.Load(), n.ID)
		for _, g := range soakGauges() {
			line += fmt.Sprintf(", %s %.0f", g.name, g.read(n))
		}
		r.t.Log(line)
	}
}

// finish checks that every message arrived and that the visitors left nothing behind but
// device records, up to their limit.
func (r *soakRun) finish(witness *harness.Node) {
	l := r.load
	if l.wg.Wait(); l.ctx.Err() != nil {
		r.t.Fatal(context.Cause(l.ctx))
	}
	var acked, received int64
	for i := range l.streams {
		acked += l.streams[i].acked.Load()
		received += l.streams[i].received.Load()
	}
	r.t.Logf("%d messages acknowledged, %d received, %d repeated; %d connections broken", acked, received, l.repeats.Load(), l.reconnects.Load())
	for _, name := range []string{"sessions", "subscriptions", "filters"} {
		var got float64
		harness.Await(r.t, harness.Patience, func() bool { got = witness.Metric("mqcluster_cluster_" + name); return got == soakStreams },
			func() string {
				return fmt.Sprintf("%.0f %s are left, want %d:\n%s", got, name, soakStreams, witness.CLI("session", "list", "--output", "json"))
			})
	}
	var devices float64
	harness.Await(r.t, harness.Patience, func() bool {
		devices = witness.Metric(`mqcluster_cluster_devices{state="online"}`) + witness.Metric(`mqcluster_cluster_devices{state="offline"}`)
		return int64(devices) == soakDevices(l.clients)
	}, func() string {
		return fmt.Sprintf("%.0f device records are left, want %d", devices, soakDevices(l.clients))
	})
	witness.CLI("verify")
	r.report(r.c.Nodes...)
}

// judge holds every node to a flat disk, and the one that never restarted to all gauges.
func (r *soakRun) judge(witness *harness.Node) {
	for _, n := range r.c.Nodes {
		gauges := soakGauges()
		if n != witness {
			gauges = gauges[:1]
		}
		for _, g := range gauges {
			third, fourth := r.samples[soakSeries{n.ID, g.name, 3}], r.samples[soakSeries{n.ID, g.name, 4}]
			from, to, ok := g.flat(third, fourth)
			r.t.Logf("%s, %s: %.0f in the third quarter, %.0f in the fourth, peak %.0f (%d and %d samples)",
				n.ID, g.name, from, to, slices.Max(slices.Concat(third, fourth, []float64{0})), len(third), len(fourth))
			if !ok {
				r.t.Errorf("%s, %s: not flat, the allowed rise is %.0f", n.ID, g.name, g.slack)
			}
		}
	}
}

// Small leaks at the size of make proof NAME=soak, under a sawtooth that is larger than they are.
func TestSoakCriterion(t *testing.T) {
	t.Parallel()
	const ids, megabytes = 125_000, 5000 // of a quarter
	leaks := map[string]float64{"disk MB": megabytes * 0.03, "heap MB": ids * 250 / 1e6, "goroutines": ids / 500, "descriptors": ids / 1000}
	for _, g := range soakGauges() {
		for _, leak := range []float64{0, leaks[g.name]} {
			var v []float64
			for i := range 500 {
				v = append(v, float64(i%17)*g.slack/4+leak*float64(i)/250)
			}
			if from, to, ok := g.flat(v[:250], v[250:]); ok != (leak == 0) {
				t.Errorf("%s with a leak of %.0f: from %.0f to %.0f, flat: %v", g.name, leak, from, to, ok)
			}
		}
	}
}
