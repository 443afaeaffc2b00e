package consensus

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/fsm"
)

// snapshotted returns a cluster whose logs no longer reach back to the items of the client "old".
func snapshotted(t *testing.T, nodes int) *cluster {
	c := newReadyCluster(t, nodes, func(cfg *Config) { cfg.TrailingLogs = 2 })
	proposeAll(t, c.leader(), "old", 20)
	checkSameState(c)
	for _, n := range c.nodes {
		noError(t, n.Snapshot())
	}
	return c
}

var snapshotFaults = map[string]func(t *testing.T, dir string){
	"flipped bit": func(t *testing.T, dir string) { noError(t, flip(onlyFile(t, dir, "snapshots/*/files/state"), 10)) },
	"no metadata": func(t *testing.T, dir string) {
		noError(t, bothCopies(onlyFile(t, dir, "snapshots/*"), func(path string) error { return os.Truncate(path, 0) }))
	},
	"missing": func(t *testing.T, dir string) { noError(t, os.RemoveAll(filepath.Join(dir, "snapshots"))) },
}

// checkRecovered checks that every running node serves, and has applied the same items exactly once.
func checkRecovered(t *testing.T, c *cluster, items ...string) {
	t.Helper()
	c.waitForLeases()
	eventually(t, "an item is committed", func() bool { // leadership may still be moving
		_, err := c.leader().Propose(t.Context(), publish("new", 0))
		return err == nil
	})
	checkSameState(c)
	got := counts(c.leader().fsm.items())
	for _, item := range append(items, "old 000000") {
		if got[item] != 1 {
			t.Errorf("%s was applied %d times", item, got[item])
		}
	}
}

func TestStateIsFetchedWithoutAChangeOfMembers(t *testing.T) {
	t.Parallel()
	for name, damage := range snapshotFaults {
		runVirtual(t, name, func(t *testing.T) {
			c := snapshotted(t, 2)
			n := c.followers()[0]
			proposeAll(t, n, "after", 5)
			n.crash()
			damage(t, n.dir)
			c.restart(n, false)
			checkRecovered(t, c, "after 000004")
			n.crash()
			c.restart(n, false) // from the snapshot that it has received
			if n.Status().AwaitsSnapshot {
				t.Error("the received snapshot is unusable")
			}
			checkRecovered(t, c)
		})
	}
}

// The only intact state is behind the damaged node's snapshot, and its log is too short to be elected.
func TestNodeWithoutStateLeadsIfItMust(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		damaged, intact, lost := c.leader(), c.followers()[0], c.followers()[1]
		proposeAll(t, damaged, "old", 20)
		checkSameState(c)
		intact.crash()
		proposeAll(t, damaged, "after", 20)
		noError(t, damaged.Snapshot())
		noError(t, damaged.store.DeleteRange(1, 5)) // the log must not replace the snapshot
		lost.crash()
		damaged.crash()
		snapshotFaults["flipped bit"](t, damaged.dir)
		c.restart(damaged, false)
		c.restart(intact, true)
		checkRecovered(t, c, "after 000019")
	})
}

func TestTwoOfThreeStatesAreFetched(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := snapshotted(t, 3)
		followers := c.followers()
		for _, n := range followers {
			n.crash()
			snapshotFaults["flipped bit"](t, n.dir)
		}
		for _, n := range followers {
			c.restart(n, false)
		}
		checkRecovered(t, c)
	})
}

// No peer can send a snapshot, so the node keeps awaiting one. Meanwhile it is part of the quorum.
func TestNodeWithoutStateStoresEntriesAndServesNobody(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := snapshotted(t, 2)
		n, leader := c.followers()[0], c.leader()
		n.crash()
		snapshotFaults["missing"](t, n.dir)
		leader.noSnapshots.Store(true)
		c.restart(n, false)
		eventually(t, "the intact node serves", func() bool { return leader.IsLeader() && leader.HasLease() })
		eventually(t, "an item is committed", func() bool {
			_, err := leader.Propose(t.Context(), publish("meanwhile", 0))
			return err == nil
		})
		if s := n.Status(); !s.AwaitsSnapshot || s.Leased || s.AppliedIndex != 0 {
			t.Errorf("the damaged node: %+v", s)
		}
		if err := leader.TransferLeadership(); err == nil {
			t.Error("a node without a state has accepted leadership")
		}
		leader.noSnapshots.Store(false)
		checkRecovered(t, c)
	})
}

