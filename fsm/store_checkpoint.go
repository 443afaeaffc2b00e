package fsm

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// LinkingSink is a Raft snapshot sink that can store a Pebble checkpoint as hard links instead of a copy.
type LinkingSink interface {
	// Link adds the files in dir to the snapshot, and calls validate for those that it does not have yet. It
	// returns errors.ErrUnsupported if it needs an archive instead.
	Link(dir string, validate func(path string) error) error
}

// IsTable reports whether name is a Pebble table or blob file. Those are immutable, so checkpoints share them.
func IsTable(name string) bool {
	return filepath.Ext(name) == ".sst" || filepath.Ext(name) == ".blob"
}

// Flush writes Pebble's memtable to disk and waits for that, without blocking apply. Call it before Snapshot,
// which blocks apply until earlier flushes have finished.
func (s *Store) Flush() error {
	gen, err := s.acquireGeneration()
	if err != nil {
		return err
	}
	defer gen.release()
	flushed, err := startFlush(gen.db)
	if err == nil {
		<-flushed
	}
	return err
}

// FlushAll is like Flush, but first copies the referenced payloads, for which apply waits. What is applied is then
// durable without the Raft log.
func (s *Store) FlushAll() error {
	s.mu.Lock()
	gen, err := s.acquireGeneration()
	if err != nil {
		s.mu.Unlock()
		return err
	}
	defer gen.release()
	flushed, err := gen.startCompleteFlush()
	if s.mu.Unlock(); err == nil {
		<-flushed
	}
	return err
}

// startCompleteFlush starts a flush that leaves no reference on disk. The caller holds the apply lock.
func (g *generation) startCompleteFlush() (flushed <-chan struct{}, err error) {
	if err := g.payloads.copyAll(); err != nil {
		return nil, err
	}
	return startFlush(g.db)
}

// Files returns the names of the files in the state's Pebble directory, and their total size.
func (s *Store) Files() (names []string, bytes uint64, err error) {
	gen, err := s.acquireGeneration()
	if err != nil {
		return nil, 0, err
	}
	defer gen.release()
	names, err = s.cfg.FS.List(filepath.Join(s.cfg.Dir, gen.name))
	return names, gen.db.Metrics().DiskSpaceUsage(), err
}

// checkpointDirOf returns the directory of verified files behind a snapshot reader, or
// errors.ErrUnsupported if there is only an archive.
func checkpointDirOf(r io.ReadCloser) (dir string, err error) {
	switch r := r.(type) {
	case interface{ Checkpoint() (string, error) }:
		return r.Checkpoint()
	case raft.ReadCloserWrapper:
		return checkpointDirOf(r.WrappedReadCloser())
	}
	return "", errors.ErrUnsupported
}

// extractSnapshot creates the Pebble directory genName from a Raft snapshot. It is durable on return.
func (s *Store) extractSnapshot(r io.ReadCloser, genName string) error {
	from, err := checkpointDirOf(r)
	if errors.Is(err, errors.ErrUnsupported) {
		return s.unpackArchive(r, genName)
	}
	if err != nil {
		return err
	}
	fs, dir := s.cfg.FS, filepath.Join(s.cfg.Dir, genName)
	files, err := fs.List(from)
	if err := errors.Join(err, fs.MkdirAll(dir, 0o700)); err != nil {
		return err
	}
	for _, file := range files {
		install := vfs.Copy
		if IsTable(file) {
			install = vfs.LinkOrCopy
		}
		if err := install(fs, filepath.Join(from, file), filepath.Join(dir, file)); err != nil {
			return err
		}
	}
	return errors.Join(SyncDir(fs, dir), SyncDir(fs, s.cfg.Dir))
}

// pendingCheckpoint tracks the Pebble checkpoint for a Raft snapshot, which is taken while apply continues.
// A checkpoint contains the tables and no memtable, so it is the state at the end of the last flushed
// memtable. Snapshot ends a memtable at its index. Later entries go into the next one, whose flush is held
// back until the checkpoint exists. Apply waits only if all memtables fill up.
type pendingCheckpoint struct {
	begun   chan struct{}   // signalled when a flush has chosen its memtables
	flushed <-chan struct{} // closed when the snapshot's memtable is on disk
	done    chan struct{}   // closed when the checkpoint exists or has failed
}

var errLaterEntriesFlushed = errors.New("later entries were flushed before the checkpoint was taken")

// startCheckpointFlush waits for the previous checkpoint, copies the referenced payloads, and starts to flush the
// memtable for a new checkpoint. The caller holds the apply lock, and must close the result's done channel.
func (s *Store) startCheckpointFlush(gen *generation) (*pendingCheckpoint, error) {
	s.awaitCheckpoint()
	flushed, err := gen.startCompleteFlush()
	if err != nil {
		return nil, err
	}
	p := &pendingCheckpoint{begun: make(chan struct{}, 1), flushed: flushed, done: make(chan struct{})}
	s.checkpoint.Store(p)
	// A flush takes all memtables that have ended, so the next one must not end before it begins.
	select {
	case <-p.begun:
	case <-p.flushed:
	}
	return p, nil
}

func (s *Store) awaitCheckpoint() {
	if p := s.checkpoint.Load(); p != nil {
		<-p.done
	}
}

// onFlushBegin signals the pending checkpoint that a flush has begun. Pebble calls it with its own lock held.
func (s *Store) onFlushBegin(pebble.FlushInfo) {
	if p := s.checkpoint.Load(); p != nil {
		trySignal(p.begun)
	}
}

// holdLaterFlush blocks the flush of entries after a snapshot's index until its checkpoint exists. Pebble calls
// it, without its lock, before it writes a table. Flushes run one at a time, so any that runs after the
// snapshot's flush has finished is a later one.
func (s *Store) holdLaterFlush(table pebble.TableCreateInfo) {
	p := s.checkpoint.Load()
	if p == nil || table.Reason != "flushing" {
		return
	}
	select {
	case <-p.flushed:
		<-p.done
	default:
	}
}

// checkNotFlushedBeyond returns an error if Pebble's tables contain a Raft log entry after index. A snapshot's
// correctness thus does not depend on how Pebble schedules flushes.
func checkNotFlushedBeyond(db *pebble.DB, index uint64) error {
	flushed, err := readFlushedUint64(db, metaApplied)
	if err == nil && flushed > index {
		err = fmt.Errorf("%w (index %d, expected %d)", errLaterEntriesFlushed, flushed, index)
	}
	return err
}

// readFlushedUint64 returns the number that key would have after a crash, or 0 if it would not exist.
func readFlushedUint64(db *pebble.DB, key string) (n uint64, err error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte(key), UpperBound: []byte(key + "\x00"), OnlyReadGuaranteedDurable: true})
	if err != nil {
		return 0, err
	}
	if it.First() {
		n, err = parseUint64(it.Value())
	}
	return n, errors.Join(err, it.Close()) // Close reports a failed read.
}
