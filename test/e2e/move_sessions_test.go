//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// moveSite is a cluster and the Mosquitto that its devices come from.
type moveSite struct {
	*harness.Cluster
	old *realMosquitto
	// way leads from the cluster to the old broker.
	way *wire
}

func newMoveSite(t *testing.T, nodes int, conf string, users ...string) *moveSite {
	t.Helper()
	harness.Need(t, "mosquitto_passwd")
	s := &moveSite{Cluster: harness.NewCluster(t, harness.Options{Nodes: nodes, Flags: harness.CheapHashes})}
	var lines strings.Builder
	for _, name := range append([]string{"bridge", "control"}, users...) {
		fmt.Fprintf(&lines, "%s:pw-%[1]s\n", name)
	}
	passwords := s.File("passwords", lines.String())
	_, err := harness.Shell(t, harness.Patience, "mosquitto_passwd", "-U", passwords)
	setup.Must(t, err)
	s.old = startMosquitto(t, "log_type error\nset_tcp_nodelay true\npassword_file "+passwords+"\n"+conf)
	s.way = newWire(t, s.old.address)
	return s
}

func (s *moveSite) startArgs(flags ...string) []string {
	return append([]string{"move", "start", "tcp://" + s.way.address, "--user", "bridge", "--password-file", s.File("pw", "pw-bridge")}, flags...)
}

func (s *moveSite) start(flags ...string) { s.Nodes[0].CLI(s.startArgs(flags...)...) }

// plainly is the login of a user at a listener without TLS.
func plainly(address, name string) harness.Login {
	return harness.Login{Address: address, TLS: nil, User: name, Pass: "pw-" + name}
}

// awaitTakeovers returns when no node is fetching a queue any more.
func (s *moveSite) awaitTakeovers() {
	s.T.Helper()
	var r struct{ Draining []string }
	harness.Await(s.T, 2*harness.Patience, func() bool {
		s.Ask(&r, "move", "status")
		return len(r.Draining) == 0
	}, func() string { return fmt.Sprintf("%d sessions are still being taken over", len(r.Draining)) })
}

// wantStatus reads the retained status of devices at both brokers, once all that was published has crossed.
func (s *moveSite) wantStatus(devices int, want string) {
	s.T.Helper()
	here, there := plainly(s.Nodes[0].Plain, "control").Must(s.T, harness.Clean("status-here")), plainly(s.old.address, "control").Must(s.T, harness.Clean("status-there"))
	for i, way := range [][2]*harness.Client{{there, here}, {here, there}} {
		topic := fmt.Sprint("marker/", i)
		way[1].Sub(rawmqtt.Sub(topic, 1))
		way[0].Pub(topic, 1, false, "")
		way[1].Messages(1, harness.Patience)
	}
	for _, c := range []*harness.Client{here, there} {
		c.Sub(rawmqtt.Sub("status/#", 0))
		for _, p := range c.Messages(devices, harness.Patience) {
			if string(p.Payload) != want {
				s.T.Errorf("%s is %q at %s", p.Topic, p.Payload, c.Conn.RemoteAddr())
			}
		}
	}
}

// appliance has a persistent session with its numbered commands, and a will for its status.
type appliance struct {
	name    string
	version byte
	conn    *harness.Client
	got     map[int]bool
}

func newAppliance(name string, version byte) *appliance {
	return &appliance{name: name, version: version, got: map[int]bool{}}
}

func (a *appliance) options() rawmqtt.Connect {
	o := harness.Persistent(a.name, 3600)
	o.Version, o.KeepAlive = a.version, 0
	o.Will = &rawmqtt.Will{Topic: "status/" + a.name, Payload: []byte("offline"), QoS: 1, Retain: true}
	return o
}

// connect does what a device does when it starts. It leaves an earlier connection open, as a power cut would.
func (a *appliance) connect(t *testing.T, address, status string) (err error) {
	t.Helper()
	if a.conn, err = plainly(address, a.name).Insist(t, a.options()); err != nil {
		return err
	}
	if a.conn.Timeout = harness.Patience; !a.conn.Present {
		_, err = a.conn.Subscribe(a.conn.Next(), rawmqtt.Sub("cmd/"+a.name, 1))
	}
	if err == nil {
		_, err = a.conn.PublishAcked(rawmqtt.Publish{Topic: "status/" + a.name, QoS: 1, ID: a.conn.Next(), Retain: true, Payload: []byte(status)})
	}
	return err
}

// read takes commands until none is waiting and done reports true.
func (a *appliance) read(limit time.Duration, done func() bool) error {
	for end := time.Now().Add(limit); time.Now().Before(end); {
		p, err := a.conn.Read(200 * time.Millisecond)
		switch {
		case errors.Is(err, rawmqtt.ErrTimeout):
			if done() {
				return nil
			}
		case err != nil:
			return fmt.Errorf("%s: %w", a.name, err)
		case p.Type == rawmqtt.PUBLISH:
			number, _ := strconv.Atoi(string(p.Payload)) // anything else leaves a gap
			a.got[number] = true
		}
	}
	return fmt.Errorf("%s has %d commands after %v: %v", a.name, len(a.got), limit, a.got)
}

