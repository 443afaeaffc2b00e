package raftlog

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// logCheck holds the result of checking the Raft log's files at startup: what they contain, and what Open
// must repair. The checks themselves change no file.
type logCheck struct {
	dir         string
	journalSize int64  // This is the size of each journal file.
	covered     uint64 // The newest snapshot or the state can replace the entries up to this index.

	// store has raft.db open for reading. Entries that only the journal has are pending in it.
	store      *Store
	tree       boltTree
	journalID  uint64 // It is 0 if there is no journal yet.
	activeFile int    // This journal file was written last.

	replaceJournal bool   // The journal is damaged, but known to be empty.
	lastDamaged    uint64 // The entries up to this one are to be deleted.
	first          uint64 // This is the index of the first entry that remains, or 0.
}

// checkLog reads the whole Raft log in dir without changing it. It returns ErrDamaged if an entry after index
// covered, the term or the vote may be lost. A journalSize of 0 stands for that of the larger file.
func checkLog(dir string, journalSize int64, covered uint64) (*logCheck, error) {
	db, err := openBoltReadOnly(filepath.Join(dir, "raft.db"))
	if err != nil {
		return nil, err
	}
	c := &logCheck{dir: dir, journalSize: journalSize, covered: covered, store: newStore(db, dir)}
	for _, check := range []func() error{c.checkPages, c.checkJournal, c.checkEntries, c.checkTerm} {
		if err := catchFaults(db.path, check); err != nil {
			return nil, errors.Join(err, db.Close())
		}
	}
	return c, nil
}

// recordRepair adds damage that does not prevent the start to Store.Repairs, and says how it is repaired.
func (c *logCheck) recordRepair(damage error, format string, args ...any) {
	c.store.Repairs = append(c.store.Repairs, fmt.Errorf("%w: %s", damage, fmt.Sprintf(format, args...)))
}

// checkPages checks the pages of raft.db. It accepts damaged ones if they precede every entry after
// c.covered. At least one entry must follow them, because otherwise it is not known where the log ended.
func (c *logCheck) checkPages() (err error) {
	if c.tree, err = checkBoltTree(c.store.path, 0, noIndex); err != nil {
		return err
	}
	if c.tree.damage != nil {
		if c.tree.first == 0 || c.tree.first > c.covered+1 {
			return c.tree.damage
		}
		c.recordRepair(c.tree.damage, "dropped the entries before %d, which are no longer needed", c.tree.first)
	}
	c.first, c.store.lastIndex = c.tree.first, c.tree.last
	return nil
}

// checkJournal verifies that the journal and raft.db belong together, and replays the journal in memory.
func (c *logCheck) checkJournal() (err error) {
	s := c.store
	if c.journalID, err = s.loadJournalState(); err != nil {
		return err
	}
	journal, err := readJournal(c.dir, c.journalID)
	if err != nil {
		return err
	}
	if c.journalSize == 0 {
		c.journalSize = max(journal.files[0].size, journal.files[1].size)
	}
	newest := journal.newestRecord()
	c.activeFile = newest.file
	errOlder := Damagedf("%s is older than its journal", s.path)
	if c.journalID == 0 {
		if newest.gen > 2 || journal.hasEntries() { // That is more than createJournal writes.
			return errOlder
		}
		return nil
	}
	for _, f := range journal.files {
		if f.firstRecord != nil && f.firstRecord.id != c.journalID {
			return Damagedf("%s does not belong to %s", f.path, s.path)
		}
	}

	closed := s.state.closedTx == c.tree.txID
	used := newest.gen > s.state.minGen+1 || len(newest.logs) > 0 && newest.gen >= s.state.minGen
	switch {
	case newest.gen>>epochShift > s.state.epoch:
		return errOlder
	case closed && s.state.closedEnd == s.lastIndex:
		if used {
			return errOlder
		}
		if err := journal.checkJustReset(c.journalSize, s.state.minGen); err != nil {
			c.replaceJournal = true
			c.recordRepair(err, "replaced the journal, which was empty after a clean stop")
		}
		return nil
	case closed && !used:
		// If the journal was used, an older version has shrunk raft.db, which restarts the transaction numbers.
		return Damagedf("%s ends at entry %d instead of %d", s.path, s.lastIndex, s.state.closedEnd)
	}

	// Older versions store the journal's ID in raft.db before they write to the journal. A crash in between
	// leaves blank files, and at most the term and the entry of Bootstrap.
	term, err := ReadUint64(s, KeyTerm)
	if err != nil {
		return err
	}
	unused := s.state.minGen == 0 && term <= 1 && s.lastIndex <= 1 && !journal.hasEntries()
	if err := journal.checkFiles(c.journalSize, s.state.minGen, unused); err != nil {
		return err
	}
	return c.replay(journal.recordsToReplay(s.state.minGen))
}

