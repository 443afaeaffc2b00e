package consensus

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/cluster/snapshot"
)

// ErrDamaged means that the Raft log or a snapshot on disk is not what was written.
var ErrDamaged = raftlog.ErrDamaged

// Storage holds a node's Raft log and snapshots. Tests and simulations replace parts of it.
type Storage struct {
	// Log is nil for the real log in Config.Dir.
	Log raftlog.LogStore
	// Files is the file system through which the real log changes its files. It is nil for the real disk.
	Files raftlog.FileSystem
	// Snapshots is nil for the real snapshots in Config.Dir. It must be set if Log is.
	Snapshots raft.SnapshotStore
	// Wrap, if set, is called once with the open log, and Raft uses the result instead. A simulation
	// adds its latency there, outside the mutexes of the real log.
	Wrap func(raftlog.LogStore) raftlog.LogStore
	// BeforeApply, if set, is called before entries are applied. A simulation waits there, as for a busy CPU.
	BeforeApply func()
}

// wrappedLog returns Log, passed through Wrap if that is set.
func (s *Storage) wrappedLog() raftlog.LogStore {
	if s.Wrap == nil {
		return s.Log
	}
	return s.Wrap(s.Log)
}

// openStorage opens the log and the snapshots in Config.Dir, except for what Deps.Storage replaces.
func (c *Consensus) openStorage() (*Storage, error) {
	var storage Storage
	if c.deps.Storage != nil {
		storage = *c.deps.Storage
	}
	if storage.Log != nil {
		return &storage, nil
	}
	if err := raftlog.RequireExisting(c.cfg.Dir); err != nil {
		return nil, err
	}
	covered := max(storage.snapshotIndex(c.cfg.Dir), lastCoveredByState(c.cfg.Dir, c.deps.State.AppliedIndex()))
	db, err := raftlog.Open(storage.Files, c.cfg.Dir, c.cfg.JournalBytes, covered)
	if err != nil {
		return nil, err
	}
	if db.DroppedEntries > 0 {
		last, _ := db.LastIndex() // It is only logged, and the next read reports a failure.
		c.log.Warn("discarded the last write to the Raft log, because its segment is incomplete: this is expected after a crash, and otherwise means that the file was damaged",
			"entries", db.DroppedEntries, "last_index", last)
	}
	if storage.Snapshots == nil {
		if err := c.snaps.openDisk(db); err != nil {
			return nil, errors.Join(fmt.Errorf("open the snapshots: %w", err), db.Close())
		}
		storage.Snapshots = c.snaps.disk
	}
	storage.Log = db
	return &storage, nil
}

// snapshotIndex returns the last index of the newest snapshot, or 0 if there is none. It ignores errors,
// which are reported when the snapshots are opened.
func (s *Storage) snapshotIndex(dir string) uint64 {
	if s.Snapshots == nil {
		return snapshotIndexIn(dir)
	}
	if list, _ := s.Snapshots.List(); len(list) > 0 {
		return list[0].Index
	}
	return 0
}

// snapshotIndexIn returns the last index of the newest snapshot in dir, or 0 if there is none or on error.
func snapshotIndexIn(dir string) uint64 {
	if newest, _ := snapshot.Newest(dir); newest != nil {
		return newest.Index
	}
	return 0
}
