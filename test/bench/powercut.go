package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

// The phases of a power cut, with which the names of their figures begin.
const connectPhase, leaderPhase, outagePhase = "connect", "leader", "outage"

var powercutPhases = []string{connectPhase, leaderPhase, outagePhase}

// powercutCase connects a fleet, kills the leader, and then kills all nodes. Killed nodes are started
// again immediately. After each phase the fleet runs undisturbed for the given time.
func (s *starter) powercutCase(name string, devices int, rest time.Duration) bench.Case {
	return s.quietFleetCase(name, devices, func(ctx context.Context, p *fleetRun, report *loadgen.Report) error {
		var terms, leases float64
		var err error
		for _, phase := range powercutPhases {
			var o outcome
			// A single process has no leader to fail over from. Its figures are zero, to keep the order.
			if err == nil && (phase != leaderPhase || len(p.servers) > 1) {
				o, err = p.runPhase(ctx, phase, rest)
			}
			o.addTo(report, phase, devices)
			terms, leases = terms+o.terms, leases+o.leases
		}
		report.AddFigure("unforced elections", "terms", terms)
		report.AddFigure("lost leases", "", leases)
		report.AddFigure("largest fall", "devices", float64(p.online.largestFall))
		report.AddFigure("dropped", "connections", float64(p.now.Dropped))
		report.AddFigure("refused", "attempts", float64(p.now.Refused))
		report.AddFigure("timed out", "attempts", float64(p.now.TimedOut))
		if ctx.Err() != nil {
			return err
		}
		return errors.Join(err, p.finish(ctx, report, p.nodes != nil))
	})
}

// The cases of the suite powercut-large, and the most that the larger fleet's return should take,
// as a multiple of the smaller one's.
const (
	smallPowercut, largePowercut = "powercut-small", "powercut-large"
	returnRatioTarget            = 4
)

// largePowercutCases run a power cut with 33% of the devices and then with all, and compare the
// times until 99% are back. A missed target is reported but is no failure, because it depends on the machine.
func (s *starter) largePowercutCases(rest time.Duration) []bench.Case {
	devices := cmp.Or(s.devices, 100_000)
	fewer := max(1, devices*33/100)
	small, large := s.powercutCase(smallPowercut, fewer, rest), s.powercutCase(largePowercut, devices, rest)
	runSmall, runLarge := small.Run, large.Run
	seconds := map[string]float64{} // of the smaller fleet's last round, by target
	small.Run = func(ctx context.Context, t bench.Target, c loadgen.Config) (loadgen.Report, error) {
		report, err := runSmall(ctx, t, c)
		seconds[t.Name] = returnTime(report)
		return report, err
	}
	large.Run = func(ctx context.Context, t bench.Target, c loadgen.Config) (loadgen.Report, error) {
		report, err := runLarge(ctx, t, c)
		if base, took := seconds[t.Name], returnTime(report); base > 0 && took > 0 {
			report.Notes = append(report.Notes, fmt.Sprintf(
				"after all nodes were killed, 99%% of %d devices were back in %.1f s, and of %d in %.1f s: the ratio is %.2f, and the target at most %d",
				devices, took, fewer, base, took/base, returnRatioTarget))
		}
		return report, err
	}
	return []bench.Case{small, large}
}

// returnTime is the seconds until 99% of the devices were back after all nodes were killed, or 0.
func returnTime(report loadgen.Report) float64 {
	row := result{Row: bench.Row{Figures: report.Figures}}
	return row.Value(outagePhase + " 99%")
}

// outcome is what happened in one phase of a power cut.
type outcome struct {
	most, all     time.Duration // until 99% of the devices were online, and all
	cpu           time.Duration // of the servers, until all were online
	worstDelay    float64       // of a reading, in ms
	terms, leases float64       // beyond those that the kill forces
}

