//go:build linux

package e2e

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// TestAlarmWebhookOfHungDisk has a single node, so no other can report the failure.
func TestAlarmWebhookOfHungDisk(t *testing.T) {
	mustMount(t)
	t.Parallel()
	c, hook, _ := harness.NewAlarmCluster(t, harness.Options{Nodes: 1, Disks: true})
	n := c.Nodes[0]
	hook.Await("started", "few_voters") // by then the node has run long enough to report its exit
	writer := n.Connect(harness.Clean("writer"))
	n.Disk.Freeze()
	defer n.Disk.Thaw()
	setup.Must(t, writer.Publish(rawmqtt.Publish{Topic: "hung", QoS: 1, ID: 1, Retain: true, Payload: []byte("x")}))
	harness.Says(t, hook.Await("started", "node_halted/"+n.ID).Text, "the disk did not respond")
	n.Disk.Thaw()
	harness.Await(t, harness.Patience, func() bool { return !n.Running() }, func() string { return "the process did not end" })
	n.Restart()
}
