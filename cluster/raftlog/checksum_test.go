package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// makeLog writes a raft.db with entries of several sizes, some deleted, and a
// vote, and returns what it holds.
func makeLog(t *testing.T, dir string) []string {
	t.Helper()
	s, err := openBolt(osFileSystem{}, dir)
	noError(t, err)
	for i := uint64(1); i <= 60; i += 3 {
		var logs []*raft.Log
		for j := i; j < i+3; j++ {
			logs = append(logs, &raft.Log{Index: j, Term: 1 + j/20, Type: raft.LogCommand, Data: bytes.Repeat([]byte{byte(j)}, int(j*j))})
		}
		noError(t, s.StoreLogs(logs))
	}
	noError(t, errors.Join(
		s.DeleteRange(1, 10), s.SetUint64(KeyTerm, 4), s.SetUint64(KeyVoteTerm, 4), s.Set(KeyVoteCand, []byte("n2/store@host:1")),
	))
	held, err := contents(s)
	noError(t, err, s.Close())
	return held
}

func contents(s *checksumStore) (out []string, err error) {
	term, err1 := s.GetUint64(KeyTerm)
	voted, err2 := s.GetUint64(KeyVoteTerm)
	cand, err3 := s.Get(KeyVoteCand)
	first, err4 := s.FirstIndex()
	last, err5 := s.LastIndex()
	out = append(out, fmt.Sprint(term, voted, string(cand), first, last))
	err = errors.Join(err1, err2, err3, err4, err5)
	for i := first; err == nil && i <= last; i++ {
		var l raft.Log
		err = s.GetLog(i, &l)
		out = append(out, fmt.Sprint(l.Index, l.Term, l.Type, l.Extensions)+string(l.Data))
	}
	return out, err
}

// TestDamagedLog flips bits of raft.db: either the file is refused, with the
// sentence, or it holds what it held. Every byte that matters is in the first
// pages, in the heads of others, and in samples of the rest.
func TestDamagedLog(t *testing.T) {
	good := t.TempDir()
	want := makeLog(t, good)
	data := readFile(t, filepath.Join(good, "raft.db"))
	page := os.Getpagesize()
	file, err := os.OpenFile(filepath.Join(good, "raft.db"), os.O_WRONLY, 0)
	noError(t, err)
	defer file.Close()
	refused, harmless := 0, 0
	for at := range data {
		if in := at % page; at >= 2*page && in >= 16 && in%997 != 0 || at < 2*page && in >= 16+64 && in%512 != 0 {
			continue
		}
		_, err = file.WriteAt([]byte{data[at] ^ 1<<(at%8)}, int64(at))
		noError(t, err)
		switch err := verifyBolt(file.Name()); {
		case errors.Is(err, ErrDamaged):
			refused++
		case err != nil:
			t.Errorf("byte %d of page %d: an error without the sentence: %v", at%page, at/page, err)
		default:
			harmless++
			if got := reread(t, good); got != nil && !slices.Equal(got, want) {
				t.Errorf("byte %d of page %d: taken, and holds something else", at%page, at/page)
			}
		}
		_, err = file.WriteAt(data[at:at+1], int64(at))
		noError(t, err)
	}
	t.Logf("%d flips refused, %d harmless", refused, harmless)
	if refused < 50 {
		t.Errorf("only %d flips were refused", refused)
	}
}

// TestLogOfOtherPages: a kernel's pages may be larger, as those of some for arm64 are, and
// the volume with the log outlives the kernel.
func TestLogOfOtherPages(t *testing.T) {
	for _, size := range []int{4 << 10, 16 << 10, 64 << 10} {
		dir := t.TempDir()
		db, err := raftboltdb.New(raftboltdb.Options{Path: filepath.Join(dir, "raft.db"), BoltOptions: &bbolt.Options{PageSize: size}})
		noError(t, err)
		noError(t, db.Close())
		want := makeLog(t, dir)
		if err := verifyBolt(filepath.Join(dir, "raft.db")); err != nil {
			t.Errorf("pages of %d bytes: %v", size, err)
		}
		if got := reread(t, dir); fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("pages of %d bytes: the log holds something else", size)
		}
	}
}

// reread reads a raft.db as verifyBolt does, without bbolt's free list.
func reread(t *testing.T, dir string) []string {
	t.Helper()
	s, err := openBoltReadOnly(filepath.Join(dir, "raft.db"))
	if err != nil {
		t.Error(err)
		return nil
	}
	got, err := contents(s)
	if err := errors.Join(err, s.Close()); err != nil {
		t.Error(err)
	}
	return got
}

func flip(path string, at int) error {
	b, err := os.ReadFile(path)
	if err == nil {
		b[at] ^= 1
		err = os.WriteFile(path, b, 0o600)
	}
	return err
}

// TestWholeLogIsNotRefused: what bbolt writes, however it was used, passes.
func TestWholeLogIsNotRefused(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "raft.db")
	rng := rand.New(rand.NewPCG(1, 2))
	s, err := openBolt(osFileSystem{}, dir)
	noError(t, err)
	first, next := uint64(1), uint64(1)
	for round := range 150 {
		var logs []*raft.Log
		for range 1 + rng.IntN(40) {
			// Around whole pages, too.
			size := []int{rng.IntN(200), rng.IntN(5000), 4096*(1+rng.IntN(4)) - rng.IntN(200), rng.IntN(70_000)}[rng.IntN(4)]
			logs = append(logs, &raft.Log{Index: next, Term: 1, Data: make([]byte, size)})
			next++
		}
		err := errors.Join(s.StoreLogs(logs), s.SetUint64(KeyTerm, uint64(round)))
		switch {
		case err == nil && round%5 == 1 && next > first+60:
			err = s.DeleteRange(first, next-40)
			first = next - 39
		case err == nil && round%7 == 3:
			from := max(first+1, next-uint64(1+rng.IntN(30)))
			if from < next {
				err = s.DeleteRange(from, next-1)
				next = from
			}
		case err == nil && round%50 == 49:
			err = s.DeleteRange(first, next-1)
			first = next
		}
		noError(t, err)
		if round%3 == 0 {
			noError(t, s.Close())
			if s, err = openBolt(osFileSystem{}, dir); err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
		} else if tree, err := checkBoltTree(path, 0, noIndex); err != nil || tree.damage != nil {
			t.Fatalf("round %d: %v, %v", round, err, tree.damage)
		}
	}
	noError(t, s.Close())
}

func TestShrinkKeepsEverything(t *testing.T) {
	dir := t.TempDir()
	want := makeLog(t, dir)
	draft := filepath.Join(dir, "raft.db"+boltTempSuffix)
	noError(t, os.WriteFile(draft, []byte("left by a crash"), 0o600))
	s, err := openBolt(osFileSystem{}, dir)
	noError(t, err)
	noError(t, s.Shrink(), os.Mkdir(draft, 0o700))
	if err := s.Shrink(); !errors.Is(err, ErrNotShrunk) {
		t.Errorf("a copy that cannot be written: %v", err)
	}
	got, err := contents(s)
	noError(t, err, s.Close(), verifyBolt(s.path))
	if !cmp.Equal(want, got) {
		t.Error("the log or the vote changed")
	}
}
