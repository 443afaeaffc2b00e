package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

func fileContents(t *testing.T, dir string) map[string]string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*"))
	noError(t, err)
	contents := map[string]string{}
	for _, path := range paths {
		contents[path] = string(readFile(t, path))
	}
	return contents
}

func wantUnchangedAndNamed(t *testing.T, dir string, before map[string]string, err error, file string) {
	t.Helper()
	if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), filepath.Join(dir, file)) {
		t.Errorf("the error is %v, want ErrDamaged with the path of %s", err, file)
	}
	if !maps.Equal(before, fileContents(t, dir)) {
		t.Errorf("the files were changed before %v", err)
	}
}

// wantRefused checks that both ways to open a log report a damaged file and change nothing.
func wantRefused(t *testing.T, dir string, covered uint64, file string) {
	t.Helper()
	before := fileContents(t, dir)
	r, err := readLogAfter(dir, covered)
	if err == nil {
		noError(t, r.Close())
	}
	wantUnchangedAndNamed(t, dir, before, err, file)
	s, err := openLog(dir, testJournal, covered)
	if err == nil {
		noError(t, s.Close())
	}
	wantUnchangedAndNamed(t, dir, before, err, file)
}

// wantRepaired checks that both ways to open a log find the same entries, and that the repair is durable.
func wantRepaired(t *testing.T, dir string, covered uint64, want []*raft.Log) (repairs []error) {
	t.Helper()
	before := fileContents(t, dir)
	r, err := readLogAfter(dir, covered)
	noError(t, err)
	seen, err := entries(r)
	noError(t, err, r.Close())
	if !maps.Equal(before, fileContents(t, dir)) {
		t.Error("readLog changed the files")
	}
	s, err := openLog(dir, testJournal, covered)
	noError(t, err)
	got, err := entries(s)
	after := crashed(t, dir)
	noError(t, err, s.Close())
	if !slices.Equal(got, described(want)) || !slices.Equal(seen, got) {
		t.Fatalf("the log is read as\n%q and opened as\n%q, want\n%q", seen, got, described(want))
	}
	if again := wantReadable(t, "after the repair", after, want); len(again) > 0 {
		t.Errorf("the damage is still there: %v", again)
	}
	return s.Repairs
}

func wantOneRepair(t *testing.T, repairs []error, path string) {
	t.Helper()
	if len(repairs) != 1 || !strings.Contains(repairs[0].Error(), path) {
		t.Errorf("the repairs are %v, want one of %s", repairs, path)
	}
}

// flipEntry damages the data of an entry wherever a file has it.
func flipEntry(t *testing.T, path string, l *raft.Log) {
	t.Helper()
	b := readFile(t, path)
	flipped := bytes.Clone(l.Data[:32])
	flipped[0] ^= 1
	if !bytes.Contains(b, l.Data[:32]) {
		t.Fatalf("%s does not have entry %d", path, l.Index)
	}
	noError(t, overwrite(path, bytes.ReplaceAll(b, l.Data[:32], flipped)))
}

// overwrite changes a file in place. It does not truncate the file, which may be mapped into memory.
func overwrite(path string, content []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Close())
}

// damagePageOf damages the header of each page of raft.db with an entry, and returns the last entry in those pages.
func damagePageOf(t *testing.T, dir string, log []*raft.Log, index uint64) (last uint64) {
	t.Helper()
	path := filepath.Join(dir, "raft.db")
	meta, err := readBoltMeta(path)
	noError(t, err)
	b := readFile(t, path)
	for id := range meta.pageCount {
		items, branch, err := meta.readPage(bytes.NewReader(b), id, nil, nil)
		hasEntry := func(it pageElement) bool { return bytes.Contains(it.value, log[index-1].Data) }
		if err == nil && !branch && slices.ContainsFunc(items, hasEntry) {
			b[int64(id)*meta.pageSize+10] ^= 1
			last = max(last, binary.BigEndian.Uint64(items[len(items)-1].key))
		}
	}
	noError(t, overwrite(path, b))
	return last
}

