//go:build linux

package e2e

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// defaultQueue restores the limit that startMosquitto raises.
const defaultQueue = "max_queued_messages 1000\n"

// retainMany publishes n retained messages below cfg/ at QoS 1.
func retainMany(c *harness.Client, n int) {
	c.T.Helper()
	for i := range n {
		c.Pub(fmt.Sprint("cfg/", i), 1, true, "v")
	}
}

// wantRetained checks that a node has the messages of retainMany, with their QoS.
func wantRetained(t *testing.T, c *harness.Client, n int) {
	t.Helper()
	c.Sub(rawmqtt.Sub("cfg/#", 1))
	seen := map[string]bool{}
	for _, p := range c.Messages(n, 2*harness.Patience) {
		if seen[p.Topic] || !p.Retain || p.QoS != 1 {
			t.Fatalf("unexpected %v", p)
		}
		seen[p.Topic] = true
	}
}

type retainedReport struct {
	Retained struct{ Copied, Kept, Missing int }
}

func (s *moveSite) wantCheck(copied, kept, missing int) {
	s.T.Helper()
	var r retainedReport
	if s.Ask(&r, "move", "status"); r.Retained.Copied != copied || r.Retained.Kept != kept || r.Retained.Missing != missing {
		s.T.Fatalf("move status says %+v, want %d copied, %d kept and %d missing", r.Retained, copied, kept, missing)
	}
}

func TestMoveCopiesAllRetained(t *testing.T) {
	t.Parallel()
	const values = 5000
	s := newMoveSite(t, 1, defaultQueue)
	n, there := s.Nodes[0], plainly(s.old.address, "control").Must(t, harness.Clean("fills"))
	retainMany(there, values)
	unfit := strings.Repeat("a/", 150) + "a" // Mosquitto allows 200 levels, and the cluster 128.
	there.Pub(unfit, 1, true, "v")
	s.start()
	s.wantCheck(values, 0, 1)
	harness.Says(t, n.CLI("move", "status"), "1 are missing: a/a/")
	wantRetained(t, plainly(n.Plain, "control").Must(t, harness.Clean("reads")), values)

	// Without the refused messages, only the check of the retained ones can object.
	n.CLI("connector", "refused", "move", "--clear")
	n.CLI("connector", "pause", "move")
	n.CLI("connector", "resume", "move")
	s.AwaitConnector("move", func(c harness.ConnectorState) bool { return c.State == "running" })
	_, err := n.TryCLI("", "move", "finish", "--quiet", "0s")
	harness.Says(t, fmt.Sprint(err), "1 retained messages of the old broker are missing", "--force")

	s.old.stop()
	harness.Says(t, n.CLI("move", "finish", "--force"), "Check this before you shut down the old broker")
}

// TestMoveOverSlowLink: Mosquitto drops part of the list too, once the socket and its queue are full.
func TestMoveOverSlowLink(t *testing.T) {
	t.Parallel()
	const values = 1500
	s := newMoveSite(t, 1, "max_queued_messages 10\npersistence true\npersistence_location "+t.TempDir()+"/\n")
	n, there := s.Nodes[0], plainly(s.old.address, "control").Must(t, harness.Clean("fills"))
	for i := range values {
		there.Pub(fmt.Sprint("cfg/", i), 1, true, strings.Repeat("v", 12<<10))
	}
	s.way.slow.Store(true)
	s.start()
	harness.Says(t, n.CLI("move", "status"), "More may be missing")
	_, err := n.TryCLI("", "move", "finish", "--quiet", "0s")
	harness.Says(t, fmt.Sprint(err), "max_queued_messages", "--force")

	conf := harness.FileContent(s.T, s.old.dir+"/m.conf")
	s.old.write(s.old.dir+"/m.conf", string(conf)+"max_queued_messages 2000\n")
	s.old.stop()
	s.old.start()
	s.way.slow.Store(false)
	s.start()
	s.wantCheck(values, 0, 0)
	n.CLI("move", "finish", "--quiet", "0s")
}

