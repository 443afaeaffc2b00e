package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/snapshot"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/backoff"
)

// Tables is a state machine whose snapshots can hard-link its table files. Reached returns the cluster's
// feature level. fsm.Store documents the methods.
type Tables interface {
	Reached() uint32
	Flush() error
	ReferencedBytes() uint64
	SelfContainedIndex() uint64
	Files() (names []string, bytes uint64, err error)
	HaltIfShared(path string, damage error)
}

const (
	// The first verification comes early, or a node that restarts daily would never do one.
	firstVerifyDelay = 10 * time.Minute
	verifyInterval   = 12 * time.Hour
	verifyRate       = 8 << 20 // bytes per second
	// damageReportPeriod is how long Status reports damage that has been repaired.
	damageReportPeriod = 24 * time.Hour
)

// snapshotStore wraps the raft.SnapshotStore. It records the newest snapshot's metadata in raft.db, so that
// raft can run while that snapshot is missing or damaged.
type snapshotStore struct {
	raft.SnapshotStore
	c      *Consensus
	disk   *snapshot.Store // nil with Deps.Storage
	damage atomic.Pointer[damageReport]
	// unusable describes the newest snapshot if that is missing or cannot be restored. Raft still needs
	// its index, term and members, so those are also recorded in raft.db.
	unusable atomic.Pointer[raft.SnapshotMeta]
	// adding orders new snapshots. It is a channel because waiting for a mutex stops a simulated clock.
	adding chan struct{}
}

// damageReport is damage that the node has repaired by itself, and when it was found.
type damageReport struct {
	err error
	at  time.Duration
}

// openDisk opens the snapshots in Config.Dir.
func (s *snapshotStore) openDisk(db raft.StableStore) (err error) {
	var recorded raft.SnapshotMeta
	if err := readRecord(db, keySnapshot, &recorded); err != nil {
		return err
	}
	s.disk, err = snapshot.Open(s.c.cfg.Dir, snapshot.Deps{
		Logger: s.c.log, OnDamage: s.handleDamagedFile, RecordedIndex: recorded.Index,
	})
	return wrapSnapshotDamage(err)
}

func (s *snapshotStore) dir() string { return snapshot.Dir(s.c.cfg.Dir) }

// load wraps store, and returns the metadata of the newest snapshot, or nil. If raft.db records a newer one
// than store has, that one is marked as unusable.
func (s *snapshotStore) load(store raft.SnapshotStore) (*raft.SnapshotMeta, error) {
	s.SnapshotStore, s.adding = store, make(chan struct{}, 1)
	list, err := store.List()
	if err != nil {
		return nil, fmt.Errorf("list the snapshots: %w", err)
	}
	newest := new(raft.SnapshotMeta)
	if err := readRecord(s.c.store, keySnapshot, newest); err != nil {
		return nil, err
	}
	switch {
	case len(list) > 0 && list[0].Index >= newest.Index:
		if list[0].ID != newest.ID {
			err = s.c.saveRecord(keySnapshot, list[0])
		}
		newest = list[0]
	case newest.Index == 0:
		return nil, nil
	default:
		s.markUnusable(newest, s.errUnusable(newest.ID))
	}
	s.c.snapshotEnd.Store(&entryID{newest.Index, newest.Term})
	return newest, err
}

// markUnusable reports the newest snapshot as damaged, so that the compactor replaces it as soon as it can.
func (s *snapshotStore) markUnusable(newest *raft.SnapshotMeta, cause error) {
	if !s.info().Damaged {
		s.reportDamage(cause)
	}
	s.unusable.Store(newest)
}

func (s *snapshotStore) errUnusable(id string) error {
	return fmt.Errorf("%w: %s is missing or unreadable", snapshot.ErrDamaged, filepath.Join(s.dir(), id))
}

// List implements raft.SnapshotStore. While the newest snapshot is unusable, it lists only that one.
func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	if m := s.unusable.Load(); m != nil {
		return []*raft.SnapshotMeta{new(*m)}, nil
	}
	return s.SnapshotStore.List()
}

// Open implements raft.SnapshotStore. It fails for a snapshot that is marked as unusable.
func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if m := s.unusable.Load(); m != nil && m.ID == id {
		return nil, nil, s.errUnusable(id)
	}
	return s.SnapshotStore.Open(id)
}

