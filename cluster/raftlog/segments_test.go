package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
)

// sizedLogs makes entries from index on, whose data depends on index and term.
func sizedLogs(index, term uint64, sizes ...int) (out []*raft.Log) {
	for _, size := range sizes {
		data := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{byte(index), byte(index >> 8), byte(term), byte(term >> 8)}).Read(data)
		out = append(out, &raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: data})
		index++
	}
	return out
}

// described is what entries returns for a log of these.
func described(logs []*raft.Log) (out []string) {
	for _, l := range logs {
		out = append(out, fmt.Sprint(l.Index, l.Term, len(l.Data), crc32c(l.Data)))
	}
	return out
}

func segmentFiles(t *testing.T, dir string) (names []string, bytes uint64) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, segmentPrefix+"*"))
	noError(t, err)
	for _, name := range names {
		info, err := os.Stat(name)
		noError(t, err)
		bytes += uint64(info.Size())
	}
	return names, bytes
}

// copyFiles replaces the files in to by those in from that match the pattern.
func copyFiles(t *testing.T, to, from, pattern string) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(from, pattern))
	noError(t, err)
	for _, name := range names {
		b, err := os.ReadFile(name)
		noError(t, err, os.WriteFile(filepath.Join(to, filepath.Base(name)), b, 0o600))
	}
}

func wantLog(t *testing.T, what, dir string, want []*raft.Log) {
	t.Helper()
	if got := reopened(t, dir); !slices.Equal(got, described(want)) {
		t.Fatalf("%s: the log is\n%q, want\n%q", what, got, described(want))
	}
}

func wantDamage(t *testing.T, what, dir string) {
	t.Helper()
	s, err := openLog(dir, testJournal, 0)
	if err == nil {
		_ = s.Close()
	}
	if !errors.Is(err, ErrDamaged) {
		t.Errorf("%s: %v, want %v", what, err, ErrDamaged)
	}
}

// The log equals a model through appends, deletions at both ends and crashes, and goes on
// from what each crash left.
func TestSegmentsMatchAModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(19, 19))
	dir := t.TempDir()
	s := openTestLog(t, dir)
	defer func() { _ = s.Close() }()
	var model []*raft.Log
	next := uint64(1)
	for step := range uint64(300) {
		switch n := rng.IntN(20); {
		case n < 2 && len(model) > 1: // after a snapshot
			keep := 1 + rng.IntN(len(model)-1)
			noError(t, s.DeleteRange(model[0].Index, model[keep].Index-1))
			model = model[keep:]
		case n < 4 && len(model) > 1: // a conflicting suffix
			keep := len(model) - 1 - rng.IntN(min(8, len(model)-1))
			noError(t, s.DeleteRange(model[keep].Index, next-1))
			model, next = model[:keep], model[keep].Index
		case n == 4 && step%3 == 0 && len(model) > 0: // a received snapshot
			noError(t, s.DeleteRange(model[0].Index, next-1))
			model, next = nil, next+100
		case n == 5:
			noError(t, s.Flush())
		case n < 8:
			dir = crashed(t, dir)
			noError(t, s.Close())
			s = openTestLog(t, dir)
		default:
			sizes := make([]int, 1+rng.IntN(4))
			for i := range sizes {
				sizes[i] = []int{rng.IntN(100), minLargeEntrySize - 1, minLargeEntrySize, minLargeEntrySize + rng.IntN(testJournal)}[rng.IntN(4)]
			}
			if n == 8 { // too much for the journal
				sizes = append(sizes, minLargeEntrySize-1, minLargeEntrySize-1, minLargeEntrySize)
			}
			noError(t, s.StoreLogs(sizedLogs(next, step+1, sizes...)))
			model = append(model, sizedLogs(next, step+1, sizes...)...)
			next += uint64(len(sizes))
		}
		got, err := entries(s)
		noError(t, err)
		if !slices.Equal(got, described(model)) {
			t.Fatalf("step %d: the log is\n%q, want\n%q", step, got, described(model))
		}
		if _, size := segmentFiles(t, dir); size != s.SegmentBytes() {
			t.Fatalf("step %d: the segments have %d bytes, but %d are counted", step, size, s.SegmentBytes())
		}
	}
	noError(t, s.StoreLogs(sizedLogs(next, 301, 1)), s.segments.closeActive(), s.DeleteRange(0, next-1))
	if names, _ := segmentFiles(t, dir); len(names) > 0 {
		t.Errorf("no large entry is left, but %v are", names)
	}
}