func TestMoveStartAgain(t *testing.T) {
	t.Parallel()
	for name, first := range map[string][]string{"after finish": nil, "after a forced finish": nil, "with more topics": {"--topic", "plant/#"}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newMoveSite(t, 1, "")
			n, there := s.Nodes[0], plainly(s.old.address, "control").Must(t, harness.Clean("there"))
			for _, topic := range []string{"valve/setpoint", "plant/job", "valve/state"} {
				there.Pub(topic, 1, true, "old")
			}
			s.start(first...)
			here := plainly(n.Plain, "control").Must(t, harness.Clean("here"))
			switch name {
			case "after finish":
				n.CLI("move", "finish", "--quiet", "0s")
			case "after a forced finish": // The bridge's session stays on the old broker.
				s.way.down.Store(true)
				n.CLI("move", "finish", "--force")
				s.way.down.Store(false)
			default:
				s.start("--topic", "other/#")
			}
			here.Pub("valve/setpoint", 1, true, "new")
			here.Pub("plant/job", 1, true, "")
			there.Pub("valve/command", 1, false, "open")
			there.Pub("valve/state", 1, true, "late")
			there.Pub("valve/late", 1, true, "late")
			here.Sub(rawmqtt.Sub("valve/command", 1), rawmqtt.Sub("plant/job", 1), rawmqtt.Sub("marker", 1))

			s.start()
			s.wantCheck(2, 2, 0)
			there.Pub("marker", 1, false, ".")
			if got := here.Messages(1, harness.Patience)[0]; got.Topic != "marker" {
				t.Errorf("the second start delivered %v", got)
			}
			here.Sub(rawmqtt.Sub("valve/+", 1))
			got := map[string]string{}
			for _, p := range here.Messages(3, harness.Patience) {
				got[p.Topic] = string(p.Payload)
			}
			if want := map[string]string{"valve/setpoint": "new", "valve/state": "late", "valve/late": "late"}; !maps.Equal(got, want) {
				t.Errorf("the cluster retains %v, want %v", got, want)
			}
		})
	}
}

func TestMoveFinishEndsSession(t *testing.T) {
	t.Parallel()
	b := newBridgePair(t, "")
	b.SetConnector("move", "mqtt: {address: 'tcp://%s', client_id: mover, topics: ['# both 2']}", b.far.address)
	b.AwaitDrained("move")
	b.Nodes[0].CLI("move", "finish", "--quiet", "0s")
	c, ack, err := dialAs(b.far.address, "", "", harness.Persistent("mover", 60))
	setup.Must(t, err)
	defer c.Close()
	if ack.SessionPresent {
		t.Error("the old broker still has the bridge's session")
	}
}

func TestConnectorBridgeCopiesAllRetained(t *testing.T) {
	t.Parallel()
	bridgeVersions(t, func(t *testing.T, version string) {
		const values = 1500
		b := newBridgePair(t, defaultQueue)
		retainMany(harness.ConnectPublisher(t, b.far.address), values)
		b.set(version + "topics: [cfg/# in 1]")
		if s := b.AwaitDrained("b"); s.Problem != "" {
			t.Error(s.Problem)
		}
		wantRetained(t, harness.ConnectPublisher(t, b.Nodes[0].Plain), values)
	})
}

// TestRetainedCannotBeListed: the old broker gives each connection of a user the same client ID.
func TestRetainedCannotBeListed(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t, 1, "use_username_as_clientid true\n")
	retainMany(plainly(s.old.address, "control").Must(t, harness.Clean("fills")), 30)
	s.SetConnector("b", "mqtt: {address: 'tcp://%s', user: control, password_file: '%s', window: 10, topics: [cfg/# in 1]}", s.old.address, s.File("control", "pw-control"))
	s.AwaitConnector("b", func(c harness.ConnectorState) bool {
		return c.State == "running" && strings.Contains(c.Problem, "does not allow the bridge a second connection")
	})

	s.start()
	s.AwaitDrained("move")
	_, err := s.Nodes[0].TryCLI("", "move", "finish", "--quiet", "0s")
	harness.Says(t, fmt.Sprint(err), "retained messages", "connection", "--force")
}