func TestSingleNodeWithUnusableSnapshot(t *testing.T) {
	t.Parallel()
	for name, damage := range snapshotFaults {
		runVirtual(t, name, func(t *testing.T) {
			c := snapshotted(t, 1)
			n := c.nodes[0]
			n.shutDown()
			damage(t, n.dir)
			empty := newFakeFSM(n.name)
			_, err := Open(t.Context(), n.cfg, Deps{FSM: empty, State: empty, Network: noNetwork{}, Fatal: func(error) {}})
			if _, ok := errors.AsType[*SnapshotError](err); !ok {
				t.Fatalf("without its state: %v", err)
			}
			if name == "flipped bit" {
				return // only the background check finds that beside an intact state
			}
			c.restart(n, true)
			n.shutDown()
			c.restart(n, false) // from the snapshot that has replaced it
			checkRecovered(t, c)
		})
	}
}

func TestCompleteLogReplacesAnUnusableSnapshot(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 1, nil)
		n := c.nodes[0]
		proposeAll(t, n, "old", 20)
		noError(t, n.Snapshot())
		n.shutDown()
		snapshotFaults["flipped bit"](t, n.dir)
		c.restart(n, false)
		checkRecovered(t, c)
	})
}

// damageItem changes the entry in raft.db that holds the item with the given number.
func damageItem(t *testing.T, dir string, number int) {
	path := filepath.Join(dir, "raft.db")
	data, err := os.ReadFile(path)
	noError(t, err)
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	noError(t, err)
	payload := publish("", number).GetPublish().Payload
	for at := bytes.LastIndex(data, payload); at >= 0; at = bytes.LastIndex(data[:at], payload) { // free pages have copies of it
		_, err := file.WriteAt([]byte("x"), int64(at))
		noError(t, err)
	}
	noError(t, file.Close())
}

// No snapshot covers the damaged entry, but the state has applied it.
func TestDamagedEntryIsDroppedAtStart(t *testing.T) {
	virtual(t, func(t *testing.T) {
		for _, number := range []int{7, 19} { // 19 is the last entry
			c := newReadyCluster(t, 1, nil)
			n := c.nodes[0]
			proposeAll(t, n, "old", 20)
			n.shutDown()
			damageItem(t, n.dir, number)
			empty := newFakeFSM(n.name)
			_, err := Open(t.Context(), n.cfg, Deps{FSM: empty, State: empty, Network: noNetwork{}, Fatal: func(error) {}})
			if !errors.Is(err, ErrDamaged) {
				t.Fatalf("without the state: %v", err)
			}
			c.restart(n, true)
			if s := n.Status(); s.LogDamage == nil || s.SnapshotDamage != nil {
				t.Errorf("reported: %+v", s)
			}
			n.crash()
			c.restart(n, false) // from the new snapshot
			checkRecovered(t, c, "old 000007", "old 000019")
		}
	})
}

func TestDamagedEntryIsDroppedWhileRunning(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 1, nil)
		n := c.nodes[0]
		proposeAll(t, n, "old", 20)
		noError(t, n.store.LogStore.(*raftlog.Store).Flush())
		damageItem(t, n.dir, 7)

		check := func() error { return n.CheckLog(t.Context(), func(int) error { return nil }) }
		if err := check(); !errors.Is(err, ErrDamaged) || n.Status().LogDamage == nil {
			t.Fatalf("the check found %v", err)
		}
		eventually(t, "the entry is dropped", func() bool { return check() == nil })
		n.crash()
		c.restart(n, false)
		checkRecovered(t, c, "old 000007")
		if err := n.fatal.Load(); err != nil {
			t.Error(*err)
		}
	})
}

// failingSnapshots is a state that cannot take snapshots while failing is set.
type failingSnapshots struct {
	*fakeFSM
	failing *atomic.Bool
}

func (f failingSnapshots) Snapshot() (raft.FSMSnapshot, error) {
	if f.failing.Load() {
		return nil, fsm.ErrNoRoom
	}
	return f.fakeFSM.Snapshot()
}

func TestFailingSnapshotsAreReported(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var failing atomic.Bool
		failing.Store(true)
		c := newClusterWith(t, 1, nil, func(_ string, d *Deps) { d.FSM = failingSnapshots{d.FSM.(*fakeFSM), &failing} })
		c.waitForLeases()
		n := c.nodes[0]
		n.compactor.requestSnapshot()
		eventually(t, "the failure is reported", func() bool { return n.Status().SnapshotFailure != nil })
		failing.Store(false)
		eventually(t, "the report ends", func() bool { return n.Status().SnapshotFailure == nil && n.snapshotIndex() > 0 })
	})
}
