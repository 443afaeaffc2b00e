//go:build linux

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
)

// The names of the copies that a damageFixture keeps of each data directory.
const (
	copyBeforeRebuild = "before-rebuild"
	copyAfterRebuild  = "after-rebuild"
	copyAtStart       = "at-start" // Every cell starts from this one.
)

// A damageFixture is a cluster of three nodes that runs one cell of the matrix after the other. Its data
// directories are written once and restored for each cell. They cannot be shared between fixtures,
// because they contain the addresses of the nodes.
type damageFixture struct {
	*Cluster
	messages *ledger // is nil until the directories are written
}

// newDamageFixture only reserves addresses. The first cell that runs on the fixture writes the data.
func newDamageFixture(t *testing.T) *damageFixture {
	t.Helper()
	f := &damageFixture{Cluster: emptyCluster(t, Options{Rebuilds: true, RealDisk: true})}
	for range 3 {
		f.add()
	}
	return f
}

func (f *damageFixture) copyOf(n *Node, name string) string {
	return filepath.Join(f.dir, n.ID+"-"+name)
}

// earlierCopies returns the copies of a node's data directory, the newest first.
func (f *damageFixture) earlierCopies(n *Node) []string {
	return []string{f.copyOf(n, copyAtStart), f.copyOf(n, copyAfterRebuild), f.copyOf(n, copyBeforeRebuild)}
}

// start runs the cluster from the saved directories until t ends, and returns what it has acknowledged.
func (f *damageFixture) start(t *testing.T) *ledger {
	t.Helper()
	f.In(t)
	t.Cleanup(func() { f.finish(t) })
	if f.messages == nil {
		f.writeDirectories()
	}
	for _, n := range f.Nodes {
		copyDataDir(t, f.copyOf(n, copyAtStart), n.Dir)
		n.clearLog()
	}
	f.startAll()
	return f.messages.clone()
}

// finish kills the nodes, and checks and clears their logs, so that each cell reports only its own.
func (f *damageFixture) finish(t *testing.T) {
	f.local.Kill()
	for _, n := range f.Nodes {
		if err := n.CheckLog(); err != nil {
			t.Error(err)
		}
	}
	if t.Failed() && os.Getenv("E2E_KEEP") != "" {
		kept, err := os.MkdirTemp("", "e2e-")
		setup.Must(t, err)
		copyDataDir(t, f.dir, kept)
		t.Logf("kept: %s", kept)
	}
	for _, n := range f.Nodes {
		if t.Failed() {
			t.Logf("the last lines of node %s:\n%s", n.ID, n.tail(15))
		}
		n.clearLog()
	}
}

// clearLog empties the server log of a node that does not run.
func (n *Node) clearLog() {
	n.t.Helper()
	setup.Must(n.t, os.WriteFile(n.LogFile, nil, 0o600))
}

// awaitLeader is Cluster.Leader without the cost of starting the status command for every node.
func (f *damageFixture) awaitLeader() *Node {
	f.t.Helper()
	var leaders []*Node
	await(f.t, patience, func() bool {
		leaders = slices.DeleteFunc(f.Running(), func(n *Node) bool { return n.Metric("mqcluster_consensus_leader") == 0 })
		return len(leaders) == 1
	}, func() string { return fmt.Sprintf("%d nodes lead", len(leaders)) })
	return leaders[0]
}

func (f *damageFixture) startAll() {
	f.t.Helper()
	f.Cluster.startAll()
	for _, n := range f.Nodes {
		n.WaitReady(patience)
	}
}

