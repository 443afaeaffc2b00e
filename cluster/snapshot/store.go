// Package snapshot keeps a node's newest Raft snapshot as a Pebble checkpoint: a directory whose tables are
// hard links to those of the live state. It is converted to a tar archive only while it is read. The package
// does not decide when a snapshot is taken. See ADR 14.
package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

// ErrDamaged means that a snapshot's files are missing, unreadable or different from what was written.
var ErrDamaged = errors.New("the snapshot is corrupt")

const (
	dirName          = "snapshots"
	unfinishedSuffix = ".tmp" // marks the directory of a snapshot that is being written
)

// Deps holds the dependencies of a Store. All are optional.
type Deps struct {
	Logger *slog.Logger
	// OnDamage is called once for a damaged snapshot, with the file that failed its check.
	OnDamage func(path string, err error)
	// RecordedIndex is the last Raft index of the snapshot whose metadata the caller keeps a copy of. If the
	// newest snapshot ends at or before it and has unreadable metadata, Open ignores that snapshot.
	RecordedIndex uint64
}

// Store implements raft.SnapshotStore. It keeps the newest snapshot, and an older one only while it is read.
type Store struct {
	dir  string
	deps Deps

	mu         sync.Mutex
	newest     *diskSnapshot
	lastMillis int64 // timestamp in the last snapshotID; it orders snapshots of the same Raft entry
}

// Dir returns the directory that holds the snapshots, inside the Raft directory dir.
func Dir(dir string) string { return filepath.Join(dir, dirName) }

// Open opens the snapshot store in the Raft directory dir. It removes unfinished and superseded snapshots,
// and reads only metadata.
func Open(dir string, deps Deps) (*Store, error) {
	deps.Logger = cmp.Or(deps.Logger, slog.New(slog.DiscardHandler))
	s := &Store{dir: Dir(dir), deps: deps}
	if err := errors.Join(os.MkdirAll(s.dir, 0o700), atomicfile.SyncDir(dir)); err != nil {
		return nil, fmt.Errorf("create the snapshot directory: %w", err)
	}
	newest, obsolete, err := loadNewest(s.dir)
	if err != nil && !IsUnreadableUpTo(err, deps.RecordedIndex) {
		return nil, err
	}
	// A killed process may have renamed the newest snapshot without syncing the directory.
	if err := atomicfile.SyncDir(s.dir); err != nil {
		return nil, fmt.Errorf("sync the snapshot directory: %w", err)
	}
	for _, name := range obsolete {
		s.removeDir(filepath.Join(s.dir, name))
	}
	if newest != nil {
		s.newest, s.lastMillis = newest, newest.id.millis
		newest.refs.Store(1)
		_ = s.verifyMetadata(newest) // it reports damage itself, and one copy was readable
	}
	return s, nil
}

// Newest returns the metadata of the newest snapshot in the Raft directory dir, or nil. It modifies no files.
func Newest(dir string) (*raft.SnapshotMeta, error) {
	p, _, err := loadNewest(Dir(dir))
	if p == nil {
		return nil, err
	}
	return &p.SnapshotMeta, nil
}

// loadNewest loads the metadata of the newest snapshot in dir, and lists the older and unfinished ones. It
// never falls back to an older snapshot, because the Raft log after that one has been truncated.
func loadNewest(dir string) (newest *diskSnapshot, obsolete []string, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, nil, fmt.Errorf("list the snapshots: %w", err)
	}
	var names []snapshotID
	for _, e := range entries {
		if n, ok := parseID(e.Name()); ok {
			names = append(names, n)
		} else if filepath.Ext(e.Name()) == unfinishedSuffix {
			obsolete = append(obsolete, e.Name())
		}
	}
	if len(names) == 0 {
		return nil, obsolete, nil
	}
	slices.SortFunc(names, snapshotID.compare)
	for _, n := range names[:len(names)-1] {
		obsolete = append(obsolete, n.String())
	}
	newest, err = loadSnapshot(dir, names[len(names)-1])
	return newest, obsolete, err
}

// List implements raft.SnapshotStore. It returns only the newest snapshot, if there is one.
func (s *Store) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.newest == nil {
		return nil, nil
	}
	return []*raft.SnapshotMeta{new(s.newest.SnapshotMeta)}, nil
}

// Info describes the newest snapshot. It is zero if there is none.
type Info struct {
	Size    uint64 // bytes on the wire
	Archive bool   // it is a full copy in one file
	Damaged bool
	Files   []File // of a checkpoint, by name; read-only
}

// Info describes the newest snapshot, without reading the disk.
func (s *Store) Info() Info {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.newest
	if p == nil {
		return Info{}
	}
	return Info{Size: uint64(p.Size), Archive: p.isArchive(), Damaged: p.damaged.Load(), Files: p.Files}
}

// acquireNewest returns the newest snapshot, or nil, and keeps it on disk until the caller releases it.
func (s *Store) acquireNewest() *diskSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.newest != nil {
		s.newest.refs.Add(1)
	}
	return s.newest
}

// release drops a reference to p, which may be nil. It deletes the snapshot with the last reference.
func (s *Store) release(p *diskSnapshot) {
	if p != nil && p.refs.Add(-1) == 0 {
		s.removeDir(p.dir)
	}
}

// install makes a durable snapshot the newest, and releases the previous one. A local snapshot can finish
// after a newer one from the leader, and is then deleted instead.
func (s *Store) install(p *diskSnapshot) {
	p.refs.Store(1)
	s.mu.Lock()
	if s.newest == nil || s.newest.id.compare(p.id) < 0 {
		s.newest, p = p, s.newest
	}
	s.mu.Unlock()
	s.release(p)
}

func (s *Store) removeDir(dir string) {
	if err := os.RemoveAll(dir); err != nil {
		s.deps.Logger.Warn("failed to remove an old snapshot; will retry at the next start", "err", err)
	}
}
