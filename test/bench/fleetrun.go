package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

const (
	quietDevices = 15_000 // the default of quiet and powercut
	// returnWithin ends a run whose devices do not all come online. It is no target: 100,000 devices on seven nodes
	// that share two cores need several minutes, and more on a busy machine.
	returnWithin = 30 * time.Minute
	drainWithin  = 2 * time.Minute // for the last readings to arrive
	sampleEvery  = 100 * time.Millisecond
	printEvery   = 5 * time.Second
)

// server is a process of a target that can be killed and started again.
type server interface {
	Process() *process.Process
	Kill()
	Start() error
}

// fleetRun is a fleet on a target, and what has been observed of both.
type fleetRun struct {
	devices    int
	generators generators
	servers    []server
	nodes      []*localcluster.Node // nil unless the target is mqcluster
	balancers  []*process.Process   // in front of the nodes, if any
	profiles   string               // the directory for CPU profiles, if any

	began, printed time.Time
	phase          string
	now            counts
	failures       map[string]int // why connections ended or did not begin
	messages       messageRecord  // empty until the order to stop
	timings        []timing
	phaseStart     int // the index of this phase's first timing
	online         onlineRecord
	killed         []incarnation
	memory         int64 // the most anonymous memory that one process had

	scrapes sync.WaitGroup
	mu      sync.Mutex
	term    float64 // the highest that a node has reported
}

// onlineRecord finds the largest fall in the number of devices online.
type onlineRecord struct{ peak, largestFall int }

func (r *onlineRecord) observe(online int) {
	r.peak = max(r.peak, online)
	r.largestFall = max(r.largestFall, r.peak-online)
}

// excuse makes the fall up to the next observation not count.
func (r *onlineRecord) excuse() { r.peak = 0 }

// fleetStory is what a case does with a fleet.
type fleetStory func(context.Context, *fleetRun, *loadgen.Report) error

// quietFleetCase runs a story on a new target, with the collectors connected and the devices not yet started.
func (s *starter) quietFleetCase(name string, devices int, story fleetStory) bench.Case {
	return s.quietFleetCaseWith(name, devices, accounts{}, story)
}

// quietFleetCaseWith is quietFleetCase for devices that log in.
func (s *starter) quietFleetCaseWith(name string, devices int, a accounts, story fleetStory) bench.Case {
	return bench.Case{Name: name, Fresh: true, Run: func(ctx context.Context, t bench.Target, _ loadgen.Config) (loadgen.Report, error) {
		return s.runFleet(ctx, name, t, devices, quietShares(devices, t.Addrs, s.habits, a), func(ctx context.Context, p *fleetRun, report *loadgen.Report) error {
			if err := p.await(ctx, readyIn, "the collectors connect", p.hasCollectors); err != nil {
				return err
			}
			report.AddFigure("devices", "", float64(devices))
			return story(ctx, p, report)
		})
	}}
}

// runFleet starts a load process for each share and runs the story. Afterwards it kills the target.
func (s *starter) runFleet(ctx context.Context, name string, t bench.Target, devices int, shares []share, story fleetStory) (report loadgen.Report, err error) {
	p := &fleetRun{devices: devices, began: time.Now(), printed: time.Now(), phase: "start"}
	if c := s.clusters[t.Name]; c != nil {
		p.nodes, p.balancers = c.Nodes, s.balancers[t.Name]
		for _, n := range c.Nodes {
			p.servers = append(p.servers, n)
		}
	} else if other := s.others[t.Name]; other != nil {
		p.servers = []server{other}
	} else {
		return report, errors.New("this case needs mqcluster, or a broker of one process")
	}
	if s.profiles != "" {
		p.profiles = filepath.Join(s.profiles, name+"-"+t.Name)
	}
	s.settle()
	p.generators, err = startGenerators(shares)
	defer p.close()
	if err != nil {
		return report, err
	}
	err = story(ctx, p, &report)
	for _, n := range p.nodes {
		err = errors.Join(err, n.CheckLog())
	}
	return report, err
}

// close kills the servers first, so that the wills of the whole fleet do not burden the next run.
func (p *fleetRun) close() {
	p.scrapes.Wait()
	for _, s := range p.servers {
		s.Kill()
	}
	p.generators.close()
}

func (p *fleetRun) hasCollectors() bool { return p.now.Collectors == len(p.generators) }

// sample sends an order to the load processes, and records their answer and the servers' memory.
func (p *fleetRun) sample(ctx context.Context, o order) error {
	u, err := p.generators.send(o)
	if err != nil {
		return err
	}
	p.now, p.failures, p.messages = u.Counts, u.Failures, u.Messages
	p.timings = append(p.timings, u.Timings...)
	p.online.observe(p.now.Online)
	for _, s := range p.servers {
		if err := s.Process().ExitError(); err != nil {
			return fmt.Errorf("a broker %w", err)
		}
		usage, _ := process.UsageOf(s.Process().PID()) // a killed process uses nothing
		p.memory = max(p.memory, usage.Own)
	}
	for _, b := range p.balancers {
		if err := b.ExitError(); err != nil {
			return fmt.Errorf("haproxy %w", err)
		}
	}
	if time.Since(p.printed) >= printEvery {
		p.printed = time.Now()
		fmt.Fprintf(os.Stderr, "%4.0f s %-8s online %d, attempts %d, refused %d, timed out %d, dropped %d, term %.0f, sent %d, received %d, peak %d MiB\n",
			time.Since(p.began).Seconds(), p.phase, p.now.Online, p.now.Attempts, p.now.Refused, p.now.TimedOut, p.now.Dropped,
			p.highestTerm(), p.now.Sent, p.now.Received, p.memory>>20)
		if p.phase != steadyPhase { // scraping would add to the CPU time of a light load
			for _, n := range p.nodes {
				p.scrapes.Go(func() { _, _ = p.scrape(ctx, n) }) // a saturated node may answer late
			}
		}
	}
	return nil
}

