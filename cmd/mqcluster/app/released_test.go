package app

import (
	"os"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// Scripts were written against the commands and flags of 0.6.0.
func TestReleasedVerbs(t *testing.T) {
	text, err := os.ReadFile("testdata/released.txt")
	require.NoError(t, err)
	root := New(fakeApp().Console, Build{}, OpenNode).Root() // The fake has no bench and no demo.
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
