//go:build linux

package messaging

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// connectIdleDevices connects devices with a persistent session, a will, one subscription and a long keep alive.
// It returns when the node has finished with their packets.
func connectIdleDevices(n *harness.Node, t *testing.T, count int) {
	t.Helper()
	var devices errgroup.Group
	devices.SetLimit(200)
	for i := range count {
		devices.Go(func() error {
			c, err := rawmqtt.Dial(inprocess.Context(t), n.Plain, nil, 5)
			if err != nil {
				return err
			}
			t.Cleanup(func() { _ = c.Close() })
			o := harness.Persistent(fmt.Sprint("idle-", i), 86400)
			o.KeepAlive, o.Will = 3600, &rawmqtt.Will{Topic: o.ClientID + "/state", Payload: []byte("offline"), QoS: 1}
			ack, err := c.Connect(o)
			if err == nil && ack.Reason == 0 {
				ack, err = c.Subscribe(1, rawmqtt.Sub(o.ClientID+"/command", 1))
			}
			if err == nil && (ack.Type != rawmqtt.SUBACK || ack.Reasons[0] != 1) {
				err = fmt.Errorf("%s is refused: %v", o.ClientID, ack)
			}
			return err
		})
	}
	setup.Must(t, devices.Wait())
	// Once a later client has timed out, the sweeper has made the visits that the devices' packets asked for.
	o := harness.Clean("silent")
	o.KeepAlive = 1
	_, err := n.Connect(o).AwaitClose(harness.Patience)
	setup.Must(t, err)
	harness.Await(t, harness.Patience, func() bool { return n.Metric("mqcluster_cluster_connected_sessions") == float64(count) },
		func() string { return fmt.Sprintf("not exactly %d sessions are connected", count) })
}

// visitsAtRest returns how many connections and sessions a node with idle devices visits in ten seconds.
func visitsAtRest(t *testing.T, devices int) (visits [2]float64) {
	const connections = `mqcluster_node_scanned_total{what="connections"}`
	const sessions = `mqcluster_node_scanned_total{what="sessions"}`
	n := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--limits.connect-timeout", "60s"}}).Nodes[0]
	connectIdleDevices(n, t, devices)
	before := [2]float64{n.Metric(connections), n.Metric(sessions)}
	rest := time.After(10 * time.Second) // This is the longest interval of a node's frequent tasks.
	n.CLI("status")
	<-rest
	after := [2]float64{n.Metric(connections), n.Metric(sessions)}

	// The control: a change of the users is checked against every connection, and the metric shows that.
	n.CLI("user", "add", "newcomer", "--no-password")
	harness.Await(t, harness.Patience, func() bool { return n.Metric(connections) >= after[0]+float64(2*devices) },
		func() string { return "the scans after a change of the users were not counted" })
	return [2]float64{after[0] - before[0], after[1] - before[1]}
}

// Periodic work, including scrapes and the overview, visits about as many connections and sessions with 10,000 idle
// devices as with 1,000. The test is not parallel, because it needs more than half of a process's open files.
func TestIdleDevicesAreNotScanned(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		var few, many [2]float64
		var both sync.WaitGroup
		both.Go(func() { inprocess.Run(t, "few", func(t *testing.T) { few = visitsAtRest(t, 1000) }) })
		both.Go(func() { inprocess.Run(t, "many", func(t *testing.T) { many = visitsAtRest(t, 10_000) }) })
		both.Wait()
		for i, what := range []string{"connections", "sessions"} {
			t.Logf("%s visited: %.0f with 1,000 devices, %.0f with 10,000", what, few[i], many[i])
			if many[i] > few[i]+100 { // A single scan would add 9,000.
				t.Errorf("the number of %s visited grows with the number of idle devices", what)
			}
		}
	})
}
