package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	mtls "github.com/mqcluster/mqcluster/tls"
)

const (
	// backLimit is how long the run waits for clients to come back before it gives
	// up.
	backLimit = 2 * time.Minute
	// settleLimit is how long the last messages may be on their way.
	settleLimit = time.Minute
	// perLogin is how long one client may take to be made a user and to log in for
	// the first time: two password hashes on a machine that does other things.
	perLogin = 300 * time.Millisecond
	// stopLimit is how long the nodes may take to end by themselves.
	stopLimit = 20 * time.Second
)

// fleet is one run.
type fleet struct {
	options
	cluster   localcluster.Cluster
	balancers balancers
	workers   workers
	auditor   *tls.Config

	began   time.Time
	started time.Time // of publishing
	killed  time.Time
	victims int    // clients of the node that was killed
	storms  []span // those that are over, and the one that is under way
	usage   []usage
}

// story is the whole plan from the first node to the verdicts.
func (p *fleet) story(ctx context.Context) error {
	p.began = time.Now()
	for _, part := range []func(context.Context) error{
		p.build, p.open, p.steadyState, p.killNode, p.restartNode, p.storm, p.halt,
	} {
		if err := part(ctx); err != nil {
			p.printUsage()
			return errors.Join(err, p.failures())
		}
	}
	return p.verdicts(ctx)
}

func (p *fleet) say(format string, args ...any) {
	fmt.Printf("%7.1f s  %s\n", time.Since(p.began).Seconds(), fmt.Sprintf(format, args...))
}

// build starts the nodes, makes the users and their rules, and starts the balancers.
func (p *fleet) build(ctx context.Context) error {
	if _, err := process.Find("haproxy"); err != nil {
		return err
	}
	devices, err := newAuthority()
	if err != nil {
		return err
	}
	ca := filepath.Join(p.dir, "devices.pem")
	if err := os.WriteFile(ca, devices.Cert, 0o600); err != nil {
		return err
	}
	if err := p.found(ctx, ca); err != nil {
		return err
	}
	p.say("three nodes serve")
	if err := p.makeUsers(ctx); err != nil {
		return err
	}
	if p.balancers, err = startBalancers(ctx, &p.cluster, p.plan.all()); err != nil {
		return err
	}
	p.say("%d HAProxy before them", len(p.balancers.processes))
	roots, err := p.cluster.RunCommand(ctx, "", "cert", "ca", "--data-dir", p.cluster.Nodes[0].Dir)
	if err != nil {
		return err
	}
	pool, err := rootsOf([]byte(roots))
	if err != nil {
		return err
	}
	signer, err := mtls.ParseCA(devices.Cert, devices.Key)
	if err != nil {
		return err
	}
	if p.auditor, err = clientConfig(signer, auditor, pool); err != nil {
		return err
	}
	if p.workers, err = startWorkers(&p.plan); err != nil {
		return err
	}
	var orders []request
	for i := range p.workers {
		orders = append(orders, request{Op: opOpen, Order: &order{Plan: p.plan, Worker: i, Balancers: p.balancers.addresses,
			Sources: []string{fmt.Sprintf("127.0.%d.1", 10+i), fmt.Sprintf("127.0.%d.2", 10+i)},
			Roots:   []byte(roots), Devices: devices}})
	}
	_, err = p.workers.call(orders...)
	return err
}

// open waits until every client has logged in for the first time.
func (p *fleet) open(ctx context.Context) error {
	began := time.Now()
	limit := time.Minute + time.Duration(p.plan.all())*perLogin
	err := poll.Await(ctx, limit, "all clients are connected", func() (bool, error) {
		s, err := p.workers.status()
		return s.Up == p.plan.all(), err
	})
	if err != nil {
		return err
	}
	p.say("%d clients are connected after %.1f s: %d sensors, %d devices, %d dashboards, %d commanders", p.plan.all(),
		time.Since(began).Seconds(), p.plan.sensors(), p.plan.devices(), p.plan.dashboards(), commanders)
	if err := p.workers.tell(opTidy); err != nil {
		return err
	}
	p.mark("logins")
	p.started = time.Now()
	return p.workers.tell(opStart)
}

// pass lets time go by under load.
func (p *fleet) pass(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return p.died()
	}
}

