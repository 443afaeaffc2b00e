package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"

	"github.com/hashicorp/raft"
	bolterrors "go.etcd.io/bbolt/errors"
)

// checksumStore is raft.db with a checksum on every entry and value. bbolt itself detects corruption only in
// its two meta pages. Entries and numbers of an older version have none, and are accepted.
type checksumStore struct{ *boltFile }

// errWrongKey means that an entry is intact but its key in raft.db is not, so the affected index is unknown.
var errWrongKey = errors.New("stored under a wrong key")

// checksumPrefix precedes each stored CRC.
const checksumPrefix = "#1"

// checksumSize is the length of the prefix and the CRC together.
const checksumSize = len(checksumPrefix) + 4

func crc32c(parts ...[]byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	sum := uint32(0)
	for _, p := range parts {
		sum = crc32.Update(sum, table, p)
	}
	return sum
}

// entryChecksum returns the checksum that raft.db stores in an entry's Extensions field. It covers what raft
// and the state machine act on: index, term, type and data.
func entryChecksum(l *raft.Log) []byte {
	head := make([]byte, 17)
	binary.BigEndian.PutUint64(head, l.Index)
	binary.BigEndian.PutUint64(head[8:], l.Term)
	head[16] = byte(l.Type)
	return binary.BigEndian.AppendUint32([]byte(checksumPrefix), crc32c(head, l.Data))
}

func (s *checksumStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs durably stores the entries with their checksums. It leaves logs, which others read, unchanged.
func (s *checksumStore) StoreLogs(logs []*raft.Log) error {
	copies, all := make([]raft.Log, len(logs)), make([]*raft.Log, len(logs))
	for i, l := range logs {
		copies[i] = *l
		copies[i].Extensions = entryChecksum(l)
		all[i] = &copies[i]
	}
	return s.boltFile.StoreLogs(all)
}

// GetLog reads an entry from raft.db and verifies its checksum. It returns ErrDamaged for a corrupt entry.
func (s *checksumStore) GetLog(index uint64, l *raft.Log) error {
	switch err := s.boltFile.GetLog(index, l); {
	case errors.Is(err, raft.ErrLogNotFound), errors.Is(err, bolterrors.ErrDatabaseNotOpen):
		return err
	case err != nil:
		return Damagedf("%s: entry %d: %w", s.path, index, err)
	case l.Index != index && bytes.Equal(l.Extensions, entryChecksum(l)):
		return Damagedf("%s: entry %d is %w", s.path, l.Index, errWrongKey)
	case l.Index != index || len(l.Extensions) > 0 && !bytes.Equal(l.Extensions, entryChecksum(l)):
		return Damagedf("%s: entry %d has a wrong checksum", s.path, index)
	}
	l.Extensions = nil
	return nil
}

// Set durably stores v under k, followed by a checksum of both.
func (s *checksumStore) Set(k, v []byte) error {
	b := append(append([]byte(nil), v...), checksumPrefix...)
	return s.boltFile.Set(k, binary.BigEndian.AppendUint32(b, crc32c(k, v)))
}

// Get returns the value stored under k, or ErrDamaged if its checksum is wrong.
func (s *checksumStore) Get(k []byte) ([]byte, error) {
	b, err := s.boltFile.Get(k)
	if err != nil {
		return nil, err
	}
	if b, err = verifyValue(k, b); err != nil {
		return nil, Damagedf("%s: %w", s.path, err)
	}
	return b, nil
}

// verifyValue verifies and strips the checksum at the end of b, which raft.db has stored under k.
func verifyValue(k, b []byte) ([]byte, error) {
	if len(b) == 8 {
		return b, nil // An older version stored this number without a checksum.
	}
	n := len(b) - checksumSize
	if n < 0 || string(b[n:n+len(checksumPrefix)]) != checksumPrefix ||
		binary.BigEndian.Uint32(b[n+len(checksumPrefix):]) != crc32c(k, b[:n]) {
		return nil, fmt.Errorf("the value of %q has a wrong checksum", k)
	}
	return b[:n], nil
}

// SetUint64 is Set for a number.
func (s *checksumStore) SetUint64(k []byte, v uint64) error {
	return s.Set(k, binary.BigEndian.AppendUint64(nil, v))
}

// GetUint64 is Get for a number.
func (s *checksumStore) GetUint64(k []byte) (uint64, error) {
	b, err := s.Get(k)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, Damagedf("%s: %s has %d bytes", s.path, k, len(b))
	}
	return binary.BigEndian.Uint64(b), nil
}

// verifyBolt reads all of raft.db, if it exists, and reports any damage. That is slow for a large file.
func verifyBolt(path string) error {
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	s, err := openBoltReadOnly(path)
	if err != nil {
		return err
	}
	return errors.Join(catchFaults(path, s.verifyAll), s.Close())
}

// verifyAll checks every page, value and entry of raft.db, and returns an error for any damage.
func (s *checksumStore) verifyAll() error {
	tree, err := checkBoltTree(s.path, 0, noIndex)
	if err := errors.Join(err, tree.damage); err != nil {
		return err
	}
	for i := tree.first; i != 0 && i <= tree.last; i++ {
		if err := s.GetLog(i, &raft.Log{}); err != nil {
			return err
		}
	}
	return nil
}

// openBoltReadOnly opens an existing raft.db without changing it or building the list of its free pages.
func openBoltReadOnly(path string) (*checksumStore, error) {
	// bbolt would initialize a missing or empty file, and its errors do not identify damage.
	if _, err := readBoltMeta(path); err != nil {
		return nil, err
	}
	db := &boltFile{path: path}
	if err := db.open(true); err != nil {
		return nil, err
	}
	return &checksumStore{db}, nil
}