// An append writes a journal record and a segment concurrently. Whatever part of the two a
// power loss leaves, the earlier entries are there, and the new ones only if both are whole.
func TestInterruptedAppendToASegment(t *testing.T) {
	for name, earlier := range map[string]int{"to the same segment": minLargeEntrySize, "to a new segment": testJournal} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := openTestLog(t, dir)
			defer func() { _ = s.Close() }()
			old, added := sizedLogs(1, 1, 10, earlier), sizedLogs(3, 1, 10, minLargeEntrySize, minLargeEntrySize+1, 10)
			noError(t, s.StoreLogs(old))
			before := crashed(t, dir)
			noError(t, s.StoreLogs(added))
			r, _ := parseSegmentRef(s.pending[len(old)+1])
			file, from := filepath.Base(s.segments.path(r.segment)), int(r.offset)
			whole := readFile(t, filepath.Join(dir, file))

			torn := [][]byte{whole[:from], whole[:from+minLargeEntrySize], whole[:len(whole)-journalPageSize]}
			for at := from; at < len(whole); at += 2 * journalPageSize {
				b := bytes.Clone(whole)
				clear(b[at : at+journalPageSize])
				torn = append(torn, b)
			}
			for i, b := range torn {
				to := crashed(t, dir)
				noError(t, os.WriteFile(filepath.Join(to, file), b, 0o600))
				// The dropped entries stay dropped when others take their place.
				again := openTestLog(t, crashed(t, to))
				if again.DroppedEntries != len(added) {
					t.Errorf("torn segment %d: %d entries are reported as dropped, want %d", i, again.DroppedEntries, len(added))
				}
				others := sizedLogs(3, 2, minLargeEntrySize)
				noError(t, again.StoreLogs(others))
				wantLog(t, fmt.Sprint("after torn segment ", i), crashed(t, again.segments.dir), slices.Concat(old, others))
				noError(t, again.Close())
				wantLog(t, fmt.Sprint("torn segment ", i), to, old)
			}

			to := crashed(t, dir)
			copyFiles(t, to, before, "journal-*")
			wantLog(t, "the data without its record", to, old)
			if names, _ := segmentFiles(t, to); len(names) != 1 {
				t.Errorf("the segments are %v, want only that of the earlier entry", names)
			}
			wantLog(t, "both", crashed(t, dir), slices.Concat(old, added))
		})
	}
}

// A crash while the log is opened leaves the record of an interrupted append in one file of
// the journal, and a newer, empty record in the other.
func TestCrashWhileDroppingAnInterruptedAppend(t *testing.T) {
	dir := t.TempDir()
	s := openTestLog(t, dir)
	defer func() { _ = s.Close() }()
	old := sizedLogs(1, 1, testJournal)
	noError(t, s.StoreLogs(old), s.StoreLogs(sizedLogs(2, 1, minLargeEntrySize)))
	torn := crashed(t, dir)
	noError(t, os.Truncate(filepath.Join(torn, segmentPrefix+"1"), 0))
	opened := crashed(t, torn)
	wantLog(t, "the first start", opened, old)
	copyFiles(t, torn, opened, "raft.db")
	wantLog(t, "after the drain", crashed(t, torn), old)
	copyFiles(t, torn, opened, "journal-0") // reset begins with it
	wantLog(t, "after half of the reset", torn, old)
}

