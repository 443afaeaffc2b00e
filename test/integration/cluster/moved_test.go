//go:build linux

package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestMoved has nodes come back under other addresses: one that is alone, a follower, a
// leader, and then all at once, which are told where one of them is.
func TestMoved(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		again := func(n *harness.Node) {
			t.Helper()
			n.Stop()
			n.Move()
			n.Restart()
			c.AwaitAddresses()
		}
		again(c.Nodes[0])
		for range 2 {
			c.Grow(1)
			c.AwaitVoters(len(c.Nodes), len(c.Nodes))
		}
		again(c.Followers()[0])
		again(c.Leader())

		// An address at which nobody finds it is not learnt.
		astray := c.Followers()[0]
		astray.Stop()
		astray.Configure(func(text string) string {
			return strings.Replace(text, "advertise: "+astray.Mesh, "advertise: "+harness.FreeAddress(t), 1)
		})
		astray.Restart()
		harness.AwaitLog(t, astray, "correct mesh.advertise on the unreachable node")
		c.AwaitAddresses()

		c.Nodes[0].Connect(harness.Clean("pub")).Pub("moved", 1, true, "kept")
		for _, n := range c.Nodes {
			n.Kill()
			n.Move()
		}
		for _, n := range c.Nodes[1:] {
			n.Configure(func(text string) string {
				return strings.Replace(text, "mesh:\n", fmt.Sprintf("mesh:\n  peers: [%s=%s]\n", c.Nodes[0].ID, c.Nodes[0].Mesh), 1)
			})
		}
		c.StartAll()
		for _, n := range c.Nodes {
			n.WaitReady(harness.Patience)
		}
		c.AwaitAddresses()
		if got := harness.RetainedOn(t, c.Nodes[2], "#"); got["moved"] != "kept" {
			t.Errorf("retained: %v", got)
		}
	})
}