// died is an error if something ended that should not have.
func (p *fleet) died() error {
	errs := []error{p.cluster.ExitError()}
	for _, b := range p.balancers.processes {
		if err := b.ExitError(); err != nil {
			errs = append(errs, fmt.Errorf("haproxy %w", err))
		}
	}
	return errors.Join(errs...)
}

func (p *fleet) steadyState(ctx context.Context) error {
	if err := p.pass(ctx, p.steady); err != nil {
		return err
	}
	p.mark("steady")
	return nil
}

// killNode kills the leader and waits until all its clients are back.
func (p *fleet) killNode(ctx context.Context) error {
	victim, clients, err := p.victim(ctx)
	if err != nil {
		return err
	}
	before, err := p.workers.status()
	if err != nil {
		return err
	}
	p.victims = clients
	p.killed = time.Now()
	victim.Kill()
	p.say("node %s, which led and served %d clients, was killed", victim.Name, clients)
	if err := p.back(ctx, before.Downs+clients); err != nil {
		return err
	}
	p.mark("kill")
	defer p.mark("without")
	return p.pass(ctx, p.steady/2)
}

// back waits until so many connections have ended and every client has one again.
func (p *fleet) back(ctx context.Context, downs int) error {
	began := time.Now()
	err := poll.Await(ctx, backLimit, "all clients are connected again", func() (bool, error) {
		s, err := p.workers.status()
		return s.Downs >= downs && s.Up == p.plan.all(), err
	})
	if err == nil {
		p.say("all clients are connected again, seen after %.1f s", time.Since(began).Seconds())
	}
	return err
}

// restartNode starts the node again that was killed.
func (p *fleet) restartNode(ctx context.Context) error {
	for _, n := range p.cluster.Nodes {
		if n.Process() != nil {
			continue
		}
		if err := n.Start(); err != nil {
			return err
		}
		if err := n.AwaitReady(ctx); err != nil {
			return err
		}
		p.say("node %s serves again", n.Name)
	}
	err := p.pass(ctx, p.steady/2)
	p.mark("restart")
	return err
}

// storm has a third of the clients reconnect at once, as often as is wanted: what one of
// them does to the others depends much on what the machine does in the same second.
func (p *fleet) storm(ctx context.Context) error {
	for range p.repeat {
		before, err := p.workers.status()
		if err != nil {
			return err
		}
		p.storms = append(p.storms, span{from: time.Now()})
		if err := p.workers.tell(opStorm); err != nil {
			return err
		}
		p.say("%d clients reconnect at once", p.plan.stormers())
		if err := p.back(ctx, before.Downs+p.plan.stormers()); err != nil {
			return err
		}
		p.storms[len(p.storms)-1].to = time.Now()
		if err := p.workers.tell(opCalm); err != nil {
			return err
		}
		p.mark("storm")
		if err := p.pass(ctx, p.steady/2); err != nil {
			return err
		}
		p.mark("after")
	}
	checks, err := p.passwords(ctx)
	if err == nil {
		p.say("passwords since the nodes started: %s", checks)
	}
	return err
}

// halt ends the publishing and waits for the last acknowledgement.
func (p *fleet) halt(ctx context.Context) error {
	if err := p.workers.tell(opHalt); err != nil {
		return err
	}
	return poll.Await(ctx, settleLimit, "every message is acknowledged", func() (bool, error) {
		s, err := p.workers.status()
		return s.Pending == 0, err
	})
}

// failures tells how connections failed and how the nodes see it.
func (p *fleet) failures() error {
	if p.workers == nil {
		return nil
	}
	s, err := p.workers.status()
	if err != nil {
		return err
	}
	return fmt.Errorf("%d of %d clients are connected, %d messages are not acknowledged; connections ended: %s",
		s.Up, p.plan.all(), s.Pending, failureText(s.Failures))
}

// failureText lists the reasons, the most frequent first.
func failureText(failures map[string]int) string {
	var lines []string
	for _, why := range slices.SortedFunc(maps.Keys(failures), func(a, b string) int { return failures[b] - failures[a] }) {
		lines = append(lines, fmt.Sprintf("%d× %s", failures[why], why))
	}
	return strings.Join(lines, "; ")
}

func (p *fleet) close() {
	if err := p.workers.close(); err != nil {
		fmt.Fprintln(os.Stderr, "fleet: a generator process:", err)
	}
	p.balancers.close()
	if err := p.cluster.Stop(stopLimit); err != nil {
		fmt.Fprintln(os.Stderr, "fleet:", err)
	}
}