// Each record is damaged in turn. The journal also holds obsolete records of entries that were deleted.
func TestDamagedRecordMattersOnlyIfRaftDBLacksIt(t *testing.T) {
	forBothVersions(t, func(t *testing.T, dir string, s *Store, log LogStore) {
		eachRecord := func(what, dir string, want []*raft.Log, drained uint64) {
			to := crashed(t, dir)
			for n := range 2 {
				path := JournalPath(to, n)
				intact := readFile(t, path)
				for at := 0; at < len(intact); at += journalPageSize {
					r, _ := parseRecord(intact[at:])
					needed := len(r.logs) > 0 && r.logs[0].Term == 2 && r.logs[0].Index > drained
					if needed && r.logs[0].Index == uint64(len(want)) {
						continue // Nothing follows it, so it looks like a torn write.
					}
					noError(t, flip(path, at+at/journalPageSize*9%recordHeaderSize))
					if needed {
						wantRefused(t, to, 0, filepath.Base(path))
					} else {
						wantReadable(t, fmt.Sprintf("%s, byte %d of file %d", what, at, n), to, want)
					}
					noError(t, overwrite(path, intact))
				}
			}
		}
		want := appendEach(t, s, nil, 1, 25, 100)[:5]
		noError(t, log.DeleteRange(6, 25))
		eachRecord("after the deletion", dir, want, 5)
		want = appendEach(t, s, want, 2, 8, 100)
		noError(t, s.Flush())
		want = appendEach(t, s, want, 2, 12, 100) // These are in both files.
		eachRecord("after a crash", dir, want, 13)
		noError(t, log.Close())
		eachRecord("after a clean stop", dir, want, noIndex)
	})
}

func TestLostJournalFile(t *testing.T) {
	dir := t.TempDir()
	s := openTestLog(t, dir)
	want := appendEach(t, s, nil, 1, 20, 100)[:10]
	older := crashed(t, dir)
	noError(t, s.DeleteRange(11, 20))
	want = appendEach(t, s, want, 2, 2, 100)
	killed := crashed(t, dir)
	noError(t, s.Close())

	restarted := crashed(t, dir)
	s = openTestLog(t, restarted)
	appendEach(t, s, want, 2, 1, 100)
	restarted = crashed(t, restarted)
	noError(t, s.Close())

	// The older version leaves the record of the clean stop as it is.
	downgraded := crashed(t, dir)
	old := openOlderLog(t, downgraded)
	longer := appendEach(t, old, slices.Clone(want), 2, 1, 100)
	downgraded = crashed(t, downgraded)
	noError(t, old.Close())
	wantLog(t, "after a downgrade", crashed(t, downgraded), longer)

	for name, damage := range map[string]func(path string) error{
		"missing":   os.Remove,
		"empty":     func(path string) error { return os.Truncate(path, 0) },
		"truncated": func(path string) error { return os.Truncate(path, journalPageSize) },
		"wiped":     func(path string) error { return overwrite(path, make([]byte, testJournal)) },
		"older": func(path string) error {
			return overwrite(path, readFile(t, filepath.Join(older, filepath.Base(path))))
		},
	} {
		for _, files := range [][]string{{"journal-0"}, {"journal-1"}, {"journal-0", "journal-1"}} {
			t.Run(fmt.Sprint(files, name), func(t *testing.T) {
				for _, from := range []string{dir, killed, restarted, downgraded} {
					to := crashed(t, from)
					for _, file := range files {
						noError(t, damage(filepath.Join(to, file)))
					}
					if from == dir {
						wantOneRepair(t, wantRepaired(t, to, 0, want), filepath.Join(to, files[0]))
					} else if name != "truncated" || len(files) == 1 { // readLog does not know the size.
						wantRefused(t, to, 0, files[0])
					}
				}
			})
		}
	}
}

func TestOlderRaftDB(t *testing.T) {
	dir := t.TempDir()
	copies := map[string]string{}
	noError(t, Create(dir))
	copies["from before the first start"] = crashed(t, dir)
	s := openTestLog(t, dir)
	noError(t, s.SetUint64(KeyTerm, 1))
	log := appendEach(t, s, nil, 1, 3, 100)
	copies["from an earlier run"] = crashed(t, dir)
	noError(t, s.Close())
	copies["from a clean stop"] = crashed(t, dir)
	s = openTestLog(t, dir)
	copies["from this run"] = crashed(t, dir)

	refused := func(when, dir string) {
		for name, older := range copies {
			t.Run(name+", "+when, func(t *testing.T) {
				to := crashed(t, dir)
				copyFiles(t, to, older, "raft.db")
				wantRefused(t, to, 0, "raft.db")
			})
		}
	}
	noError(t, s.SetUint64(KeyTerm, 2))
	appendEach(t, s, log, 2, 1, 100)
	refused("after a crash", dir)
	noError(t, s.Close())
	refused("after a clean stop", dir)

	copies = map[string]string{"from a clean stop": crashed(t, dir)}
	noError(t, openOlderLog(t, dir).Close())
	refused("after a downgrade", dir)
}

