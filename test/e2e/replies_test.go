//go:build linux

package e2e

import (
	"errors"
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// Clients that come for one reply, each on a topic of its own, leave no memory behind. They are
// more than the node could hold at once.
func TestSubscribersThatLeftAreForgotten(t *testing.T) {
	n := harness.NewCluster(t, harness.Options{Nodes: 1, Flags: []string{"--limits.memory", "96MiB"}}).Nodes[0]
	for i := range 5000 {
		var err error
		harness.Await(t, 2*harness.Patience, func() bool {
			err = oneReply(n, fmt.Sprint("asks", i))
			return err == nil
		}, func() string { return fmt.Sprintf("client %d: %v", i, err) })
	}
}

// oneReply has a client get one message and leave.
func oneReply(n *harness.Node, id string) error {
	raw, _, err := try(n, id, nil)
	if err != nil {
		return err
	}
	defer raw.Close()
	topic := "reply/" + id
	_, subscribed := raw.Subscribe(1, rawmqtt.Sub(topic, 1))
	published := raw.Publish(rawmqtt.Publish{Topic: topic, QoS: 1, ID: 2})
	_, got := raw.Await(rawmqtt.PUBLISH, 0)
	return errors.Join(subscribed, published, got, raw.Disconnect(0, rawmqtt.Int(rawmqtt.SessionExpiry, 0)))
}
