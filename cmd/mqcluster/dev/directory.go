package dev

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/filelock"
)

// The files that this command adds to a node's data directory.
const (
	markerFile   = ".mqcluster-dev" // empty; shows that this command created the directory
	passwordFile = "password"
	tokenFile    = "api-token"
)

// directory is the data directory, locked against a second copy of this command.
type directory struct {
	path      string // absolute
	lock      *os.File
	socketDir string // temporary; empty if the socket fits into path
}

// openDirectory creates the directory, or opens one that an earlier start created. It
// leaves any other directory untouched: a real node must not get a user and an API token.
func openDirectory(path string) (*directory, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("cannot determine the working directory: %w", err)
	}
	d := &directory{path: path}
	if err = os.MkdirAll(path, 0o700); err == nil {
		d.lock, err = os.Open(path)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot use the data directory (%w): run this command as the directory's owner, or choose another with --data-dir", err)
	}
	if err := d.lockAndMark(); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

// lockAndMark locks the directory and marks it as created by mqcluster dev. It refuses one with other contents.
func (d *directory) lockAndMark() error {
	if err := filelock.TryLock(d.lock); errors.Is(err, filelock.ErrLocked) {
		return fmt.Errorf("mqcluster dev is already running in %s: use that node, stop it with Ctrl-C, or start a second one with another --data-dir", d.path)
	} else if err != nil {
		return fmt.Errorf("cannot lock %s (%w): choose a local directory with --data-dir", d.path, err)
	}
	names, err := d.lock.Readdirnames(0)
	if err != nil {
		return fmt.Errorf("cannot read the data directory (%w): choose another with --data-dir", err)
	}
	ours := slices.Contains(names, markerFile)
	// LOCK is left by a first start that was killed before it wrote the marker.
	others := slices.DeleteFunc(names, func(name string) bool { return name == "LOCK" || name == "lost+found" || name == ".DS_Store" })
	switch {
	case ours:
	case datadir.Dir(d.path).Initialised():
		return fmt.Errorf("%s holds a node that mqcluster dev did not create: start it with mqcluster run --data-dir %s, or choose another --data-dir", d.path, cli.ShellQuote(d.path))
	case len(others) > 0:
		return fmt.Errorf("%s is not empty and was not created by mqcluster dev: choose a new or empty directory with --data-dir", d.path)
	}
	// The node's own lock refuses root in another user's directory. It also detects mqcluster
	// run, whose ports would otherwise look taken and be changed.
	unlock, err := datadir.Dir(d.path).Lock()
	if err != nil {
		return err
	}
	defer func() { _ = unlock() }()
	if !ours {
		if err := errors.Join(d.lock.Chmod(0o700), os.WriteFile(d.join(markerFile), nil, 0o600)); err != nil {
			return fmt.Errorf("cannot write to the data directory (%w): choose another with --data-dir", err)
		}
	}
	// The directory holds keys, and is often created inside a Git repository.
	return createIfMissing(d.join(".gitignore"), "*\n")
}

func (d *directory) join(name string) string { return filepath.Join(d.path, name) }

func (d *directory) close() error { return errors.Join(d.removeSocketDir(), filelock.Close(d.lock)) }

func createIfMissing(path, text string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.Write(path, 0o600, []byte(text))
}
