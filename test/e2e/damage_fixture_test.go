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

	"github.com/mqcluster/mqcluster/test/harness"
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
	*harness.Cluster
	messages *ledger // is nil until the directories are written
}

// newDamageFixture only reserves addresses. The first cell that runs on the fixture writes the data.
func newDamageFixture(t *testing.T) *damageFixture {
	t.Helper()
	f := &damageFixture{Cluster: harness.EmptyCluster(t, harness.Options{Rebuilds: true, RealDisk: true})}
	for range 3 {
		f.Add()
	}
	return f
}

func (f *damageFixture) copyOf(n *harness.Node, name string) string {
	return filepath.Join(f.Dir, n.ID+"-"+name)
}

// earlierCopies returns the copies of a node's data directory, the newest first.
func (f *damageFixture) earlierCopies(n *harness.Node) []string {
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
		clearLog(n)
	}
	f.startAll()
	return f.messages.clone()
}

// finish kills the nodes, and checks and clears their logs, so that each cell reports only its own.
func (f *damageFixture) finish(t *testing.T) {
	f.Local.Kill()
	for _, n := range f.Nodes {
		if err := n.CheckLog(); err != nil {
			t.Error(err)
		}
	}
	if t.Failed() && os.Getenv("E2E_KEEP") != "" {
		kept, err := os.MkdirTemp("", "e2e-")
		setup.Must(t, err)
		copyDataDir(t, f.Dir, kept)
		t.Logf("kept: %s", kept)
	}
	for _, n := range f.Nodes {
		if t.Failed() {
			t.Logf("the last lines of node %s:\n%s", n.ID, n.Tail(15))
		}
		clearLog(n)
	}
}

// clearLog empties the server log of a node that does not run.
func clearLog(n *harness.Node) {
	n.T.Helper()
	setup.Must(n.T, os.WriteFile(n.LogFile, nil, 0o600))
}

// awaitLeader is Cluster.Leader without the cost of starting the status command for every node.
func (f *damageFixture) awaitLeader() *harness.Node {
	f.T.Helper()
	var leaders []*harness.Node
	harness.Await(f.T, harness.Patience, func() bool {
		leaders = slices.DeleteFunc(f.Running(), func(n *harness.Node) bool { return n.Metric("mqcluster_consensus_leader") == 0 })
		return len(leaders) == 1
	}, func() string { return fmt.Sprintf("%d nodes lead", len(leaders)) })
	return leaders[0]
}

func (f *damageFixture) startAll() {
	f.T.Helper()
	f.Cluster.StartAll()
	for _, n := range f.Nodes {
		n.WaitReady(harness.Patience)
	}
}

// writeDirectories uses the cluster until every node has every kind of file, and an older version of it.
func (f *damageFixture) writeDirectories() {
	t := f.T
	t.Helper()
	for _, n := range f.Nodes {
		n.Wipe() // An earlier cell may have failed halfway through this.
		flags := slices.Concat(quickFailover, frequentSnapshots, smallMemtable, []string{"--storage.verify-interval", "1s"})
		setup.Must(t, f.Local.InitOrJoin(t.Context(), n.Node, n.Settings(flags)...))
		n.WaitReady(harness.Patience)
	}
	awaitAllVote(f.Cluster)
	f.Prepare()
	messages := newLedger(f.Nodes[0], "ledger")
	messages.recordHistory(f.Nodes[0])
	publishMixed(messages, f.Nodes[0])
	// Each snapshot flushes the state. Pebble rewrites all tables after four flushes, and later leaves the
	// table of these messages alone, so that the state keeps sharing it with the snapshot.
	for range 4 {
		snapshotEverything(f.Cluster)
	}

	for _, n := range f.Nodes {
		f.rebuildFromPeers(n)
	}
	for _, n := range f.Nodes {
		n.CLI("cert", "renew", "--this-node", "--new-key")
	}
	publishMixed(messages, f.Nodes[0])
	snapshotEverything(f.Cluster)
	f.awaitFiles("selfcheck.json")
	f.saveCopies(copyAfterRebuild)

	// From now on there are no snapshots or state checks, so the log and the state get ahead of the snapshot.
	for _, n := range f.Nodes {
		n.Edit(func(file harness.Fields) {
			file["raft"].(harness.Fields)["snapshot_threshold"] = 100_000
			file["storage"].(harness.Fields)["verify_interval"] = "24h"
		})
		writeLocalLogin(n)
	}
	f.startAll()
	publishMixed(messages, f.Nodes[0])
	f.Nodes[0].AwaitIntactHistory()
	f.saveCopies(copyAtStart)
	f.messages = messages
}

// publishMixed publishes small messages, and large ones that go to the segment files of the log.
func publishMixed(messages *ledger, n *harness.Node) {
	n.T.Helper()
	messages.publish(n, 3, 20_000)
	messages.publish(n, 12, 500)
}

// rebuildFromPeers gives a node a rebuild.json, and new versions of node.json and of the state's CURRENT.
func (f *damageFixture) rebuildFromPeers(n *harness.Node) {
	t := f.T
	t.Helper()
	n.AwaitCA()
	n.Stop()
	writeLocalLogin(n)
	before := f.copyOf(n, copyBeforeRebuild)
	copyDataDir(t, n.Dir, before)
	setup.Must(t, os.RemoveAll(n.Path("raft")))
	n.Restart()
	awaitRebuiltFromPeers(n)
	awaitAllVote(f.Cluster)
	setup.Must(t, os.RemoveAll(n.Path("quarantine")))

	// The previous version of rebuild.json differs only in its stage, and existed too briefly to be copied.
	// A file without a checksum is valid, because the released versions write none.
	var rebuild harness.Fields
	setup.Must(t, json.Unmarshal(harness.FileContent(t, n.Path("rebuild.json")), &rebuild))
	rebuild["stage"] = "filling"
	delete(rebuild, "checksum")
	filling, err := json.Marshal(rebuild)
	setup.Must(t, err)
	setup.Must(t, os.WriteFile(filepath.Join(before, "rebuild.json"), filling, 0o600))
}

// writeLocalLogin writes the file that a node has after a login to its dashboard while there was no quorum.
func writeLocalLogin(n *harness.Node) {
	n.T.Helper()
	now := time.Now().Format(time.RFC3339Nano)
	logins := fmt.Sprintf(`{"%064x":{"token":"0123456789abcdef","begun":%q,"used":%q}}`, 1, now, now)
	setup.Must(n.T, os.WriteFile(n.Path("logins.json"), []byte(logins), 0o600))
}

// awaitFiles waits until every node has the file.
func (f *damageFixture) awaitFiles(file string) {
	f.T.Helper()
	for _, n := range f.Nodes {
		harness.Await(f.T, harness.Patience, func() bool { return fileExists(n.Path(file)) }, func() string { return n.ID + " has no " + file })
	}
}

// saveCopies stops the cluster and copies its data directories.
func (f *damageFixture) saveCopies(name string) {
	f.T.Helper()
	setup.Must(f.T, f.Local.Stop(harness.Patience))
	for _, n := range f.Nodes {
		copyDataDir(f.T, n.Dir, f.copyOf(n, name))
	}
}
