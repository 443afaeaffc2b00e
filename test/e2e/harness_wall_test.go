//go:build linux

package e2e

import (
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/virtualclock"
)

// parallelWithShiftedClock is t.Parallel for a test that uses Options.Wall. It builds the binary
// first, so that the compiler does not starve other tests.
func parallelWithShiftedClock(t *testing.T) {
	t.Helper()
	shiftedProgram(t)
	t.Parallel()
}

// shiftedProgram returns the unchanged program built on a standard library whose
// clocks can be moved for each process.
func shiftedProgram(t *testing.T) string {
	t.Helper()
	return variant(t, "shifted", func() []string {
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

// shiftCommands sets the wall clock of the commands that are run through the cluster's nodes.
func (c *Cluster) shiftCommands(d time.Duration) {
	c.t.Helper()
	c.local.Env = wallClock(c.t, filepath.Join(c.dir, "commands.wall"), d)
}

// ShiftWall steps the node's wall clock to so much beside the machine's.
func (n *Node) ShiftWall(d time.Duration) {
	n.t.Helper()
	setup.Must(n.t, virtualclock.ShiftWall(n.wall, d))
}

// Advance moves the wall clock, the monotonic clock and all timers of every node to d
// ahead of the machine's; d only grows. CLOCK_BOOTTIME, which leases and log time use,
// does not move.
func (c *Cluster) Advance(d time.Duration) {
	c.t.Helper()
	for _, n := range c.Nodes {
		setup.Must(c.t, virtualclock.Advance(n.wall, d))
	}
}

// WallShift asks the node what time it is and returns how far that is from the
// machine's.
func (n *Node) WallShift() time.Duration {
	n.t.Helper()
	r, err := httpClient(n.t, nil).Get("http://" + n.Health + "/livez")
	setup.Must(n.t, err)
	r.Body.Close()
	date, err := http.ParseTime(r.Header.Get("Date"))
	setup.Must(n.t, err)
	return time.Until(date).Round(time.Minute)
}
