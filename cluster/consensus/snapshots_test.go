package consensus

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/fsm"
)

// diskNode has a real state, a log of one entry, and no quorum: it never applies anything new.
type diskNode struct {
	*Consensus
	t          *testing.T
	config     Config
	stateDir   string
	state      *fsm.Store
	level      uint32
	halted     error
	adjustDeps func(*Deps)
}

type tablesAt struct {
	*fsm.Store
	level uint32
}

func (t tablesAt) Reached() uint32 { return t.level }

func newDiskNode(t *testing.T) *diskNode {
	n := &diskNode{t: t, config: testConfig(t.TempDir(), "n1"), stateDir: t.TempDir(), level: fsm.Level, adjustDeps: func(*Deps) {}}
	noError(t, Bootstrap(n.config, []Server{{"n1", n.config.Store, n.config.Address, true}, {"n2", "s", "a", true}}), n.reopen())
	t.Cleanup(n.close)
	n.state.Apply(&raft.Log{Index: 1, Type: raft.LogConfiguration})
	return n
}

func (n *diskNode) close() {
	if n.Consensus != nil {
		noError(n.t, n.Close())
	}
	if n.state != nil {
		noError(n.t, n.state.Close())
	}
}

func (n *diskNode) reopen() (err error) {
	n.close()
	time.Sleep(restartTime)
	n.state, err = fsm.Open(n.t.Context(), fsm.Config{Dir: n.stateDir, KeepDead: true}, fsm.Deps{Halt: func(err error) { n.halted = err }})
	noError(n.t, err)
	deps := Deps{
		FSM: n.state, State: n.state, Tables: tablesAt{n.state, n.level}, Network: noNetwork{}, Fatal: func(err error) { n.t.Error(err) },
	}
	n.adjustDeps(&deps)
	n.Consensus, err = Open(n.t.Context(), n.config, deps)
	return err
}

func (n *diskNode) reopenWithoutState() error {
	n.stateDir = filepath.Join(n.stateDir, "new")
	return n.reopen()
}

func onlyFile(t *testing.T, dir, pattern string) string {
	t.Helper()
	all, _ := filepath.Glob(filepath.Join(dir, pattern))
	if len(all) != 1 {
		t.Fatalf("%s matches %v", pattern, all)
	}
	return all[0]
}

// storeArchive leaves a snapshot of the node's state in the format of the first releases, which is that of raft's own store.
func (n *diskNode) storeArchive() {
	store, err := raft.NewFileSnapshotStore(n.config.Dir, 1, io.Discard)
	noError(n.t, err)
	var entry raft.Log
	noError(n.t, n.store.GetLog(1, &entry))
	_, transport := raft.NewInmemTransport("")
	sink, err := store.Create(raft.SnapshotVersionMax, 1, entry.Term, raft.DecodeConfiguration(entry.Data), 1, transport)
	noError(n.t, err)
	state, err := n.state.Snapshot()
	noError(n.t, err)
	defer state.Release()
	noError(n.t, state.Persist(sink))
}

func TestArchiveIsReplacedAtTheMinimumLevel(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newDiskNode(t)
		n.storeArchive()
		n.level = fsm.MinLevel - 1
		noError(t, n.reopen(), n.reopenWithoutState())
		archive := onlyFile(t, n.config.Dir, "snapshots/*/state.bin")
		n.level++
		noError(t, n.reopen(), n.reopenWithoutState())
		if _, err := os.Stat(archive); err == nil {
			t.Error("the archive was kept")
		}
		a, _ := os.Stat(onlyFile(t, n.config.Dir, "snapshots/*/files/*.sst"))
		b, _ := os.Stat(onlyFile(t, n.stateDir, "*/*.sst"))
		if !os.SameFile(a, b) || n.state.AppliedIndex() != 1 || len(n.Servers()) != 2 {
			t.Errorf("restored: linked %v, entry %d, members %v", os.SameFile(a, b), n.state.AppliedIndex(), n.Servers())
		}
	})
}

func TestDamagedMetadataIsReplacedAtStart(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newDiskNode(t)
		noError(t, n.snapshotWithoutRaft())
		noError(t, replace(onlyFile(t, n.config.Dir, "snapshots/*/checkpoint.json"), `"Suffrage":0`, `"Suffrage":1`), n.reopen())
		noError(t, n.snaps.disk.Verify(t.Context(), mib), n.halted)
		if s := n.Status(); s.SnapshotDamage == nil || !s.Servers[0].Voter {
			t.Errorf("damage %v, members %v", s.SnapshotDamage, s.Servers)
		}
	})
}

func TestDamagedTableHaltsTheState(t *testing.T) {
	t.Parallel()
	runVirtual(t, "in the snapshot", func(t *testing.T) {
		n := newDiskNode(t)
		noError(t, n.snapshotWithoutRaft())
		noError(t, flip(onlyFile(t, n.config.Dir, "snapshots/*/files/*.sst"), 10))
		if err := n.snaps.disk.Verify(t.Context(), mib); err == nil || !errors.Is(n.halted, fsm.ErrCorrupt) {
			t.Errorf("verified with %v, halted with %v", err, n.halted)
		}
		if err := n.reopenWithoutState(); err != nil || n.state.AppliedIndex() != 1 {
			t.Errorf("a rebuild from the complete log: entry %d, %v", n.state.AppliedIndex(), err)
		}
		noError(t, n.snaps.disk.Verify(t.Context(), mib))
	})
	runVirtual(t, "before its first snapshot", func(t *testing.T) {
		n := newDiskNode(t)
		noError(t, n.state.Flush())
		noError(t, flip(onlyFile(t, n.stateDir, "*/*.sst"), 10))
		if err := n.snapshotWithoutRaft(); err == nil || !errors.Is(n.halted, fsm.ErrCorrupt) || n.snapshotIndex() != 0 {
			t.Errorf("snapshot of entry %d: %v, halted with %v", n.snapshotIndex(), err, n.halted)
		}
	})
}

func TestOvertakenSnapshotFails(t *testing.T) {
	virtual(t, func(t *testing.T) {
		s := newDiskNode(t).snaps
		s.SnapshotStore = raft.NewDiscardSnapshotStore()
		local, errLocal := s.Create(1, 5, 1, raft.Configuration{}, 1, nil)
		received, err := s.Create(1, 9, 1, raft.Configuration{}, 1, nil)
		noError(t, errLocal, err, received.Close(), received.Close())
		if err := local.Close(); err == nil || s.c.snapshotIndex() != 9 {
			t.Errorf("closed with %v; the newest is of entry %d", err, s.c.snapshotIndex())
		}
	})
}
