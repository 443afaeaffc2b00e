//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// TestChaosPlan runs a cluster under plans of faults, with clients of every kind,
// and has the checker judge what they saw. CHAOS_PLANS is how many plans, with
// successive seeds from E2E_SEED, and CHAOS_DURATION how long each goes on;
// CHAOS_KINDS, a regular expression, narrows the kinds of faults.
func TestChaosPlan(t *testing.T) {
	seed := harness.ChaosSeed(t)
	plans := chaosSetting(t, "CHAOS_PLANS", 2, strconv.Atoi)
	duration := chaosSetting(t, "CHAOS_DURATION", 25*time.Second, time.ParseDuration)
	have := abilities(t)
	kinds := able(faultKinds(), have, chaosSetting(t, "CHAOS_KINDS", regexp.MustCompile(""), regexp.Compile))
	var rows []string
	befell := map[string]int{}
	for i := range uint64(plans) {
		p := newPlan(seed+i, duration, kinds)
		t.Run(fmt.Sprintf("seed %d", p.seed), func(t *testing.T) {
			var report *judge.Report
			defer func() { rows = append(rows, row(p, report, t.Failed())) }()
			report = runPlan(t, p, have, befell)
		})
	}
	for _, k := range kinds {
		t.Logf("%3d times  %s", befell[k.name], k.name)
		if plans >= 20 && befell[k.name] < enough {
			t.Errorf("%q befell the cluster %d times, at least %d are needed", k.name, befell[k.name], enough)
		}
	}
	t.Logf("\n%20s %6s %8s %8s %5s %8s %10s\n%s", "seed", "faults", "offered", "acked", "share", "silence", "violations", strings.Join(rows, "\n"))
}

func row(p plan, r *judge.Report, failed bool) string {
	verdict := ""
	if failed {
		verdict = "  FAILED"
	}
	if r == nil {
		return fmt.Sprintf("%20d %6d  did not come to its end%s", p.seed, len(p.faults), verdict)
	}
	s := r.Stats
	return fmt.Sprintf("%20d %6d %8d %8d %4.0f%% %8s %10d%s", p.seed, len(p.faults), s.Offered, s.OfferedAcked, 100*s.Share(), s.Silence.Round(10*time.Millisecond), len(r.Violations), verdict)
}

// abilities tells which faults this machine and program allow. Each one that is unavailable
// shows as a skipped subtest.
func abilities(t *testing.T) (have ability) {
	if why := harness.MayMount(); why == "" {
		have |= needDisks
	} else {
		skipPart(t, "disk faults", why)
	}
	if os.Getenv("CHAOS_CLOCK") != "" {
		have |= needWall
	} else {
		skipPart(t, "clock steps", "CHAOS_CLOCK is not set")
	}
	if keys, err := harness.Command(t, "", "config", "keys"); err != nil {
		t.Fatal(err)
	} else if strings.Contains(keys, "storage.reserve") {
		have |= needReserve
	} else {
		skipPart(t, "full disks", "the program has no storage.reserve")
	}
	return have
}

// skipPart records that a test runs without one of its parts, so that CI sees the omission.
func skipPart(t *testing.T, name, why string) {
	t.Run(name, func(t *testing.T) { t.Skip(why) })
}

// able are the kinds that are wanted and need no more than there is.
func able(kinds []*faultKind, have ability, want *regexp.Regexp) (out []*faultKind) {
	for _, k := range kinds {
		if k.needs&^have == 0 && want.MatchString(k.name) {
			out = append(out, k)
		}
	}
	return out
}

// runPlan runs one plan and counts the faults that befell the cluster. If that
// does not come back, what its clients lost is judged all the same.
func runPlan(t *testing.T, p plan, have ability, befell map[string]int) (report *judge.Report) {
	t.Logf("%v", p)
	c := harness.NewCluster(t, harness.Options{Proxy: true, Disks: have&needDisks != 0, Wall: have&needWall != 0, Flags: []string{"--drain.isolated-after", "2s",
		"--drain.grace", fmt.Sprintf("%ds", willGrace),
		// Small, so that nodes come back by a snapshot and not by the log alone.
		"--raft.snapshot-interval", "1s", "--raft.snapshot-threshold", "300", "--raft.trailing-logs", "50"}})
	c.Add() // a spare, whose address clients know
	x := &chaos{Cluster: c, run: c.Record(t), random: rand.New(rand.NewPCG(p.seed, 1))}
	site := c.StartSite(harness.SmallSite)
	l := startLoad(x, p)
	stop := sync.OnceFunc(l.stop)
	settle := func() *judge.Report {
		stop()
		x.keep(p)
		l.judgeTenants(p)
		return x.run.Judge(l.options(p))
	}
	defer func() {
		if report == nil {
			x.repair()
			settle()
		}
	}()
	l.await(200)
	start := time.Now()
	for i, f := range p.faults {
		time.Sleep(max(gap, time.Until(start.Add(f.at))))
		began := time.Now()
		x.befall(i, f, time.Since(start))
		befell[f.kind.name]++
		l.await(20)
		l.askReceipts(time.Since(began) + gap)
	}
	l.await(200)
	x.run.AwaitTrim(x.Leader(), chaosHistory)
	site.Finish()
	stop()
	l.inspect()
	report = settle()
	snapshots := 0
	for _, n := range c.Nodes {
		snapshots += strings.Count(n.Log(), "snapshot complete")
	}
	if t.Logf("%d snapshots during load", snapshots); snapshots == 0 {
		t.Error("no node took a snapshot during load")
	}
	harness.CheckNoneConnected(t, c)
	return report
}

