package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/localcluster"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/process"
	"github.com/mqcluster/mqcluster/loadgen"
	"github.com/mqcluster/mqcluster/loadgen/bench"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/virtualclock"
)

// The targets of the case failover.
const youngFleet, agedFleet = "young-fleet", "aged-fleet"

const hashedPasswords = `mqcluster_node_password_checks_total{how="hashed"}`

// cheapHashes shorten the fleet's setup. The failover counts its hashes, so none goes unnoticed.
var cheapHashes = []string{"--auth.argon2-memory", "1MiB", "--auth.argon2-time", "1"}

var deviceBackoff = backoff.Policy{First: 100 * time.Millisecond, Max: time.Second, Jitter: true}

func clockFile(c *localcluster.Cluster) string { return filepath.Join(c.Dir, "clock") }

// useVirtualClock makes the cluster run a build of the working tree whose clock can be advanced.
func (s *starter) useVirtualClock(ctx context.Context, c *localcluster.Cluster) (err error) {
	if s.shifted == "" {
		fmt.Fprintln(os.Stderr, "building mqcluster with a virtual clock")
		overlay, err := virtualclock.Overlay(s.dir)
		if err != nil {
			return err
		}
		program := filepath.Join(s.dir, "mqcluster")
		if _, err := process.Output(ctx, nil, "", "go", "build", "-ldflags", "-s -w", "-overlay", overlay, "-o", program, "github.com/mqcluster/mqcluster/cmd/mqcluster"); err != nil {
			return fmt.Errorf("build mqcluster with a virtual clock: %w", err)
		}
		s.shifted = program
	}
	c.Program = s.shifted
	c.Env, err = virtualclock.Create(clockFile(c), 0)
	return err
}

// letAge lets s.age pass for the cluster.
func (s *starter) letAge(ctx context.Context, c *localcluster.Cluster) error {
	if s.realAge {
		return pause(ctx, s.age)
	}
	before, err := logTime(ctx, c.Nodes[0])
	if err != nil {
		return err
	}
	// The jump expires every Raft timeout, which may cause an election.
	if err := errors.Join(virtualclock.Advance(clockFile(c), s.age), pause(ctx, 2*time.Second), awaitWhole(ctx, c)); err != nil {
		return err
	}
	return poll.Await(ctx, readyIn, "the cluster clock follows the virtual clock", func() (bool, error) {
		_, _ = c.Nodes[0].RunCommand(ctx, "", "clock", "step") // refused during an election, and when it is done
		now, err := logTime(ctx, c.Nodes[0])
		return err == nil && now.Sub(before) > s.age-time.Second, nil
	})
}

func logTime(ctx context.Context, n *localcluster.Node) (time.Time, error) {
	var clock struct{ Log time.Time }
	out, err := n.RunCommand(ctx, "", "clock", "show", "-o", "json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &clock)
	}
	return clock.Log, err
}

// device has a password, a TLS session and a persistent MQTT session of its own.
type device struct {
	name   string
	tls    *tls.Config
	node   int
	client *rawmqtt.Client

	resumed, present bool // the TLS and the MQTT session, at the last connection
}

// connect tries until the node accepts the device. There is no keep-alive, because nothing can be
// sent while a virtual clock jumps.
func (d *device) connect(ctx context.Context, address string) (err error) {
	for attempt := 0; ; attempt++ {
		if err = d.connectOnce(ctx, address); err == nil {
			return nil
		}
		if !deviceBackoff.Wait(ctx, attempt) {
			return fmt.Errorf("%s could not connect: %w", d.name, err)
		}
	}
}

func (d *device) connectOnce(ctx context.Context, address string) error {
	d.close()
	c, err := rawmqtt.Dial(ctx, address, d.tls, 4)
	if err != nil {
		return err
	}
	d.client, c.AutoAck = c, true
	password := "password-" + d.name
	ack, err := c.Connect(rawmqtt.Connect{ClientID: d.name, Username: &d.name, Password: &password})
	if err != nil {
		return err
	}
	if ack.Reason != 0 {
		return fmt.Errorf("refused with code %d", ack.Reason)
	}
	d.resumed, d.present = c.Conn.(*tls.Conn).ConnectionState().DidResume, ack.SessionPresent
	return nil
}

func (d *device) close() {
	if d.client != nil {
		d.client.Close()
	}
}

type fleet []*device

// each calls f for up to parallel devices at a time, and returns the number of failures and one of them.
func (all fleet) each(parallel int, f func(i int, d *device) error) (failed int, example error) {
	errs, slots := make([]error, len(all)), make(chan struct{}, parallel)
	var wg sync.WaitGroup
	for i, d := range all {
		slots <- struct{}{}
		wg.Go(func() { errs[i] = f(i, d); <-slots })
	}
	wg.Wait()
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 {
		return len(errs), fmt.Errorf("%d of %d devices failed, for example: %w", len(errs), len(all), errs[0])
	}
	return 0, nil
}

