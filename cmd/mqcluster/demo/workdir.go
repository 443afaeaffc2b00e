package demo

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/filelock"
)

// markerFile shows that the demo created a directory, and may therefore empty it.
const markerFile = ".mqcluster-demo"

const markerText = "This directory belongs to mqcluster demo, which empties it at every start.\n"

// workdir is the demo's data directory. It is locked until Close is called or the process exits.
type workdir struct {
	path string // absolute
	lock *os.File
}

// openWorkdir creates and locks the directory, and empties it if an earlier demo used it. It refuses any
// other directory that is not empty.
func openWorkdir(path string) (*workdir, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("cannot determine the working directory: %w", err)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("cannot create directory %s: choose another with --dir: %w", path, err)
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, fmt.Errorf("cannot read directory %s: choose another with --dir: %w", path, err)
	}
	if len(entries) > 0 {
		info, err := os.Lstat(filepath.Join(path, markerFile))
		if err != nil || !info.Mode().IsRegular() {
			return nil, fmt.Errorf("directory %s was not created by the demo and will not be modified: choose another with --dir", path)
		}
	}
	w := &workdir{path: path}
	if err := w.lockMarker(); err != nil {
		return nil, err
	}
	if err := w.removeContents(); err != nil {
		w.Close()
		return nil, err
	}
	return w, nil
}

// lockMarker writes and locks the marker file, so that a second demo cannot empty the directory.
func (w *workdir) lockMarker() error {
	file, err := os.OpenFile(filepath.Join(w.path, markerFile), os.O_RDWR|os.O_CREATE|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return fmt.Errorf("cannot write to directory %s: choose another with --dir: %w", w.path, err)
	}
	if err := filelock.TryLock(file); err != nil {
		file.Close()
		return fmt.Errorf("a demo is already running in %s: stop it, or choose another directory with --dir", w.path)
	}
	if err := os.WriteFile(file.Name(), []byte(markerText), 0o600); err != nil {
		file.Close()
		return fmt.Errorf("cannot write to directory %s: choose another with --dir: %w", w.path, err)
	}
	w.lock = file
	return nil
}

// removeContents deletes everything but the marker file. It follows no symbolic link out of the directory.
func (w *workdir) removeContents() error {
	root, err := os.OpenRoot(w.path)
	if err != nil {
		return fmt.Errorf("cannot open directory %s: %w", w.path, err)
	}
	defer root.Close()
	entries, err := fs.ReadDir(root.FS(), ".")
	if err != nil {
		return fmt.Errorf("cannot read directory %s: %w", w.path, err)
	}
	for _, entry := range entries {
		if entry.Name() == markerFile {
			continue
		}
		if err := root.RemoveAll(entry.Name()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("cannot remove the files of an earlier demo in %s: remove them manually: %w", w.path, err)
		}
	}
	return nil
}

func (w *workdir) join(elem ...string) string {
	return filepath.Join(append([]string{w.path}, elem...)...)
}

// Close unlocks the directory. Its contents are kept, so that the server logs can be read.
func (w *workdir) Close() error {
	if w.lock == nil {
		return nil
	}
	err := filelock.Close(w.lock)
	w.lock = nil
	return err
}

// displayPath returns path relative to the working directory, if that is shorter.
func displayPath(path string) string {
	here, err := os.Getwd()
	if err != nil {
		return path
	}
	relative, err := filepath.Rel(here, path)
	if err != nil || len(relative) >= len(path) {
		return path
	}
	return relative
}

func quotedPath(path string) string { return cli.ShellQuote(displayPath(path)) }
