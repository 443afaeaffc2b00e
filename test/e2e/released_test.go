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

func writeDataset(n *Node, name string, messages int) *dataset {
	n.t.Helper()
	c := n.cluster
	d := &dataset{name: name, device: c.ClientTLS.Clone(), retained: map[string]string{}}
	c.addUser(name, "pw-"+name)
	n.CLI("acl", "set", "user:"+name, "deny both closed/#")
	_, _, pair := c.certificate(name)
	d.device.Certificates = []tls.Certificate{pair}
	s := n.Connect(persistent(name, 3600))
	s.Sub(rawmqtt.Sub(name+"/#", 2))
	s.Disconnect(0)
	p := n.Connect(clean("writer"))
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
func (d *dataset) check(n *Node) {
	t := n.t
	t.Helper()
	device := login{n.TLS, d.device, d.name, "pw-" + d.name}.must(t, clean("device"))
	device.mayPublish(map[string]bool{"open": true, "closed/x": false})
	if diff := cmp.Diff(d.retained, awaitRetained(t, n, d.name+"/#", len(d.retained))); diff != "" {
		t.Errorf("retained messages of %s on %s: %.2000s", d.name, n.ID, diff)
	}
	device.Pub(d.name+"/new", 1, false, "the subscription works")
	device.Disconnect(0)
	if diff := cmp.Diff(append(d.queue, "the subscription works"), queued(t, n, d.name, len(d.queue)+1)); diff != "" {
		t.Errorf("queue of %s on %s: %.2000s", d.name, n.ID, diff)
	}
}

// checkHistory finds the messages in a history that recorded them. Call it before check, which publishes another.
func (d *dataset) checkHistory(n *Node) {
	t := n.t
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

func releasedCluster(t *testing.T, release, snapshotEvery string) *Cluster {
	t.Helper()
	return NewCluster(t, Options{Program: buildOf(t, release), Flags: append([]string{
		"--raft.snapshot-interval", "100ms", "--raft.snapshot-threshold", snapshotEvery, "--raft.trailing-logs", "10",
	}, cheap...)})
}

const snapshotIndexMetric = "mqcluster_consensus_snapshot_index"

func (c *Cluster) committedIndex() float64 {
	c.t.Helper()
	s, err := c.Leader().Status()
	setup.Must(c.t, err)
	return float64(s.CommitIndex)
}

// snapshotEverything writes until every running node has a snapshot of all earlier entries.
func (c *Cluster) snapshotEverything() {
	c.t.Helper()
	index, p := c.committedIndex(), c.Leader().Connect(clean("padding"))
	defer p.Disconnect(0)
	for _, n := range c.Running() {
		await(c.t, patience, func() bool {
			for range 5 {
				p.Pub("padding", 1, true, "x")
			}
			return n.Metric(snapshotIndexMetric) >= index
		}, func() string { return n.ID + " takes no snapshot" })
	}
}

// TestReleasedData has each released program write three data directories and a backup. One node is
// killed and two are stopped. This program opens them whole.
func TestReleasedData(t *testing.T) {
	t.Parallel()
	for _, release := range []string{firstRelease, secondRelease, thirdRelease, fourthRelease, fifthRelease} {
		t.Run(release[:7], func(t *testing.T) {
			t.Parallel()
			testReleasedData(t, release)
		})
	}
}

func testReleasedData(t *testing.T, release string) {
	// The third release added histories, Raft log segments and the setting backup.ca_key.
	sinceThird := release != firstRelease && release != secondRelease
	c, v := releasedCluster(t, release, "500"), newVault(t)
	c.Nodes[0].CLI("setting", "set", "queue.max_messages", "4321")
	if sinceThird {
		c.Nodes[0].CLI("history", "set", "plant", "in-snapshot/#", "in-log/#")
	}
	early := writeDataset(c.Nodes[0], "in-snapshot", 60)
	c.snapshotEverything()
	index := c.committedIndex()
	late := writeDataset(c.Nodes[1], "in-log", 20)
	killed := c.Leader()
	path, _ := v.take(killed, "old.mqb", "--ca-key")
	says(t, killed.CLI("status"), previous)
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
	restored := v.restore(path).Nodes[0]
	overlap := "single"
	if release == fourthRelease || release == fifthRelease {
		overlap = "separate" // A cluster keeps the default of the release that created it.
	}
	for _, n := range []*Node{killed, restored} {
		if sinceThird {
			early.checkHistory(n)
			late.checkHistory(n)
		}
		early.check(n)
		late.check(n)
		says(t, n.CLI("setting", "get", "queue.max_messages"), "4321")
		says(t, n.CLI("setting", "get", "subscriptions.overlap"), overlap)
	}

	says(t, restored.CLI("setting", "get", "backup.ca_key"), "on")
	if sinceThird {
		says(t, killed.CLI("setting", "get", "backup.ca_key"), "on")
		return
	}
	// A cluster that is older than the setting keeps the CA key out of its backups until the operator decides.
	says(t, fmt.Sprint(killed.doctor()), "mqcluster setting set backup.ca_key on")
	killed.CLI("setting", "set", "backup.ca_key", "on")
	if all := killed.doctor(); strings.Contains(fmt.Sprint(all), "backup.ca_key") {
		t.Errorf("after following the advice: %+v", all)
	}
}

// requireLogSegments fails unless every node has written large entries of its Raft log to a segment file.
func requireLogSegments(c *Cluster) {
	c.t.Helper()
	for _, n := range c.Nodes {
		if files, err := filepath.Glob(n.path("raft", "segment-*")); err != nil || len(files) == 0 {
			c.t.Fatalf("%s has no segment file in its Raft log: %v", n.ID, err)
		}
	}
}

// upgradeStoppedNodes starts every node with this program. Each must use its own files: a node that
// discarded them and copied the state from its peers would pass all other checks.
func upgradeStoppedNodes(c *Cluster) {
	c.t.Helper()
	logged := map[*Node]int{}
	for _, n := range c.Nodes {
		logged[n] = len(n.Log())
		n.Program = ""
		n.Start()
	}
	c.WaitWhole()
	for _, n := range c.Nodes {
		if _, err := os.Stat(n.path("quarantine")); err == nil {
			c.t.Errorf("%s was rebuilt:\n%s", n.ID, n.tail(40))
		}
		if log := n.Log()[logged[n]:]; strings.Contains(log, "Installed remote snapshot") {
			c.t.Errorf("%s needed a snapshot from another node:\n%s", n.ID, log)
		}
	}
}