// await samples until the condition holds.
func (p *fleetRun) await(ctx context.Context, timeout time.Duration, what string, done func() bool) error {
	for began := time.Now(); ; {
		if err := p.sample(ctx, order{}); err != nil || done() {
			return err
		}
		if time.Since(began) > timeout {
			return fmt.Errorf("%s: not within %v, with %d of %d devices online", what, timeout, p.now.Online, p.devices)
		}
		if err := pause(ctx, sampleEvery); err != nil {
			return err
		}
	}
}

// hold samples for a while.
func (p *fleetRun) hold(ctx context.Context, d time.Duration) error {
	began := time.Now()
	return p.await(ctx, d+time.Minute, "hold", func() bool { return time.Since(began) >= d })
}

// awaitDevices returns how long after since 99% of the devices were online, and all of them.
func (p *fleetRun) awaitDevices(ctx context.Context, since time.Time) (most, all time.Duration, err error) {
	err = p.await(ctx, returnWithin, "all devices connect", func() bool {
		if most == 0 && p.now.Online*100 >= p.devices*99 {
			most = time.Since(since)
		}
		if all == 0 && p.now.Online == p.devices {
			all = time.Since(since)
		}
		return all > 0 && p.hasCollectors()
	})
	return most, all, err
}

// finish stops the readings, waits for those in transit, and judges the run.
func (p *fleetRun) finish(ctx context.Context, report *loadgen.Report, stores bool) error {
	return p.finishWithin(ctx, drainWithin, report, stores)
}

func (p *fleetRun) finishWithin(ctx context.Context, timeout time.Duration, report *loadgen.Report, stores bool) error {
	p.phase = "finish"
	if err := p.sample(ctx, order{Stop: true}); err != nil {
		return err
	}
	err := p.await(ctx, timeout, "all readings are acknowledged and delivered", func() bool {
		return p.now.Online == p.devices && p.now.Acknowledged == p.now.Sent && (p.now.Missing == 0 || !stores)
	})
	c := p.now
	report.Sent, report.Acknowledged, report.Delivered = int64(c.Sent), int64(c.Acknowledged), int64(c.Received)
	report.Lost, report.Misrouted = int64(c.Missing), int64(c.Stray)
	report.AddFigure("peak anonymous memory", "MiB", float64(p.memory)/(1<<20))
	report.AddFigure("acknowledged", "readings", float64(c.Acknowledged))
	report.AddFigure("lost", "readings", float64(c.Missing))
	report.AddFigure("repeated", "readings", float64(c.Duplicates)) // QoS 1 allows that after a reconnect
	report.AddFigure("sessions lost", "", float64(c.SessionsLost))
	if stores {
		report.Notes = append(report.Notes, p.messages.findLosses().examples...)
	}
	return errors.Join(err, c.judge(p.devices, stores))
}

// usage adds up the CPU time and the anonymous memory of the servers.
func (p *fleetRun) usage() (cpu time.Duration, memory int64) {
	var pids []int
	for _, s := range p.servers {
		pids = append(pids, s.Process().PID())
	}
	return usageOf(pids)
}

// usageOf adds up the CPU time and the anonymous memory of processes.
func usageOf(pids []int) (cpu time.Duration, memory int64) {
	for _, pid := range pids {
		u, _ := process.UsageOf(pid) // a process that has ended uses nothing
		cpu, memory = cpu+u.CPU, memory+u.Own
	}
	return cpu, memory
}

func (p *fleetRun) scrape(ctx context.Context, n *localcluster.Node) (map[string]float64, error) {
	m, err := n.Metrics(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.term = max(p.term, m["mqcluster_consensus_term"])
	return m, err
}

func (p *fleetRun) highestTerm() float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.term
}

// leader returns the index of the leader and its metrics, which are nil for another broker.
func (p *fleetRun) leader(ctx context.Context) (index int, metrics map[string]float64, err error) {
	if p.nodes == nil {
		return 0, nil, nil
	}
	err = poll.Await(ctx, drainWithin, "a node is the leader", func() (bool, error) {
		index = slices.IndexFunc(p.nodes, func(n *localcluster.Node) bool {
			metrics, _ = p.scrape(ctx, n) // a node that does not answer is asked again
			return metrics["mqcluster_consensus_leader"] > 0
		})
		return index >= 0, nil
	})
	return index, metrics, err
}

// begin starts a phase. With -cpuprofile, it profiles the nodes in slices of the given length until
// end is called, which waits for the last slice.
func (p *fleetRun) begin(ctx context.Context, phase string, slice time.Duration) (end func()) {
	p.phase, p.phaseStart = phase, len(p.timings)
	if p.profiles == "" {
		return func() {}
	}
	running, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, n := range p.nodes {
		wg.Go(func() {
			for i := 0; running.Err() == nil; {
				dir := filepath.Join(p.profiles, phase, n.Name, fmt.Sprintf("%02d", i))
				if _, err := n.RunCommand(ctx, "", "debug", dir, "--cpu", slice.String()); err == nil {
					i++
				} else if pause(running, 500*time.Millisecond) != nil && i == 0 { // the node may be starting
					fmt.Fprintf(os.Stderr, "%s has no profile of the phase %s: %v\n", n.Name, phase, err)
				}
			}
		})
	}
	return func() { stop(); wg.Wait() }
}

// quantiles summarises the delays of this phase's readings.
func (p *fleetRun) quantiles() *loadgen.Quantiles {
	return summarise(p.timings[p.phaseStart:], func(t timing) bool { return t.Kind == deliveryTime })
}