// watchStatus fails the test if a device is reported offline after it has said "moved".
func (s *moveSite) watchStatus() {
	o := harness.Clean("watcher")
	o.KeepAlive = 0
	c, moved := harness.Login{Address: s.Nodes[0].Plain}.Must(s.T, o), map[string]bool{}
	c.Sub(rawmqtt.Sub("status/#", 1))
	var reads sync.WaitGroup
	reads.Go(func() {
		for p, err := c.Read(time.Hour); err == nil && s.T.Context().Err() == nil; p, err = c.Read(time.Hour) {
			if moved[p.Topic] && string(p.Payload) != "moved" {
				s.T.Errorf("%s is %q while the device is connected here", p.Topic, p.Payload)
			}
			moved[p.Topic] = moved[p.Topic] || string(p.Payload) == "moved"
		}
	})
	s.T.Cleanup(func() { _ = c.Close(); reads.Wait() })
}

// TestMoveSessions moves persistent subscribers with wills while commands are published on both sides.
func TestMoveSessions(t *testing.T) {
	t.Parallel()
	const limit = 10 * harness.Patience
	devices, names := make([]*appliance, harness.Sized(30, 500)), []string{}
	for i := range devices {
		devices[i] = newAppliance(fmt.Sprintf("dev%03d", i), byte(4+i%2))
		names = append(names, devices[i].name)
	}
	s := newMoveSite(t, 3, "", names...)
	for _, d := range devices {
		setup.Must(t, d.connect(t, s.old.address, "online"))
	}
	s.start()
	s.watchStatus()

	var rounds atomic.Int64 // in each, every device is sent a command
	var stopped atomic.Bool
	var all, moving sync.WaitGroup
	moving.Add(len(devices))
	for i, d := range devices {
		all.Go(func() {
			left := d.conn
			err := d.read(limit, func() bool { return rounds.Load() > int64(i%5) })
			if err == nil && i%3 == 0 {
				err = left.Disconnect(0)
			}
			for away := rounds.Load(); rounds.Load() < away+2 && t.Context().Err() == nil; {
				time.Sleep(50 * time.Millisecond) // commands queue up
			}
			if err == nil {
				err = d.connect(t, s.Nodes[i%3].Plain, "moved")
			}
			_ = left.Close() // the old broker notices only now, unless the takeover has told it
			if moving.Done(); err == nil {
				err = d.read(limit, func() bool { return stopped.Load() && len(d.got) == int(rounds.Load()) })
			}
			if err != nil {
				t.Error(err)
			}
		})
	}
	t.Cleanup(all.Wait)
	var over atomic.Bool
	all.Go(func() {
		defer stopped.Store(true)
		sides := []*harness.Client{plainly(s.old.address, "control").Must(t, harness.Clean("control-there")), plainly(s.Nodes[1].Plain, "control").Must(t, harness.Clean("control-here"))}
		for last := 3; last > 0 && t.Context().Err() == nil; rounds.Add(1) {
			began, round := time.Now(), int(rounds.Load())
			sides[round%2].PubMany(0, len(devices), func(i int) (string, string) { return "cmd/" + names[i], strconv.Itoa(round) })
			if time.Sleep(500*time.Millisecond - time.Since(began)); over.Load() {
				last-- // some rounds after the old sessions have ended
			}
		}
	})
	moving.Wait()
	s.awaitTakeovers()
	over.Store(true)
	all.Wait()
	s.wantStatus(len(devices), "moved")
	t.Logf("%d devices have all of %d commands", len(devices), int(rounds.Load())*len(devices))
	for _, d := range devices {
		if plainly(s.old.address, d.name).Must(t, harness.Persistent(d.name, 0)).Present {
			t.Errorf("%s still has a session at the old broker", d.name)
		}
	}
}

// queued returns a device that is off, with 20 commands waiting at the old broker.
func (s *moveSite) queued(flags ...string) *appliance {
	s.T.Helper()
	d := newAppliance("dev", 4)
	s.Must(errors.Join(d.connect(s.T, s.old.address, "online"), d.conn.Disconnect(0)))
	s.start(flags...)
	harness.Login{Address: s.Nodes[0].Plain}.Must(s.T, harness.Clean("")).PubMany(0, 20, func(i int) (string, string) { return "cmd/dev", strconv.Itoa(i) })
	s.AwaitDrained("move")
	return d
}

func (s *moveSite) wantQueue(d *appliance) {
	s.T.Helper()
	s.Must(d.read(2*harness.Patience, func() bool { return len(d.got) == 20 }))
}

