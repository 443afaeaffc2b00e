// Package seed gives randomised tests their seed. The seed is fixed, so that a commit
// that passed once passes again. The environment variable TEST_SEED replaces it with
// a number, or with a new seed if it is "random".
package seed

import (
	"flag"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"

	"pgregory.net/rapid"
)

const fixed = 1

// drawn is the same for all tests of a process, because rapid has one seed for all of them.
var drawn = rand.Uint64N(1<<32) + 1 //nolint:gosec // not a secret

// Get returns the seed, and logs how to repeat the test with it.
func Get(t testing.TB) uint64 {
	t.Helper()
	seed := uint64(fixed)
	switch value := os.Getenv("TEST_SEED"); value {
	case "":
	case "random":
		seed = drawn
	default:
		var err error
		if seed, err = strconv.ParseUint(value, 10, 64); err != nil {
			t.Fatalf("TEST_SEED is %q: use a number or \"random\"", value)
		}
	}
	t.Logf("to repeat this test, set TEST_SEED=%d", seed)
	return seed
}

// Cases returns how many random cases a test runs that usually runs n: a fifth with -short,
// as rapid does, and five times as many with E2E_LONG.
func Cases[N int | uint64](n N) N {
	switch {
	case os.Getenv("E2E_LONG") != "":
		return 5 * n
	case testing.Short():
		return max(1, n/5)
	}
	return n
}

var seedRapid sync.Once

// Check is rapid.Check with the seed of Get, unless the flag -rapid.seed gives another.
func Check(t testing.TB, property func(*rapid.T)) {
	t.Helper()
	seed := max(Get(t), 1) // For 0, rapid would draw its own.
	seedRapid.Do(func() {
		if f := flag.Lookup("rapid.seed"); f.Value.String() == "0" {
			_ = f.Value.Set(strconv.FormatUint(seed, 10)) // The flag takes any uint64.
		}
	})
	rapid.Check(t, property)
}
