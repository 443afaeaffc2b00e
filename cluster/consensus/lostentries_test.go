package consensus

import (
	"errors"
	"os"
	"testing"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

// copyDir returns a copy of a stopped node's directory.
func copyDir(t *testing.T, dir string) string {
	t.Helper()
	to := t.TempDir()
	noError(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

// revertVoter has a leader and one follower commit the items of the client "lost". Then that follower
// is reverted to an earlier copy, and elects a leader with the third node. It returns the old leader,
// which is stopped and has the only copy of the entries from first to last.
func revertVoter(t *testing.T, c *cluster) (correct *testNode, first, last uint64) {
	c.waitForLeases()
	reverted, stale := c.followers()[0], c.followers()[1]
	correct = c.leader()
	reverted.crash()
	old := copyDir(t, reverted.dir)
	c.restart(reverted, true)
	c.waitForLeases()
	stale.crash()
	first = correct.raft.LastIndex() + 1
	proposeAll(t, c.leader(), "lost", 20)
	eventually(t, "the items are applied", func() bool { return counts(correct.fsm.items())["lost 000019"] == 1 })
	last = correct.fsm.AppliedIndex()
	reverted.crash()
	correct.crash()
	reverted.dir, reverted.cfg.Dir = old, old
	c.restart(reverted, false)
	c.restart(stale, true)
	c.waitForLeases()
	return correct, first, last
}

func TestLostEntriesStopTheNodeThatHasThem(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name            string
		snapshot, crash bool
	}{
		{name: "conflicting entries"},
		{name: "after a crash that lost the state", crash: true},
		{name: "a snapshot from far ahead", snapshot: true},
	} {
		runVirtual(t, tt.name, func(t *testing.T) {
			c := newCluster(t, 3, func(cfg *Config) { cfg.TrailingLogs = 2 })
			n, first, last := revertVoter(t, c)
			proposeAll(t, c.leader(), "later", 50)
			for _, other := range c.nodes {
				if tt.snapshot && other != n {
					eventually(t, "the follower has caught up", func() bool { return counts(other.fsm.items())["later 000049"] == 1 })
					noError(t, other.Snapshot())
				}
			}
			c.restart(n, !tt.crash)
			eventually(t, "the node stops", func() bool { return n.Status().LostEntries != nil })
			if lost := n.Status().LostEntries; lost.First > first || lost.Last < last || n.HasLease() {
				t.Errorf("%+v with lease %v, want at least the entries %d to %d", lost, n.HasLease(), first, last)
			}
			proposeAll(t, c.leader(), "meanwhile", 3)

			n.shutDown()
			c.restart(n, true)
			if n.Status().LostEntries == nil {
				t.Error("a restart has made the node forget")
			}
			for _, each := range c.nodes {
				each.crash()
			}
			n.recoverAlone(t, "second")
			c.restart(n, false)
			c.waitForLeases()
			if got := counts(n.fsm.items()); got["lost 000019"] != 1 || got["later 000000"] != 0 {
				t.Errorf("after the recovery: %v", got)
			}
		})
	}
}

// Entries that a deposed leader never committed are replaced as usual.
func TestUncommittedEntriesAreNotLost(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		old := c.leader()
		c.isolate(old)
		last := old.raft.LastIndex()
		old.raft.Barrier(0)
		eventually(t, "an uncommitted entry", func() bool { return old.raft.LastIndex() > last && !old.IsLeader() })
		proposeAll(t, c.leader(), "new", 5)
		c.reconnect(old)
		c.waitForLeases()
		checkSameState(c)
	})
}

// After a crash, a journal whose last records are gone looks like a shorter log.
func TestLogThatEndsBeforeItsCommitIsDamaged(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 1, nil)
		n := c.nodes[0]
		n.shutDown()
		log, err := raftlog.Open(nil, n.dir, n.cfg.JournalBytes, 0)
		noError(t, err)
		last, err := log.LastIndex()
		noError(t, err, log.DeleteRange(last, last), log.Close())
		empty := newFakeFSM(n.name)
		_, err = Open(t.Context(), n.cfg, Deps{FSM: empty, State: empty, Network: noNetwork{}, Fatal: func(error) {}})
		if !errors.Is(err, ErrDamaged) {
			t.Errorf("opened with %v", err)
		}
	})
}

func TestMissingLogIsNotCreated(t *testing.T) {
	dir, state := t.TempDir(), newFakeFSM("n")
	_, err := Open(t.Context(), testConfig(dir, "n"), Deps{FSM: state, State: state, Network: noNetwork{}, Fatal: func(error) {}})
	if files, _ := os.ReadDir(dir); !errors.Is(err, ErrDamaged) || len(files) > 0 {
		t.Errorf("opened with %v, and left %v", err, files)
	}
}
