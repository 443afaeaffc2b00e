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
	"testing"

	"github.com/hashicorp/raft"
)

const sector = 512

var errPowerCut = errors.New("the power is off")

// failingDisk loses power after a number of writes. From then on, each write stores a random part
// of its sectors or pages and fails. With commitLast, the first transaction that fails may commit.
type failingDisk struct {
	osFileSystem
	mu     sync.Mutex
	rng    *rand.Rand
	writes int // The number of writes that still succeed.
	// commitLast is not for a start, where a transaction that commits and fails would leave raft.db locked.
	commitLast bool
}

func (d *failingDisk) WriteAt(f *os.File, b []byte, offset int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writes--; d.writes >= 0 {
		return d.osFileSystem.WriteAt(f, b, offset)
	}
	plain, err := os.OpenFile(f.Name(), os.O_WRONLY, 0)
	unit := []int{sector, journalPageSize}[d.rng.IntN(2)]
	for at := 0; err == nil && at < len(b); at += unit {
		if d.rng.IntN(3) > 0 {
			_, err = plain.WriteAt(b[at:at+unit], offset+int64(at))
		}
	}
	return errors.Join(errPowerCut, err, plain.Close())
}

func (d *failingDisk) Transact(_ string, commit func() error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writes--; d.writes >= 0 {
		return commit()
	}
	if d.writes == -1 && d.commitLast && d.rng.IntN(2) == 0 {
		return errors.Join(errPowerCut, commit())
	}
	return errPowerCut
}

// olderLog writes a log as b515b8a3 does, which knows no journalState.
type olderLog struct{ *Store }

func openOlderLog(t *testing.T, dir string) olderLog {
	t.Helper()
	noError(t, createBoltIfMissing(osFileSystem{}, dir))
	c, err := checkLog(dir, testJournal, 0)
	noError(t, err)
	s := c.store
	s.fs = osFileSystem{}
	noError(t, s.checksumStore.Close(), s.open(false))
	if c.journalID == 0 {
		c.journalID = 77
		noError(t, makeBlankJournal(dir), s.SetUint64(keyJournalID, c.journalID))
	}
	files, err := readJournal(dir, c.journalID)
	noError(t, err)
	s.journal, err = openJournal(s.fs, dir, c.journalID)
	noError(t, err)
	noError(t, s.flushAll(), s.journal.reset(files.newestRecord().gen+1))
	return olderLog{s}
}

func makeBlankJournal(dir string) error {
	zeros := make([]byte, testJournal)
	return errors.Join(os.WriteFile(JournalPath(dir, 0), zeros, 0o600), os.WriteFile(JournalPath(dir, 1), zeros, 0o600))
}

func (s olderLog) DeleteRange(first, last uint64) error {
	err := errors.Join(s.flushAll(), s.journal.reset(s.journal.gen+1), s.checksumStore.DeleteRange(first, last))
	s.lastIndex = first - 1
	return err
}

func (s olderLog) Close() error {
	return errors.Join(s.flushAll(), s.journal.close(), s.checksumStore.Close())
}

// forBothVersions runs a test for logs that this version and b515b8a3 write. log is s, as that version deletes and closes.
func forBothVersions(t *testing.T, test func(t *testing.T, dir string, s *Store, log LogStore)) {
	t.Run("current", func(t *testing.T) {
		dir := t.TempDir()
		s := openTestLog(t, dir)
		test(t, dir, s, s)
	})
	t.Run("b515b8a3", func(t *testing.T) {
		dir := t.TempDir()
		s := openOlderLog(t, dir)
		test(t, dir, s.Store, s)
	})
}

// appendEach stores entries one by one, and returns the log with them.
func appendEach(t *testing.T, s raft.LogStore, log []*raft.Log, term uint64, count, size int) []*raft.Log {
	t.Helper()
	for range count {
		added := sizedLogs(uint64(len(log))+1, term, size)
		noError(t, s.StoreLogs(added))
		log = append(log, added...)
	}
	return log
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	noError(t, err)
	return b
}

// wantReadable checks a log without opening it for writing, which is much faster than wantLog.
func wantReadable(t *testing.T, what, dir string, want []*raft.Log) (repairs []error) {
	t.Helper()
	r, err := readLog(dir)
	if err != nil {
		t.Fatalf("%s: %v", what, err)
	}
	got, err := entries(r)
	noError(t, err, r.Close())
	if !slices.Equal(got, described(want)) {
		t.Fatalf("%s: the log has %d entries, want %d", what, len(got), len(want))
	}
	return r.Repairs
}

