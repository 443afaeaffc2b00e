package fsm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

var (
	// ErrCorrupt means that the state's files are damaged or missing.
	ErrCorrupt = errors.New("the state on disk is corrupt: mqcluster run rebuilds it; check for a failing disk")
	// ErrNoRoom means that the disk has too little free space for a snapshot or a restored state.
	ErrNoRoom = errors.New("not enough disk space for a snapshot: free up space")

	errDiskHung = errors.New("the disk is not responding: check for a failing disk, then restart the node")
	errDiskFull = errors.New("the disk is full: free up space, then restart the node")
)

// withRemedy wraps a corruption or disk-full error in one that says what the operator should do.
func withRemedy(err error) error {
	switch {
	case errors.Is(err, ErrCorrupt), errors.Is(err, errDiskFull), errors.Is(err, errDiskHung):
		return err
	case pebble.IsCorruptionError(err):
		return fmt.Errorf("%w (%w)", ErrCorrupt, err)
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w (%w)", errDiskFull, err)
	}
	return err
}

// classifyOpenError marks a failure to open the state as ErrCorrupt, unless it is a system error such as a
// lack of permission. Pebble itself does not report a short or missing table as corruption.
func classifyOpenError(err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); ok && errno != syscall.ENOENT {
		return err
	}
	return fmt.Errorf("%w (%w)", ErrCorrupt, err)
}

// halt ends the process because of a disk error. what names the operation that failed.
func (s *Store) halt(what string, err error) {
	if errors.Is(err, syscall.ENOENT) && !errors.Is(err, ErrCorrupt) { // Files were deleted while in use.
		err = classifyOpenError(err)
	}
	s.deps.Halt(fmt.Errorf("%s: %w", what, withRemedy(err)))
}

// pebbleEvents orders flushes around a checkpoint, and halts on Pebble's background errors. Pebble
// would retry those for ever, without a pause, while writes pile up.
func (s *Store) pebbleEvents() *pebble.EventListener {
	return &pebble.EventListener{
		FlushBegin:      s.onFlushBegin,
		FlushEnd:        func(pebble.FlushInfo) { trySignal(s.flushEnded) },
		TableCreated:    s.holdLaterFlush,
		BackgroundError: func(err error) { s.halt("write the state", err) },
		DataCorruption: func(i pebble.DataCorruptionInfo) {
			s.halt("read the state", fmt.Errorf("%w (%s: %w)", ErrCorrupt, filepath.Base(i.Path), i.Details))
		},
	}
}

// pebbleLogger forwards Pebble's messages to the server log, the informational ones at debug level.
type pebbleLogger struct {
	l    *slog.Logger
	halt func(what string, err error)
}

func (p pebbleLogger) Infof(f string, a ...any)  { p.l.Debug(fmt.Sprintf(f, a...)) }
func (p pebbleLogger) Errorf(f string, a ...any) { p.l.Error(fmt.Sprintf(f, a...)) }

// Fatalf halts the store. Pebble calls it when it cannot continue, mostly after a failed manifest write.
func (p pebbleLogger) Fatalf(f string, a ...any) {
	var cause error
	for _, v := range a {
		if err, ok := v.(error); ok {
			cause = err
		}
	}
	text := fmt.Sprintf(f, a...)
	if cause != nil {
		p.halt("write the state", fmt.Errorf("%s: %w", text, cause))
	}
	p.halt("write the state", errors.New(text))
	panic(text)
}

// hangDetector halts the store when a disk write or sync exceeds the deadline. It needs two reports of the same
// operation, because after the process was suspended every operation in progress looks slow once.
type hangDetector struct {
	deadline time.Duration
	halt     func(what string, err error)

	mu   sync.Mutex
	seen map[string]time.Duration // the duration at the last report, by operation and path
}

// withDiskChecks wraps fs to halt the store if a sync fails or a write hangs. startApplyWatchdog covers reads.
func (s *Store) withDiskChecks(fs vfs.FS) vfs.FS {
	w := &hangDetector{deadline: s.cfg.Deadline, halt: s.halt, seen: map[string]time.Duration{}}
	// Pebble's monitors end when their files are closed; Store.Close stops that of the file system.
	fs, s.fsCloser = vfs.WithDiskHealthChecks(strictFS{fs, s.halt}, s.cfg.Deadline/2, nil, w.onSlowOperation)
	return fs
}

// onSlowOperation is called by Pebble every two seconds while a disk operation is slow.
func (w *hangDetector) onSlowOperation(i vfs.DiskSlowInfo) {
	w.mu.Lock()
	key := i.OpType.String() + " " + i.Path
	before, again := w.seen[key]
	w.seen[key] = i.Duration
	if len(w.seen) > 1000 {
		clear(w.seen)
	}
	w.mu.Unlock()
	if again && i.Duration > before && i.Duration >= w.deadline {
		w.halt("write the state", fmt.Errorf("%w (%s of %s for %v)", errDiskHung, i.OpType, filepath.Base(i.Path), i.Duration.Round(time.Second)))
	}
}

// applyTimeoutFactor times Config.Deadline is how long applying one batch of entries may take. Apply may have
// to wait for the flushes of several memtables, each with many writes.
const applyTimeoutFactor = 6

