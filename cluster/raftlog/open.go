package raftlog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// keyJournalID is the key under which raft.db stores the ID of its journal.
var keyJournalID = []byte("Journal")

// segmentsMark is appended to the ID under keyJournalID once the log may contain segment references. Versions
// without segments then refuse the log, instead of replicating references as entries.
const segmentsMark = "segments"

// Open opens the Raft log in dir. It first checks the files, and changes none if it returns ErrDamaged. Then
// it repairs them and copies the journal's entries to raft.db, in steps that can be repeated after a crash.
//
// size is the size in bytes of each journal file and of a full segment. covered is the last index that the
// newest snapshot or the state can replace, or 0. A nil fs stands for the real disk.
func Open(fs FileSystem, dir string, size int64, covered uint64) (*Store, error) {
	if fs == nil {
		fs = osFileSystem{}
	}
	if err := createBoltIfMissing(fs, dir); err != nil {
		return nil, err
	}
	c, err := checkLog(dir, size, covered)
	if err != nil {
		return nil, err
	}
	s := c.store
	s.fs, s.segments.fs, s.segments.fullSize = fs, fs, size
	if err := errors.Join(c.replaceFiles(), s.checksumStore.Close()); err != nil {
		return nil, err
	}
	if err := s.open(false); err != nil {
		return nil, err
	}
	if err := c.recoverLog(); err != nil {
		if s.journal != nil {
			err = errors.Join(err, s.journal.close())
		}
		return nil, errors.Join(err, s.checksumStore.Close())
	}
	return s, nil
}

// createBoltIfMissing creates a missing raft.db, or returns ErrDamaged if a journal shows that it was lost.
func createBoltIfMissing(fs FileSystem, dir string) error {
	path := filepath.Join(dir, "raft.db")
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		return nil // checkLog reports any other error.
	}
	files, err := readJournal(dir, 0)
	if err != nil {
		return err
	}
	if len(files.records) > 0 {
		return Damagedf("%s is missing, but its journal exists", path)
	}
	db, err := openBolt(fs, dir)
	if err != nil {
		return err
	}
	return db.Close()
}

// replaceFiles replaces a damaged journal or raft.db that cannot be repaired in place. It runs before raft.db
// is opened for writing, because that invalidates the record of a clean stop and reads every page.
func (c *logCheck) replaceFiles() error {
	s := c.store
	if err := s.fs.Remove(s.path + boltTempSuffix); err != nil {
		return fmt.Errorf("remove an incomplete copy of raft.db: %w", err)
	}
	if c.replaceJournal {
		if err := createJournal(s.fs, c.dir, c.journalSize, c.journalID, s.state.minGen); err != nil {
			return err
		}
	}
	if c.tree.damage != nil {
		if err := salvageBolt(s.fs, s.path, c.tree.first); err != nil {
			return fmt.Errorf("copy the intact part of %s: %w", s.path, err)
		}
	}
	// This also covers a rename by a process that was killed before it synced the directory.
	if err := s.fs.SyncDir(c.dir); err != nil {
		return fmt.Errorf("sync the directory of the Raft log: %w", err)
	}
	return nil
}

// recoverLog opens or creates the journal, flushes its entries to raft.db and resets it. Then it deletes a
// damaged prefix of the log and the unused segments.
func (c *logCheck) recoverLog() (err error) {
	s := c.store
	if c.journalID == 0 {
		// The new journal takes effect only when raft.db has its ID.
		c.journalID = rand.Uint64() | 1
		if err := createJournal(s.fs, c.dir, c.journalSize, c.journalID, 1); err != nil {
			return err
		}
		if err := s.SetUint64(keyJournalID, c.journalID); err != nil {
			return fmt.Errorf("record the journal: %w", err)
		}
	}
	if s.journal, err = openJournal(s.fs, c.dir, c.journalID); err != nil {
		return err
	}
	s.journal.active = c.activeFile
	if err := s.segments.syncNewest(); err != nil {
		return err
	}
	if err := s.flushAll(); err != nil {
		return err
	}
	if err := s.resetJournal(false); err != nil {
		return err
	}
	if c.lastDamaged != 0 {
		if err := s.checksumStore.DeleteRange(0, c.lastDamaged); err != nil {
			return fmt.Errorf("delete damaged Raft log entries that the snapshot covers: %w", err)
		}
	}
	// This comes last: until the reset, the record of an interrupted append needed its segment to exist.
	return s.segments.removeUnused(0, 0)
}

// readOnlyLog presents the Raft log as Open would leave it after its repairs, without changing any file.
type readOnlyLog struct {
	*Store
	first uint64 // It is 0 if the log is empty.
}

// OpenReadOnly opens the Raft log in dir without changing it. It tolerates the same damage as Open.
func OpenReadOnly(dir string, covered uint64) (LogStore, error) {
	c, err := checkLog(dir, 0, covered)
	if err != nil {
		return nil, err
	}
	return &readOnlyLog{c.store, c.first}, nil
}

func (r *readOnlyLog) FirstIndex() (uint64, error) { return r.first, nil }

func (r *readOnlyLog) LastIndex() (uint64, error) { return r.lastIndex, nil }

func (r *readOnlyLog) GetLog(index uint64, l *raft.Log) error {
	if index < r.first || index > r.lastIndex {
		return raft.ErrLogNotFound
	}
	return r.Store.GetLog(index, l)
}

func newStore(db *checksumStore, dir string) *Store {
	return &Store{
		segments:      &segmentSet{dir: dir},
		checksumStore: db, guardWrite: func(_ string, f func() error) error { return f() },
		hasPending: make(chan struct{}, 1), flushNow: make(chan struct{}, 1), quit: make(chan struct{}),
	}
}

// openBolt verifies the whole raft.db in dir, or creates it, and opens it for writes that are each synced.
func openBolt(fs FileSystem, dir string) (*checksumStore, error) {
	path := filepath.Join(dir, "raft.db")
	if err := verifyBolt(path); err != nil {
		return nil, err
	}
	if err := fs.Remove(path + boltTempSuffix); err != nil {
		return nil, fmt.Errorf("remove an incomplete copy of raft.db: %w", err)
	}
	db := &boltFile{fs: fs, path: path}
	if err := db.open(false); err != nil {
		return nil, err
	}
	return &checksumStore{db}, nil
}
