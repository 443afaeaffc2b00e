// Package demo implements mqcluster demo. It starts local node processes behind a load balancer, connects
// simulated devices, kills the leader, and accounts for every message to report any loss. It uses only public
// interfaces: the commands of its own binary, the nodes' admin sockets and metrics, and MQTT.
package demo

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/units"
)

type cleanup struct {
	name  string
	close func() error
}

type runner struct {
	options
	scenario *scenario
	traffic  atomic.Pointer[traffic]
	display  display
	live     bool // the display is the full-screen one, not plain lines
	cleanups []cleanup
}

func (d *runner) addCleanup(what string, f func() error) {
	d.cleanups = append(d.cleanups, cleanup{what, f})
}

func (d *runner) close() error {
	var first error
	for i := len(d.cleanups) - 1; i >= 0; i-- {
		if err := d.cleanups[i].close(); err != nil && first == nil {
			first = fmt.Errorf("%s: %w", d.cleanups[i].name, err)
		}
	}
	d.cleanups = nil
	return first
}

// run runs the scenario and then, without --once, keeps the cluster up until ctx is cancelled. It stops
// everything before it returns.
func run(ctx context.Context, c options) error {
	d := &runner{options: c}
	if err := d.open(); err != nil {
		return errors.Join(err, d.close())
	}
	err := d.scenario.run(ctx)
	if err == nil && !c.once {
		err = d.supervise(ctx)
	}
	if ctx.Err() != nil && !errors.Is(err, errLost) {
		err = nil
		if c.once {
			err = errors.New("the demo was interrupted before it finished")
		}
	}
	d.printSummary()
	return errors.Join(err, d.close())
}

// open creates the components, without starting the nodes. The caller must call close, even after an error.
func (d *runner) open() error {
	// Listen first: if another demo is still running, this fails before its directory is touched.
	l, err := listen(d.endpoint)
	if err != nil {
		return err
	}
	d.addCleanup("the endpoint", func() error { _ = l.Close(); return nil }) // the balancer has closed it already
	dir, err := openWorkdir(d.dir)
	if err != nil {
		return err
	}
	d.addCleanup("the directory", dir.Close)
	nodes, err := newCluster(d.options, dir)
	if err != nil {
		return err
	}
	d.addCleanup("the nodes", nodes.Close)
	balancer := openBalancer(l, nodes.nodes)
	d.addCleanup("the load balancer", balancer.Close)
	probe := startMonitor(nodes)
	d.addCleanup("the probes", probe.Close)
	d.scenario = &scenario{
		timeline: &timeline{start: time.Now()}, cluster: nodes, balancer: balancer, monitor: probe, once: d.once,
		onTraffic: func(t *traffic) {
			d.traffic.Store(t)
			d.addCleanup("the devices", t.Close)
		},
	}
	if file, ok := fullScreenTerminal(d.options); ok {
		d.live = true
		d.display = openScreen(file, d.currentView)
	} else {
		d.display = openPlainDisplay(d.out, d.currentView)
	}
	d.addCleanup("the display", d.display.Close)
	d.scenario.timeline.onEvent = d.display.showEvent
	return nil
}

func (d *runner) currentView() view {
	v := view{endpoint: d.endpoint, nodes: d.scenario.monitor.nodeViews()}
	d.scenario.fillView(&v)
	if t := d.traffic.Load(); t != nil {
		t.fillView(&v)
		v.examples = d.scenario.cluster.exampleCommands(d.endpoint)
	}
	return v
}

// drainTimeout bounds the wait for in-flight messages when the demo exits.
const drainTimeout = 2 * time.Second

// printSummary closes the display, stops the publishers, and prints the timeline and the message counts. It
// runs before the nodes are stopped, which is slow, so that the terminal is restored promptly.
func (d *runner) printSummary() {
	_ = d.display.Close() // never fails
	if d.live {
		for _, e := range d.scenario.allEvents() {
			fmt.Fprintln(d.out, formatElapsed(e.at)+"  "+e.text)
		}
	}
	if t := d.traffic.Load(); t != nil {
		t.drain(drainTimeout)
		v := view{}
		t.fillView(&v)
		for _, s := range v.subscribers {
			fmt.Fprintf(d.out, "%s: %s acknowledged, %s delivered, %d duplicates, %d out of order, %d lost",
				s.name, units.Thousands(s.counts.acked), units.Thousands(s.counts.delivered), s.counts.duplicates, s.counts.outOfOrder, s.counts.lost)
			if s.counts.pending > 0 {
				fmt.Fprintf(d.out, ", %d in flight", s.counts.pending)
			}
			if s.showGap {
				fmt.Fprintf(d.out, ", longest gap %s", formatMillis(s.counts.gap))
			}
			fmt.Fprintln(d.out)
		}
	}
	fmt.Fprintf(d.out, "stopping the nodes; their server logs remain in %s\n", displayPath(d.scenario.cluster.dir.path))
}
