package config

import (
	"os"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// Configuration files, unit files and scripts were written against the keys of 0.6.0.
func TestReleasedKeys(t *testing.T) {
	have := map[string]bool{}
	for _, k := range Keys() {
		have["node "+k.Name+" --"+k.Flag+" "+k.Env] = true
	}
	for _, k := range ListenerKeys() {
		have["listener "+k.Name] = true
	}
	text, err := os.ReadFile("testdata/released.txt")
	require.NoError(t, err)
	for key := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n") {
		if !have[key] {
			t.Errorf("%q is gone", key)
		}
	}
}
