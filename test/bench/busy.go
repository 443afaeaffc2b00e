package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
)

const (
	reconnectWithin = 2 * time.Minute  // for all clients, after the kill or a storm
	settleWithin    = time.Minute      // for the last acknowledgements, and again for the last deliveries
	auditWithin     = 10 * time.Second // for the next retained state
	// firstLoginWithin is allowed for each client. It covers password hashes on a machine that does other things.
	firstLoginWithin = 300 * time.Millisecond
)

const defaultStateEvery = time.Minute

// busyOptions are the flags of the case fleet.
type busyOptions struct {
	plan         busyPlan
	argon2Memory string
	steady       time.Duration
	storms       int
}

func (o *busyOptions) addFlags() {
	flag.IntVar(&o.plan.Clients, "clients", 15000, "fleet: the number of clients, with ten sensors to four devices and one dashboard")
	flag.IntVar(&o.plan.Generators, "workers", 0, "fleet: load processes (default 2, or more if one would run out of files); a third of them, or one of two, have the clients of the storms")
	flag.DurationVar(&o.plan.ReadingEvery, "reading", 10*time.Second, "fleet: the time between two readings of a sensor")
	o.plan.StateEvery = defaultStateEvery // set by -state, which other cases have too
	flag.DurationVar(&o.plan.CommandEvery, "command", 20*time.Second, "fleet: the time between two commands to a device")
	flag.StringVar(&o.argon2Memory, "argon2-memory", "", "fleet: the memory of one password hash (default: mqcluster's)")
	flag.DurationVar(&o.steady, "steady", time.Minute, "fleet: the undisturbed time before the kill; half of it follows each event")
	flag.IntVar(&o.storms, "storms", 5, "fleet: how often a third of the clients reconnect at once")
}

// complete fills in the defaults and checks the flags.
func (o *busyOptions) complete() error {
	p := &o.plan
	p.Generators = cmp.Or(p.Generators, max(2, (p.Clients+9999)/10_000))
	p.Secret = []byte(rand.Text())
	switch {
	case p.Clients < 60 || p.Clients > 100_000:
		return errors.New("-clients must be from 60 to 100000")
	case p.Generators < 1 || o.storms < 1:
		return errors.New("-workers and -storms must be at least 1")
	case p.ReadingEvery <= 0 || p.StateEvery <= 0 || p.CommandEvery <= 0 || o.steady <= 0:
		return errors.New("the times of -reading, -state, -command and -steady must be above 0")
	}
	return nil
}

// busyRun is one run of the busy fleet.
type busyRun struct {
	*fleetRun
	options busyOptions
	share   busyShare
	address string // of one HAProxy

	phases  []busyPhase
	victims int       // the clients of the leader
	killed  time.Time // when the leader was killed
	storms  []period
}

// busyPhase is a part of the run, with the cores that each kind of process used in it.
type busyPhase struct {
	name string
	period
	nodes, balancers, generators float64
}

// busyCase runs sensors, devices and dashboards behind HAProxy, each with its own certificate and
// password. It kills the leader, starts it again, and has a third of the clients reconnect at once,
// several times. README.md lists what makes it fail.
func (s *starter) busyCase() bench.Case {
	return bench.Case{Name: "fleet", Run: func(ctx context.Context, t bench.Target, _ loadgen.Config) (_ loadgen.Report, err error) {
		if t.Name != balancedTarget {
			return loadgen.Report{}, fmt.Errorf("this case needs the target %s", balancedTarget)
		}
		// A round ends by killing the nodes. Fresh would also restart them before the first round.
		if !s.clusters[t.Name].Nodes[0].Process().Running() {
			if t, err = t.Restart(ctx); err != nil {
				return loadgen.Report{}, err
			}
		}
		b := &busyRun{options: s.busy, share: busyShare{Plan: s.busy.plan}, address: t.Addrs[0]}
		if err := b.enrol(ctx, s.clusters[t.Name], s.pki); err != nil {
			return loadgen.Report{}, err
		}
		return s.runFleet(ctx, "fleet", t, s.busy.plan.all(), b.share.shares(t.Addrs), func(ctx context.Context, p *fleetRun, report *loadgen.Report) error {
			b.fleetRun = p
			defer b.describe(report)
			if err := b.disturb(ctx, report); err != nil {
				return err
			}
			return b.judge(ctx, report, settleWithin, auditWithin)
		})
	}}
}

// enrol creates the users, and collects what the load processes need for TLS.
func (b *busyRun) enrol(ctx context.Context, c *localcluster.Cluster, certificates *pki) error {
	roots, err := c.Nodes[0].RunCommand(ctx, "", "cert", "ca")
	if err != nil {
		return err
	}
	b.share.TLS.Roots = []byte(roots)
	if b.share.TLS.CACert, b.share.TLS.CAKey, err = certificates.authority.PEM(); err != nil {
		return err
	}
	return createBusyUsers(ctx, c, &b.share.Plan)
}

