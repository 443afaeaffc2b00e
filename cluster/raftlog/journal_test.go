package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

const testJournal = 64 << 10

func openTestLog(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := openLog(dir, testJournal, 0)
	noError(t, err)
	return s
}

// logsOf makes entries from index on, whose data tells which write they are of.
func logsOf(index uint64, n int, write uint64) (out []*raft.Log) {
	for range n {
		data := bytes.Repeat([]byte{byte(index), byte(write)}, 1+int(index*write)%700)
		out = append(out, &raft.Log{Index: index, Term: write, Type: raft.LogCommand, Data: data})
		index++
	}
	return out
}

// crashed copies a directory as a loss of power would leave it: everything that a
// write returned for is there.
func crashed(t *testing.T, dir string) string {
	t.Helper()
	to := t.TempDir()
	noError(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

func entries(s raft.LogStore) (out []string, err error) {
	first, err1 := s.FirstIndex()
	last, err2 := s.LastIndex()
	err = errors.Join(err1, err2)
	for i := first; err == nil && i != 0 && i <= last; i++ {
		var l raft.Log
		err = s.GetLog(i, &l)
		out = append(out, fmt.Sprint(l.Index, l.Term, len(l.Data), crc32c(l.Data)))
	}
	return out, err
}

// reopened reads the log of a directory twice, as OpenReadOnly and as Open do.
func reopened(t *testing.T, dir string) []string {
	t.Helper()
	r, err := readLog(dir)
	noError(t, err)
	seen, err := entries(r)
	noError(t, err, r.Close())
	s := openTestLog(t, dir)
	got, err := entries(s)
	noError(t, err, s.Close())
	if !slices.Equal(seen, got) {
		t.Fatalf("read as %d entries, opened as %d", len(seen), len(got))
	}
	return got
}

// A direct write that is not aligned stands for a disk whose blocks are larger than a page.
func TestJournalWhereDirectWritesAreRefused(t *testing.T) {
	dir := t.TempDir()
	s := openTestLog(t, dir)
	s.journal.buf = make([]byte, testJournal)[1:1]
	f := s.journal.files[s.journal.active]
	_, err := f.WriteAt(s.journal.buf[:journalPageSize], s.journal.offset)
	noError(t, s.StoreLogs(logsOf(1, 3, 1)))
	if refused := err != nil; refused && setDirectIO(f, false) { // not every file system refuses it
		t.Error("the file is still written directly")
	}
	if got := reopened(t, crashed(t, dir)); len(got) != 3 {
		t.Errorf("%d entries are there, want 3", len(got))
	}
	noError(t, s.Close())
}

func TestJournalPagesAreAligned(t *testing.T) {
	var j journal
	for _, pages := range []int{1, 3, 2, 9, 300, 1} {
		b := j.writeBuffer(pages * journalPageSize)
		if at := reflect.ValueOf(b).Pointer(); at%journalPageSize != 0 || len(b) != 0 || cap(b) < pages*journalPageSize {
			t.Errorf("%d pages: %d of %d bytes at %#x", pages, len(b), cap(b), at)
		}
	}
}

// TestJournalKeepsWhatReturned writes, deletes from both ends, brings entries to
// raft.db now and then, and loses power after each step.
func TestJournalKeepsWhatReturned(t *testing.T) {
	rng := rand.New(rand.NewPCG(7, 7))
	dir := t.TempDir()
	s := openTestLog(t, dir)
	defer func() { _ = s.Close() }()
	first, next := uint64(1), uint64(1)
	for step := range uint64(240) {
		var err error
		switch n := rng.IntN(20); {
		case n == 0 && next > first+30: // behind a snapshot
			err = s.DeleteRange(first, next-20)
			first = next - 19
		case n == 1 && next > first+5: // others come in their place
			err = s.DeleteRange(next-4, next-1)
			next -= 4
		case n == 2 && step%7 == 0 && next > first: // a snapshot of another
			err = s.DeleteRange(first, next-1)
			next += 100
			first = next
		case n < 6:
			err = s.Flush()
		case n == 6: // more than the journal takes
			l := logsOf(next, 1, step+1)
			l[0].Data = make([]byte, testJournal)
			err = s.StoreLogs(l)
			next++
		default:
			count := 1 + rng.IntN(12)
			err = s.StoreLogs(logsOf(next, count, step+1))
			next += uint64(count)
		}
		if err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		want, err := entries(s)
		noError(t, err)
		if uint64(len(want)) != next-first {
			t.Fatalf("step %d: %d entries, want %d to %d", step, len(want), first, next-1)
		}
		if step%3 != 0 {
			continue
		}
		if got := reopened(t, crashed(t, dir)); !slices.Equal(got, want) {
			t.Fatalf("step %d: %d entries after a crash, %d before", step, len(got), len(want))
		}
	}
}

// TestJournalTornTail: a last record of which only a part reached the disk is as if
// it had not been written, and what came before it is there.
func TestJournalTornTail(t *testing.T) {
	dir := t.TempDir()
	s := openTestLog(t, dir)
	defer func() { _ = s.Close() }()
	for i := range uint64(5) {
		noError(t, s.StoreLogs(logsOf(1+3*i, 3, i+1)))
	}
	want, err := entries(s)
	noError(t, err)
	from := s.journal.offset
	before := crashed(t, dir)
	big := logsOf(16, 1, 1)
	big[0].Data = bytes.Repeat([]byte("x"), 3*journalPageSize)
	noError(t, s.StoreLogs(big))
	name := filepath.Base(JournalPath(dir, s.journal.active))
	old, err1 := os.ReadFile(filepath.Join(before, name))
	whole, err2 := os.ReadFile(filepath.Join(dir, name))
	noError(t, err1, err2)
	// Its pages reach the disk in any order.
	for pages := range 15 {
		torn := bytes.Clone(old)
		for p := range int64(4) {
			if pages&(1<<p) != 0 {
				at := from + p*journalPageSize
				copy(torn[at:at+journalPageSize], whole[at:])
			}
		}
		to := crashed(t, dir)
		noError(t, os.WriteFile(filepath.Join(to, name), torn, 0o600))
		if got := reopened(t, to); !slices.Equal(got, want) {
			t.Fatalf("pages %04b of the last record: %d entries, want %d", pages, len(got), len(want))
		}
	}
}

// TestDamagedJournal flips bits of records that others follow, after the empty one in the first page.
func TestDamagedJournal(t *testing.T) {
	dir := t.TempDir()
	s := openTestLog(t, dir)
	defer func() { _ = s.Close() }()
	for i := range uint64(6) {
		noError(t, s.StoreLogs(logsOf(1+i, 1, i+1)))
	}
	active := s.journal.active
	for _, at := range []int64{0, 5, 17, 33, 38, 50, 2*journalPageSize + 50} {
		to := crashed(t, dir)
		noError(t, flip(JournalPath(to, active), int(journalPageSize+at)))
		if s, err := openLog(to, testJournal, 0); !errors.Is(err, ErrDamaged) {
			t.Errorf("byte %d: %v, want %v", at, err, ErrDamaged)
			if err == nil {
				_ = s.Close()
			}
		}
	}
}

// TestLostLogIsTold: a node whose log is gone in part would have forgotten its vote
// or what it confirmed.
func TestLostLogIsTold(t *testing.T) {
	dir := t.TempDir()
	s := openTestLog(t, dir)
	noError(t, s.StoreLogs(logsOf(1, 3, 1)))
	left := crashed(t, dir)
	noError(t, s.Close())
	for _, name := range []string{"raft.db", "journal-0", "journal-1"} {
		to := crashed(t, left)
		noError(t, os.Remove(filepath.Join(to, name)))
		if _, err := openLog(to, testJournal, 0); !errors.Is(err, ErrDamaged) {
			t.Errorf("without %s: %v, want %v", name, err, ErrDamaged)
		}
	}
}

// TestJournalOfAnOlderDirectory: a raft.db without one gets one, also where making
// it was interrupted.
func TestJournalOfAnOlderDirectory(t *testing.T) {
	dir := t.TempDir()
	old, err := openBolt(osFileSystem{}, dir)
	noError(t, err)
	noError(t, old.StoreLogs(logsOf(1, 4, 1)), old.Close(), os.WriteFile(JournalPath(dir, 0), make([]byte, 100), 0o600))
	if got := reopened(t, dir); len(got) != 4 {
		t.Errorf("%d entries, want 4", len(got))
	}
}

func TestStoreRefusesAGap(t *testing.T) {
	s := openTestLog(t, t.TempDir())
	defer func() { _ = s.Close() }()
	noError(t, s.StoreLogs(logsOf(5, 2, 1)))
	if err := s.StoreLogs(logsOf(9, 1, 1)); err == nil {
		t.Error("an entry behind a gap was stored")
	}
	if err := s.StoreLogs(logsOf(7, 1, 1)); err != nil {
		t.Error(err)
	}
}

// BenchmarkStore writes packs as a busy leader does, with and without the journal.
func BenchmarkStore(b *testing.B) {
	for name, open := range map[string]func(string) (raft.LogStore, error){
		"journal": func(dir string) (raft.LogStore, error) { return openLog(dir, 8<<20, 0) },
		"bolt":    func(dir string) (raft.LogStore, error) { return openBolt(osFileSystem{}, dir) },
	} {
		b.Run(name, func(b *testing.B) {
			s, err := open(b.TempDir())
			noError(b, err)
			next := uint64(1)
			for b.Loop() {
				l := &raft.Log{Index: next, Term: 1, Type: raft.LogCommand, Data: make([]byte, 2000)}
				noError(b, s.StoreLogs([]*raft.Log{l}))
				next++
			}
			noError(b, s.(LogStore).Close())
		})
	}
}
