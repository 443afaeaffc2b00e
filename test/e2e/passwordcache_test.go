//go:build linux

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

const hashedPasswords = `mqcluster_node_password_checks_total{how="hashed"}`

// addDevices creates the users dev0, dev1 and so on, with the passwords that Node.as sends.
func (c *Cluster) addDevices(count int) (names []string) {
	c.t.Helper()
	var lines strings.Builder
	for i := range count {
		names = append(names, fmt.Sprint("dev", i))
		fmt.Fprintf(&lines, "dev%d:pw-dev%d\n", i, i)
	}
	_, err := c.Nodes[0].TryCLI(lines.String(), "user", "import", "-")
	setup.Must(c.t, err)
	return names
}

// TestPasswordCacheSurvivesRestarts replaces every process that verified a password, adds a node
// and kills the leader.
func TestPasswordCacheSurvivesRestarts(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Flags: cheap})
		names := c.addDevices(60)
		for i, name := range names {
			c.Nodes[i%3].as(name).must(t, clean(name))
		}
		for _, n := range c.Nodes {
			if got := n.Metric(hashedPasswords); got != 20 {
				t.Fatalf("%s hashed %v passwords for 20 first logins", n.ID, got)
			}
			n.Stop()
			n.Restart()
			c.WaitWhole()
		}
		added := c.add()
		setup.Must(t, c.Join(added, c.Token))
		added.Restart()
		leader := c.Leader()
		leader.Kill()
		c.Leader()
		leader.Restart()
		c.WaitWhole()
		for _, n := range c.Nodes {
			for _, name := range names {
				n.as(name).must(t, clean(name))
			}
			if got := n.Metric(hashedPasswords); got != 0 {
				t.Errorf("%s hashed %v passwords that were verified before", n.ID, got)
			}
		}

		_, err := leader.TryCLI("another\n", "user", "passwd", names[0], "--stdin")
		setup.Must(t, err)
		leader.CLI("user", "disable", names[1])
		leader.CLI("user", "rm", names[2])
		for _, n := range c.Nodes {
			for _, name := range names[:3] {
				if _, ack, err := n.as(name).connect(t, clean(name)); err != nil || ack.Reason == 0 {
					t.Errorf("%s did not refuse the cached password of %s: %v %v", n.ID, name, ack, err)
				}
			}
		}
	})
}
