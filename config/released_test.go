package config

import (
	"os"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// Configuration files, unit files and scripts were written against the released keys.
func TestReleasedKeys(t *testing.T) {
	have := map[string]bool{}
	for _, k := range Keys() {
		have["node "+k.Name+" --"+k.Flag+" "+k.Env] = true
	}
	for _, k := range ListenerKeys() {
		have["listener "+k.Name] = true
	}
	for _, release := range []string{"c8092ea", "799edd5", "b515b8a", "4c379b4", "66ec7b7"} {
		text, err := os.ReadFile("testdata/keys-" + release + ".txt")
		require.NoError(t, err)
		for key := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n") {
			if !have[key] {
				t.Errorf("%s had %q, which is gone", release, key)
			}
		}
	}
}