// The first write into a reused file destroys old records, and may leave no new one.
func TestTornFirstWriteIntoAReusedFile(t *testing.T) {
	for _, size := range []int{100, 1500, 3 * journalPageSize} {
		forBothVersions(t, func(t *testing.T, dir string, s *Store, log LogStore) {
			defer func() { noError(t, log.Close()) }()
			var want []*raft.Log
			for turn := range 3 {
				for s.journal.hasSpaceFor(sizedLogs(1, 1, size)) {
					want = appendEach(t, s, want, 1, 1, size)
				}
				path := JournalPath(dir, 1-s.journal.active)
				before, earlier := readFile(t, path), want
				want = appendEach(t, s, want, 1, 1, size)
				after, to := readFile(t, path), crashed(t, dir)
				// Every subset of the four pages, or of the first four sectors.
				unit := map[bool]int{true: journalPageSize, false: sector}[size > journalPageSize]
				for written := range 16 {
					torn := bytes.Clone(before)
					for n := range 4 {
						if written&(1<<n) != 0 {
							copy(torn[n*unit:(n+1)*unit], after[n*unit:])
						}
					}
					noError(t, os.WriteFile(filepath.Join(to, filepath.Base(path)), torn, 0o600))
					expected := earlier
					if _, whole := parseRecord(torn); whole && written&1 != 0 {
						expected = want
					}
					what := fmt.Sprintf("%d bytes, turn %d, parts %04b", size, turn, written)
					if repairs := wantReadable(t, what, to, expected); len(repairs) > 0 {
						t.Errorf("%s: a torn write is reported as damage: %v", what, repairs)
					}
					if written == 0b1110 {
						wantLog(t, what, crashed(t, to), expected)
					}
				}
			}
		})
	}
}

// Older versions name the journal in raft.db before they write its first records.
func TestOlderVersionCrashedWhileCreatingTheJournal(t *testing.T) {
	dir := t.TempDir()
	db, err := openBolt(osFileSystem{}, dir)
	noError(t, err)
	first := sizedLogs(1, 1, 10)
	noError(t, db.StoreLogs(first), db.SetUint64(KeyTerm, 1), db.SetUint64(keyJournalID, 77), makeBlankJournal(dir))
	wantLog(t, "before the first election", crashed(t, dir), first)
	noError(t, db.SetUint64(KeyTerm, 2), db.Close())
	wantRefused(t, dir, 0, "journal-0")
}

// The power fails at each write of a start in turn, and again during the next start.
func TestPowerCutDuringRecovery(t *testing.T) {
	for name, prepare := range map[string]func(t *testing.T, dir string) (covered uint64, want []*raft.Log){
		"creating the journal": func(t *testing.T, dir string) (uint64, []*raft.Log) {
			db, err := openBolt(osFileSystem{}, dir)
			noError(t, err)
			want := appendEach(t, db, nil, 1, 3, 10)
			noError(t, db.Close())
			return 0, want
		},
		"replacing the journal": func(t *testing.T, dir string) (uint64, []*raft.Log) {
			s := openTestLog(t, dir)
			want := appendEach(t, s, nil, 1, 3, 10)
			noError(t, s.Close(), os.Remove(JournalPath(dir, 1)))
			return 0, want
		},
		"dropping a prefix and an interrupted append": func(t *testing.T, dir string) (uint64, []*raft.Log) {
			s := openTestLog(t, t.TempDir())
			want := appendEach(t, s, nil, 1, 3, testJournal)
			copyFiles(t, dir, s.segments.dir, "*")
			noError(t, s.Close(), os.Remove(filepath.Join(dir, "segment-0")), os.Truncate(filepath.Join(dir, "segment-2"), 0))
			return 1, want[1:2]
		},
		"salvaging raft.db": func(t *testing.T, dir string) (uint64, []*raft.Log) {
			s := openTestLog(t, dir)
			want := appendEach(t, s, nil, 1, 12, 1500)
			noError(t, s.Close())
			last := damagePageOf(t, dir, want, 1)
			return last, want[last:]
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			covered, want := prepare(t, dir)
			rng := rand.New(rand.NewPCG(3, 3))
			for writes, done := 0, false; !done; writes++ {
				to := crashed(t, dir)
				for _, n := range []int{writes, rng.IntN(6)} {
					s, err := Open(&failingDisk{rng: rng, writes: n}, to, testJournal, covered)
					if err == nil {
						done = done || n == writes
						_ = s.Close() // The power may fail here too.
					} else if !errors.Is(err, errPowerCut) {
						t.Fatalf("after %d writes: %v", writes, err)
					}
				}
				wantRepaired(t, to, covered, want)
			}
		})
	}
}

// After random operations, a power cut and perhaps damage, the log is what was acknowledged, or it is refused.
func TestLogMatchesAModelAfterPowerCutAndDamage(t *testing.T) {
	outcomes := map[string]int{}
	for seed := range uint64(30) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 57))
			dir := t.TempDir()
			m := logModel{next: 1, term: 1}
			m.runUntilPowerCut(t, rng, dir)
			file := ""
			if rng.IntN(4) > 0 {
				file = damageAtRandom(t, rng, dir, m.acknowledged)
			}
			before := fileContents(t, dir)
			s, err := openLog(dir, testJournal, m.covered)
			if errors.Is(err, ErrDamaged) && file != "" {
				wantUnchangedAndNamed(t, dir, before, err, file)
				outcomes["refused"]++
				return
			}
			noError(t, err)
			defer func() { noError(t, s.Close()) }()
			if file == "" && len(s.Repairs) > 0 {
				t.Errorf("a power cut is reported as damage: %v", s.Repairs)
			}
			outcomes[fmt.Sprintf("opened, damaged %v, repaired %v", file != "", len(s.Repairs) > 0)]++
			m.check(t, s, file != "")
		})
	}
	t.Log(outcomes)
}

