//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// wantConflicts checks that move finish refuses because of exactly these topics.
func wantConflicts(t *testing.T, n *harness.Node, want ...string) {
	t.Helper()
	_, err := n.TryCLI("", "move", "finish", "--quiet", "0s")
	harness.Says(t, fmt.Sprint(err), append([]string{fmt.Sprint(len(want), " retained messages differ"), "--force"}, want...)...)
}

// wantNext checks that a subscriber gets nothing before a message that is published now.
func wantNext(t *testing.T, from, to *harness.Client, topic string) {
	t.Helper()
	from.Pub(topic, 1, false, "marker")
	if got := to.Messages(1, harness.Patience)[0]; string(got.Payload) != "marker" {
		t.Errorf("unexpected %v", got)
	}
}

func TestMoveFinishAfterOverflow(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t, 1, "max_queued_messages 10\n")
	n, there := s.Nodes[0], plainly(s.old.address, "control").Must(t, harness.Clean("there"))
	for _, topic := range []string{"cmd/valve", "k/job", "k/late"} {
		there.Pub(topic, 1, true, "old")
	}
	s.start()
	here := plainly(n.Plain, "control").Must(t, harness.Clean("here"))
	here.Pub("k/setpoint", 1, true, "10")
	here.Pub("cmd/pump", 1, true, "on")
	here.Pub("k/job", 1, true, "")
	s.AwaitDrained("move")

	n.CLI("connector", "pause", "move")
	for range 50 {
		there.Pub("flood", 1, false, ".")
	}
	dropped := map[string]string{"k/setpoint": "20", "k/job": "next", "cmd/valve": "", "cmd/pump": ""}
	for topic, payload := range dropped {
		there.Pub(topic, 1, true, payload)
	}
	there.Pub("k/late", 1, true, "older")
	here.Pub("k/late", 1, true, "newer")
	n.CLI("connector", "resume", "move")
	s.AwaitDrained("move")
	wantConflicts(t, n, "k/setpoint", "k/job", "cmd/valve", "cmd/pump")
	harness.Says(t, n.CLI("move", "status"), "4 differ")

	for topic, payload := range dropped {
		there.Pub(topic, 1, true, payload)
	}
	n.CLI("move", "finish", "--quiet", "0s")
	here.Sub(rawmqtt.Sub("cmd/#", 1), rawmqtt.Sub("k/#", 1))
	var got []string
	for _, p := range here.Messages(3, harness.Patience) {
		got = append(got, p.Topic+"="+string(p.Payload))
	}
	if slices.Sort(got); !slices.Equal(got, []string{"k/job=next", "k/late=newer", "k/setpoint=20"}) {
		t.Errorf("the cluster retains %v", got)
	}
}

func TestMoveDeletionBetweenMigrations(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t, 1, "")
	n, there := s.Nodes[0], plainly(s.old.address, "control").Must(t, harness.Clean("there"))
	there.Pub("cmd/valve", 1, true, "open")
	s.start()
	here := plainly(n.Plain, "control").Must(t, harness.Clean("here"))
	n.CLI("move", "finish", "--quiet", "0s")
	there.Pub("cmd/valve", 1, true, "")
	here.Pub("cmd/own", 1, true, "set here")
	s.start()
	wantConflicts(t, n, "cmd/valve")
}

func TestMoveStartAfterOutage(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t, 1, "")
	s.start()
	s.old.stop()
	var state struct {
		NextTry time.Time `json:"next_try"`
	}
	harness.Await(t, harness.Patience, func() bool {
		s.Ask(&state, "connector", "show", "move")
		return time.Until(state.NextTry) > 2*time.Second
	}, func() string { return "the bridge does not delay its next try" })
	s.old.start()
	s.start()
}

func TestMoveRestoredIsPaused(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t, 1, "", "late")
	n, v := s.Nodes[0], harness.NewVault(t)
	s.start()
	here := plainly(n.Plain, "control").Must(t, harness.Clean("here"))
	here.Pub("cmd/valve", 1, true, "open")
	s.AwaitDrained("move")
	path, _ := v.Take(n, "during.mqb", "--ca-key")
	here.Pub("cmd/valve", 1, true, "")
	s.AwaitDrained("move")
	n.CLI("move", "finish", "--quiet", "0s")
	n.Kill()
	there := plainly(s.old.address, "control").Must(t, harness.Clean("there"))
	there.Sub(rawmqtt.Sub("cmd/#", 1))

	s.Cluster = v.Restore(path, harness.CheapHashes...)
	n = s.Nodes[0]
	s.AwaitConnector("move", func(c harness.ConnectorState) bool { return c.State == "paused" })
	plainly(n.Plain, "late").Hears(t, 0x86)
	s.start()
	wantNext(t, plainly(n.Plain, "late").Must(t, harness.Clean("here")), there, "cmd/marker")
	s.AwaitDrained("move")
	wantConflicts(t, n, "cmd/valve")
}

func TestMoveAgainLeavesOldQueue(t *testing.T) {
	t.Parallel()
	s := newMoveSite(t, 1, "", "served", "late")
	n, there := s.Nodes[0], plainly(s.old.address, "control").Must(t, harness.Clean("there"))
	subscribe := func(address, name, filter string) {
		c := plainly(address, name).Must(t, harness.Persistent(name, 3600))
		c.Sub(rawmqtt.Sub(filter, 1))
		s.Must(c.Disconnect(0))
	}
	subscribe(s.old.address, "served", "cmd/#")
	subscribe(s.old.address, "late", "#")
	s.AddUser("served", "pw-served")
	s.start()
	here := plainly(n.Plain, "control").Must(t, harness.Clean("here"))
	there.Pub("cmd/go", 1, false, "queued")
	n.CLI("move", "finish", "--quiet", "0s")
	subscribe(n.Plain, "served", "cmd/#")

	s.start()
	wantNext(t, here, plainly(n.Plain, "served").Must(t, harness.Persistent("served", 3600)), "cmd/stop")
	if got := plainly(n.Plain, "late").Must(t, harness.Persistent("late", 3600)).Messages(1, harness.Patience)[0]; string(got.Payload) != "queued" {
		t.Errorf("a device that is new to the cluster got %v", got)
	}
}
