package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

const copyPrefix = "before-recovery-"

// CopyBefore returns where KeepCopyBefore puts its copy.
func (d Dir) CopyBefore(index uint64) string {
	return filepath.Join(string(d), fmt.Sprint(copyPrefix, index))
}

// HasCopyBefore reports whether KeepCopyBefore has completed for index.
func (d Dir) HasCopyBefore(index uint64) bool { return exists(d.CopyBefore(index)) }

// KeepCopyBefore copies the files of a stopped node, before a recovery deletes the Raft log entries from index on.
// The copy is a data directory of its own, and is durable on return. An existing one is kept.
func (d Dir) KeepCopyBefore(index uint64) error {
	if d.HasCopyBefore(index) {
		return nil
	}
	partial := d.CopyBefore(index) + atomicfile.Partial
	if err := os.RemoveAll(partial); err != nil {
		return err
	}
	var dirs []string
	err := fs.WalkDir(os.DirFS(string(d)), ".", func(name string, e fs.DirEntry, err error) error {
		from, to := filepath.Join(string(d), name), filepath.Join(partial, name)
		switch {
		case strings.HasPrefix(name, copyPrefix), name == "lost+found", from == d.Quarantine(), from == d.Removed():
			return fs.SkipDir
		case err != nil:
			return err
		case e.IsDir():
			dirs = append(dirs, to)
			return os.Mkdir(to, 0o700)
		case !e.Type().IsRegular():
			return nil
		case filepath.Ext(name) == ".sst" && os.Link(from, to) == nil: // Tables never change, and are most of the data.
			return nil
		}
		return copyFile(from, to)
	})
	for _, dir := range dirs {
		err = errors.Join(err, atomicfile.SyncDir(dir))
	}
	if err == nil {
		err = os.Rename(partial, d.CopyBefore(index))
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(partial))
	}
	return atomicfile.SyncDir(string(d))
}

func copyFile(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = target.ReadFrom(source)
	return errors.Join(err, target.Sync(), target.Close())
}
