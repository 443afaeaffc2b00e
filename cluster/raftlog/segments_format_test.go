package raftlog

import (
	"os"
	"testing"
)

// testdata/level19 is a Raft log as a crash left it: entries 1 and 2 are in raft.db, 3 and 4 only in
// the journal, and the data of 2 and 3 is in a segment. Every later version must read it.
func TestReadsTheLogOfLevel19(t *testing.T) {
	const stored = "testdata/level19"
	want := sizedLogs(1, 1, 100, minLargeEntrySize, minLargeEntrySize+1, 100)
	if _, err := os.Stat(stored); os.IsNotExist(err) && os.Getenv("UPDATE_GOLDEN") != "" {
		dir := t.TempDir()
		s := openTestLog(t, dir)
		noError(t, s.StoreLogs(want[:2]), s.Flush(), s.StoreLogs(want[2:]), os.CopyFS(stored, os.DirFS(dir)), s.Close())
	}
	dir := t.TempDir()
	copyFiles(t, dir, stored, "*")
	if names, _ := segmentFiles(t, dir); len(names) == 0 {
		t.Fatalf("%s has no segment", stored)
	}
	wantLog(t, stored, dir, want)
}
