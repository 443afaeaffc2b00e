//go:build linux

package e2e

import (
	"crypto/tls"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/test/rawmqtt"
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
	for i := range messages {
		topic, payload := fmt.Sprint(name, "/", i), fmt.Sprint(i, strings.Repeat("x", i*i*10))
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
	if diff := cmp.Diff(d.retained, retained(t, n, d.name+"/#")); diff != "" {
		t.Errorf("retained messages of %s on %s: %.2000s", d.name, n.ID, diff)
	}
	device.Pub(d.name+"/new", 1, false, "the subscription works")
	device.Disconnect(0)
	if diff := cmp.Diff(append(d.queue, "the subscription works"), queued(t, n, d.name, len(d.queue)+1)); diff != "" {
		t.Errorf("queue of %s on %s: %.2000s", d.name, n.ID, diff)
	}
}

func releasedCluster(t *testing.T, program, snapshotEvery string) *Cluster {
	t.Helper()
	return NewCluster(t, Options{Program: program, Flags: []string{
		"--raft.snapshot-interval", "100ms", "--raft.snapshot-threshold", snapshotEvery, "--raft.trailing-logs", "10",
	}})
}

const snapshotIndexMetric = "mqcluster_consensus_snapshot_index"

func (c *Cluster) committedIndex() float64 {
	c.t.Helper()
	s, err := c.Leader().Status()
	if err != nil {
		c.t.Fatal(err)
	}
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

// TestReleasedData has each released program write three data directories and a backup.
// This program opens them whole.
func TestReleasedData(t *testing.T) {
	programs := map[string]string{firstRelease: buildOf(t, firstRelease), lastRelease: buildOf(t, lastRelease)}
	t.Parallel()
	for commit, old := range programs {
		t.Run(commit[:7], func(t *testing.T) {
			t.Parallel()
			testReleasedData(t, old)
		})
	}
}

func testReleasedData(t *testing.T, old string) {
	c, v := releasedCluster(t, old, "500"), newVault(t)
	c.Nodes[0].CLI("setting", "set", "queue.max_messages", "4321")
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

	for _, n := range c.Nodes {
		n.Program = ""
		n.Start()
	}
	c.WaitWhole()
	killed.CLI("verify")
	restored := v.restore(path).Nodes[0]
	for _, n := range []*Node{killed, restored} {
		early.check(n)
		late.check(n)
		says(t, n.CLI("setting", "get", "queue.max_messages"), "4321")
	}

	// An upgraded cluster keeps the CA key out of its backups until the operator decides.
	says(t, restored.CLI("setting", "get", "backup.ca_key"), "on")
	says(t, fmt.Sprint(killed.doctor()), "mqcluster setting set backup.ca_key on")
	killed.CLI("setting", "set", "backup.ca_key", "on")
	if all := killed.doctor(); found(all, "warning", "backup", "") {
		t.Errorf("after following the advice: %+v", all)
	}
}

// TestSnapshotsBetweenVersions has a released leader send a snapshot to this program, and
// this program send one to a released follower.
func TestSnapshotsBetweenVersions(t *testing.T) {
	old := buildOf(t, lastRelease)
	t.Parallel()
	c := releasedCluster(t, old, "64")
	catchUp := func(n *Node, name string) {
		t.Helper()
		// Until the stopped node's lease expires, a change reports that it is not applied there.
		await(t, patience, func() bool {
			_, err := c.Leader().TryCLI("", "setting", "set", "queue.max_messages", "4321")
			return err == nil
		}, func() string { return "changes still wait for " + n.ID })
		d := writeDataset(c.Leader(), name, 60)
		c.snapshotEverything()
		logged := len(n.Log())
		n.Restart()
		c.WaitWhole()
		says(t, n.Log()[logged:], "Installed remote snapshot")
		n.Kill() // what it received must also open from its disk
		n.Restart()
		c.WaitWhole()
		n.CLI("verify")
		d.check(n)
	}
	first, second, last := c.Nodes[2], c.Nodes[1], c.Nodes[0]
	first.Stop()
	first.Program = ""
	catchUp(first, "old-to-new")

	second.Stop()
	second.Program = ""
	second.Restart()
	c.WaitWhole()
	last.Stop()
	catchUp(last, "new-to-old")
	says(t, last.CLI("status"), "run 2 versions")
}
