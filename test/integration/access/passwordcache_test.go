//go:build linux

package access

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestPasswordCacheSurvivesRestarts replaces every process that verified a password, adds a node
// and kills the leader.
func TestPasswordCacheSurvivesRestarts(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		names := c.AddDevices(60)
		for i, name := range names {
			c.Nodes[i%3].As(name).Must(t, harness.Clean(name))
		}
		for _, n := range c.Nodes {
			if got := n.Metric(harness.HashedPasswords); got != 20 {
				t.Fatalf("%s hashed %v passwords for 20 first logins", n.ID, got)
			}
			n.Stop()
			n.Restart()
			c.WaitWhole()
		}
		added := c.Add()
		setup.Must(t, c.Join(added, c.Token))
		added.Restart()
		leader := c.Leader()
		leader.Kill()
		c.Leader()
		leader.Restart()
		c.WaitWhole()
		for _, n := range c.Nodes {
			for _, name := range names {
				n.As(name).Must(t, harness.Clean(name))
			}
			if got := n.Metric(harness.HashedPasswords); got != 0 {
				t.Errorf("%s hashed %v passwords that were verified before", n.ID, got)
			}
		}

		_, err := leader.TryCLI("another\n", "user", "passwd", names[0], "--stdin")
		setup.Must(t, err)
		leader.CLI("user", "disable", names[1])
		leader.CLI("user", "rm", names[2])
		for _, n := range c.Nodes {
			for _, name := range names[:3] {
				if _, ack, err := n.As(name).Connect(t, harness.Clean(name)); err != nil || ack.Reason == 0 {
					t.Errorf("%s did not refuse the cached password of %s: %v %v", n.ID, name, ack, err)
				}
			}
		}
	})
}
