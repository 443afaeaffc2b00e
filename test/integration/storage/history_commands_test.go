//go:build linux

package storage

import (
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestHistoryCommands defines, edits, trims and removes a history as an operator would.
func TestHistoryCommands(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		prints := func(command string, words ...string) {
			t.Helper()
			out := n.CLI(strings.Fields(command)...)
			for _, want := range words {
				if !strings.Contains(out, want) {
					t.Errorf("%s does not print %q:\n%s", command, want, out)
				}
			}
		}
		refuses := func(command, want string) {
			t.Helper()
			n.RefusesCLI(strings.Fields(command), want)
		}
		prints("history set plant plant/# --max-age 30d", "history plant is set: plant/#; at most 30d and 1GiB")
		prints("history add plant plant/#", "history plant is unchanged")
		refuses("history set plant/#", "the first argument is the name")
		refuses("history set other", "at least one topic filter")
		refuses("history set other +/alarm", `overlaps the filter "plant/#"`)
		refuses("history set other a --max-bytes 40", "at least 64KiB")
		refuses("history show other", "there is no history")

		publisher := n.Connect(harness.Clean("publisher"))
		publisher.Pub("plant/1", 0, false, "QoS 0")
		publisher.Pub("yard/1", 1, false, "not recorded")
		publisher.Pub("plant/2", 1, false, strings.Repeat("x", 100<<10))
		n.Restart()
		prints("history show plant", "filter    plant/#, since", "2 kept, 2 recorded")
		prints("history ls -o json", `"messages": 2`)

		refuses("history set plant --max-bytes 64KiB", "would delete up to 2 of its 2 messages: add --yes")
		refuses("history trim plant --before 0", "add --yes")
		refuses("history trim plant --before 2999-01-01 --yes", "in the future")
		refuses("history rm plant", "add --yes")
		prints("history trim plant --before 1h", "is trimmed")
		prints("history set plant yard/# --receipts", "yard/#; at most 30d")
		prints("history show plant", "former    plant/#", "receipts  on", "2 kept")
		prints("export", "histories:\n  plant:\n    filters:\n      - yard/#\n    max_age: 30d\n")

		prints("history trim plant --before 0 --yes", "is trimmed")
		prints("history show plant", "0 kept, 2 recorded")
		prints("history rm plant", "history plant is removed")
		prints("history rm plant", "nothing to do")
		prints("audit list", "history/set", "history/trim", "history/remove")
	})
}
