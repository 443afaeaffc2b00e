package filelock

import (
	"errors"
	"os"
	"syscall"
	"testing"
)

func open(t *testing.T, path string) *os.File {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return f
}

func TestCloseReleasesALockThatAChildShares(t *testing.T) {
	dir := t.TempDir()
	first, second := open(t, dir), open(t, dir)
	if err := TryLock(first); err != nil {
		t.Fatal(err)
	}
	if err := TryLock(second); !errors.Is(err, ErrLocked) {
		t.Fatalf("a second lock: %v, want ErrLocked", err)
	}
	// A duplicate shares the lock in the same way as the copy in a forked child.
	inherited, err := syscall.Dup(int(first.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Close(inherited) }()

	if err := Close(first); err != nil {
		t.Fatal(err)
	}
	if err := TryLock(second); err != nil {
		t.Errorf("a lock after Close: %v", err)
	}
}

func TestCloseOfTheLoserKeepsTheLock(t *testing.T) {
	dir := t.TempDir()
	if err := TryLock(open(t, dir)); err != nil {
		t.Fatal(err)
	}
	if err := Close(open(t, dir)); err != nil {
		t.Fatal(err)
	}
	if err := TryLock(open(t, dir)); !errors.Is(err, ErrLocked) {
		t.Errorf("a second lock: %v, want ErrLocked", err)
	}
}
