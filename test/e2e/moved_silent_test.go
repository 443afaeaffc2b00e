//go:build linux

package e2e

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestPeersBehindSilentAddresses moves all nodes while their old addresses neither answer nor
// refuse. mesh.peers with the new address of one node brings the cluster back.
func TestPeersBehindSilentAddresses(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{})
	first := c.Nodes[0]
	first.Connect(harness.Clean("pub")).Pub("moved", 1, true, "kept")
	for _, n := range c.Nodes {
		n.Stop() // which stores the old addresses: an unknown address would fail immediately
		// Nothing accepts, so every handshake waits until its deadline.
		silent, err := net.Listen("tcp", n.Mesh)
		setup.Must(t, err)
		t.Cleanup(func() { silent.Close() })
		n.Move()
	}
	for _, n := range c.Nodes[1:] {
		n.Configure(func(text string) string {
			return strings.Replace(text, "mesh:\n", fmt.Sprintf("mesh:\n  peers: [%s=%s]\n", first.ID, first.Mesh), 1)
		})
	}
	c.StartAll()
	for _, n := range c.Nodes {
		n.WaitReady(2 * harness.Patience)
	}
	c.AwaitAddresses()
	if got := harness.RetainedOn(t, c.Nodes[2], "#"); got["moved"] != "kept" {
		t.Errorf("retained: %v", got)
	}
}
