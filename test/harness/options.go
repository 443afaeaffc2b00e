//go:build linux

package harness

import (
	"bytes"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// ChaosSeed is E2E_SEED, or else the tests' common seed.
func ChaosSeed(t *testing.T) uint64 {
	t.Helper()
	s := os.Getenv("E2E_SEED")
	if s == "" {
		return seed.Get(t)
	}
	given, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		t.Fatalf("E2E_SEED: %v", err)
	}
	return given
}

const (
	// RecoveryTime is the 15 s of P13.
	RecoveryTime = 15 * time.Second
	// ExclusionTime is for how long a node is excluded that has been late for too long, or twice in a row.
	ExclusionTime = 30 * time.Second
	DegradedTime  = 40 * time.Second
	// Each node has a publisher with this rate and size. A message does not fit into one packet.
	DegradedRate, DegradedSize = 8, 1500
)

// The fleet wakes once in a round, by which the cluster's clock is stepped.
const (
	FleetRound     = 6 * time.Hour
	GatewayTopics  = 50
	AlarmPollDelay = 6 * time.Second // The leader has counted the fleet again within this time.
)

// MegabytePayload is a payload that, with its topic, just fits into a packet.
var MegabytePayload = bytes.Repeat([]byte("m"), 1_000_000)

// Program is the path of the binary under test. Main sets it, so it is empty in the integration tests.
var Program string

// Main runs the tests of a package whose nodes are real processes, and returns the exit code.
func Main(m *testing.M) int {
	defer func() { _ = os.RemoveAll(variants.dir) }() // It does nothing if no variant was built.
	return setup.Main(m, &Program)
}

// Long tells whether E2E_LONG asks for the long form.
func Long() bool { return os.Getenv("E2E_LONG") != "" }

// Scaled is n, or with E2E_LONG ten times that.
func Scaled(n int) int {
	if Long() {
		return 10 * n
	}
	return n
}

// Patience limits a wait that only guards against a hang.
const Patience = 30 * time.Second

// ChecksTime reports whether a test asserts upper limits on durations. A busy machine can exceed any limit on real
// time, so those count only in the long form, which is meant for an idle one.
func ChecksTime(t *testing.T) bool { return inprocess.Of(t) != nil || Long() }

// CheckDuration logs a duration, and fails the test if ChecksTime applies and it exceeds the limit.
func CheckDuration(t *testing.T, what string, took, limit time.Duration) {
	t.Helper()
	if t.Logf("%s: %v", what, took.Round(time.Millisecond)); took > limit && ChecksTime(t) {
		t.Errorf("%s: %v exceeds the limit of %v", what, took, limit)
	}
}

// CheapHashes makes password hashes of some milliseconds.
var CheapHashes = []string{"--auth.argon2-memory", "1MiB", "--auth.argon2-time", "1"}