// repair ends the fault of a run that failed meanwhile.
func (x *chaos) repair() {
	x.Links.Heal()
	for _, n := range x.Nodes {
		if n.Disk != nil {
			n.Disk.Thaw()
		}
		if n.Running() && n.Paused {
			n.Resume()
		}
	}
}

// keep writes the transcript to the folder that CHAOS_TRANSCRIPTS names, if it does.
func (x *chaos) keep(p plan) {
	dir := os.Getenv("CHAOS_TRANSCRIPTS")
	if dir == "" {
		return
	}
	f, err := os.Create(filepath.Join(dir, fmt.Sprintf("%d.jsonl", p.seed)))
	setup.Must(x.T, err)
	defer f.Close()
	enc := json.NewEncoder(f)
	for _, e := range x.run.Events() {
		setup.Must(x.T, enc.Encode(e))
	}
}

// befall has one fault befall the cluster and waits until it is well again, by itself.
func (x *chaos) befall(i int, f fault, now time.Duration) {
	x.T.Helper()
	x.name, x.begun, x.said, x.mayEnd = fmt.Sprintf("%d %s", i+1, f.kind.name), false, nil, map[*harness.Node]bool{}
	members := x.Running()
	f.kind.do(x, f)
	if !x.begun {
		x.T.Fatalf("%v: the history was not told", f)
	}
	start := time.Now()
	x.revive(members)
	x.awaitRecovery()
	x.WaitWhole()
	x.run.FaultEnd(x.name)
	x.T.Logf("%6.1f s  %s, %.1f s: %s; whole again after %.1f s", now.Seconds(), x.name, f.lasts.Seconds(), strings.Join(x.said, ", "), time.Since(start).Seconds())
}

// awaitRecovery waits until every node has caught up, and has been granted a lease since. Being ready is not enough:
// after a fault that was shorter than its lease, a node can still lose that lease for having fallen behind.
func (x *chaos) awaitRecovery() {
	x.T.Helper()
	const applied, leaseLeft = "mqcluster_consensus_applied_index", "mqcluster_consensus_lease_remaining_seconds"
	target := x.Leader().Metric(applied)
	for _, n := range x.Running() {
		harness.Await(x.T, harness.Patience, func() bool { return n.Metric(applied) >= target },
			func() string { return fmt.Sprintf("%s: %s does not reach index %.0f", x.name, n.ID, target) })
	}
	caughtUp := time.Now()
	for _, n := range x.Running() {
		harness.Await(x.T, harness.Patience+harness.ExclusionTime, func() bool {
			oldLeaseLeft := max(lease-time.Since(caughtUp), 0)
			return n.Metric(leaseLeft) > oldLeaseLeft.Seconds()
		}, func() string { return fmt.Sprintf("%s: %s gets no new lease", x.name, n.ID) })
	}
}

// revive waits until all are ready, which after a long fault includes an exclusion. Those that may have ended by
// themselves are started again, as a service manager would do.
func (x *chaos) revive(members []*harness.Node) {
	x.T.Helper()
	last := ""
	harness.Await(x.T, harness.Patience, func() bool {
		ready := true
		for _, n := range members {
			if !n.Running() {
				if !x.mayEnd[n] {
					x.T.Fatalf("%s: %s has ended by itself:\n%s", x.name, n.ID, n.Tail(5))
				}
				x.say("%s ended by itself", n.ID)
				x.start(n)
			}
			code, body := n.Ready()
			if !harness.IsReadyOrExcluded(code, body) {
				last, ready = fmt.Sprintf("%s says %d (%s)", n.ID, code, body), false
			}
		}
		return ready
	}, func() string { return x.name + ": not all came back: " + last })
	for _, n := range members {
		n.WaitReady(harness.Patience)
	}
}
