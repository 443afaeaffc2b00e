//go:build linux

package e2e

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
)

// TestKillProcess does the same with a real SIGKILL, which can also come in the middle of a write.
func TestKillProcess(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{RealDisk: true})
	t.Run("leader, QoS 1", func(t *testing.T) {
		c.In(t)
		harness.KillUnderLoad(t, c, c.Leader(), c.Followers()[0], c.Followers()[1], 1, harness.Scaled(10_500))
	})
	t.Run("subscriber's, QoS 2", func(t *testing.T) {
		c.In(t)
		followers := c.Followers()
		harness.KillUnderLoad(t, c, followers[1], followers[0], followers[1], 2, harness.Scaled(4000))
	})
}
