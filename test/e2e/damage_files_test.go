//go:build linux

package e2e

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// diskPage is the unit in which a disk writes, and in which the journal and raft.db are laid out.
const diskPage = 4096

// listFiles returns the regular files below dir, by their relative paths in lexical order.
func listFiles(t *testing.T, dir string) (files []string) {
	t.Helper()
	setup.Must(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			files = append(files, path)
		}
		return err
	}))
	return files
}

func fileStat(t *testing.T, path string) *syscall.Stat_t {
	t.Helper()
	info, err := os.Stat(path)
	setup.Must(t, err)
	return info.Sys().(*syscall.Stat_t)
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// fileDigests returns the SHA-256 of every file below dir.
func fileDigests(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	digests := map[string][sha256.Size]byte{}
	for _, file := range listFiles(t, dir) {
		digests[file] = sha256.Sum256(harness.FileContent(t, filepath.Join(dir, file)))
	}
	return digests
}

// copyDataDir replaces the directory to with a copy of from. It keeps the modes, and the hard links
// between the snapshot and the state. The node must be stopped or paused.
func copyDataDir(t *testing.T, from, to string) {
	t.Helper()
	setup.Must(t, os.RemoveAll(to))
	copies := map[uint64]string{} // by the inode of the original
	setup.Must(t, fs.WalkDir(os.DirFS(from), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		source, target := filepath.Join(from, path), filepath.Join(to, path)
		stat := fileStat(t, source)
		mode := fs.FileMode(stat.Mode).Perm()
		switch {
		case entry.IsDir():
			return os.MkdirAll(target, mode)
		case !entry.Type().IsRegular():
			return nil
		case copies[stat.Ino] != "":
			return os.Link(copies[stat.Ino], target)
		}
		copies[stat.Ino] = target
		// The journals are mostly zeros, which need not be written.
		data := harness.FileContent(t, source)
		return errors.Join(os.WriteFile(target, data[:usedLength(data)], mode), os.Truncate(target, int64(len(data))))
	}))
}

// usedLength is the length of data without the pages of zeros at its end.
func usedLength(data []byte) int {
	var zeros [diskPage]byte
	for bytes.HasSuffix(data, zeros[:]) {
		data = data[:len(data)-diskPage]
	}
	return len(data)
}

// overwriteAt changes a file in place, so that its other hard links and a running node see the change.
func overwriteAt(t *testing.T, path string, offset int, data []byte) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	setup.Must(t, err)
	_, err = f.WriteAt(data, int64(offset))
	setup.Must(t, errors.Join(err, f.Sync(), f.Close()))
}

func flipBit(t *testing.T, path string, offset, bit int) {
	t.Helper()
	overwriteAt(t, path, offset, []byte{harness.FileContent(t, path)[offset] ^ 1<<bit})
}

// sharedTable returns the largest table that the state shares with the snapshot, or "" if there is none.
func sharedTable(n *harness.Node) (path string, size int64) {
	tables, _ := filepath.Glob(n.Path("raft", "snapshots", "*[0-9]", "files", "*.sst")) // The pattern is valid.
	for _, table := range tables {
		info, err := os.Stat(table) // A running node may have replaced its snapshot.
		if err == nil && info.Sys().(*syscall.Stat_t).Nlink > 1 && info.Size() > size {
			path, size = table, info.Size()
		}
	}
	return path, size
}

// flipSharedTable damages the state and the snapshot with one flipped bit.
func flipSharedTable(n *harness.Node) {
	n.T.Helper()
	path, size := sharedTable(n)
	harness.Await(n.T, harness.Patience, func() bool {
		if path == "" { // A compaction has replaced the state's tables since the snapshot.
			snapshotEverything(n.Cluster)
			path, size = sharedTable(n)
		}
		return path != ""
	}, func() string { return "the state of node " + n.ID + " shares no table with its snapshot" })
	flipBit(n.T, path, int(size/2), 0)
}

// storeID returns the ID under which the node's Raft log votes.
func storeID(n *harness.Node) string {
	n.T.Helper()
	var record struct{ Store string }
	setup.Must(n.T, json.Unmarshal(harness.FileContent(n.T, n.Path("node.json")), &record))
	if record.Store == "" {
		n.T.Fatalf("the node.json of node %s has no store ID", n.ID)
	}
	return record.Store
}

// wantNoQuarantine fails the test if one of the nodes has moved files aside.
func wantNoQuarantine(t *testing.T, nodes ...*harness.Node) {
	t.Helper()
	for _, n := range nodes {
		if fileExists(n.Path("quarantine")) {
			t.Errorf("node %s has moved files to its quarantine: %v", n.ID, listFiles(t, n.Path("quarantine")))
		}
	}
}