// writeDirectories uses the cluster until every node has every kind of file, and an older version of it.
func (f *damageFixture) writeDirectories() {
	t := f.t
	t.Helper()
	for _, n := range f.Nodes {
		n.wipe() // An earlier cell may have failed halfway through this.
		flags := slices.Concat(quickFailover, frequentSnapshots, []string{"--storage.verify-interval", "1s"})
		setup.Must(t, f.local.InitOrJoin(t.Context(), n.Node, n.settings(flags)...))
		n.WaitReady(patience)
	}
	f.awaitAllVote()
	f.prepare()
	messages := newLedger(f.Nodes[0], "ledger")
	messages.recordHistory(f.Nodes[0])
	publishMixed(messages, f.Nodes[0])
	// Each snapshot flushes the state. Pebble rewrites all tables after four flushes, and later leaves the
	// table of these messages alone, so that the state keeps sharing it with the snapshot.
	for range 4 {
		f.snapshotEverything()
	}

	for _, n := range f.Nodes {
		f.rebuildFromPeers(n)
	}
	for _, n := range f.Nodes {
		n.CLI("cert", "renew", "--this-node", "--new-key")
	}
	publishMixed(messages, f.Nodes[0])
	f.snapshotEverything()
	f.awaitFiles("selfcheck.json")
	f.saveCopies(copyAfterRebuild)

	// From now on there are no snapshots or state checks, so the log and the state get ahead of the snapshot.
	for _, n := range f.Nodes {
		n.edit(func(file keys) {
			file["raft"].(keys)["snapshot_threshold"] = 100_000
			file["storage"].(keys)["verify_interval"] = "24h"
		})
		writeLocalLogin(n)
	}
	f.startAll()
	publishMixed(messages, f.Nodes[0])
	f.Nodes[0].awaitIntactHistory()
	f.saveCopies(copyAtStart)
	f.messages = messages
}

// publishMixed publishes small messages, and large ones that go to the segment files of the log.
func publishMixed(messages *ledger, n *Node) {
	n.t.Helper()
	messages.publish(n, 3, 20_000)
	messages.publish(n, 12, 500)
}

// rebuildFromPeers gives a node a rebuild.json, and new versions of node.json and of the state's CURRENT.
func (f *damageFixture) rebuildFromPeers(n *Node) {
	t := f.t
	t.Helper()
	n.awaitCA()
	n.Stop()
	writeLocalLogin(n)
	before := f.copyOf(n, copyBeforeRebuild)
	copyDataDir(t, n.Dir, before)
	setup.Must(t, os.RemoveAll(n.path("raft")))
	n.Restart()
	n.awaitRebuiltFromPeers()
	f.awaitAllVote()
	setup.Must(t, os.RemoveAll(n.path("quarantine")))

	// The previous version of rebuild.json differs only in its stage, and existed too briefly to be copied.
	// A file without a checksum is valid, because the released versions write none.
	var rebuild keys
	setup.Must(t, json.Unmarshal(fileContent(t, n.path("rebuild.json")), &rebuild))
	rebuild["stage"] = "filling"
	delete(rebuild, "checksum")
	filling, err := json.Marshal(rebuild)
	setup.Must(t, err)
	setup.Must(t, os.WriteFile(filepath.Join(before, "rebuild.json"), filling, 0o600))
}

// writeLocalLogin writes the file that a node has after a login to its dashboard while there was no quorum.
func writeLocalLogin(n *Node) {
	n.t.Helper()
	now := time.Now().Format(time.RFC3339Nano)
	logins := fmt.Sprintf(`{"%064x":{"token":"0123456789abcdef","begun":%q,"used":%q}}`, 1, now, now)
	setup.Must(n.t, os.WriteFile(n.path("logins.json"), []byte(logins), 0o600))
}

// awaitFiles waits until every node has the file.
func (f *damageFixture) awaitFiles(file string) {
	f.t.Helper()
	for _, n := range f.Nodes {
		await(f.t, patience, func() bool { return fileExists(n.path(file)) }, func() string { return n.ID + " has no " + file })
	}
}

// saveCopies stops the cluster and copies its data directories.
func (f *damageFixture) saveCopies(name string) {
	f.t.Helper()
	setup.Must(f.t, f.local.Stop(patience))
	for _, n := range f.Nodes {
		copyDataDir(f.t, n.Dir, f.copyOf(n, name))
	}
}
