//go:build linux

package e2e

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// testGroupIsActiveOnAllNodes publishes at QoS 0 on another node as soon as a member has joined, has moved, or has
// left. The message reaches the group, unless a node has counted that its bounded wait ran out.
func testGroupIsActiveOnAllNodes(t *testing.T) {
	c := NewCluster(t, Options{})
	var pubs []*Client
	for _, n := range c.Nodes {
		pubs = append(pubs, n.Connect(clean("pub-"+n.ID)))
	}
	checked := 0
	const rounds = 12
	for i := range rounds {
		node := func(k int) *Node { return c.Nodes[(i+k)%len(c.Nodes)] }
		topic := fmt.Sprint("jobs/", i)
		filter, member := "$share/pool/"+topic, persistent(fmt.Sprint("member-", i), 60)
		m, other := node(0).Connect(member), node(0).Connect(clean(fmt.Sprint("other-", i)))
		check := func(step string, at *Node, change func() *Client) {
			t.Helper()
			timeouts := at.Metric("mqcluster_forward_sync_timeouts_total")
			receiver := change()
			pubs[(i+2)%len(pubs)].Pub(topic, 0, false, step)
			if at.Metric("mqcluster_forward_sync_timeouts_total") > timeouts {
				return
			}
			for got := ""; got != step; { // An earlier step that timed out may have left a message.
				got = string(receiver.Messages(1, patience)[0].Payload)
			}
			checked++
		}
		check("SUBACK", node(0), func() *Client { m.Sub(rawmqtt.Sub(filter, 0)); return m })
		check("CONNACK", node(1), func() *Client { m = node(1).Connect(member); return m })
		other.Sub(rawmqtt.Sub(filter, 0))
		check("UNSUBACK", node(1), func() *Client {
			_, err := m.Unsubscribe(m.next(), filter)
			setup.Must(t, err)
			return other
		})
	}
	if t.Logf("%d of %d steps were checked", checked, 3*rounds); checked < rounds {
		t.Error("most waits for the other nodes timed out")
	}
}

func TestACLRestrictsGroups(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := NewCluster(t, Options{Nodes: 1})
		n := c.Nodes[0]
		c.addUser("worker", "a long secret")
		n.CLI("acl", "set", "user:worker", "allow join pool", "allow both #")
		worker := login{n.Plain, nil, "worker", "a long secret"}.must(t, clean("worker"))
		guest := n.Connect(persistent("guest", 60))
		guest.Sub(rawmqtt.Sub("$share/pool/jobs", 1))
		worker.Pub("jobs", 1, false, "unacknowledged")
		worker.Sub(rawmqtt.Sub("$share/pool/jobs", 1))

		n.CLI("acl", "set", "*", "deny join pool", "allow both #")
		worker.Messages(1, patience)
		guest = n.Connect(persistent("guest", 60))
		ack, err := guest.Subscribe(guest.next(), rawmqtt.Sub("$share/pool/jobs", 1), rawmqtt.Sub("$share/own/jobs", 1))
		if err != nil || ack.Reasons[0] != 0x80 || ack.Reasons[1] != 1 {
			t.Fatalf("SUBACK: %v, %v", ack, err)
		}
		explained, _ := n.TryCLI("", "acl", "explain", "", "join", "pool")
		for got, want := range map[string]string{
			explained:         `may not join "pool" by rule 1 of *`,
			n.CLI("problems"): "not authorised to join",
			n.CLI("export"):   "deny join pool",
		} {
			says(t, got, want)
		}
	})
}