func TestMoveQueueSurvives(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		conf string
		do   func(*moveSite, *appliance)
	}{
		"the password check, where the user name is the client ID": {"use_username_as_clientid true\n", func(s *moveSite, d *appliance) {
			plainly(s.Nodes[0].Plain, d.name).Hears(s.T, 0)
		}},
		"a login that is cut, and a crash": {"", func(s *moveSite, d *appliance) {
			s.Must(plainly(s.Nodes[0].Plain, d.name).Must(s.T, d.options()).Close())
			s.Nodes[0].Kill()
			s.Nodes[0].Restart()
		}},
		"a rule here that denies them at first": {"", func(s *moveSite, d *appliance) {
			s.Nodes[0].CLI("acl", "set", "user:dev", "deny subscribe cmd/#")
			s.Must(plainly(s.Nodes[0].Plain, d.name).Must(s.T, d.options()).Disconnect(0))
			_, err := s.Nodes[0].TryCLI("", "move", "finish", "--quiet", "0s")
			harness.Says(s.T, fmt.Sprint(err), "not been completely fetched", d.name)
			s.Nodes[0].CLI("acl", "set", "user:dev", "--clear")
		}},
		"an old broker that is unreachable at the login": {"", func(s *moveSite, d *appliance) {
			s.AddUser(d.name, "pw-"+d.name)
			s.way.down.Store(true)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newMoveSite(t, 1, c.conf, "dev")
			d := s.queued()
			c.do(s, d)
			s.Must(d.connect(t, s.Nodes[0].Plain, "moved"))
			s.way.down.Store(false)
			s.wantQueue(d)
		})
	}
}

// TestMoveLateWill leaves the old connection alone, as for a device with a certificate.
func TestMoveLateWill(t *testing.T) {
	t.Parallel()
	s, d := newMoveSite(t, 1, "", "dev"), newAppliance("dev", 4)
	s.start("--sessions=false")
	s.watchStatus()
	s.Must(d.connect(t, s.old.address, "online"))
	left, there := d.conn, plainly(s.old.address, "control").Must(t, harness.Clean("waits"))
	s.wantStatus(1, "online")
	s.Must(d.connect(t, s.Nodes[0].Plain, "moved"))
	there.Sub(rawmqtt.Sub("status/dev", 0))
	s.Must(left.Close())
	for string(there.Messages(1, harness.Patience)[0].Payload) != "offline" {
		continue
	}
	s.wantStatus(1, "moved")

	// The same words from somebody else, and not retained, are a message like any other.
	here := plainly(s.Nodes[0].Plain, "control").Must(t, harness.Clean("commanded"))
	o := harness.Clean("valve")
	o.Will = &rawmqtt.Will{Topic: "valve", Payload: []byte("close")}
	plainly(s.Nodes[0].Plain, "control").Must(t, o)
	here.Sub(rawmqtt.Sub("valve", 1))
	there.Pub("valve", 1, false, "close")
	there.Pub("valve", 1, true, "close")
	here.Messages(2, harness.Patience)
}

// TestMoveReleasesQoS2 has a device that got a message at the old broker and moves before the PUBREL.
func TestMoveReleasesQoS2(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t, 1, "", "dev")
	s.start()
	there := plainly(s.old.address, "dev").Must(t, harness.Persistent("dev", 3600))
	there.Sub(rawmqtt.Sub("cmd", 2))
	there.AutoAck = false
	plainly(s.old.address, "control").Must(t, harness.Clean("")).Pub("cmd", 2, false, "once")
	id := there.Messages(1, harness.Patience)[0].ID
	s.Must(there.Send(rawmqtt.AckPacket(5, rawmqtt.PUBREC, id, 0)))
	_, err := there.Await(rawmqtt.PUBREL, id) // which the device is taken to have missed
	s.Must(errors.Join(err, there.Close()))
	_, err = plainly(s.Nodes[0].Plain, "dev").Must(t, harness.Persistent("dev", 3600)).Await(rawmqtt.PUBREL, id)
	s.Must(err)
}

func TestMoveChecksBeforeItTrusts(t *testing.T) {
	t.Parallel()
	acl := t.TempDir() + "/acl"
	rules := func(bridge string) string {
		return "user plc\ntopic readwrite #\nuser bridge\ntopic " + bridge + " #\n"
	}
	(&realMosquitto{t: t}).write(acl, rules("write"))
	s := newMoveSite(t, 1, "acl_file "+acl+"\n", "plc")
	n := s.Nodes[0]
	allow := func(bridge string) {
		s.old.stop()
		s.old.write(acl, rules(bridge))
		s.old.start()
	}
	_, err := n.TryCLI("", s.startArgs()...)
	harness.Says(t, fmt.Sprint(err), "did not deliver it to the bridge")

	allow("readwrite")
	s.start()
	n.CLI("user", "add", "plc", "--no-password")
	n.As("plc").Hears(t, harness.BadLogin) // its namesake's password is not its own

	allow("write")
	harness.Await(t, harness.Patience, func() bool {
		_, err = n.TryCLI("", "move", "finish", "--quiet", "0s")
		return err == nil || strings.Contains(err.Error(), "did not deliver it to the bridge")
	}, func() string { return fmt.Sprint("move finish says: ", err) })
	harness.Says(t, fmt.Sprint(err), "--force")
}
