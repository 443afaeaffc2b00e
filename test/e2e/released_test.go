//go:build linux

package e2e

import (
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// A dataset is some of everything that a cluster stores, under one name.
type dataset struct {
	name     string
	device   *tls.Config
	retained map[string]string
	queue    []string
}

func writeDataset(n *harness.Node, name string, messages int) *dataset {
	n.T.Helper()
	c := n.Cluster
	d := &dataset{name: name, device: c.ClientTLS.Clone(), retained: map[string]string{}}
	c.AddUser(name, "pw-"+name)
	n.CLI("acl", "set", "user:"+name, "deny both closed/#")
	_, _, pair := c.Certificate(name)
	d.device.Certificates = []tls.Certificate{pair}
	s := n.Connect(harness.Persistent(name, 3600))
	s.Sub(rawmqtt.Sub(name+"/#", 2))
	s.Disconnect(0)
	p := n.Connect(harness.Clean("writer"))
	defer p.Disconnect(0)
	// From the third release on, the Raft log keeps entries of 16 KiB and more in segment files.
	sizes := []int{16 << 10, 200 << 10}
	for i := range messages {
		sizes = append(sizes, i*i*10)
	}
	for i, size := range sizes {
		topic, payload := fmt.Sprint(name, "/", i), fmt.Sprint(i, strings.Repeat("x", size))
		p.Pub(topic, byte(1+i%2), true, payload)
		d.retained[topic], d.queue = payload, append(d.queue, payload)
	}
	return d
}

// check finds all of it on a node, and empties the queue.
func (d *dataset) check(n *harness.Node) {
	t := n.T
	t.Helper()
	device := harness.Login{Address: n.TLS, TLS: d.device, User: d.name, Pass: "pw-" + d.name}.Must(t, harness.Clean("device"))
	device.MayPublish(map[string]bool{"open": true, "closed/x": false})
	if diff := cmp.Diff(d.retained, harness.AwaitRetained(t, n, d.name+"/#", len(d.retained))); diff != "" {
		t.Errorf("retained messages of %s on %s: %.2000s", d.name, n.ID, diff)
	}
	device.Pub(d.name+"/new", 1, false, "the subscription works")
	device.Disconnect(0)
	if diff := cmp.Diff(append(d.queue, "the subscription works"), harness.QueuedPayloads(t, n, d.name, len(d.queue)+1)); diff != "" {
		t.Errorf("queue of %s on %s: %.2000s", d.name, n.ID, diff)
	}
}

// checkHistory finds the messages in a history that recorded them. Call it before check, which publishes another.
func (d *dataset) checkHistory(n *harness.Node) {
	t := n.T
	t.Helper()
	var got []string
	for line := range strings.Lines(n.CLI("history", "read", d.name+"/#", "--since", "2000-01-01", "-o", "json")) {
		var m struct {
			Payload []byte
			Gap     bool
		}
		setup.Must(t, json.Unmarshal([]byte(line), &m))
		if !m.Gap { // A restore marks the time of the backup as a gap.
			got = append(got, string(m.Payload))
		}
	}
	if diff := cmp.Diff(d.queue, got); diff != "" {
		t.Errorf("history of %s on %s: %.2000s", d.name, n.ID, diff)
	}
}

func releasedCluster(t *testing.T, release, snapshotEvery string) *harness.Cluster {
	t.Helper()
	return harness.NewCluster(t, harness.Options{Program: buildOf(t, release), Flags: append([]string{
		"--raft.snapshot-interval", "100ms", "--raft.snapshot-threshold", snapshotEvery, "--raft.trailing-logs", "10",
	}, harness.CheapHashes...)})
}

const snapshotIndexMetric = "mqcluster_consensus_snapshot_index"

// snapshotEverything writes until every running node has a snapshot of all earlier entries.
func snapshotEverything(c *harness.Cluster) {
	c.T.Helper()
	index, p := c.CommittedIndex(), c.Leader().Connect(harness.Clean("padding"))
	defer p.Disconnect(0)
	for _, n := range c.Running() {
		harness.Await(c.T, harness.Patience, func() bool {
			for range 50 { // Await pauses between its checks, and the threshold may be hundreds of entries away.
				p.Pub("padding", 1, true, "x")
			}
			return n.Metric(snapshotIndexMetric) >= index
		}, func() string { return n.ID + " takes no snapshot" })
	}
}

func TestReleasedData(t *testing.T) {
	t.Parallel()
	testReleasedData(t, lastRelease)
}

func TestOlderReleasesData(t *testing.T) { forOlderReleases(t, testReleasedData) }

// forOlderReleases runs a parallel subtest for each release before the last one.
func forOlderReleases(t *testing.T, test func(t *testing.T, release string)) {
	t.Parallel()
	for _, release := range []string{firstRelease, secondRelease, thirdRelease, fourthRelease, fifthRelease} {
		t.Run(release[:7], func(t *testing.T) {
			t.Parallel()
			test(t, release)
		})
	}
}

// testReleasedData has a released program write three data directories and a backup. One node is killed and two are
// stopped. This program opens them whole.
func testReleasedData(t *testing.T, release string) {
	// The third release added histories, Raft log segments and the setting backup.ca_key.
	sinceThird := release != firstRelease && release != secondRelease
	c, v := releasedCluster(t, release, "500"), harness.NewVault(t)
	c.Nodes[0].CLI("setting", "set", "queue.max_messages", "4321")
	if sinceThird {
		c.Nodes[0].CLI("history", "set", "plant", "in-snapshot/#", "in-log/#")
	}
	early := writeDataset(c.Nodes[0], "in-snapshot", 60)
	snapshotEverything(c)
	index := c.CommittedIndex()
	late := writeDataset(c.Nodes[1], "in-log", 20)
	killed := c.Leader()
	path, _ := v.Take(killed, "old.mqb", "--ca-key")
	harness.Says(t, killed.CLI("status"), previous)
	if got := killed.Metric(snapshotIndexMetric); got > index {
		t.Fatalf("the snapshot at %v covers entries after %v, which were to be in the log only", got, index)
	}
	killed.Kill()
	for _, n := range c.Running() {
		n.Stop()
	}
	if sinceThird {
		requireLogSegments(c)
	}

	upgradeStoppedNodes(c)
	killed.CLI("verify")
	restored := v.Restore(path).Nodes[0]
	overlap := "single"
	if sinceThird && release != thirdRelease {
		overlap = "separate" // A cluster keeps the default of the release that created it.
	}
	for _, n := range []*harness.Node{killed, restored} {
		if sinceThird {
			early.checkHistory(n)
			late.checkHistory(n)
		}
		early.check(n)
		late.check(n)
		harness.Says(t, n.CLI("setting", "get", "queue.max_messages"), "4321")
		harness.Says(t, n.CLI("setting", "get", "subscriptions.overlap"), overlap)
	}

	harness.Says(t, restored.CLI("setting", "get", "backup.ca_key"), "on")
	if sinceThird {
		harness.Says(t, killed.CLI("setting", "get", "backup.ca_key"), "on")
		return
	}
	// A cluster that is older than the setting keeps the CA key out of its backups until the operator decides.
	harness.Says(t, fmt.Sprint(killed.Doctor()), "mqcluster setting set backup.ca_key on")
	killed.CLI("setting", "set", "backup.ca_key", "on")
	if all := killed.Doctor(); strings.Contains(fmt.Sprint(all), "backup.ca_key") {
		t.Errorf("after following the advice: %+v", all)
	}
}

// requireLogSegments fails unless every node has written large entries of its Raft log to a segment file.
func requireLogSegments(c *harness.Cluster) {
	c.T.Helper()
	for _, n := range c.Nodes {
		if files, err := filepath.Glob(n.Path("raft", "segment-*")); err != nil || len(files) == 0 {
			c.T.Fatalf("%s has no segment file in its Raft log: %v", n.ID, err)
		}
	}
}

// upgradeStoppedNodes starts every node with this program. Each must use its own files: a node that
// discarded them and copied the state from its peers would pass all other checks.
func upgradeStoppedNodes(c *harness.Cluster) {
	c.T.Helper()
	logged := map[*harness.Node]int{}
	for _, n := range c.Nodes {
		logged[n] = len(n.Log())
		n.Program = ""
		n.Start()
	}
	c.WaitWhole()
	for _, n := range c.Nodes {
		if _, err := os.Stat(n.Path("quarantine")); err == nil {
			c.T.Errorf("%s was rebuilt:\n%s", n.ID, n.Tail(40))
		}
		if log := n.Log()[logged[n]:]; strings.Contains(log, "Installed remote snapshot") {
			c.T.Errorf("%s needed a snapshot from another node:\n%s", n.ID, log)
		}
	}
}