type logModel struct {
	acknowledged        []*raft.Log
	attempted           []*raft.Log // The log if the interrupted operation took effect.
	next, term, covered uint64
	storedTerm          uint64
}

func (m *logModel) runUntilPowerCut(t *testing.T, rng *rand.Rand, dir string) {
	disk := &failingDisk{rng: rng, writes: 1000}
	s, err := Open(disk, dir, testJournal, 0)
	noError(t, err)
	disk.writes, disk.commitLast = rng.IntN(60), true
	for err == nil {
		log := m.acknowledged
		m.attempted = log
		switch n := rng.IntN(24); {
		case m.storedTerm < m.term:
			if err = s.SetUint64(KeyTerm, m.term); err == nil {
				m.storedTerm = m.term
			}
		case n == 0 && m.next > m.covered+1: // A new leader replaces the end of the log.
			from := m.next - 1 - rng.Uint64N(min(4, m.next-m.covered-1))
			m.attempted = slices.Clone(log[:from-log[0].Index])
			err = s.DeleteRange(from, m.next-1)
			m.next, m.term = from, m.term+1
		case n < 3 && m.next > m.covered+1: // A snapshot is taken.
			m.covered += 1 + rng.Uint64N(m.next-m.covered-1)
		case n == 3 && len(log) > 0 && log[0].Index <= m.covered:
			m.attempted = log[1+rng.Uint64N(m.covered-log[0].Index+1):]
			err = s.DeleteRange(0, m.next-1-uint64(len(m.attempted)))
		case n == 4:
			err = s.Flush()
		default:
			sizes := make([]int, 1+rng.IntN(3))
			for i := range sizes {
				sizes[i] = []int{rng.IntN(100), rng.IntN(3000), rng.IntN(minLargeEntrySize), minLargeEntrySize + rng.IntN(9000)}[rng.IntN(4)]
			}
			added := sizedLogs(m.next, m.term, sizes...)
			m.attempted = slices.Concat(log, added)
			err = s.StoreLogs(added)
			m.next += uint64(len(added))
		}
		if err == nil {
			m.acknowledged = m.attempted
		}
	}
	if !errors.Is(err, errPowerCut) {
		t.Fatal(err)
	}
	_ = s.recordFailure(err) // Close then writes nothing.
	_ = s.Close()
}

func (m *logModel) check(t *testing.T, s *Store, mayDropPrefix bool) {
	got, err := entries(s)
	noError(t, err)
	if term, err := ReadUint64(s, KeyTerm); err != nil || term < m.storedTerm {
		t.Errorf("the term is %d, want %d: %v", term, m.storedTerm, err)
	}
	for _, want := range [][]*raft.Log{m.acknowledged, m.attempted} {
		for mayDropPrefix && len(want) > len(got) && want[0].Index <= m.covered {
			want = want[1:]
		}
		if slices.Equal(got, described(want)) {
			return
		}
	}
	t.Errorf("with a snapshot of %d, the log is\n%q, want\n%q", m.covered, got, described(m.acknowledged))
}

// damageAtRandom damages one file and returns its name. Bits in the last acknowledged append
// are left alone while only the journal has it, because that cannot be told from a torn write.
func damageAtRandom(t *testing.T, rng *rand.Rand, dir string, log []*raft.Log) string {
	paths, err := filepath.Glob(filepath.Join(dir, "*"))
	noError(t, err)
	path := paths[rng.IntN(len(paths))]
	b, journal := readFile(t, path), ""
	files, err := readJournal(dir, 0)
	noError(t, err)
	// The last valid record is that append, or a later one that was not acknowledged.
	last := files.newestRecord()
	if len(last.logs) > 0 && len(log) > 0 && last.logs[0].Index <= log[len(log)-1].Index {
		journal = JournalPath(dir, last.file)
		for _, l := range last.logs {
			if r, ok := parseSegmentRef(l); ok && path == (&segmentSet{dir: dir}).path(r.segment) {
				b = nil
			}
		}
	}
	switch n := rng.IntN(8); {
	case n == 0 || len(b) == 0:
		noError(t, os.Remove(path))
	case n == 1:
		noError(t, os.Truncate(path, int64(rng.IntN(len(b)))))
	default:
		at := rng.IntN(len(b))
		if n < 5 { // Headers are at the beginning of pages.
			at = min(at/journalPageSize*journalPageSize+rng.IntN(64), len(b)-1)
		}
		b[at] ^= 1 << rng.IntN(8)
		intact := readFile(t, path)
		noError(t, os.WriteFile(path, b, 0o600))
		after, err := readJournal(dir, 0)
		noError(t, err)
		if now := after.newestRecord(); path == journal && (now.gen != last.gen || now.seq != last.seq) {
			noError(t, os.WriteFile(path, intact, 0o600))
			return ""
		}
	}
	return filepath.Base(path)
}