// Segments outlive their entries if the process dies in between.
func TestCrashBeforeSegmentsAreRemoved(t *testing.T) {
	logs := sizedLogs(1, 1, testJournal, testJournal, testJournal)
	for _, tt := range []struct {
		first, last uint64
		left        []*raft.Log
	}{{1, 2, logs[2:]}, {2, 3, logs[:1]}, {1, 3, nil}} {
		dir := t.TempDir()
		s := openTestLog(t, dir)
		noError(t, s.StoreLog(logs[0]), s.StoreLog(logs[1]), s.StoreLog(logs[2]))
		before := crashed(t, dir)
		noError(t, s.DeleteRange(tt.first, tt.last))
		wantLog(t, "after the removal", crashed(t, dir), tt.left)
		to := crashed(t, dir)
		copyFiles(t, to, before, segmentPrefix+"*")
		wantLog(t, "before the removal", to, tt.left)
		for _, dir := range []string{dir, to} {
			if names, _ := segmentFiles(t, dir); len(names) != len(tt.left) {
				t.Errorf("without entries %d to %d, the segments are %v", tt.first, tt.last, names)
			}
		}
		noError(t, s.Close())
	}
}

// Only the data of the last append, while raft.db does not have it, can be incomplete
// without damage. Even its file cannot be missing.
func TestDamagedSegment(t *testing.T) {
	dir := t.TempDir()
	s := openTestLog(t, dir)
	defer func() { _ = s.Close() }()
	noError(t, s.StoreLogs(sizedLogs(1, 1, testJournal)), s.StoreLogs(sizedLogs(2, 1, testJournal)))
	journalled := crashed(t, dir)
	noError(t, s.Flush())
	for name, damage := range map[string]func(string) error{
		"flipped":   func(path string) error { return flip(path, 5000) },
		"truncated": func(path string) error { return os.Truncate(path, journalPageSize) },
		"missing":   os.Remove,
	} {
		for _, tt := range []struct{ dir, file string }{{journalled, "0"}, {journalled, "1"}, {dir, "0"}, {dir, "1"}} {
			if tt.dir == journalled && tt.file == "1" && name != "missing" {
				continue
			}
			to := crashed(t, tt.dir)
			noError(t, damage(filepath.Join(to, segmentPrefix+tt.file)))
			wantDamage(t, fmt.Sprintf("segment %s %s, drained: %v", tt.file, name, tt.dir == dir), to)
		}
	}
	noError(t, flip(s.segments.path(0), 0))
	if err := s.GetLog(1, &raft.Log{}); !errors.Is(err, ErrDamaged) {
		t.Errorf("while the log is open: %v, want %v", err, ErrDamaged)
	}
}

// The journal record of a failed append is on disk, but must not reach raft.db.
func TestFailedSegmentWrite(t *testing.T) {
	dir := t.TempDir()
	s := openTestLog(t, dir)
	old := sizedLogs(1, 1, minLargeEntrySize)
	noError(t, s.StoreLogs(old), s.segments.file.Close())
	if s.StoreLogs(sizedLogs(2, 1, minLargeEntrySize)) == nil || s.StoreLogs(sizedLogs(2, 1, 10)) == nil || s.Close() == nil {
		t.Error("the log went on after a failed write")
	}
	wantLog(t, "after a restart", dir, old)
}

// A reader finds an entry whole or not at all while its segment is being removed.
func TestReadDuringTruncation(t *testing.T) {
	s := openTestLog(t, t.TempDir())
	defer func() { _ = s.Close() }()
	var wg sync.WaitGroup
	var oldest atomic.Uint64
	defer wg.Wait()
	defer oldest.Store(noIndex)
	wg.Go(func() {
		for i := oldest.Load(); i != noIndex; i = oldest.Load() {
			var l raft.Log
			err := s.GetLog(i, &l)
			if !errors.Is(err, raft.ErrLogNotFound) && (err != nil || l.Type != raft.LogCommand || len(l.Data) != testJournal) {
				t.Errorf("entry %d has type %d and %d bytes: %v", i, l.Type, len(l.Data), err)
				return
			}
		}
	})
	for i := uint64(1); i <= 40; i++ {
		oldest.Store(i - 1)
		noError(t, s.StoreLogs(sizedLogs(i, 1, testJournal)), s.DeleteRange(0, i-1))
	}
}
