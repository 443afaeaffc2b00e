//go:build linux

package cluster

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestScaleByMembersFile scales 3-5-3-5 under load. Every node has its own copy of the list, and
// some copies lag.
func TestScaleByMembersFile(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		flags := func(id string) []string {
			return []string{"--raft.lease", "3s", "--mesh.members-file", filepath.Join(dir, id)}
		}
		list := func(members, copies string) {
			for id := range strings.FieldsSeq(copies) {
				setup.Must(t, os.WriteFile(filepath.Join(dir, id), []byte(strings.ReplaceAll(members, " ", "\n")), 0o600))
			}
		}
		const three, five = "n1 n2 n3", "n1 n2 n3 n4 n5"
		list(three, three)
		c := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: flags("n1")})
		first, token := c.Nodes[0], c.Token
		join := func(n *harness.Node) *harness.Node {
			c.Options.Flags = flags(n.ID)
			setup.Must(t, c.Join(n, token))
			return n
		}
		join(c.Add()).Start()
		join(c.Add()).Start()
		c.AwaitVoters(3, 3)
		underLoad(c, t, first, func(*harness.Run) {
			list(five, five)
			n4, n5 := join(c.Add()), join(c.Add())
			n4.Start()
			n5.Start()
			c.AwaitVoters(5, 5)
			c.WaitWhole()
			// No list names this one yet, and it has been down for longer than the two that stop.
			n6 := join(c.Add())
			n4.Stop()
			n5.Kill()

			stale := c.Node("n3")
			list(three, "n1 n2")
			harness.Await(t, 2*harness.Patience, func() bool {
				if c.Leader() == stale { // it has no reason to ask the others
					stale.CLI("drain")
					stale.CLI("drain", "--off")
				}
				return slices.ContainsFunc(c.Running(), func(n *harness.Node) bool { return strings.Contains(n.Log(), "node n3 still lists it") })
			}, func() string { return "the leader does not ask for the stale copy" })
			c.AwaitVoters(5, 6)

			list(three, stale.ID)
			c.AwaitVoters(3, 4)
			harness.Says(t, first.CLI("audit", "list", "-o", "json"), "not listed in mesh.members_file")

			list("n1 n2 n3 n4 n6", five+" n6")
			n4.Wipe()
			join(n4).Start()
			n6.Start()
			c.AwaitVoters(5, 5)
		})
	})
}
