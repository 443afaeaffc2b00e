//go:build linux

package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
)

// TestNodeCertificatesRenew has the wall clocks of all nodes go on by more than a
// certificate of a node lives, in steps: every node renews its own in time, and the
// mesh never needs one that has expired.
func TestNodeCertificatesRenew(t *testing.T) {
	harness.ParallelWithShiftedClock(t)
	c := harness.NewCluster(t, harness.Options{Wall: true})
	const day = 24 * time.Hour
	until := func() map[string]time.Time {
		out := map[string]time.Time{}
		for _, n := range c.Nodes[0].Authorities().Nodes {
			if n.Error == "" {
				out[n.Node] = n.Until
			}
		}
		return out
	}
	before := until()
	steps := []time.Duration{21 * day}
	if harness.Long() {
		steps = append(steps, 42*day) // a minute more: what was renewed is renewed, too
	}
	for _, at := range steps {
		for _, n := range c.Nodes {
			n.ShiftWall(at)
		}
		var now map[string]time.Time
		took := harness.Await(t, 3*time.Minute, func() bool {
			now = until()
			renewed := len(now) == len(c.Nodes)
			for node, end := range now {
				renewed = renewed && end.After(before[node].Add(10*day))
			}
			return renewed
		}, func() string { return fmt.Sprintf("after %v certificates end on %v, before on %v", at, now, before) })
		t.Logf("%v on, all have renewed theirs after %v", at, took.Round(time.Second))
		before = now
		// New connections between the nodes are made with what is in force now.
		victim := c.Followers()[0]
		victim.Kill()
		victim.Restart()
		c.WaitWhole()
	}
	// The clocks were ahead, it turns out, and are set right while the nodes run.
	// The first node to be corrected renews its certificate in vain, because the other clocks are still ahead.
	first := c.Followers()[0]
	serial := served(t, first.TLS, nil).SerialNumber
	first.ShiftWall(0)
	harness.Await(t, harness.Patience, func() bool { return served(t, first.TLS, nil).SerialNumber.Cmp(serial) != 0 },
		func() string { return "node " + first.ID + " does not renew a certificate of the future" })
	for _, n := range c.Nodes {
		n.ShiftWall(0)
	}
	for _, n := range c.Nodes {
		harness.Await(t, harness.Patience, func() bool { return served(t, n.TLS, nil).NotBefore.Before(time.Now()) },
			func() string { return "node " + n.ID + " shows a certificate of the future" })
	}
}
