package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

// Removed returns the directory that keeps the files of a node that was removed from its cluster, until an
// operator deletes it.
func (d Dir) Removed() string { return filepath.Join(string(d), "removed") }

func (d Dir) removingPath() string { return d.Removed() + atomicfile.Partial }

// WasRemoved reports whether the directory keeps the files of a node that was removed from its cluster.
func (d Dir) WasRemoved() bool { return exists(d.Removed()) }

// MoveToRemoved moves the node's files to Removed, which leaves the directory without a node. The caller holds the
// lock. After a crash, either the node is intact or ResumeMoveToRemoved completes the move.
func (d Dir) MoveToRemoved() error {
	err := errors.Join(os.RemoveAll(d.removingPath()), os.Mkdir(d.removingPath(), 0o700))
	if err == nil {
		err = d.moveToRemoving(d.recordPath())
	}
	if err != nil {
		return fmt.Errorf("set the data of the removed node aside: %w", err)
	}
	return d.ResumeMoveToRemoved()
}

// ResumeMoveToRemoved completes the move to Removed if node.json has been moved already, and otherwise does nothing.
func (d Dir) ResumeMoveToRemoved() error {
	if d.Initialised() || !exists(d.removingPath()) {
		return nil
	}
	err := d.moveToRemoving(d.storeIDPath(), d.TLS(), d.CA(), d.NextCA(), d.State(), d.Raft(), d.rebuildPath(), d.SelfCheck(), d.membersPath(),
		d.History(), d.Quarantine(), d.Rates(), d.Trends(), d.Logins(), d.Refusals(), d.RefusedBind())
	if err == nil {
		err = errors.Join(os.RemoveAll(d.Removed()), os.Rename(d.removingPath(), d.Removed()), atomicfile.SyncDir(string(d)))
	}
	if err != nil {
		return fmt.Errorf("set the data of the removed node aside: %w", err)
	}
	return nil
}

func (d Dir) moveToRemoving(parts ...string) error {
	for _, part := range parts {
		if err := os.Rename(part, filepath.Join(d.removingPath(), filepath.Base(part))); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return errors.Join(atomicfile.SyncDir(d.removingPath()), atomicfile.SyncDir(string(d)))
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, os.ErrNotExist)
}
