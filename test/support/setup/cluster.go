//go:build linux

package setup

import (
	"os"
	"runtime"
	"syscall"
	"testing"

	"github.com/mqcluster/mqcluster/internal/localcluster"
)

// Cluster returns a cluster without nodes that ends with the test. The test fails if a server
// log then shows a panic or one of the forbidden texts. After a failure the end of each log is
// printed, and E2E_KEEP keeps the files.
func Cluster(t testing.TB, program string, forbidden ...string) *localcluster.Cluster {
	t.Helper()
	return ClusterIn(t, "", program, forbidden...)
}

// ClusterIn is Cluster with its files below parent. An empty parent means the default temporary directory.
func ClusterIn(t testing.TB, parent, program string, forbidden ...string) *localcluster.Cluster {
	t.Helper()
	// Not t.TempDir: the path of a Unix socket has to be short.
	dir, err := os.MkdirTemp(parent, "e2e-")
	if err != nil {
		t.Fatal(err)
	}
	c := &localcluster.Cluster{Program: program, Dir: dir, FreeAddress: func() string { return FreeAddress(t) }}
	t.Cleanup(func() {
		c.Kill()
		for _, n := range c.Nodes {
			if err := n.CheckLog(forbidden...); err != nil {
				t.Error(err)
			}
		}
		if t.Failed() {
			for _, n := range c.Nodes {
				t.Logf("the last lines of node %s:\n%s", n.Name, n.Tail(30))
			}
			if os.Getenv("E2E_KEEP") != "" {
				t.Logf("kept: %s", dir)
				return
			}
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return c
}

// MemoryDir returns a directory in memory, where syncs cost nothing, or "" if there is none with enough space for
// the tests that can run at once and their scripts. Containers often have a small /dev/shm that forbids execution.
func MemoryDir() string {
	const dir, bytesPerCore = "/dev/shm", 2 << 30
	var volume syscall.Statfs_t
	if syscall.Statfs(dir, &volume) != nil || volume.Flags&syscall.MS_NOEXEC != 0 ||
		volume.Bavail*uint64(volume.Bsize) < bytesPerCore*uint64(runtime.GOMAXPROCS(0)) {
		return ""
	}
	return dir
}

// Must fails the test if there is an error.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