// startApplyWatchdog halts the store unless stop is called in time, which catches reads that hang and flushes
// that fall behind. A second, shorter wait lets a process that was suspended finish its batch.
func (s *Store) startApplyWatchdog() (stop func()) {
	var done atomic.Bool
	recheck := func() {
		if !done.Load() {
			s.halt("apply the Raft log", fmt.Errorf("%w (one batch took %v)", errDiskHung, applyTimeoutFactor*s.cfg.Deadline))
		}
	}
	// The clock does not affect the state: it only ends a process that hangs.
	timer := time.AfterFunc(applyTimeoutFactor*s.cfg.Deadline, func() { //nolint:forbidigo // see above
		time.AfterFunc(s.cfg.Deadline/10, recheck) //nolint:forbidigo // see above
	})
	return func() {
		timer.Stop()
		done.Store(true)
	}
}

// CheckTables reads every Pebble table from its file, bypassing the cache, and halts the store if one is
// damaged or missing. It calls step before each table, and stops if that returns an error.
func (s *Store) CheckTables(step func() error) error {
	gen, err := s.acquireGeneration()
	if err != nil {
		return err
	}
	defer gen.release()
	names, err := sstableFileNames(gen.db)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := step(); err != nil {
			return err
		}
		err := s.validateTable(filepath.Join(s.cfg.Dir, gen.name, name))
		if errors.Is(err, os.ErrNotExist) {
			if now, _ := sstableFileNames(gen.db); !slices.Contains(now, name) {
				continue // A compaction has replaced it.
			}
			s.halt("verify the state", err)
		}
		if err != nil {
			return fmt.Errorf("verify the state: %w", err)
		}
	}
	return nil
}

func sstableFileNames(db *pebble.DB) (names []string, err error) {
	levels, err := db.SSTables()
	for _, t := range slices.Concat(levels...) {
		names = append(names, t.BackingSSTNum.String()+".sst")
	}
	return names, err
}

// HaltIfShared halts the store with ErrCorrupt if the damaged file at path is a hard link
// to one of the state's.
func (s *Store) HaltIfShared(path string, damage error) {
	theirs, errTheirs := os.Stat(path)
	ours, errOurs := os.Stat(filepath.Join(s.cfg.Dir, s.gen.Load().name, filepath.Base(path)))
	if errTheirs == nil && errOurs == nil && os.SameFile(theirs, ours) {
		s.halt("verify the state", fmt.Errorf("%w (%w)", ErrCorrupt, damage))
	}
}

// validateTable verifies the block checksums of a Pebble table, and halts the store if its own copy is damaged.
// Otherwise a table that was damaged before its first snapshot would get a file checksum that matches.
func (s *Store) validateTable(path string) error {
	if filepath.Ext(path) != ".sst" {
		return nil
	}
	f, err := s.cfg.FS.Open(path)
	if err != nil {
		return err
	}
	file, err := sstable.NewSimpleReadable(f)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	options := pebble.DefaultOptions().MakeReaderOptions()
	options.Filters = map[string]sstable.FilterPolicy{tableFilter.Name(): tableFilter} // or that block is not verified
	table, err := sstable.NewReader(context.Background(), file, options)
	if err != nil {
		_ = file.Close() // Nothing was written.
	} else {
		err = table.ValidateBlockChecksums()
		_ = table.Close()
	}
	if pebble.IsCorruptionError(err) {
		s.HaltIfShared(path, fmt.Errorf("%s: %w", filepath.Base(path), err))
	}
	return err
}

// strictFS wraps Pebble's file system to add two guarantees. First, any failed sync halts the store: the kernel
// may have dropped the unwritten data, and the next sync would not report that.
//
// Second, the directory is synced before a marker file, which names Pebble's newest manifest, is created or
// removed. Pebble syncs only after it has created the manifest and the marker and removed the older marker.
// If the file system reorders these steps, a power loss leaves a marker without its manifest, or no marker.
type strictFS struct {
	vfs.FS
	halt func(what string, err error)
}

func (s strictFS) Unwrap() vfs.FS { return s.FS }

func (s strictFS) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return strictFile{f, s.halt}, nil
}

func (s strictFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := s.syncDirIfMarker(name); err != nil {
		return nil, err
	}
	return s.wrap(s.FS.Create(name, c))
}

func (s strictFS) Remove(name string) error {
	if err := s.syncDirIfMarker(name); err != nil {
		return err
	}
	return s.FS.Remove(name)
}

func (s strictFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return s.wrap(s.FS.OpenReadWrite(name, c, o...))
}

func (s strictFS) OpenDir(name string) (vfs.File, error) { return s.wrap(s.FS.OpenDir(name)) }

func (s strictFS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return s.wrap(s.FS.ReuseForWrite(from, to, c))
}

func (s strictFS) syncDirIfMarker(name string) error {
	if !strings.HasPrefix(filepath.Base(name), "marker.") {
		return nil
	}
	return SyncDir(s, filepath.Dir(name))
}

// SyncDir makes the entries of a directory durable.
func SyncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// strictFile is a file whose failed syncs halt the store.
type strictFile struct {
	vfs.File
	halt func(what string, err error)
}

func (f strictFile) haltOnError(err error) error {
	if err != nil {
		f.halt("write the state", fmt.Errorf("sync: %w", err))
	}
	return err
}

func (f strictFile) Sync() error { return f.haltOnError(f.File.Sync()) }

func (f strictFile) SyncData() error { return f.haltOnError(f.File.SyncData()) }

func (f strictFile) SyncTo(n int64) (bool, error) {
	full, err := f.File.SyncTo(n)
	return full, f.haltOnError(err)
}