// SnapshotError is an ErrDamaged that concerns only the snapshot which a node needs to start. The node's Raft
// log and its vote are intact.
type SnapshotError struct{ cause error }

func (e *SnapshotError) Error() string   { return "the snapshot cannot be used: " + e.cause.Error() }
func (e *SnapshotError) Unwrap() []error { return []error{ErrDamaged, e.cause} }

// wrapSnapshotDamage turns a snapshot.ErrDamaged into a SnapshotError, and returns other errors as they are.
func wrapSnapshotDamage(err error) error {
	if errors.Is(err, snapshot.ErrDamaged) {
		return &SnapshotError{err}
	}
	return err
}

// info returns the size, format and health of the newest snapshot.
func (s *snapshotStore) info() (info snapshot.Info) {
	if s.disk != nil {
		info = s.disk.Info()
	}
	info.Damaged = info.Damaged || s.unusable.Load() != nil
	return info
}

// needsReplacement reports whether the newest snapshot is damaged, or is a full copy in the format of an early
// release. That copy stays below fsm.MinLevel, so that a node which was upgraded alone by mistake can be put back.
func (s *snapshotStore) needsReplacement() bool {
	info, t := s.info(), s.c.deps.Tables
	return info.Damaged || info.Archive && t != nil && t.Reached() >= fsm.MinLevel
}

// pinnedBytes returns the size of the state's former table files that the newest snapshot keeps on disk.
func (s *snapshotStore) pinnedBytes() (bytes uint64) {
	files := s.info().Files
	if files == nil || s.c.deps.Tables == nil {
		return 0
	}
	live, _, err := s.c.deps.Tables.Files()
	if err != nil {
		return 0 // the state reports its own disk errors
	}
	slices.Sort(live)
	for _, f := range files {
		if _, ok := slices.BinarySearch(live, f.Name); !ok && fsm.IsTable(f.Name) {
			bytes += uint64(f.Size)
		}
	}
	return bytes
}

func (s *snapshotStore) reportDamage(err error) {
	s.c.metrics.snapshotsDamaged.Inc()
	s.damage.Store(&damageReport{err, s.c.now()})
	s.c.log.Error("replacing a corrupt snapshot: check this node's disk", "err", err)
}

// handleDamagedFile reports a damaged snapshot file, and halts the state if that shares the file.
func (s *snapshotStore) handleDamagedFile(path string, err error) {
	s.reportDamage(err)
	if t := s.c.deps.Tables; t != nil {
		t.HaltIfShared(path, err)
	}
}

// recentDamage returns the last damage to a snapshot, if it was found within a day or is not repaired yet.
func (s *snapshotStore) recentDamage() error {
	if d := s.damage.Load(); d != nil && (s.c.now()-d.at < damageReportPeriod || s.info().Damaged) {
		return d.err
	}
	return nil
}

// verifyLoop checks the newest snapshot's files every 12 to 24 hours, until ctx ends.
func (s *snapshotStore) verifyLoop(ctx context.Context) {
	for d := firstVerifyDelay; s.disk != nil && backoff.Sleep(ctx, jitter(d)); d = verifyInterval {
		err := s.disk.Verify(ctx, verifyRate)
		if err != nil && ctx.Err() == nil && !errors.Is(err, snapshot.ErrDamaged) {
			s.c.log.Warn("failed to verify the snapshot", "err", err)
		}
	}
}

// jitter returns a random duration from d to twice d, so that the nodes do not all act at once.
func jitter(d time.Duration) time.Duration { return d + rand.N(d) }

// Create implements raft.SnapshotStore.
func (s *snapshotStore) Create(
	v raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(v, index, term, conf, confIndex, t)
	if err != nil {
		return nil, err
	}
	meta := raft.SnapshotMeta{Version: v, ID: sink.ID(), Index: index, Term: term, Configuration: conf, ConfigurationIndex: confIndex}
	return &snapshotSink{SnapshotSink: sink, c: s.c, meta: meta}, nil
}

