//go:build linux

package e2e

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// A fileKind is a row of the damage matrix.
type fileKind struct {
	name      string
	pattern   string // is relative to the data directory
	links     int    // is the number of hard links that the file has; 0 means any
	newest    bool   // only the last file that matches is in use
	cleanStop bool   // the file is empty unless the node was stopped cleanly
	// These rule out ways of damage that would change nothing.
	empty       bool // the file has no content
	writtenOnce bool // the file has no older version
	periodic    bool // the file has content, or an older version, only if its node ran when a period ended
}

// fileKinds must cover every file in a data directory. The files ca.crt and ca.key change only when
// the CA is rotated.
var fileKinds = []fileKind{
	{name: "node.json", pattern: "node.json"},
	{name: "store.id", pattern: "store.id", writtenOnce: true},
	{name: "rebuild.json", pattern: "rebuild.json"},
	{name: "members.json", pattern: "members.json"},
	{name: "selfcheck.json", pattern: "selfcheck.json"},
	{name: "logins.json", pattern: "logins.json"},
	{name: "mqcluster.yaml", pattern: "mqcluster.yaml"},
	{name: "lock", pattern: "LOCK", empty: true, writtenOnce: true},
	{name: "rates", pattern: "rates"},
	{name: "trends", pattern: "trends", periodic: true},

	{name: "tls-ca.crt", pattern: "tls/ca.crt", writtenOnce: true},
	{name: "tls-node.crt", pattern: "tls/node.crt"},
	{name: "tls-node.key", pattern: "tls/node.key"},
	{name: "tls-server.pem", pattern: "tls/server.pem"},
	{name: "ca-ca.crt", pattern: "ca/ca.crt", writtenOnce: true},
	{name: "ca-ca.key", pattern: "ca/ca.key", writtenOnce: true},

	{name: "raft.db", pattern: "raft/raft.db"},
	{name: "journal-0", pattern: "raft/journal-0"},
	{name: "journal-1", pattern: "raft/journal-1"},
	{name: "log-segment", pattern: "raft/segment-*"},

	{name: "snapshot-metadata", pattern: "raft/snapshots/*/checkpoint.json"},
	{name: "snapshot-metadata-copy", pattern: "raft/snapshots/*/checkpoint-copy.json"},
	{name: "snapshot-manifest", pattern: "raft/snapshots/*/files/MANIFEST-*"},
	{name: "snapshot-options", pattern: "raft/snapshots/*/files/OPTIONS-*", writtenOnce: true},
	{name: "snapshot-manifest-marker", pattern: "raft/snapshots/*/files/marker.manifest.*", empty: true},
	{name: "snapshot-format-marker", pattern: "raft/snapshots/*/files/marker.format-version.*", empty: true, writtenOnce: true},
	{name: "snapshot-wal", pattern: "raft/snapshots/*/files/*.log", empty: true, writtenOnce: true},
	{name: "snapshot-table", pattern: "raft/snapshots/*/files/*.sst"},

	{name: "state-current", pattern: "state/CURRENT"},
	{name: "state-lock", pattern: "state/state-*/LOCK", empty: true, writtenOnce: true},
	{name: "state-manifest", pattern: "state/state-*/MANIFEST-*", newest: true},
	{name: "state-options", pattern: "state/state-*/OPTIONS-*", writtenOnce: true},
	{name: "state-manifest-marker", pattern: "state/state-*/marker.manifest.*", empty: true},
	{name: "state-format-marker", pattern: "state/state-*/marker.format-version.*", empty: true, writtenOnce: true},
	{name: "state-wal", pattern: "state/state-*/*.log", newest: true, cleanStop: true},
	{name: "state-table", pattern: "state/state-*/*.sst", links: 1},
	{name: "state-shared-table", pattern: "state/state-*/*.sst", links: 2},

	{name: "history-segment", pattern: "history/*.sst"},
}

// find returns the relative paths of the files of this kind in a data directory.
func (k fileKind) find(t *testing.T, dir string) []string {
	t.Helper()
	return slices.DeleteFunc(listFiles(t, dir), func(file string) bool {
		matches, err := filepath.Match(k.pattern, file)
		setup.Must(t, err)
		return !matches || k.links != 0 && int(fileStat(t, filepath.Join(dir, file)).Nlink) != k.links
	})
}

// wantKnownFiles fails the test if a data directory holds a file that no row of the matrix covers.
func wantKnownFiles(t *testing.T, dir string) {
	t.Helper()
	known := []string{"history/write.tmp"} // A kill can leave it, and the next start deletes it unread.
	for _, kind := range fileKinds {
		known = append(known, kind.find(t, dir)...)
	}
	for _, file := range listFiles(t, dir) {
		if !slices.Contains(known, file) {
			t.Errorf("no row of fileKinds covers %s", file)
		}
	}
}