func (all fleet) count(is func(*device) bool) (n float64) {
	for _, d := range all {
		if is(d) {
			n++
		}
	}
	return n
}

const fleetTopic = "fleet"

// enrol creates the users, and connects the devices to all nodes in turn.
func (all fleet) enrol(ctx context.Context, c *localcluster.Cluster, t bench.Target) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	var users strings.Builder
	for i := range all {
		d := &device{name: fmt.Sprint("device", i), tls: t.TLS.Clone(), node: i % len(c.Nodes)}
		d.tls.ClientSessionCache, d.tls.CurvePreferences = tls.NewLRUClientSessionCache(1), []tls.CurveID{tls.X25519}
		all[i] = d
		fmt.Fprintf(&users, "%s:password-%[1]s\n", d.name)
	}
	if _, err := c.Nodes[0].RunCommand(ctx, users.String(), "user", "import", "-"); err != nil {
		return err
	}
	if _, err := all.each(32, func(_ int, d *device) error {
		if err := d.connect(ctx, t.TLSAddrs[d.node]); err != nil {
			return err
		}
		_, err := d.client.Subscribe(1, rawmqtt.Sub(fleetTopic, 1))
		return err
	}); err != nil {
		return err
	}
	// If first logins are not counted, a count of 0 after the failover means nothing.
	hashed, err := sumOf(ctx, c.Nodes, hashedPasswords)
	if err == nil && int(hashed) < len(all) {
		err = fmt.Errorf("only %.0f passwords were hashed for %d first logins", hashed, len(all))
	}
	return err
}

// failoverCase kills the leader of a cluster with a fleet, and measures how its devices move to
// the other nodes.
func (s *starter) failoverCase() bench.Case {
	return bench.Case{Name: "failover", Fresh: true, Run: func(ctx context.Context, t bench.Target, _ loadgen.Config) (loadgen.Report, error) {
		if t.Name != youngFleet && t.Name != agedFleet {
			return loadgen.Report{}, fmt.Errorf("this case needs the target %s or %s", youngFleet, agedFleet)
		}
		c, all := s.clusters[t.Name], make(fleet, cmp.Or(s.devices, 3000))
		defer c.Kill() // a graceful stop is slow without a quorum
		defer all.each(1, func(_ int, d *device) error { d.close(); return nil })
		if err := all.enrol(ctx, c, t); err != nil {
			return loadgen.Report{}, err
		}
		var age time.Duration
		if t.Name == agedFleet {
			if err := s.letAge(ctx, c); err != nil {
				return loadgen.Report{}, err
			}
			age = s.age
		}
		s.settle()
		report, err := s.failOver(ctx, t, all)
		report.AddFigure("age", "minutes", age.Minutes())
		return report, err
	}}
}

func (s *starter) failOver(ctx context.Context, t bench.Target, all fleet) (report loadgen.Report, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	leader, others, err := s.leaderOf(ctx, t.Name)
	if err != nil {
		return report, err
	}
	before, err := sumOf(ctx, others, hashedPasswords)
	if err != nil {
		return report, err
	}
	victim := slices.Index(s.clusters[t.Name].Nodes, leader)
	survivors := slices.Delete(slices.Clone(t.TLSAddrs), victim, victim+1)
	moved := slices.DeleteFunc(slices.Clone(all), func(d *device) bool { return d.node != victim })
	killed := time.Now()
	leader.Kill()
	if _, err := moved.each(len(moved), func(i int, d *device) error { return d.connect(ctx, survivors[i%len(survivors)]) }); err != nil {
		return report, err
	}
	took := time.Since(killed)
	after, err := sumOf(ctx, others, hashedPasswords)
	if err != nil {
		return report, err
	}
	report.AddFigure("devices", "", float64(len(all)))
	report.AddFigure("moved", "devices", float64(len(moved)))
	report.AddFigure("all reconnected", "s", took.Seconds())
	report.AddFigure("hashed", "passwords", after-before)
	report.AddFigure("resumed", "TLS sessions", moved.count(func(d *device) bool { return d.resumed }))
	report.AddFigure("present", "MQTT sessions", moved.count(func(d *device) bool { return d.present }))
	if _, err := moved[0].client.PublishAcked(rawmqtt.Publish{Topic: fleetTopic, QoS: 1, ID: 1}); err != nil {
		return report, err
	}
	lost, err := all.each(len(all), func(_ int, d *device) error {
		_, err := d.client.Await(rawmqtt.PUBLISH, 0)
		return err
	})
	report.Lost = int64(lost)
	return report, err
}
