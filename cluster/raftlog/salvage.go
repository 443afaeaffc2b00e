package raftlog

import (
	"cmp"
	"errors"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// Salvage reads single entries of a Raft log that is not open, whatever damage the rest of it has. It changes no file.
type Salvage struct {
	store  *Store
	damage error // explains why entries may be missing
}

// OpenSalvage opens the Raft log in dir for that. It returns ErrDamaged if raft.db cannot be opened at all.
func OpenSalvage(dir string) (*Salvage, error) {
	db, err := openBoltReadOnly(filepath.Join(dir, "raft.db"))
	if err != nil {
		return nil, err
	}
	// These two checks find the entries that only the journal has. With every entry covered, they accept most damage.
	c := &logCheck{dir: dir, covered: noIndex - 1, store: newStore(db, dir)}
	s := &Salvage{store: c.store}
	for _, check := range []func() error{c.checkPages, c.checkJournal} {
		err := catchFaults(db.path, check)
		if err != nil && !errors.Is(err, ErrDamaged) {
			return nil, errors.Join(err, db.Close())
		}
		s.damage = cmp.Or(s.damage, c.tree.damage, err)
	}
	return s, nil
}

// Data returns the data of the entry at index, or ErrDamaged if that is damaged or missing. The log as a whole has not
// been checked, so the entry may be one that a leader has replaced since.
func (s *Salvage) Data(index uint64) ([]byte, error) {
	var l raft.Log
	err := catchFaults(s.store.path, func() error { return s.store.GetLog(index, &l) })
	if errors.Is(err, raft.ErrLogNotFound) {
		dir := filepath.Dir(s.store.path)
		err = cmp.Or(s.damage, Damagedf("entry %d is in none of raft.db, journal-0 and journal-1 in %s", index, dir))
	}
	return l.Data, err
}

// Close closes raft.db.
func (s *Salvage) Close() error { return s.store.Close() }
