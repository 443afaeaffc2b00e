//go:build linux

package messaging

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestSameFilterEverywhere subscribes to one filter on every node and publishes on
// every node: each subscriber gets each message once.
func TestSameFilterEverywhere(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		for qos := range byte(3) {
			inprocess.Run(t, fmt.Sprintf("QoS %d", qos), func(t *testing.T) {
				c.In(t)
				var subs []*harness.Client
				for i, n := range c.Nodes {
					s := n.Connect(harness.Clean(fmt.Sprintf("same-%d-%d", qos, i)))
					s.Sub(rawmqtt.Sub(fmt.Sprintf("same/%d/#", qos), qos))
					subs = append(subs, s)
				}
				count := harness.Scaled(200)
				sent := publishEverywhere(t, c, fmt.Sprintf("same/%d", qos), qos, count)
				for i, s := range subs {
					harness.ExactlyOnce(t, fmt.Sprintf("the subscriber of %s", c.Nodes[i].ID), sent, collect(s, len(sent)))
					s.Close()
				}
				t.Logf("%d messages came once to each of %d subscribers", len(sent), len(subs))
			})
		}
	})
}

// TestSharedGroup spreads a shared group over the nodes, with plain subscribers of
// the same topic beside it: the group gets each message once, every plain
// subscriber too.
func TestSharedGroup(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		for _, tt := range []struct {
			name       string
			members    []int // node of each
			publishers []int
			persistent bool
		}{
			{"over three nodes", []int{0, 1, 2}, []int{0, 1, 2}, false},
			{"over three nodes, persistent", []int{0, 1, 2}, []int{0, 1, 2}, true},
			{"on the others", []int{1, 2, 1}, []int{0}, false},
			{"on the others, persistent", []int{1, 2, 1}, []int{0}, true},
			{"on one other", []int{2, 2}, []int{0, 1}, false},
			{"on the publisher's", []int{0, 0}, []int{0}, false},
		} {
			for qos := range byte(3) {
				inprocess.Run(t, fmt.Sprintf("%s, QoS %d", tt.name, qos), func(t *testing.T) {
					c.In(t)
					topic := fmt.Sprintf("shared/%d", time.Now().UnixNano())
					connect := func(n *harness.Node, id string) *harness.Client {
						o := harness.Clean(id)
						if tt.persistent {
							o = harness.Persistent(id, 3600)
						}
						return n.Connect(o)
					}
					var members, plain []*harness.Client
					for i, n := range tt.members {
						m := connect(c.Nodes[n], fmt.Sprintf("%s-member-%d", topic, i))
						m.Sub(rawmqtt.Sub("$share/group/"+topic+"/#", qos))
						members = append(members, m)
					}
					for i, n := range c.Nodes {
						p := connect(n, fmt.Sprintf("%s-plain-%d", topic, i))
						p.Sub(rawmqtt.Sub(topic+"/+", qos))
						plain = append(plain, p)
					}
					var nodes []*harness.Node
					for _, i := range tt.publishers {
						nodes = append(nodes, c.Nodes[i])
					}
					sent := publishOn(t, nodes, topic, qos, harness.Scaled(60))
					for i, p := range plain {
						harness.ExactlyOnce(t, fmt.Sprintf("plain subscriber %d", i), sent, collect(p, len(sent)))
					}
					got, shares := harness.CollectAll(members, len(sent))
					harness.ExactlyOnce(t, "the group", sent, got)
					t.Logf("%d messages, shares %v", len(sent), shares)
					for _, s := range append(members, plain...) {
						s.Disconnect(0, rawmqtt.Int(rawmqtt.SessionExpiry, 0))
					}
				})
			}
		}
	})
}

// publishEverywhere publishes count messages on each node at the same time.
func publishEverywhere(t *testing.T, c *harness.Cluster, topic string, qos byte, count int) []string {
	t.Helper()
	return publishOn(t, c.Nodes, topic, qos, count)
}

// publishOn publishes count messages on each of the nodes at the same time and
// returns all payloads.
func publishOn(t *testing.T, nodes []*harness.Node, topic string, qos byte, count int) (sent []string) {
	t.Helper()
	var wg sync.WaitGroup
	for _, n := range nodes {
		for i := range count {
			sent = append(sent, fmt.Sprintf("%s-%d", n.ID, i))
		}
		p := n.Connect(harness.Clean(fmt.Sprintf("%s-pub-%s-%d", topic, n.ID, qos)))
		wg.Go(func() {
			for i := range count {
				ack, err := p.PublishAcked(rawmqtt.Publish{Topic: topic + "/" + n.ID, QoS: qos, ID: p.Next(),
					Payload: fmt.Appendf(nil, "%s-%d", n.ID, i)})
				if err != nil || ack != nil && ack.Reason >= 0x80 {
					t.Errorf("publish on %s: %v %v", n.ID, ack, err)
					return
				}
			}
			if err := p.Disconnect(0); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	return sent
}

// collect reads until want messages have come and then until it is quiet, and
// returns how often each payload came.
func collect(c *harness.Client, want int) map[string]int {
	c.T.Helper()
	got, _ := harness.CollectAll([]*harness.Client{c}, want)
	return got
}