func (o outcome) addTo(report *loadgen.Report, phase string, devices int) {
	report.AddFigure(phase+" 99%", "s", o.most.Seconds())
	report.AddFigure(phase+" all", "s", o.all.Seconds())
	report.AddFigure(phase+" CPU", "s", o.cpu.Seconds())
	report.AddFigure(phase+" CPU per device", "µs", float64(o.cpu.Microseconds())/float64(devices))
	report.AddFigure(phase+" worst delay", "s", o.worstDelay/1000)
	report.AddFigure(phase+" elections", "terms", o.terms)
	report.AddFigure(phase+" lost leases", "", o.leases)
}

func (p *fleetRun) runPhase(ctx context.Context, phase string, rest time.Duration) (o outcome, err error) {
	leader, _, err := p.leader(ctx)
	if err != nil {
		return o, err
	}
	var victims []int
	for i := range p.servers {
		if phase == outagePhase || phase == leaderPhase && i == leader {
			victims = append(victims, i)
		}
	}
	term, leases := p.highestTerm(), p.lostLeases()
	began := time.Now()
	if err := p.kill(ctx, victims); err != nil {
		return o, err
	}
	before, _ := p.usage()
	for _, i := range victims {
		if err := p.servers[i].Start(); err != nil {
			return o, err
		}
	}
	defer p.begin(ctx, phase, profileSlice)()
	if err := p.sample(ctx, order{Start: phase == connectPhase}); err != nil {
		return o, err
	}
	o.most, o.all, err = p.awaitDevices(ctx, began)
	after, _ := p.usage()
	if err == nil {
		err = p.hold(ctx, rest)
	}
	if err == nil {
		_, _, err = p.leader(ctx) // reads the term
	}
	o.cpu, o.worstDelay = after-before, p.quantiles().Max
	o.terms = max(0, p.highestTerm()-term-float64(min(len(victims), 1)))
	o.leases = float64(p.lostLeases() - leases)
	return o, err
}

// kill sends SIGKILL to the servers with these indexes, and waits until they have ended.
func (p *fleetRun) kill(ctx context.Context, victims []int) error {
	if len(victims) == 0 {
		return nil
	}
	// The load is told before, so that it does not count the connections as dropped, and again
	// afterwards for those that were made in between.
	p.online.excuse()
	if err := p.sample(ctx, order{Killed: victims}); err != nil {
		return err
	}
	var wg sync.WaitGroup
	for _, i := range victims {
		wg.Go(p.servers[i].Kill)
	}
	wg.Wait()
	for i, n := range p.nodes {
		if slices.Contains(victims, i) {
			p.killed = append(p.killed, lastIncarnation(n.Log()))
		}
	}
	p.online.excuse()
	return p.sample(ctx, order{Killed: victims})
}

// lostLeases counts the leases that have expired so far. It reads the logs, because a kill resets the metrics.
func (p *fleetRun) lostLeases() int {
	var logs strings.Builder
	for _, n := range p.nodes {
		logs.WriteString(n.Log())
	}
	// An exclusion can be over before the lease has expired. Otherwise it is among those.
	return max(countLostLeases(logs.String(), p.killed), strings.Count(logs.String(), "excluding a node"))
}

var (
	leaseExpired   = regexp.MustCompile(`its lease was not renewed.* member=(\S+) incarnation=(\d+)`)
	newIncarnation = regexp.MustCompile(`msg="node incarnation" node=(\S+) incarnation=([1-9]\d*)`)
)

// incarnation is the period in which a node holds a lease without interruption.
type incarnation struct{ node, number string }

// lastIncarnation reads a node's log.
func lastIncarnation(log string) (last incarnation) {
	for _, m := range newIncarnation.FindAllStringSubmatch(log, -1) {
		last = incarnation{m[1], m[2]}
	}
	return last
}

// countLostLeases counts the incarnations that a leader has ended, except for those that were killed.
func countLostLeases(logs string, killed []incarnation) int {
	lost := map[incarnation]bool{}
	for _, m := range leaseExpired.FindAllStringSubmatch(logs, -1) {
		if i := (incarnation{m[1], m[2]}); !slices.Contains(killed, i) {
			lost[i] = true
		}
	}
	return len(lost)
}
