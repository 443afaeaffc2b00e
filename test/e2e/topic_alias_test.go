//go:build linux

package e2e

import (
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// offeredAliases returns the Topic Alias Maximum of a node's CONNACK.
func (n *Node) offeredAliases() uint32 {
	n.t.Helper()
	c, ack, err := n.TryConnect(clean("aliases"))
	n.cluster.must(err)
	defer c.Close()
	count, _ := ack.Int(rawmqtt.TopicAliasMaximum)
	return count
}

// Paho Java 1.2.5 uses aliases whenever they are offered, and repeats a message with its alias on the next connection.
func TestNewClusterOffersNoTopicAliases(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Flags: cheap})
		for _, n := range c.Nodes {
			if count := n.offeredAliases(); count != 0 {
				t.Errorf("node %s offers %d aliases", n.ID, count)
			}
		}
		n := c.Nodes[0]
		n.edit(func(file keys) { file["limits"] = keys{"topic_alias_maximum": 10} })
		n.apply()
		for range 20 {
			java := n.Connect(persistent("java", 600))
			c.must(java.Publish(rawmqtt.Publish{QoS: 1, ID: 1, Dup: true, Properties: []rawmqtt.Property{rawmqtt.Int(rawmqtt.TopicAlias, 1)}}))
			c.succeeds(java.AwaitClose(patience))
		}
		says(t, n.CLI("problems"), "limits.topic_alias_maximum")
		n.awaitAlarmList("limits.topic_alias_maximum", true)
	})
}
