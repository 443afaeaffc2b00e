package raftlog

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// After a crash, the first two entries are in raft.db and the others only in the journal. Each large one has its own segment.
func TestSalvageReadsWhatTheDamageSpares(t *testing.T) {
	logs := sizedLogs(1, 1, testJournal, 9000, testJournal, 9000, testJournal)
	source := t.TempDir()
	s := openTestLog(t, source)
	defer s.Close()
	noError(t, s.StoreLog(logs[0]), s.StoreLog(logs[1]), s.Flush(), s.StoreLog(logs[2]), s.StoreLog(logs[3]), s.StoreLog(logs[4]))
	for _, tt := range []struct {
		file   string
		damage func(path string) error
		lost   []uint64
	}{
		{"raft.db", func(string) error { return nil }, nil},
		{"segment-0", os.Remove, []uint64{1}},
		{"segment-1", func(path string) error { return os.Truncate(path, 100) }, []uint64{3}},
		{"segment-2", os.Remove, []uint64{5}},
		{filepath.Base(JournalPath(source, s.journal.active)), os.Remove, []uint64{3, 4, 5}},
	} {
		dir := crashed(t, source)
		noError(t, tt.damage(filepath.Join(dir, tt.file)))
		salvage, err := OpenSalvage(dir)
		noError(t, err)
		for _, l := range logs {
			data, err := salvage.Data(l.Index)
			namesTheFile := errors.Is(err, ErrDamaged) && strings.Contains(err.Error(), tt.file)
			if lost := slices.Contains(tt.lost, l.Index); lost && !namesTheFile || !lost && (err != nil || !bytes.Equal(data, l.Data)) {
				t.Errorf("%s: entry %d has %d bytes, error %v", tt.file, l.Index, len(data), err)
			}
		}
		noError(t, salvage.Close())
	}
	if _, err := OpenSalvage(t.TempDir()); !errors.Is(err, ErrDamaged) {
		t.Errorf("without raft.db: %v", err)
	}
}
