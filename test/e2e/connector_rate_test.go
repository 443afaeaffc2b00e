//go:build linux

package e2e

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestConnectorRateHoldsOnlyOutgoingMessages: at one message an hour, incoming messages pass, excess QoS 0
// messages are counted, and an edit takes effect.
func TestConnectorRateHoldsOnlyOutgoingMessages(t *testing.T) {
	t.Parallel()
	c, m := harness.NewCluster(t, harness.Options{Nodes: 1}), startMosquitto(t, "")
	n := c.Nodes[0]
	const file = "mqtt: {address: 'tcp://%s', window: 5, rate: %s, topics: [up/# out 2, down/# in 1]}"
	c.SetConnector("b", file, m.address, "1/h")
	here, near, far := harness.ConnectPublisher(t, n.Plain), harness.ConnectSubscriber(t, n.Plain, "down/#"), harness.ConnectPublisher(t, m.address)
	far.Sub(rawmqtt.Sub("up/#", 0)) // Mosquitto's own window could change the order.
	here.Pub("up/a", 1, false, "first")
	c.AwaitThrottled("b")
	harness.ConnectPublisher(t, m.address).PubMany(0, 50, func(i int) (topic, payload string) { return "down/a", strconv.Itoa(i) })
	near.Messages(50, harness.Patience)
	harness.Says(t, n.CLI("export"), "rate: 1/h")
	for range 51_000 {
		here.Pub("up/a", 0, false, "excess")
	}
	const dropped = `mqcluster_broker_dropped_messages_total{reason="queue_full"}` // beyond a buffer of 50,000
	harness.Await(t, harness.Patience, func() bool { return n.Metric(dropped) == 1000 }, func() string { return fmt.Sprint(n.Metric(dropped), " dropped") })

	c.SetConnector("b", file, m.address, "50/s")
	far.Wants("up/a=first")
	arriveInOrder := func(n int) {
		t.Helper()
		for i, got := range far.Messages(n, harness.Patience) {
			if string(got.Payload) != strconv.Itoa(i) {
				t.Fatalf("message %d is %s", i, got.Payload)
			}
		}
	}
	pubTwice(here, "up/a", 0, 30)
	arriveInOrder(30)
	// This backlog takes longer than QoS 0 would wait for it without a rate.
	here.PubMany(0, 150, func(i int) (topic, payload string) { return "up/a", strconv.Itoa(i) })
	here.Pub("up/a", 0, false, "150")
	arriveInOrder(151)
	c.AwaitDrained("b")
}