// The log has entries 1 to 12 in raft.db, and 13 to 15 in the segments 0 to 2.
func TestDamageThatTheSnapshotCovers(t *testing.T) {
	dir := t.TempDir()
	s := openTestLog(t, dir)
	log := appendEach(t, s, nil, 1, 12, 1500)
	noError(t, s.Flush())
	log = appendEach(t, s, log, 1, 3, testJournal)
	killed := crashed(t, dir)
	noError(t, s.Close())

	for name, tt := range map[string]struct {
		file   string
		damage func(t *testing.T, path string) (last uint64)
	}{
		"two entries": {"raft.db", func(t *testing.T, path string) uint64 {
			flipEntry(t, path, log[1])
			flipEntry(t, path, log[6])
			return 7
		}},
		"undecodable entries": {"raft.db", func(t *testing.T, path string) uint64 {
			noError(t, overwrite(path, bytes.ReplaceAll(readFile(t, path), []byte("\xa5Index\x03"), []byte("\xa5Index\xc1"))))
			return 3
		}},
		"the first page": {"raft.db", func(t *testing.T, path string) uint64 { return damagePageOf(t, filepath.Dir(path), log, 1) }},
		"another page":   {"raft.db", func(t *testing.T, path string) uint64 { return damagePageOf(t, filepath.Dir(path), log, 5) }},
		"a flipped bit in a segment": {"segment-0", func(t *testing.T, path string) uint64 {
			noError(t, flip(path, 100))
			return 13
		}},
		"a truncated segment": {"segment-1", func(t *testing.T, path string) uint64 {
			noError(t, os.Truncate(path, 100))
			return 14
		}},
		"the segment of the last entry": {"segment-2", func(t *testing.T, path string) uint64 {
			noError(t, os.Remove(path))
			return 15
		}},
	} {
		t.Run(name, func(t *testing.T) {
			for _, from := range []string{dir, killed} {
				to := crashed(t, from)
				path := filepath.Join(to, tt.file)
				last := tt.damage(t, path)
				wantRefused(t, to, last-1, tt.file)
				wantOneRepair(t, wantRepaired(t, to, last, log[last:]), path)
			}
		})
	}
	t.Run("the last page", func(t *testing.T) {
		to := crashed(t, killed)
		damagePageOf(t, to, log, 12)
		wantRefused(t, to, 15, "raft.db")
	})
}

func TestErrorsThatAreNotDamage(t *testing.T) {
	dir := t.TempDir()
	s := openTestLog(t, dir)
	if _, err := openLog(dir, testJournal, 0); err == nil || errors.Is(err, ErrDamaged) {
		t.Errorf("a locked raft.db: %v", err)
	}
	noError(t, s.Close())
	if err := s.GetLog(1, &raft.Log{}); errors.Is(err, ErrDamaged) {
		t.Errorf("a closed log: %v", err)
	}
	// A link to itself cannot be opened, even by a user to whom permissions do not apply.
	for _, file := range []string{"raft.db", "journal-1"} {
		to := crashed(t, dir)
		noError(t, os.Remove(filepath.Join(to, file)), os.Symlink(file, filepath.Join(to, file)))
		if _, err := openLog(to, testJournal, 0); err == nil || errors.Is(err, ErrDamaged) {
			t.Errorf("%s cannot be opened: %v", file, err)
		}
	}
}

func TestTruncatedFilesAreDamage(t *testing.T) {
	for name, tt := range map[string]struct {
		files []string
		sizes []int64
	}{
		"one journal file":   {[]string{"journal-0"}, []int64{0}},
		"both journal files": {[]string{"journal-0", "journal-1"}, []int64{journalPageSize}},
		"a wiped journal":    {[]string{"journal-0", "journal-1"}, []int64{0, testJournal}},
		"an empty raft.db":   {[]string{"raft.db"}, []int64{0}},
	} {
		dir := t.TempDir()
		log, err := openLog(dir, testJournal, 0)
		noError(t, err)
		noError(t, log.StoreLogs([]*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1}}))
		dir = crashed(t, dir) // After a clean stop, the journal is known to be empty and is replaced.
		noError(t, log.Close())
		for _, file := range tt.files {
			for _, size := range tt.sizes {
				noError(t, os.Truncate(filepath.Join(dir, file), size))
			}
		}
		if _, err := openLog(dir, testJournal, 0); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
