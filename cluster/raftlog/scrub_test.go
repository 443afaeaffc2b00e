package raftlog

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
)

// The log has entries 1 to 200 in raft.db, 201 in segment 0, and 202 in segment 1, which is still being written.
func TestScrubFindsDamage(t *testing.T) {
	var sizes []int
	for range 200 {
		sizes = append(sizes, 300)
	}
	log := sizedLogs(1, 1, append(sizes, testJournal, minLargeEntrySize)...)
	remove := func(t *testing.T, path string) { noError(t, os.Remove(path)) }
	truncate := func(t *testing.T, path string) { noError(t, os.Truncate(path, int64(2*os.Getpagesize()))) }
	replaceByCopy := func(t *testing.T, path string) {
		noError(t, os.WriteFile(path+".copy", readFile(t, path), 0o600), os.Rename(path+".copy", path))
	}
	for name, tt := range map[string]struct {
		file   string
		damage func(t *testing.T, path string)
		want   uint64
	}{
		"entries": {"raft.db", func(t *testing.T, path string) {
			flipEntry(t, path, log[9])
			flipEntry(t, path, log[149])
		}, 150},
		"the vote": {"raft.db", func(t *testing.T, path string) {
			noError(t, overwrite(path, []byte(strings.ReplaceAll(string(readFile(t, path)), "candidate", "bandidate"))))
		}, 0},
		"a page":                 {"raft.db", func(t *testing.T, path string) { damagePageOf(t, filepath.Dir(path), log, 100) }, 0},
		"raft.db truncated":      {"raft.db", truncate, 0},
		"raft.db missing":        {"raft.db", remove, 0},
		"raft.db replaced":       {"raft.db", replaceByCopy, 0},
		"journal missing":        {"journal-0", remove, 0},
		"journal truncated":      {"journal-1", truncate, 0},
		"journal replaced":       {"journal-1", replaceByCopy, 0},
		"segment flipped":        {"segment-0", func(t *testing.T, path string) { flipEntry(t, path, log[200]) }, 201},
		"segment missing":        {"segment-0", remove, 201},
		"pending entry's data":   {"segment-1", func(t *testing.T, path string) { flipEntry(t, path, log[201]) }, 202},
		"active segment missing": {"segment-1", remove, 0},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			s := openTestLog(t, dir)
			defer func() { _ = s.Close() }()
			noError(t, s.Set(KeyVoteCand, []byte("candidate")), s.StoreLogs(log[:201]), s.StoreLogs(log[201:]))
			steps := 0
			scrub := func() (uint64, error) {
				return s.Scrub(t.Context(), func(int) error { steps++; return nil })
			}
			if _, err := scrub(); err != nil || steps != len(log) {
				t.Fatalf("an intact log: %d steps, %v", steps, err)
			}
			path := filepath.Join(dir, tt.file)
			tt.damage(t, path)
			last, err := scrub()
			if last != tt.want || !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), path) {
				t.Fatalf("scrub returned %d and %v, want %d and ErrDamaged with the path", last, err, tt.want)
			}
			if last > 0 {
				noError(t, s.DeleteRange(1, last))
				_, err := scrub()
				noError(t, err)
			}
		})
	}
}

// step changes the log, which it could not if scrub held a lock. In the end it truncates the mapped file.
func TestScrubBetweenSteps(t *testing.T) {
	s := openTestLog(t, t.TempDir())
	defer func() { _ = s.Close() }()
	appendEach(t, s, nil, 1, 6, minLargeEntrySize)
	errStop := errors.New("stop")
	if _, err := s.Scrub(t.Context(), func(int) error { return errStop }); !errors.Is(err, errStop) {
		t.Errorf("scrub returned %v, want the error of step", err)
	}
	_, err := s.Scrub(t.Context(), func(int) error {
		return errors.Join(s.DeleteRange(3, 6), s.StoreLogs(sizedLogs(3, 2, minLargeEntrySize, 3000)), s.Flush(), s.Shrink())
	})
	noError(t, err)
	last, err := s.Scrub(t.Context(), func(int) error { return os.Truncate(s.path, int64(2*os.Getpagesize())) })
	if last != 0 || !errors.Is(err, ErrDamaged) {
		t.Errorf("after the truncation of raft.db, scrub returned %d and %v", last, err)
	}
}

func TestScrubBesideWrites(t *testing.T) {
	s := openTestLog(t, t.TempDir())
	defer func() { noError(t, s.Close()) }()
	var wg sync.WaitGroup
	var done atomic.Bool
	defer wg.Wait()
	defer done.Store(true)
	wg.Go(func() {
		for !done.Load() {
			if last, err := s.Scrub(t.Context(), func(int) error { return nil }); err != nil {
				t.Errorf("scrub returned %d and %v", last, err)
				return
			}
		}
	})
	rng := rand.New(rand.NewPCG(4, 4))
	first, next := uint64(1), uint64(1)
	for term := range uint64(200) {
		switch n := rng.IntN(12); {
		case n == 0 && next > first:
			last := first + rng.Uint64N(next-first)
			noError(t, s.DeleteRange(first, last))
			first = last + 1
		case n == 1 && next > first+10:
			noError(t, s.DeleteRange(next-10, next-1))
			next -= 10
		case n == 2:
			noError(t, s.Shrink())
		case n < 5:
			noError(t, s.Flush())
		default:
			var logs []*raft.Log
			for range 1 + rng.IntN(12) {
				logs = append(logs, sizedLogs(next, term, []int{50, 900, 900, minLargeEntrySize}[rng.IntN(4)])...)
				next++
			}
			noError(t, s.StoreLogs(logs))
		}
	}
}