// snapshotSink keeps a new snapshot's data out of the disk's reserve, and records the finished snapshot in
// raft.db. Hard links take no space, and are not checked.
type snapshotSink struct {
	raft.SnapshotSink
	c          *Consensus
	meta       raft.SnapshotMeta
	untilCheck int // bytes until the free space is checked again
	// recorded is set by Close, which both the state and raft call.
	recorded bool
}

// Link implements fsm.LinkingSink, if the wrapped sink does.
func (s *snapshotSink) Link(dir string, validate func(string) error) error {
	if l, ok := s.SnapshotSink.(fsm.LinkingSink); ok {
		return l.Link(dir, validate)
	}
	return errors.ErrUnsupported
}

// Write implements io.Writer. It fails if the disk is full, which it checks once per MiB.
func (s *snapshotSink) Write(p []byte) (int, error) {
	if s.untilCheck -= len(p); s.untilCheck <= 0 {
		s.untilCheck = 1 << 20
		if s.c.deps.DiskState() == DiskFull {
			return 0, fmt.Errorf("write a snapshot: %w", errDiskFull)
		}
	}
	return s.SnapshotSink.Write(p)
}

// Close finishes the snapshot and records it as the newest. A local snapshot may finish after a newer one was
// received. That is an error, or raft would take the local one for its newest.
func (s *snapshotSink) Close() error {
	if err := s.SnapshotSink.Close(); err != nil {
		return err
	}
	c := s.c
	c.snaps.adding <- struct{}{}
	defer func() { <-c.snaps.adding }()
	if newest := c.snapshotIndex(); newest > s.meta.Index {
		return fmt.Errorf("a newer snapshot exists, at entry %d", newest)
	}
	if s.recorded {
		return nil
	}
	if err := c.saveRecord(keySnapshot, s.meta); err != nil {
		return err
	}
	s.recorded = true
	c.snaps.unusable.Store(nil)
	c.snapshotEnd.Store(&entryID{s.meta.Index, s.meta.Term})
	return nil
}

// snapshotIndex returns the index of the last entry in the newest snapshot, or 0 if there is none.
func (c *Consensus) snapshotIndex() uint64 {
	if p := c.snapshotEnd.Load(); p != nil {
		return p.index
	}
	return 0
}

// snapshotWithoutRaft takes a snapshot of the applied state before raft has started. Applied entries are
// committed, and so is the configuration as of the last of them.
func (c *Consensus) snapshotWithoutRaft() error {
	list, err := c.snaps.List()
	if err != nil {
		return err
	}
	var m raft.SnapshotMeta
	if len(list) > 0 {
		m = *list[0]
	}
	for m.Index < c.deps.State.AppliedIndex() {
		var l raft.Log
		if err := c.store.GetLog(m.Index+1, &l); err != nil {
			return fmt.Errorf("read Raft log entry %d: %w", m.Index+1, err)
		}
		m.Index, m.Term = l.Index, l.Term
		if l.Type == raft.LogConfiguration {
			m.Configuration, m.ConfigurationIndex = raft.DecodeConfiguration(l.Data), l.Index
		}
	}
	state, err := c.deps.FSM.Snapshot()
	if err != nil {
		return err
	}
	defer state.Release()
	sink, err := c.snaps.Create(raft.SnapshotVersionMax, m.Index, m.Term, m.Configuration, m.ConfigurationIndex, nil)
	if err != nil {
		return err
	}
	if err := state.Persist(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

// restoreSnapshot replaces the state by the snapshot id. A failure is a SnapshotError, unless its cause, such
// as a full disk, is one that rebuilding the node would not cure.
func (c *Consensus) restoreSnapshot(id string) error {
	_, r, err := c.snaps.Open(id)
	if err == nil {
		defer r.Close()
		err = c.deps.FSM.Restore(r)
	}
	if err == nil {
		return nil
	}
	for _, cause := range []error{fsm.ErrNoRoom, syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.EROFS, os.ErrPermission} {
		if errors.Is(err, cause) {
			return fmt.Errorf("restore snapshot %s: %w", id, err)
		}
	}
	// err is not wrapped, because fsm.ErrCorrupt would trigger a rebuild from this same snapshot.
	return &SnapshotError{fmt.Errorf("restore %s: %s", filepath.Join(c.snaps.dir(), id), err.Error())}
}
