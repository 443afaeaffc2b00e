//go:build linux

package e2e

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// A voter is reverted to a snapshot of its virtual machine and elects a stale node. The third node has
// the only copy of some acknowledged messages. It must report that and keep them.
func TestDamageRevertedDisk(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name                     string
		killed, snapshot, rejoin bool
	}{
		{name: "conflicting entries", rejoin: true},
		{name: "conflicting snapshot", snapshot: true},
		{name: "killed", killed: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := newDamageCluster(t, 3)
			correct, reverted, stale := c.Nodes[0], c.Nodes[1], c.Nodes[2]
			reverted.AwaitCA()
			messages := newLedger(correct, "ledger")
			// The leader must keep its quorum during the copy. After an election, the entries that get lost
			// would have a term that the reverted voters use again.
			image := filepath.Join(c.Dir, "image")
			reverted.Pause()
			copyDataDir(t, reverted.Dir, image)
			reverted.Resume()
			c.WaitWhole()
			stale.Kill()
			messages.publish(correct, 1, 100)
			firstLost := appliedIndex(correct)
			messages.publish(correct, 50, 100)
			lastLost := appliedIndex(correct)
			if tt.killed {
				awaitCommitRecorded(correct)
				messages.publish(correct, 1, 100)
				awaitCommitRecorded(correct) // The second record shows that the first one is durable.
				correct.Kill()
			} else {
				correct.Stop()
			}
			reverted.Kill()
			store, log, files := storeID(correct), correct.Inspect(), listFiles(t, correct.Dir)

			copyDataDir(t, image, reverted.Dir)
			for _, n := range []*harness.Node{reverted, stale} {
				if tt.snapshot {
					setup.Must(t, n.StartWith(append([]string{"run", "--data-dir", n.Dir}, frequentSnapshots...)...))
				} else {
					n.Start()
				}
			}
			later := newLedger(stale, "later")
			later.publish(stale, 100, 100)
			if tt.snapshot {
				snapshotEverything(c)
			}

			// The second start shows that the node remembers what it found.
			for range 2 {
				correct.Start()
				for _, n := range []*harness.Node{correct, stale} {
					wantLostRange(t, awaitAlarmAbout(n, "entries_lost", correct), firstLost, lastLost)
					status, _ := n.TryCLI("", "status") // The exit code reflects the health of the cluster.
					harness.Says(t, status, "has lost the committed Raft log entries")
				}
				if _, ack, err := correct.TryConnect(harness.Clean("refused")); serving(correct) || err == nil && ack.Reason == 0 {
					t.Error("the node serves clients although it contradicts the leader")
				}
				harness.Says(t, stale.CLI("status"), "cannot tolerate a voter failure", "stopped")
				harness.Await(t, harness.Patience, func() bool {
					_, err := stale.TryCLI("", "leave", correct.ID)
					if err == nil {
						t.Fatal("leave removes the node that has the only copy")
					}
					return strings.Contains(err.Error(), "entries_lost")
				}, func() string { return "leave does not say why it refuses" })
				stale.CheckReports(t, []harness.ReportCase{{Command: "verify", Fails: true, Want: "has stopped to preserve them"}})
				correct.Stop()
			}
			wantNoQuarantine(t, c.Nodes...)
			wantDataFiles(correct, files)
			now := correct.Inspect()
			if storeID(correct) != store || now.LastIndex != log.LastIndex || now.LastTerm != log.LastTerm {
				t.Errorf("the store %s with the log %+v has become %s with %+v", store, log, storeID(correct), now)
			}
			later.wantDelivered(t, stale)

			reverted.Kill()
			stale.Kill()
			correct.CLI("recover", "--yes")
			correct.Restart()
			if tt.rejoin {
				rejoinEmpty(c, reverted, stale)
			}
			messages.wantDelivered(t, c.Running()...)
		})
	}
}

func appliedIndex(n *harness.Node) uint64 {
	n.T.Helper()
	status, err := n.SocketStatus()
	setup.Must(n.T, err)
	return status.AppliedIndex
}

// awaitCommitRecorded waits until raft.db says that the entries which the node has applied are committed.
// A node writes that about once a second. The record is visible in the file before its transaction has ended.
func awaitCommitRecorded(n *harness.Node) {
	n.T.Helper()
	index, record := appliedIndex(n), regexp.MustCompile(`"last":(\d+)`)
	harness.Await(n.T, harness.Patience, func() bool {
		return slices.ContainsFunc(record.FindAllSubmatch(harness.FileContent(n.T, n.Path("raft", "raft.db")), -1), func(m [][]byte) bool {
			last, err := strconv.ParseUint(string(m[1]), 10, 64)
			return err == nil && last >= index
		})
	}, func() string { return fmt.Sprintf("node %s does not record that entry %d is committed", n.ID, index) })
}

// wantLostRange checks that the alarm is critical and names a range that includes first and last.
func wantLostRange(t *testing.T, alarm harness.StatusAlarm, first, last uint64) {
	t.Helper()
	named := regexp.MustCompile(`\b(\d+) to (\d+)\b`).FindStringSubmatch(alarm.Text)
	if named == nil || alarm.Level != "critical" {
		t.Fatalf("the alarm is not critical or names no range of entries: %+v", alarm)
	}
	from, _ := strconv.ParseUint(named[1], 10, 64) // The pattern admits only digits.
	to, _ := strconv.ParseUint(named[2], 10, 64)
	if from > first || to < last {
		t.Errorf("the entries %d to %d were lost, but the alarm says: %s", first, last, alarm.Text)
	}
}

// wantDataFiles checks that the files which hold the log and the state are still in place. Pebble
// replaces its other files whenever it is opened.
func wantDataFiles(n *harness.Node, files []string) {
	n.T.Helper()
	for _, file := range files {
		if (strings.HasPrefix(file, "raft/") || strings.HasSuffix(file, ".sst")) && !fileExists(n.Path(file)) {
			n.T.Errorf("node %s has moved or deleted %s", n.ID, file)
		}
	}
}

// rejoinEmpty deletes the data of stopped nodes and joins them to the running ones.
func rejoinEmpty(c *harness.Cluster, nodes ...*harness.Node) {
	c.T.Helper()
	token := c.Leader().Token(len(nodes))
	for _, n := range nodes {
		n.Wipe()
		setup.Must(c.T, c.Join(n, token))
		n.Restart()
	}
	awaitAllVote(c)
}
