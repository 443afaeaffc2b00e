//go:build linux

package e2e

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

// Three of five voters are up. One of them was down while the other two joined, and does not know them.
func TestDamageStaleVoterList(t *testing.T) {
	t.Parallel()
	c := newDamageCluster(t, 3)
	oldest, stale := c.Nodes[:2], c.Nodes[2]
	messages := newLedger(oldest[0], "ledger")
	stale.Kill()
	oldest[0].ConnectWhenServing(harness.Clean("probe")).Disconnect(0)
	added := c.Grow(2)
	c.AwaitVoters(5, 5)
	for _, n := range added {
		messages.publish(n, 25, 100)
	}

	for _, n := range oldest {
		n.Kill()
	}
	stale.Restart()
	messages.wantDelivered(t, c.Running()...)
}
