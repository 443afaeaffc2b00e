//go:build linux

package harness

import (
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/virtualclock"
)

// variants holds the binaries that Variant has built, until Main removes them.
var variants struct {
	sync.Mutex
	dir string
}

// Variant returns the program built with further flags. Each name is built once in a run.
// Call it before t.Parallel, and add the test to the list of variants in .ci/run.
func Variant(t *testing.T, name string, flags func() []string) string {
	t.Helper()
	variants.Lock()
	defer variants.Unlock()
	if variants.dir == "" {
		dir, err := os.MkdirTemp("", "e2e-variants-")
		setup.Must(t, err)
		variants.dir = dir
	}
	path := filepath.Join(variants.dir, name, "mqcluster")
	if _, err := os.Stat(path); err != nil {
		setup.Must(t, setup.Build(path, flags()...))
	}
	return path
}

// ParallelWithShiftedClock is t.Parallel for a test that uses Options.Wall. It builds the binary
// first, so that the compiler does not starve other tests.
func ParallelWithShiftedClock(t *testing.T) {
	t.Helper()
	shiftedProgram(t)
	t.Parallel()
}

// shiftedProgram returns the unchanged program built on a standard library whose
// clocks can be moved for each process.
func shiftedProgram(t *testing.T) string {
	t.Helper()
	return Variant(t, "shifted", func() []string {
		overlay, err := virtualclock.Overlay(t.TempDir())
		setup.Must(t, err)
		return []string{"-overlay", overlay}
	})
}

// wallClock writes a file of clock offsets and returns the environment of a process that uses it.
func wallClock(t *testing.T, path string, ahead time.Duration) []string {
	t.Helper()
	env, err := virtualclock.Create(path, ahead)
	setup.Must(t, err)
	return env
}

// ShiftCommands sets the wall clock of the commands that are run through the cluster's nodes.
func (c *Cluster) ShiftCommands(d time.Duration) {
	c.T.Helper()
	c.Local.Env = wallClock(c.T, filepath.Join(c.Dir, "commands.wall"), d)
}

// ShiftWall steps the node's wall clock to so much beside the machine's.
func (n *Node) ShiftWall(d time.Duration) {
	n.T.Helper()
	setup.Must(n.T, virtualclock.ShiftWall(n.wall, d))
}

// Advance moves the wall clock, the monotonic clock and all timers of every node to d
// ahead of the machine's; d only grows. CLOCK_BOOTTIME, which leases and log time use,
// does not move.
func (c *Cluster) Advance(d time.Duration) {
	c.T.Helper()
	for _, n := range c.Nodes {
		setup.Must(c.T, virtualclock.Advance(n.wall, d))
	}
}

// WallShift asks the node what time it is and returns how far that is from the
// machine's.
func (n *Node) WallShift() time.Duration {
	n.T.Helper()
	r, err := HTTPClient(n.T, nil).Get("http://" + n.Health + "/livez")
	setup.Must(n.T, err)
	r.Body.Close()
	date, err := http.ParseTime(r.Header.Get("Date"))
	setup.Must(n.T, err)
	return time.Until(date).Round(time.Minute)
}
