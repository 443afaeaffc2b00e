//go:build linux

package e2e

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// move gives a node that does not run another address, by which its old one is dead.
func (n *Node) move() {
	n.t.Helper()
	before := n.Mesh
	n.Mesh = freeAddress(n.t)
	n.Advertise = n.Mesh
	n.configure(func(text string) string {
		text = strings.ReplaceAll(text, before, n.Mesh)
		return regexp.MustCompile(`advertise: \S+`).ReplaceAllLiteralString(text, "advertise: "+n.Mesh)
	})
}

// configure changes a node's configuration file.
func (n *Node) configure(change func(text string) string) {
	n.t.Helper()
	file := n.path("mqcluster.yaml")
	text := fileContent(n.t, file)
	setup.Must(n.t, os.WriteFile(file, []byte(change(string(text))), 0o600))
}

// awaitAddresses waits until the cluster has every node at its own address, and up.
func (c *Cluster) awaitAddresses() {
	c.t.Helper()
	var last string
	await(c.t, patience, func() bool {
		s, err := c.Leader().Status()
		last = fmt.Sprintf("%+v %v", s.Members, err)
		for _, m := range s.Members {
			if !m.Up || m.Address != c.Node(m.Node).Advertise {
				return false
			}
		}
		return err == nil && len(s.Members) == len(c.Nodes)
	}, func() string { return "the cluster has other addresses: " + last })
	c.WaitWhole()
}

// TestMoved has nodes come back under other addresses: one that is alone, a follower, a
// leader, and then all at once, which are told where one of them is.
func TestMoved(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1})
		again := func(n *Node) {
			t.Helper()
			n.Stop()
			n.move()
			n.Restart()
			c.awaitAddresses()
		}
		again(c.Nodes[0])
		for range 2 {
			c.grow(1)
			c.awaitVoters(len(c.Nodes), len(c.Nodes))
		}
		again(c.Followers()[0])
		again(c.Leader())

		// An address at which nobody finds it is not learnt.
		astray := c.Followers()[0]
		astray.Stop()
		astray.configure(func(text string) string {
			return strings.Replace(text, "advertise: "+astray.Mesh, "advertise: "+freeAddress(t), 1)
		})
		astray.Restart()
		awaitLog(t, astray, "correct mesh.advertise on the unreachable node")
		c.awaitAddresses()

		c.Nodes[0].Connect(clean("pub")).Pub("moved", 1, true, "kept")
		for _, n := range c.Nodes {
			n.Kill()
			n.move()
		}
		for _, n := range c.Nodes[1:] {
			n.configure(func(text string) string {
				return strings.Replace(text, "mesh:\n", fmt.Sprintf("mesh:\n  peers: [%s=%s]\n", c.Nodes[0].ID, c.Nodes[0].Mesh), 1)
			})
		}
		c.startAll()
		for _, n := range c.Nodes {
			n.WaitReady(patience)
		}
		c.awaitAddresses()
		if got := retained(t, c.Nodes[2], "#"); got["moved"] != "kept" {
			t.Errorf("retained: %v", got)
		}
	})
}
