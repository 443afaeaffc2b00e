//go:build linux

package e2e

import (
	"os"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

func TestMain(m *testing.M) {
	if peer := os.Getenv(greedyVariable); peer != "" {
		os.Exit(beGreedy(peer))
	}
	os.Exit(harness.Main(m))
}
