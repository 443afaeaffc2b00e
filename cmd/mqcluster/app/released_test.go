package app

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// Scripts were written against the commands and flags of each release.
func TestReleasedVerbs(t *testing.T) {
	for _, release := range []string{"c8092ea", "799edd5", "b515b8a", "4c379b4", "66ec7b7"} {
		t.Run(release, func(t *testing.T) { checkCommands(t, release) })
	}
}

func checkCommands(t *testing.T, release string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", release+".txt"))
	require.NoError(t, err)
	root := fakeApp().Root()
	for line := range strings.Lines(string(text)) {
		name, flags, _ := strings.Cut(strings.TrimSpace(line), " --")
		verb, rest, err := root.Find(strings.Fields(name)[1:])
		if err != nil || len(rest) > 0 {
			t.Errorf("%s is gone", name)
			continue
		}
		verb.InheritedFlags() // merges what the parents define
		for flag := range strings.SplitSeq(flags, " --") {
			if flag != "" && verb.Flags().Lookup(flag) == nil {
				t.Errorf("%s has no --%s any more", name, flag)
			}
		}
	}
}