// replay adds the entries that records have and raft.db lacks to the store's pending entries. Invalid records
// are an error only if they leave a gap in the indexes. At the end of the journal they count as a torn write.
func (c *logCheck) replay(records []journalRecord) error {
	s := c.store
	var previous journalRecord
	for i, r := range records {
		sameFile := r.gen == previous.gen
		consecutive := sameFile && r.seq == previous.seq+1
		afterReset := consecutive && len(previous.logs) == 0
		if previous = r; len(r.logs) == 0 {
			continue
		}
		// An empty log can begin anywhere, so there the indexes do not reveal a gap.
		first, expected := r.logs[0].Index, s.lastIndex+1
		if s.lastIndex == 0 {
			expected = c.covered + 1
		}
		if first > expected && (s.lastIndex != 0 || !afterReset) {
			file := r.file
			if r.seq == 0 {
				file = 1 - file
			}
			return Damagedf("entries %d to %d are in neither %s nor %s", expected, first-1, JournalPath(c.dir, file), s.path)
		}
		// A torn write destroys only the beginning of a file, or records of the older generation.
		if sameFile && !consecutive && r.gen == records[len(records)-1].gen {
			c.recordRepair(Damagedf("%s: record %d has a wrong checksum", JournalPath(c.dir, r.file), r.seq-1), "its entries are not needed")
		}
		if i == len(records)-1 && c.isInterruptedAppend(r.logs) {
			s.DroppedEntries = len(r.logs)
			break
		}
		if err := c.replayRecord(r); err != nil {
			return err
		}
	}
	return nil
}

// replayRecord adds the entries of r that continue the log to the pending entries. It returns ErrDamaged if
// raft.db has one of the others with a different term.
func (c *logCheck) replayRecord(r journalRecord) error {
	s := c.store
	for _, l := range r.logs {
		if l.Index > s.lastIndex {
			c.first = cmp.Or(c.first, l.Index)
			s.addPending([]*raft.Log{l})
			s.lastIndex = l.Index
			continue
		}
		// checkEntries reports an entry that cannot be read.
		var stored raft.Log
		if l.Index >= c.first && s.getUnresolved(l.Index, &stored) == nil && stored.Term != l.Term {
			return Damagedf("%s and %s differ in entry %d, so one is an older copy", JournalPath(c.dir, r.file), s.path, l.Index)
		}
	}
	return nil
}

// isInterruptedAppend reports whether the journal's last record reached the disk without its segment data.
// StoreLogs has not returned for such a record, so nothing follows it, and neither raft.db nor the snapshot
// has any of its entries. checkEntries reports any other error.
func (c *logCheck) isInterruptedAppend(record []*raft.Log) bool {
	return record[0].Index > max(c.store.lastIndex, c.covered) && slices.ContainsFunc(record, func(stored *raft.Log) bool {
		l := *stored
		return errors.Is(c.store.segments.resolve(&l), errIncompleteData)
	})
}

// checkEntries verifies the entries from the last one backwards, and records which segments they use. It
// stops at a damaged one, which is dropped with all before it if it is covered, and otherwise is an error.
func (c *logCheck) checkEntries() error {
	s := c.store
	if err := s.segments.scanDir(); err != nil {
		return err
	}
	for i := s.lastIndex; i != 0 && i >= c.first; i-- {
		var l raft.Log
		err := s.getUnresolved(i, &l)
		if err == nil {
			err = s.segments.verifyAndTrack(l)
		}
		if err == nil {
			continue
		}
		if !errors.Is(err, ErrDamaged) || i > c.covered || i == c.tree.last && errors.Is(err, errWrongKey) {
			return err
		}
		c.recordRepair(err, "dropped entries %d to %d, which are no longer needed", c.first, i)
		if c.lastDamaged, c.first = i, i+1; i == s.lastIndex {
			c.first, s.lastIndex = 0, 0
		}
		break
	}
	return nil
}

// checkTerm returns ErrDamaged if the stored term is lower than that of the last entry. Raft stores a term
// before any entry of that term, so such a raft.db has lost a term, and perhaps a vote.
func (c *logCheck) checkTerm() error {
	s := c.store
	term, err := s.GetUint64(KeyTerm)
	if s.lastIndex == 0 || errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil
	}
	var last raft.Log
	if err := errors.Join(err, s.getUnresolved(s.lastIndex, &last)); err != nil {
		return err
	}
	if term < last.Term {
		return Damagedf("%s is an older copy: it has term %d, but entry %d has term %d", s.path, term, last.Index, last.Term)
	}
	return nil
}
