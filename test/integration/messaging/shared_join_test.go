//go:build linux

package messaging

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

// testGroupIsActiveOnAllNodes publishes at QoS 0 on another node as soon as a member has joined, has moved, or has
// left. The message reaches the group, unless a node has counted that its bounded wait ran out.
func testGroupIsActiveOnAllNodes(t *testing.T) {
	c := harness.NewCluster(t, harness.Options{})
	var pubs []*harness.Client
	for _, n := range c.Nodes {
		pubs = append(pubs, n.Connect(harness.Clean("pub-"+n.ID)))
	}
	checked := 0
	const rounds = 12
	for i := range rounds {
		node := func(k int) *harness.Node { return c.Nodes[(i+k)%len(c.Nodes)] }
		topic := fmt.Sprint("jobs/", i)
		filter, member := "$share/pool/"+topic, harness.Persistent(fmt.Sprint("member-", i), 60)
		m, other := node(0).Connect(member), node(0).Connect(harness.Clean(fmt.Sprint("other-", i)))
		check := func(step string, at *harness.Node, change func() *harness.Client) {
			t.Helper()
			timeouts := at.Metric("mqcluster_forward_sync_timeouts_total")
			receiver := change()
			pubs[(i+2)%len(pubs)].Pub(topic, 0, false, step)
			if at.Metric("mqcluster_forward_sync_timeouts_total") > timeouts {
				return
			}
			for got := ""; got != step; { // An earlier step that timed out may have left a message.
				got = string(receiver.Messages(1, harness.Patience)[0].Payload)
			}
			checked++
		}
		check("SUBACK", node(0), func() *harness.Client { m.Sub(rawmqtt.Sub(filter, 0)); return m })
		check("CONNACK", node(1), func() *harness.Client { m = node(1).Connect(member); return m })
		other.Sub(rawmqtt.Sub(filter, 0))
		check("UNSUBACK", node(1), func() *harness.Client {
			_, err := m.Unsubscribe(m.Next(), filter)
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
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		c.AddUser("worker", "a long secret")
		n.CLI("acl", "set", "user:worker", "allow join pool", "allow both #")
		worker := harness.Login{Address: n.Plain, TLS: nil, User: "worker", Pass: "a long secret"}.Must(t, harness.Clean("worker"))
		guest := n.Connect(harness.Persistent("guest", 60))
		guest.Sub(rawmqtt.Sub("$share/pool/jobs", 1))
		worker.Pub("jobs", 1, false, "unacknowledged")
		worker.Sub(rawmqtt.Sub("$share/pool/jobs", 1))

		n.CLI("acl", "set", "*", "deny join pool", "allow both #")
		worker.Messages(1, harness.Patience)
		guest = n.Connect(harness.Persistent("guest", 60))
		ack, err := guest.Subscribe(guest.Next(), rawmqtt.Sub("$share/pool/jobs", 1), rawmqtt.Sub("$share/own/jobs", 1))
		if err != nil || ack.Reasons[0] != 0x80 || ack.Reasons[1] != 1 {
			t.Fatalf("SUBACK: %v, %v", ack, err)
		}
		explained, _ := n.TryCLI("", "acl", "explain", "", "join", "pool")
		for got, want := range map[string]string{
			explained:         `may not join "pool" by rule 1 of *`,
			n.CLI("problems"): "not authorised to join",
			n.CLI("export"):   "deny join pool",
		} {
			harness.Says(t, got, want)
		}
	})
}
