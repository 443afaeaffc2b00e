//go:build linux

package e2e

import (
	"os"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// program is the path of the program under test; TestMain sets it once.
var program string

func TestMain(m *testing.M) {
	if peer := os.Getenv(greedyVariable); peer != "" {
		os.Exit(beGreedy(peer))
	}
	code := setup.Main(m, &program)
	_ = os.RemoveAll(variants.dir) // does nothing if none was built
	os.Exit(code)
}

// long tells whether E2E_LONG asks for the long form.
func long() bool { return os.Getenv("E2E_LONG") != "" }

// scaled is n, or with E2E_LONG ten times that.
func scaled(n int) int {
	if long() {
		return 10 * n
	}
	return n
}

// patience limits a wait that only guards against a hang.
const patience = 30 * time.Second

// checksTime reports whether a test asserts upper limits on durations. A busy machine can exceed any limit on real
// time, so those count only in the long form, which is meant for an idle one.
func checksTime(t *testing.T) bool { return inprocess.Of(t) != nil || long() }

// checkDuration logs a duration, and fails the test if checksTime applies and it exceeds the limit.
func checkDuration(t *testing.T, what string, took, limit time.Duration) {
	t.Helper()
	if t.Logf("%s: %v", what, took.Round(time.Millisecond)); took > limit && checksTime(t) {
		t.Errorf("%s: %v exceeds the limit of %v", what, took, limit)
	}
}
