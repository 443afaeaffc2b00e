// Package filelock takes exclusive advisory locks on open files and directories.
package filelock

import (
	"errors"
	"os"
	"syscall"
)

// ErrLocked is the error of TryLock while the lock is held through another open file.
var ErrLocked = errors.New("the file is locked")

// TryLock locks f without waiting. The lock lasts until Close, or until the process ends.
func TryLock(f *os.File) error {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return ErrLocked
	}
	return err
}

// Close releases the lock of f, if it has one, and closes f. Closing alone is not enough: a child process that
// is being started shares all open files until its exec, and would keep the lock that long.
func Close(f *os.File) error {
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_UN) // This fails only where TryLock has failed too.
	return f.Close()
}
