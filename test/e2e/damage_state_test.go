//go:build linux

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// fillSnapshot publishes messages and waits until the snapshot of every node contains them.
func fillSnapshot(c *harness.Cluster) *ledger {
	c.T.Helper()
	leader := c.Leader()
	messages := newLedger(leader, "ledger")
	const count, messageSize = 40, 4000
	messages.publish(leader, count, messageSize)
	// A compaction that follows a snapshot replaces the state's tables. The next snapshot shares the new ones.
	harness.Await(c.T, harness.Patience, func() bool {
		snapshotEverything(c)
		return !slices.ContainsFunc(c.Running(), func(n *harness.Node) bool {
			_, size := sharedTable(n)
			return size < messageSize
		})
	}, func() string { return "the state of a node shares no table of messages with its snapshot" })
	return messages
}

// wantSameLog checks that a node whose state was rebuilt has kept its Raft log and its vote.
func wantSameLog(n *harness.Node, store string) {
	n.T.Helper()
	if storeID(n) != store || fileExists(n.Path("quarantine", "raft", "raft.db")) {
		n.T.Errorf("node %s gave up its intact log: its store was %s and is %s", n.ID, store, storeID(n))
	}
}

// The leader finds a flipped bit while it sends its snapshot to a node whose disk was replaced. Only two
// voters are left, so the cluster needs the leader's log and the third node's state.
func TestDamageFoundDuringReplacement(t *testing.T) {
	t.Parallel()
	c := harness.EmptyCluster(t, harness.Options{Rebuilds: true})
	for range 3 {
		c.Add()
	}
	run := harness.SameCommand(c.NewSecret("secret"), c.Nodes, slices.Concat(quickFailover, frequentSnapshots)...)
	for _, n := range c.Nodes {
		n.Launch(run...)
	}
	awaitAllVote(c)
	c.Prepare()
	messages := fillSnapshot(c)
	for _, n := range c.Nodes {
		n.AwaitCA()
	}
	leader := c.Leader()
	replaced, store := others(c, leader)[0], storeID(leader)

	flipSharedTable(leader)
	replaced.LoseVolume()
	replaced.Launch(run...)
	awaitRebuiltFromPeers(leader)
	awaitAllVote(c)
	wantSameLog(leader, store)
	messages.wantDelivered(t, c.Nodes...)
}

// Verify finds flipped bits in tables that the state shares with the snapshot. The undamaged nodes have
// no quorum, so the damaged ones must keep voting while they fetch a snapshot.
func TestDamageFoundByVerify(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name                 string
		nodes, damaged, down int
		leader               bool // is one of the damaged nodes
	}{
		{name: "two of three", nodes: 3, damaged: 2},
		{name: "one of two", nodes: 2, damaged: 1},
		{name: "the leader with one of three down", nodes: 3, damaged: 1, down: 1, leader: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := newDamageCluster(t, tt.nodes, frequentSnapshots...)
			down := c.Followers()[:tt.down]
			for _, n := range down {
				n.Kill()
			}
			messages := fillSnapshot(c)
			running := append(c.Followers(), c.Leader())
			if tt.leader {
				slices.Reverse(running)
			}
			damaged, intact := running[:tt.damaged], running[tt.damaged]
			stores := map[*harness.Node]string{}
			for _, n := range damaged {
				stores[n] = storeID(n)
				flipSharedTable(n)
			}

			if out, err := intact.TryCLI("", "verify"); err == nil {
				t.Fatalf("verify finds nothing:\n%s", out)
			}
			for _, n := range damaged {
				awaitRebuiltFromPeers(n)
				wantSameLog(n, stores[n])
			}
			messages.wantDelivered(t, running...)
			for _, n := range down {
				n.Restart()
			}
			awaitAllVote(c)
			intact.CLI("verify")
			wantNoQuarantine(t, intact)
		})
	}
}

// A flipped bit in the MANIFEST of a running state makes every snapshot fail until the state is rebuilt.
func TestDamageManifestOfRunningNode(t *testing.T) {
	t.Parallel()
	c := newDamageCluster(t, 3, frequentSnapshots...)
	messages := fillSnapshot(c)
	leader := c.Leader()
	victim := others(c, leader)[0]
	store := storeID(victim)
	damageFiles(t, victim.Path("state", "state-*", "MANIFEST-*"), func(path string) error {
		flipBit(t, path, len(harness.FileContent(t, path))/2, 0)
		return nil
	})

	messages.publish(leader, 100, 100) // This makes a snapshot due.
	awaitAlarmAbout(victim, "node_rebuilt", victim)
	awaitAllVote(c)
	wantSameLog(victim, store)
	snapshotEverything(c)
	messages.wantDelivered(t, c.Nodes...)
}

// Snapshots that fail although no data is damaged raise an alarm, which ends when they work again.
func TestDamageFailingSnapshots(t *testing.T) {
	t.Parallel()
	c := newDamageCluster(t, 1, frequentSnapshots...)
	n := c.Nodes[0]
	// A file takes the place of the directory, because permissions do not stop root.
	snapshots, aside := n.Path("raft", "snapshots"), filepath.Join(c.Dir, "snapshots")
	setup.Must(t, os.Rename(snapshots, aside))
	setup.Must(t, os.WriteFile(snapshots, nil, 0o600))
	messages := newLedger(n, "ledger")
	messages.publish(n, 100, 100)
	awaitAlarmAbout(n, "snapshot_failing", n)
	messages.wantDelivered(t, n)

	setup.Must(t, os.Remove(snapshots))
	setup.Must(t, os.Rename(aside, snapshots))
	snapshotEverything(c)
	setup.Must(t, poll.UntilNil(harness.Patience, statusInterval, func() error {
		if alarm, err := findAlarm(n, "snapshot_failing", n); err == nil {
			return fmt.Errorf("the alarm outlasts a successful snapshot: %+v", alarm)
		}
		return nil
	}))
	wantNoQuarantine(t, n)
	n.Kill()
	n.Restart()
	messages.wantDelivered(t, n)
}
