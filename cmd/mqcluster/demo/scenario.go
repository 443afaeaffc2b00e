package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/units"
)

const (
	killDelay       = 4 * time.Second // traffic flows this long before the leader is killed
	degradedDelay   = 3 * time.Second // the cluster runs this long without the killed node
	recoveredDelay  = 2 * time.Second // the pause after that node has caught up
	deliveryTimeout = 10 * time.Second
)

// scenario is the demo's sequence of steps: start a cluster, kill its leader, restart it, and check for loss.
type scenario struct {
	*timeline
	cluster  *cluster
	balancer *balancer
	monitor  *monitor
	once     bool

	traffic   *traffic // nil until the nodes are up
	onTraffic func(*traffic)
	killed    *node
}

var errLost = errors.New("the cluster violated its delivery guarantees")

// run runs the steps in order. The error wraps errLost if a delivery guarantee was violated.
func (s *scenario) run(ctx context.Context) error {
	for _, step := range []func(context.Context) error{
		s.startCluster, s.connectDevices, s.killLeader, s.restartKilledNode,
		s.reconnectLaptop, s.checkRetained, s.checkForLoss, s.checkReplay,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// pause sleeps for d. It returns an error if ctx is cancelled or a node has exited unexpectedly.
func (s *scenario) pause(ctx context.Context, d time.Duration) error {
	if !backoff.Sleep(ctx, d) {
		return context.Cause(ctx)
	}
	return s.cluster.ExitError()
}

// startCluster starts the nodes, waits until all are ready voters, and creates the demo's user and history.
func (s *scenario) startCluster(ctx context.Context) error {
	c := s.cluster
	s.setPhase("starting the nodes")
	first := c.nodes[0]
	if err := c.InitOrJoin(ctx, first.Node, append(first.configFlags(), "--cluster.name", "demo")...); err != nil {
		return err
	}
	if err := c.await(ctx, "the start of the first node", first.ready.Load); err != nil {
		return err
	}
	s.addEvent(infoEvent, "%s created the cluster and its CA", first.Name)
	for _, n := range c.nodes[1:] {
		if err := c.InitOrJoin(ctx, n.Node, n.configFlags()...); err != nil {
			return err
		}
		s.addEvent(infoEvent, "%s joined with a join token, over mutual TLS", n.Name)
	}
	err := c.await(ctx, "the promotion of the nodes to voters", func() bool {
		if slices.ContainsFunc(c.nodes, func(n *node) bool { return !n.ready.Load() }) {
			return false
		}
		status, err := c.status(ctx)
		return err == nil && countLiveVoters(status) == len(c.nodes) && status.Leader != ""
	})
	if err != nil {
		return err
	}
	if err := c.provision(ctx); err != nil {
		return err
	}
	s.addEvent(infoEvent, "all %d nodes are ready voters; created a user, a certificate and a history", len(c.nodes))
	return nil
}

// connectDevices starts the traffic. The subscribers connect first, so that they must receive every message.
func (s *scenario) connectDevices(ctx context.Context) error {
	s.setPhase("connecting the devices")
	t := newTraffic(dialConfig{
		address: s.balancer.listener.Addr().String(), tls: s.cluster.tls, user: user, password: s.cluster.password,
	}, s.balancer)
	s.traffic = t
	s.onTraffic(t)
	t.connectControlRoom()
	if err := s.awaitConnected(ctx, "the connection of the control room", &t.control.client); err != nil {
		return err
	}
	t.connectLaptop()
	if err := s.awaitConnected(ctx, "the connection of the laptop", &t.laptop.client); err != nil {
		return err
	}
	at := t.location(&t.laptop.client)
	t.disconnectLaptop()
	s.addEvent(infoEvent, "the laptop subscribed %s and went offline: its messages are queued", at)
	t.startPublishers()
	begin := time.Now()
	if err := s.cluster.await(ctx, "the connection of the devices", func() bool { return t.hasFlowedSince(begin) }); err != nil {
		return s.withConnectError(err)
	}
	s.addEvent(infoEvent, "%d devices are publishing, %s; control room %s", len(t.publishers), s.describeClientsPerNode(), t.location(&t.control.client))
	s.setPhase("messages flowing; the leader will be killed")
	return s.pause(ctx, killDelay)
}

func (s *scenario) awaitConnected(ctx context.Context, what string, c *client) error {
	err := s.cluster.await(ctx, what, func() bool { return c.state().up })
	if cause := c.state().err; err != nil && cause != nil {
		return fmt.Errorf("%w; the last attempt: %w", err, cause)
	}
	return err
}

// withConnectError adds to err the connection error of the first disconnected publisher, if there is one.
func (s *scenario) withConnectError(err error) error {
	for _, p := range s.traffic.publishers {
		if state := p.state(); !state.up && state.err != nil {
			return fmt.Errorf("%w; %s: %w", err, p.id, state.err)
		}
	}
	return err
}

func (s *scenario) describeClientsPerNode() string {
	var parts []string
	for _, n := range s.cluster.nodes {
		parts = append(parts, fmt.Sprintf("%s %d", n.Name, n.connections.Load()))
	}
	return strings.Join(parts, ", ")
}

// killLeader sends SIGKILL to the leader, and reports how long the election and the clients' recovery take.
func (s *scenario) killLeader(ctx context.Context) error {
	leader := s.cluster.findLeader(ctx, nil)
	if leader == nil {
		return errors.New("all nodes are ready but there is no leader: check their server logs")
	}
	s.killed = leader
	clients, control := leader.connections.Load(), ""
	if s.traffic.location(&s.traffic.control.client) == "at "+leader.Name {
		control = ", the control room too"
	}
	leader.Kill()
	at := time.Now()
	s.addEvent(badEvent, "kill -9 of %s, the leader, with %d clients%s", leader.Name, clients, control)
	s.setPhase("%s is dead", leader.Name)
	var next *node
	err := s.cluster.await(ctx, "the election of a new leader", func() bool {
		next = s.cluster.findLeader(ctx, leader)
		return next != nil
	})
	if err != nil {
		return err
	}
	s.addEvent(goodEvent, "%s became the leader after %s", next.Name, formatMillis(time.Since(at)))
	if err := s.cluster.await(ctx, "the reconnection of all clients", func() bool { return s.traffic.hasFlowedSince(at) }); err != nil {
		return s.withConnectError(err)
	}
	s.addEvent(goodEvent, "all clients recovered after %s; the control room is %s",
		formatMillis(time.Since(at)), s.traffic.location(&s.traffic.control.client))
	return s.pause(ctx, degradedDelay)
}

func (s *scenario) restartKilledNode(ctx context.Context) error {
	n := s.killed
	missed, target := s.missedEntries(ctx)
	if err := n.Start(); err != nil {
		return err
	}
	at := time.Now()
	s.addEvent(infoEvent, "%s restarted", n.Name)
	s.setPhase("%s is catching up", n.Name)
	err := s.cluster.await(ctx, "the restart of "+n.Name, func() bool {
		m, err := n.Metrics(ctx)
		return err == nil && m[metricApplied] >= target && n.ready.Load()
	})
	if err != nil {
		return err
	}
	s.addEvent(goodEvent, "%s caught up on %s entries and was ready after %s",
		n.Name, units.Thousands(missed), formatMillis(time.Since(at)))
	s.setPhase("%d nodes are serving again", len(s.cluster.nodes))
	return s.pause(ctx, recoveredDelay)
}

// missedEntries returns the number of Raft entries that the killed node is behind, and the leader's applied
// index. Both are 0 if no leader responds.
func (s *scenario) missedEntries(ctx context.Context) (entries int, leaderIndex float64) {
	leader := s.cluster.findLeader(ctx, s.killed)
	if leader == nil {
		return 0, 0
	}
	m, err := leader.Metrics(ctx)
	if err != nil {
		return 0, 0
	}
	return max(0, int(m[metricApplied])-int(s.monitor.lastApplied(s.killed.Name))), m[metricApplied]
}

// reconnectLaptop reconnects the offline subscriber and reports whether it received its queued messages.
func (s *scenario) reconnectLaptop(ctx context.Context) error {
	t := s.traffic
	before, at := t.laptop.tracker.totals(time.Now()), time.Now()
	t.connectLaptop()
	if err := s.awaitConnected(ctx, "the reconnection of the laptop", &t.laptop.client); err != nil {
		return err
	}
	s.awaitDelivery(ctx, at, t.laptop)
	after := t.laptop.tracker.totals(time.Now())
	state := t.laptop.state()
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case after.lost > 0 || state.sessionsLost > 0:
		s.addEvent(badEvent, "the laptop is back %s and is missing %s of %s queued messages", t.location(&t.laptop.client), units.Thousands(after.lost), units.Thousands(before.pending))
	default:
		s.addEvent(goodEvent, "the laptop is back %s with its session and %s queued messages",
			t.location(&t.laptop.client), units.Thousands(before.pending))
	}
	return nil
}

// checkRetained verifies that no node serves a retained message older than the last acknowledged one.
func (s *scenario) checkRetained(ctx context.Context) error {
	var names []string
	for _, n := range s.cluster.nodes {
		want := s.traffic.state.acked.Load()
		limited, cancel := context.WithTimeout(ctx, responseTimeout)
		got, err := s.traffic.readRetained(limited, n)
		cancel()
		if err != nil {
			return fmt.Errorf("cannot read the retained message: %w", err)
		}
		if got < want {
			s.addEvent(badEvent, "the retained message on %s is number %d, older than the acknowledged %d", n.Name, got, want)
			return fmt.Errorf("%w: a retained message reverted to an older value", errLost)
		}
		names = append(names, n.Name)
	}
	s.addEvent(goodEvent, "the retained message is up to date on %s", strings.Join(names, ", "))
	return nil
}

// awaitDelivery waits up to deliveryTimeout for the subscribers to receive all messages that were
// acknowledged before the given time, and marks the rest as lost.
func (s *scenario) awaitDelivery(ctx context.Context, before time.Time, subscribers ...*subscriber) {
	limit := time.Now().Add(deliveryTimeout)
	for _, sub := range subscribers {
		for sub.tracker.pendingBefore(before) > 0 && time.Now().Before(limit) {
			if s.pause(ctx, pollInterval) != nil {
				return
			}
		}
		sub.tracker.markLost(before)
	}
}

// checkForLoss waits for in-flight messages and reports the result. With --once, it stops the publishers first.
func (s *scenario) checkForLoss(ctx context.Context) error {
	t := s.traffic
	if s.once {
		s.setPhase("waiting for in-flight messages")
		limited, cancel := context.WithTimeout(ctx, stepTimeout)
		finished := t.stopPublishers(limited)
		cancel()
		if !finished {
			return s.withConnectError(errors.New("some publishers received no acknowledgement for their last message"))
		}
	}
	s.awaitDelivery(ctx, time.Now(), t.control, t.laptop)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := t.checkGuarantees(); err != nil {
		s.addEvent(badEvent, "%v", err)
		return err
	}
	sum := t.control.tracker.totals(time.Now())
	s.addEvent(goodEvent, "nothing was lost: %s acknowledged and delivered in order, %d duplicates",
		units.Thousands(sum.acked), sum.duplicates)
	return nil
}
