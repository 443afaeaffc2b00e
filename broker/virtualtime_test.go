package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/internal/poll"
)

// onVirtualTime runs a test in a synctest bubble, in parallel with others. Its clusters use a network in memory.
func onVirtualTime(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// runOnVirtualTime is t.Run with onVirtualTime. A bubble cannot have subtests, so each subtest needs its own.
func runOnVirtualTime(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { onVirtualTime(t, test) })
}

// isVirtualTime reports whether the caller is in a bubble, whose clock starts in the year 2000.
func isVirtualTime() bool { return time.Now().Year() == 2000 }

// waitTimeout is how long a test waits for what must happen. On the real clock it only ends a test that hangs.
func waitTimeout() time.Duration {
	if isVirtualTime() {
		return 5 * time.Second
	}
	return 5 * time.Minute
}

// until waits for a condition, and fails the test with the given message if it stays false.
func until(t testing.TB, condition func() bool, failure string) {
	t.Helper()
	if !poll.Until(waitTimeout(), time.Millisecond, condition) {
		t.Fatal(failure)
	}
}
