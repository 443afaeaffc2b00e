//go:build linux

package cluster

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
)

// TestKillNode kills a node under 1,000 messages a second: the leader, the publisher's, the persistent subscriber's.
func TestKillNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		for _, qos := range []byte{1, 2} {
			for i, victim := range []string{"leader", "publisher's", "subscriber's"} {
				inprocess.Run(t, fmt.Sprintf("%s, QoS %d", victim, qos), func(t *testing.T) {
					c.In(t)
					nodes := append([]*harness.Node{c.Leader()}, c.Followers()...)
					harness.KillUnderLoad(t, c, nodes[i], nodes[1], nodes[2], qos, harness.Scaled(1500))
				})
			}
		}
	})
}
