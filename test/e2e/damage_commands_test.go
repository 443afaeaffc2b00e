//go:build linux

package e2e

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// No command deletes the data in a directory that has lost its node.json.
func TestDamageLostNodeRecord(t *testing.T) {
	t.Parallel()
	c, other, v := newDamageCluster(t, 1), newDamageCluster(t, 1), harness.NewVault(t)
	backup, _ := v.Take(other.Nodes[0], "other.mqb")
	n := c.Nodes[0]
	messages := newLedger(n, "ledger")
	messages.recordHistory(n)
	messages.publish(n, 30, 4000)
	harness.Await(t, harness.Patience, func() bool { return len(harness.SegmentFiles(n)) > 0 }, func() string { return "no history segment is sealed" })
	n.Stop()
	intact, record := filepath.Join(c.Dir, "intact"), harness.FileContent(t, n.Path("node.json"))
	copyDataDir(t, n.Dir, intact)

	// The name n1 is taken in the other cluster, which would be another reason to refuse the join.
	flags := n.AllFlags([]string{"--node", "n2"})
	commands := [][]string{
		slices.Concat([]string{"init"}, flags),
		slices.Concat([]string{"join", other.Nodes[0].Advertise, "--token", other.Token}, flags),
		slices.Concat([]string{"restore", backup, "--key-file", v.Key}, flags),
		{"run", "--data-dir", n.Dir},
	}
	for _, tt := range []struct {
		name string
		lost []string
	}{
		{"only the log", []string{"state", "history"}},
		{"only the state", []string{"raft", "history"}},
		{"only the history", []string{"raft", "state"}},
		{"all data", nil}, // This one is last, because the node starts from what it leaves.
	} {
		t.Run(tt.name, func(t *testing.T) {
			copyDataDir(t, intact, n.Dir)
			for _, name := range append(tt.lost, "node.json") {
				setup.Must(t, os.RemoveAll(n.Path(name)))
			}
			before := fileDigests(t, n.Dir)
			for _, args := range commands {
				_, err := n.Command("", args...)
				if err == nil || !strings.Contains(err.Error(), "node.json") {
					t.Errorf("%s does not refuse the directory for its missing node.json: %v", args[0], err)
				} else if args[0] == "run" && strings.Contains(err.Error(), "mqcluster init") {
					t.Errorf("run advises init: %v", err)
				}
				if !maps.Equal(before, fileDigests(t, n.Dir)) {
					t.Fatalf("%s changed the directory, which now holds %v", args[0], listFiles(t, n.Dir))
				}
			}
		})
	}

	setup.Must(t, os.WriteFile(n.Path("node.json"), record, 0o600))
	n.Restart()
	messages.wantDelivered(t, n)
}