// A damageWay is a column of the damage matrix.
type damageWay struct {
	name    string
	applies func(fileKind) bool
	// damage changes the file in place, and describes the change.
	damage func(*testing.T, damageTarget) string
}

var damageWays = []damageWay{
	{"missing", func(fileKind) bool { return true }, removeTarget},
	{"empty", hasContent, emptyTarget},
	{"truncated", hasContent, truncateTarget},
	{"flipped", hasContent, flipTarget},
	{"older", func(k fileKind) bool { return !k.writtenOnce }, revertTarget},
}

func hasContent(k fileKind) bool { return !k.empty }

// A damageTarget is a file of a stopped node that is about to be damaged.
type damageTarget struct {
	kind      fileKind
	dir, file string
	earlier   []string // are earlier copies of dir, the newest first
	random    *rand.Rand
}

// chooseTarget picks one of the files of a kind.
func chooseTarget(t *testing.T, kind fileKind, dir string, earlier []string, random *rand.Rand) damageTarget {
	t.Helper()
	files := kind.find(t, dir)
	if len(files) == 0 {
		t.Fatalf("the data directory has no %s: %v", kind.name, listFiles(t, dir))
	}
	if kind.newest {
		files = files[len(files)-1:]
	}
	return damageTarget{kind: kind, dir: dir, file: files[random.IntN(len(files))], earlier: earlier, random: random}
}

func (d damageTarget) path() string { return filepath.Join(d.dir, d.file) }

// loopbackAddress matches the addresses in a file.
var loopbackAddress = regexp.MustCompile(`127\.0\.0\.1:\d+`)

// chooseOffset picks a byte that is in use, which it takes to mean not zero. Half of the time it prefers
// the bytes that were written last, because most of a journal and of raft.db is no longer needed.
func (d damageTarget) chooseOffset(t *testing.T) int {
	t.Helper()
	data := harness.FileContent(t, d.path())
	data = data[:usedLength(data)]
	// A changed address could make the node dial something that is not part of the test.
	for _, address := range loopbackAddress.FindAllIndex(data, -1) {
		clear(data[address[0]:address[1]])
	}
	before, _ := os.ReadFile(filepath.Join(d.earlier[0], d.file)) // All bytes of a new file are recent.
	var used, recent []int
	for offset := 1; offset < len(data); offset++ {
		if data[offset] == 0 {
			continue
		}
		used = append(used, offset)
		if offset >= len(before) || data[offset] != before[offset] {
			recent = append(recent, offset)
		}
	}
	if d.random.IntN(2) == 0 && len(recent) > 0 {
		used = recent
	}
	if len(used) == 0 {
		t.Fatalf("%s has no content", d.file)
	}
	return used[d.random.IntN(len(used))]
}

func removeTarget(t *testing.T, d damageTarget) string {
	setup.Must(t, os.Remove(d.path()))
	return "removed"
}

func emptyTarget(t *testing.T, d damageTarget) string {
	setup.Must(t, os.Truncate(d.path(), 0))
	return "emptied"
}

func truncateTarget(t *testing.T, d damageTarget) string {
	size, offset := fileStat(t, d.path()).Size, d.chooseOffset(t)
	setup.Must(t, os.Truncate(d.path(), int64(offset)))
	return fmt.Sprintf("truncated from %d to %d bytes", size, offset)
}

func flipTarget(t *testing.T, d damageTarget) string {
	offset, bit := d.chooseOffset(t), d.random.IntN(8)
	flipBit(t, d.path(), offset, bit)
	return fmt.Sprintf("flipped in bit %d of byte %d of %d", bit, offset, fileStat(t, d.path()).Size)
}

// revertTarget gives the file the content of its newest earlier version. A numbered file that was never
// rewritten gets the content of an earlier file of its kind. A marker's content is its name.
func revertTarget(t *testing.T, d damageTarget) string {
	current := harness.FileContent(t, d.path())
	kind := fileKind{pattern: d.kind.pattern} // The copies have other hard links.
	for _, dir := range d.earlier {
		files := kind.find(t, dir)
		if slices.Contains(files, d.file) {
			files = append(files, d.file)
		}
		for _, file := range slices.Backward(files) {
			content, name := harness.FileContent(t, filepath.Join(dir, file)), filepath.Base(file)
			switch {
			case d.kind.empty && name != filepath.Base(d.file):
				setup.Must(t, os.Rename(d.path(), filepath.Join(filepath.Dir(d.path()), name)))
				return "renamed to " + name
			case !bytes.Equal(content, current):
				setup.Must(t, os.WriteFile(d.path(), content, 0o600))
				return "overwritten with " + filepath.Join(filepath.Base(dir), file)
			}
		}
	}
	if !d.kind.periodic {
		t.Fatalf("there is no older version of %s", d.file)
	}
	return "left as it is, because it has not changed since it was created"
}
