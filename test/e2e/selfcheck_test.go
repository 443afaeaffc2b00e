//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

const keptMessages = 150

// keepMessages stores messages that are both retained and queued for an absent session.
func keepMessages(n *harness.Node) {
	s := n.Connect(harness.Persistent("absent", 3600))
	s.Sub(rawmqtt.Sub("kept/#", 1))
	s.Disconnect(0)
	p := n.Connect(harness.Clean("keeper"))
	for i := range keptMessages {
		p.Pub(fmt.Sprint("kept/", i), 1, true, fmt.Sprint("value ", i))
	}
	p.Disconnect(0)
}

func wantKeptMessages(t *testing.T, n *harness.Node) {
	t.Helper()
	s := n.Connect(harness.Clean("reader"))
	s.Sub(rawmqtt.Sub("kept/#", 1))
	values := harness.LastByTopic(s, keptMessages)
	for i, p := range n.Connect(harness.Persistent("absent", 3600)).Messages(keptMessages, harness.Patience) {
		if want := fmt.Sprint("value ", i); string(p.Payload) != want || values[p.Topic] != want {
			t.Errorf("%s: queued %q and retained %q, want %q", p.Topic, p.Payload, values[p.Topic], want)
		}
	}
}

// stopCaughtUp stops a node that has applied all that was acknowledged.
func stopCaughtUp(n *harness.Node) {
	n.Connect(harness.Clean("last")).Disconnect(0)
	n.Stop()
}

// A difference that is planted on one node of three is reported and repaired, under load and with
// no operator.
func TestDifferenceIsRepaired(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, record, interval, reason string }{
		{"entries", "Dentries", "24h", "the log entries that it applied"},
		{"state", "rkept", "3s", "its state at log index"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := harness.NewCluster(t, harness.Options{Rebuilds: true, Flags: []string{"--storage.verify-interval", tt.interval}})
			bad, good := c.Nodes[0], c.Nodes[1]
			keepMessages(good)
			stopCaughtUp(bad)
			run := c.Record(t)
			sub := run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(c.Nodes[2]), Name: "sub", Expiry: 3600,
				Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("load", 1)}})
			pub := run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(good), Name: "pub", Expiry: 3600, QoS: 1,
				Topics: []string{"load"}, Rate: 100, Window: 20, Size: 64})
			bad.FlipByte(t, tt.record)
			bad.Start()

			harness.AwaitAlarm(t, good, "Node "+bad.ID+" was rebuilt from its peers")
			harness.AwaitAlarm(t, good, tt.reason)
			c.WaitWhole()
			if err := pub.Stop(t.Context()); err != nil {
				t.Error(err)
			}
			run.Finish(sub)
			run.Judge(judge.Options{MinOwed: 100})
			if v, agrees := good.Verify(); !agrees {
				t.Errorf("after the rebuild: %+v", v)
			}
			for _, n := range c.Nodes {
				if _, err := os.Stat(n.Path("quarantine", "raft", "raft.db")); (err == nil) != (n == bad) {
					t.Errorf("the quarantine of %s: %v", n.ID, err)
				}
			}
			good.Stop() // the rebuilt node's vote is needed now
			wantKeptMessages(t, bad)
			if err := os.RemoveAll(bad.Path("quarantine")); err != nil || bad.Metric("mqcluster_node_rebuilt") != 0 {
				t.Errorf("the alarm outlasts the old files: %v", err)
			}
		})
	}
}

func TestNoQuorumOverwritesNothing(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{Nodes: 2, Flags: []string{"--storage.verify-interval", "2s"}})
	good, bad := c.Nodes[0], c.Nodes[1]
	keepMessages(good)
	stopCaughtUp(bad)
	bad.FlipByte(t, "rkept")
	bad.Restart()
	harness.AwaitAlarm(t, good, "replicas_differ")
	if v, _ := good.Verify(); len(v.Differences) != 1 {
		t.Errorf("each node should have kept its own record: %+v", v)
	}
	wantKeptMessages(t, good)
}

// damageFiles damages every file that matches the pattern.
func damageFiles(t *testing.T, pattern string, damage func(path string) error) {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("nothing matches %s: %v", pattern, err)
	}
	for _, path := range paths {
		setup.Must(t, damage(path))
	}
}

func overwriteBytes(path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	copy(data[10:], "damage")
	return os.WriteFile(path, data, 0o600)
}

// A damaged state is rebuilt from the node's own snapshot and log, or from its peers where the
// snapshot is damaged too.
func TestDamagedStateIsRebuilt(t *testing.T) {
	t.Parallel()
	const tables, snapshot = "state/state-*/*.sst", "raft/snapshots/*"
	for _, tt := range []struct {
		name     string
		nodes    int
		snapshot bool
		files    []string
		damage   func(string) error
		source   string
	}{
		{"wrong bytes", 1, false, []string{tables}, overwriteBytes, "its own snapshot"},
		{"short table", 1, false, []string{tables}, func(path string) error { return os.Truncate(path, 20) }, "its own snapshot"},
		{"missing table", 1, true, []string{tables}, os.Remove, "its own snapshot"},
		{"shared with the snapshot", 3, true, []string{tables, snapshot + "/files/*.sst"}, overwriteBytes, "its peers"},
		{"missing snapshot", 3, true, []string{tables, snapshot}, os.RemoveAll, "its peers"},
		{"snapshot metadata", 3, true, []string{tables, snapshot + "/*.json"}, overwriteBytes, "its peers"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			o := harness.Options{Nodes: tt.nodes, Rebuilds: true}
			if tt.snapshot {
				o.Flags = []string{"--raft.snapshot-threshold", "120", "--raft.snapshot-interval", "100ms", "--raft.trailing-logs", "10"}
			}
			c := harness.NewCluster(t, o)
			n := c.Nodes[tt.nodes-1]
			keepMessages(n)
			harness.Await(t, harness.Patience, func() bool {
				found, _ := filepath.Glob(n.Path("raft", "snapshots", "*[0-9]"))
				return !tt.snapshot || len(found) > 0
			}, func() string { return "no snapshot" })
			n.Stop()
			for _, pattern := range tt.files {
				damageFiles(t, n.Path(pattern), tt.damage)
			}
			n.Start()
			harness.AwaitAlarm(t, n, "Node "+n.ID+" was rebuilt from "+tt.source)
			c.WaitWhole()
			wantKeptMessages(t, n)
		})
	}
}
