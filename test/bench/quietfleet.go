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

	"github.com/mqcluster/mqcluster/cmd/mqcluster/bench"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/bench/load"
	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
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

// quietFleet is a fleet of quiet devices on a target, and what has been observed of both.
type quietFleet struct {
	devices    int
	generators generators
	servers    []server
	nodes      []*localcluster.Node // nil unless the target is mqcluster
	profiles   string               // the directory for CPU profiles, if any

	began, printed time.Time
	phase          string
	now            counts
	delays         []time.Duration // of the readings that arrived in this phase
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

// quietFleetCase runs a story on a new target, with the collectors connected and the devices not yet started.
func (s *starter) quietFleetCase(name string, devices int, story func(context.Context, *quietFleet, *load.Report) error) bench.Case {
	return s.quietFleetCaseWith(name, devices, accounts{}, story)
}

// quietFleetCaseWith is quietFleetCase for devices that log in.
func (s *starter) quietFleetCaseWith(name string, devices int, a accounts, story func(context.Context, *quietFleet, *load.Report) error) bench.Case {
	return bench.Case{Name: name, Fresh: true, Run: func(ctx context.Context, t bench.Target, _ load.Config) (report load.Report, err error) {
		p := &quietFleet{devices: devices, began: time.Now(), printed: time.Now(), phase: "start"}
		if c := s.clusters[t.Name]; c != nil {
			p.nodes = c.Nodes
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
		p.generators, err = startGenerators(devices, t.Addrs, s.habits, a)
		defer p.close()
		if err != nil {
			return report, err
		}
		if err := p.await(ctx, readyIn, "the collectors connect", p.hasCollectors); err != nil {
			return report, err
		}
		report.AddFigure("devices", "", float64(devices))
		err = story(ctx, p, &report)
		for _, n := range p.nodes {
			err = errors.Join(err, n.CheckLog())
		}
		return report, err
	}}
}

// close kills the servers first, so that the wills of the whole fleet do not burden the next run.
func (p *quietFleet) close() {
	p.scrapes.Wait()
	for _, s := range p.servers {
		s.Kill()
	}
	p.generators.close()
}

func (p *quietFleet) hasCollectors() bool { return p.now.Collectors == len(p.generators) }

// sample sends an order to the load processes, and records their answer and the servers' memory.
func (p *quietFleet) sample(ctx context.Context, o order) error {
	u, err := p.generators.send(o)
	if err != nil {
		return err
	}
	p.now, p.delays = u.Counts, append(p.delays, u.Delays...)
	p.online.observe(p.now.Online)
	for _, s := range p.servers {
		if err := s.Process().ExitError(); err != nil {
			return fmt.Errorf("a broker %w", err)
		}
		usage, _ := process.UsageOf(s.Process().PID()) // a killed process uses nothing
		p.memory = max(p.memory, usage.Own)
	}
	if time.Since(p.printed) >= printEvery {
		p.printed = time.Now()
		fmt.Fprintf(os.Stderr, "%4.0f s %-8s online %d, attempts %d, refused %d, timed out %d, dropped %d, term %.0f, readings awaited %d, peak %d MiB\n",
			time.Since(p.began).Seconds(), p.phase, p.now.Online, p.now.Attempts, p.now.Refused, p.now.TimedOut, p.now.Dropped,
			p.highestTerm(), p.now.Sent-p.now.Received, p.memory>>20)
		if p.phase != steadyPhase { // scraping would add to the CPU time of a light load
			for _, n := range p.nodes {
				p.scrapes.Go(func() { _, _ = p.scrape(ctx, n) }) // a saturated node may answer late
			}
		}
	}
	return nil
}

// await samples until the condition holds.
func (p *quietFleet) await(ctx context.Context, timeout time.Duration, what string, done func() bool) error {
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
func (p *quietFleet) hold(ctx context.Context, d time.Duration) error {
	began := time.Now()
	return p.await(ctx, d+time.Minute, "hold", func() bool { return time.Since(began) >= d })
}

// awaitDevices returns how long after since 99% of the devices were online, and all of them.
func (p *quietFleet) awaitDevices(ctx context.Context, since time.Time) (most, all time.Duration, err error) {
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
func (p *quietFleet) finish(ctx context.Context, report *load.Report, stores bool) error {
	p.phase = "finish"
	if err := p.sample(ctx, order{Stop: true}); err != nil {
		return err
	}
	err := p.await(ctx, drainWithin, "all readings are acknowledged and delivered", func() bool {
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
	return errors.Join(err, c.judge(p.devices, stores))
}

// usage adds up the CPU time and the anonymous memory of the servers.
func (p *quietFleet) usage() (cpu time.Duration, memory int64) {
	for _, s := range p.servers {
		u, _ := process.UsageOf(s.Process().PID()) // sample reports a process that has ended
		cpu, memory = cpu+u.CPU, memory+u.Own
	}
	return cpu, memory
}

func (p *quietFleet) scrape(ctx context.Context, n *localcluster.Node) (map[string]float64, error) {
	m, err := n.Metrics(ctx)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.term = max(p.term, m["mqcluster_consensus_term"])
	return m, err
}

func (p *quietFleet) highestTerm() float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.term
}

// leader returns the index of the leader and its metrics, which are nil for another broker.
func (p *quietFleet) leader(ctx context.Context) (index int, metrics map[string]float64, err error) {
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
func (p *quietFleet) begin(ctx context.Context, phase string, slice time.Duration) (end func()) {
	p.phase, p.delays = phase, nil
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
func (p *quietFleet) quantiles() *load.Quantiles {
	n := len(p.delays)
	if n == 0 {
		return new(load.Quantiles)
	}
	slices.Sort(p.delays)
	at := func(percent int) float64 { return milliseconds(p.delays[(n-1)*percent/100]) }
	return &load.Quantiles{Count: uint64(n), P50: at(50), P90: at(90), P99: at(99), Max: at(100)}
}