// disturb runs all phases, and returns when the last message is acknowledged.
func (b *busyRun) disturb(ctx context.Context, report *loadgen.Report) error {
	if err := b.measure(ctx, connectPhase, func() error { return b.connect(ctx) }); err != nil {
		return err
	}
	if err := b.rest(ctx, steadyPhase, b.options.steady); err != nil {
		return err
	}
	if err := b.failOver(ctx); err != nil {
		return err
	}
	for range b.options.storms {
		if err := b.storm(ctx); err != nil {
			return err
		}
	}
	if err := b.countPasswordChecks(ctx, report); err != nil {
		return err
	}
	if err := b.sample(ctx, order{Stop: true}); err != nil {
		return err
	}
	return b.await(ctx, settleWithin, "every message is acknowledged", func() bool { return b.now.Acknowledged == b.now.Sent })
}

// measure runs one phase, and records how much of the machine it took.
func (b *busyRun) measure(ctx context.Context, name string, run func() error) error {
	var balancers []int
	for _, p := range b.balancers {
		balancers = append(balancers, p.PID())
	}
	cpu := func() (used [3]time.Duration) {
		used[0], _ = b.usage()
		used[1], _ = usageOf(balancers)
		used[2], _ = usageOf(b.generators.pids())
		return used
	}
	defer b.begin(ctx, name, profileSlice)()
	from, before := time.Now(), cpu()
	err := run()
	took, after := period{from, time.Now()}, cpu()
	cores := func(i int) float64 { return max(0, after[i]-before[i]).Seconds() / took.seconds() }
	b.phases = append(b.phases, busyPhase{name, took, cores(0), cores(1), cores(2)})
	return err
}

// rest is a phase in which nothing happens to the fleet.
func (b *busyRun) rest(ctx context.Context, name string, length time.Duration) error {
	return b.measure(ctx, name, func() error { return b.hold(ctx, length) })
}

// connect waits until every client has logged in for the first time, and starts the publishing.
func (b *busyRun) connect(ctx context.Context) error {
	if err := b.sample(ctx, order{Start: true}); err != nil {
		return err
	}
	timeout := time.Minute + time.Duration(b.devices)*firstLoginWithin
	if err := b.await(ctx, timeout, "all clients connect", func() bool { return b.now.Online == b.devices }); err != nil {
		return err
	}
	if err := b.sample(ctx, order{Prepare: true}); err != nil {
		return err
	}
	return b.sample(ctx, order{Publish: true})
}

// awaitReturn waits until so many connections have ended in all, and every client is online again.
func (b *busyRun) awaitReturn(ctx context.Context, dropped int) error {
	return b.await(ctx, reconnectWithin, "all clients connect again", func() bool {
		return b.now.Dropped >= dropped && b.now.Online == b.devices
	})
}

// failOver kills the leader, waits until its clients are on the other nodes, and later starts it again.
func (b *busyRun) failOver(ctx context.Context) error {
	status, err := b.nodes[0].Status(ctx)
	if err = errors.Join(err, b.sample(ctx, order{})); err != nil {
		return err
	}
	node := slices.IndexFunc(b.nodes, func(n *localcluster.Node) bool { return n.Name == status.Leader })
	member := slices.IndexFunc(status.Members, func(m localcluster.Member) bool { return m.Node == status.Leader })
	if node < 0 || member < 0 {
		return fmt.Errorf("the status names no leader among the members: %+v", status)
	}
	leader := b.nodes[node]
	b.victims, b.killed = status.Members[member].Clients, time.Now()
	dropped := b.now.Dropped + b.victims
	leader.Kill()
	if err := b.measure(ctx, "kill", func() error { return b.awaitReturn(ctx, dropped) }); err != nil {
		return err
	}
	if err := b.rest(ctx, "without", b.options.steady/2); err != nil {
		return err
	}
	return b.measure(ctx, "restart", func() error {
		if err := leader.Start(); err != nil {
			return err
		}
		if err := leader.AwaitReady(ctx); err != nil {
			return err
		}
		return b.hold(ctx, b.options.steady/2)
	})
}

// storm has a third of the clients reconnect at once. It is repeated, because its effect on the
// others depends much on what else the machine does in the same second.
func (b *busyRun) storm(ctx context.Context) error {
	from, dropped := time.Now(), b.now.Dropped+b.share.Plan.stormers()
	if err := b.measure(ctx, "storm", func() error {
		if err := b.sample(ctx, order{Drop: true}); err != nil {
			return err
		}
		if err := b.awaitReturn(ctx, dropped); err != nil {
			return err
		}
		b.storms = append(b.storms, period{from, time.Now()})
		return b.sample(ctx, order{StormOver: true})
	}); err != nil {
		return err
	}
	return b.rest(ctx, "after", b.options.steady/2)
}

// countPasswordChecks reports how the nodes have checked passwords since they last started.
func (b *busyRun) countPasswordChecks(ctx context.Context, report *loadgen.Report) error {
	hashed, hashedErr := sumOf(ctx, b.nodes, hashedPasswords)
	remembered, rememberedErr := sumOf(ctx, b.nodes, `mqcluster_node_password_checks_total{how="remembered"}`)
	report.AddFigure("hashed", "passwords", hashed)
	report.AddFigure("remembered", "passwords", remembered)
	return errors.Join(hashedErr, rememberedErr)
}
