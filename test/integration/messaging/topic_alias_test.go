//go:build linux

package messaging

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// Paho Java 1.2.5 uses aliases whenever they are offered, and repeats a message with its alias on the next connection.
func TestNewClusterOffersNoTopicAliases(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: harness.CheapHashes})
		for _, n := range c.Nodes {
			if count := n.OfferedAliases(); count != 0 {
				t.Errorf("node %s offers %d aliases", n.ID, count)
			}
		}
		n := c.Nodes[0]
		n.Edit(func(file harness.Fields) { file["limits"] = harness.Fields{"topic_alias_maximum": 10} })
		n.Apply()
		for range 20 {
			java := n.Connect(harness.Persistent("java", 600))
			c.Must(java.Publish(rawmqtt.Publish{QoS: 1, ID: 1, Dup: true, Properties: []rawmqtt.Property{rawmqtt.Int(rawmqtt.TopicAlias, 1)}}))
			c.Succeeds(java.AwaitClose(harness.Patience))
		}
		harness.Says(t, n.CLI("problems"), "limits.topic_alias_maximum")
		n.AwaitAlarmList("limits.topic_alias_maximum", true)
	})
}
