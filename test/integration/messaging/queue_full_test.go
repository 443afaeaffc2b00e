//go:build linux

package messaging

import (
	"fmt"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
)

func awaitRefusing(n *harness.Node, queues float64) {
	harness.Await(n.T, harness.Patience, func() bool { return n.Metric("mqcluster_queue_refusing") == queues },
		func() string { return fmt.Sprintf("%s does not refuse publishes for %v queues", n.ID, queues) })
}

// TestFullShareGroupRefusesItsPublishers: when the space runs out, a removed user's queue goes first. A share group then
// refuses further jobs, also under a new leader, and loses none. Other topics go on.
func TestFullShareGroupRefusesItsPublishers(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		leader, n := c.Leader(), c.Followers()[0]
		harness.Says(t, n.CLI("setting", "get", "queue.max_messages"), "0")
		n.CLI("setting", "set", "queue.total_messages", "200")
		c.AddUser("old", "pw-old")
		n.CLI("acl", "set", "user:old", "allow subscribe news")
		old := n.As("old").Must(t, harness.Persistent("tablet", 3600))
		old.Sub(rawmqtt.Sub("news", 1))
		old.Disconnect(0)
		n.CLI("user", "rm", "old")
		worker := n.Connect(harness.Persistent("worker", 3600))
		worker.Sub(rawmqtt.Sub("$share/g/jobs", 1))
		worker.Disconnect(0)

		p := n.Connect(harness.Clean("publisher"))
		publish := func(topic string, qos byte) byte {
			ack, err := p.PublishAcked(rawmqtt.Publish{Topic: topic, QoS: qos, ID: p.Next(), Payload: []byte("x")})
			setup.Must(t, err)
			return ack.Reason
		}
		for range 20 {
			publish("news", 1)
		}
		const jobs = 188
		for range jobs {
			if reason := publish("jobs", 1); reason != 0 {
				t.Fatalf("a job is refused with %#x although there is room", reason)
			}
		}
		awaitRefusing(n, 1)
		harness.Await(t, harness.Patience, func() bool { return leader.Metric(`mqcluster_queue_dropped_total{reason="abandoned"}`) == 20 },
			func() string { return "the removed user's queue is not dropped" })
		harness.Says(t, n.CLI("problems"), "queue of a removed user")

		leader.Kill()
		c.Leader()
		p = n.Connect(harness.Clean("publisher"))
		for topic, want := range map[string]bool{"jobs": true, "$delayed/5/jobs": true, "other": false} {
			if reason := publish(topic, 1); (reason == 0x97) != want {
				t.Errorf("a publish to %s gets %#x", topic, reason)
			}
		}
		harness.Says(t, n.CLI("problems"), "connector or share group is full", "$share/g/jobs")
		harness.AwaitAlarm(t, n, "no more room for the queue of")
		_, err := n.AdminOf("").Publish(inprocess.Context(t), api.Message{Topic: "jobs", QoS: 1})
		harness.Says(t, fmt.Sprint(err), "full queue $share/g/jobs")
		v3 := harness.Clean("v3")
		v3.Version = 4
		if _, err := n.Connect(v3).PublishAcked(rawmqtt.Publish{Topic: "jobs", QoS: 1, ID: 1}); err == nil {
			t.Error("an MQTT 3 client gets an acknowledgement")
		}

		n.Connect(harness.Persistent("worker", 3600)).Messages(jobs, harness.Patience)
		awaitRefusing(n, 0)
		if reason := publish("jobs", 1); reason != 0 {
			t.Errorf("a job is still refused with %#x", reason)
		}
	})
}

// TestEveryWayIntoAFullQueueIsRefused: QoS 2, an import and a bridge are refused too, and none loses or repeats a message.
func TestEveryWayIntoAFullQueueIsRefused(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, remote := harness.NewCluster(t, harness.Options{Nodes: 1}), harness.NewCluster(t, harness.Options{Nodes: 1})
		n := c.Nodes[0]
		n.CLI("setting", "set", "queue.total_messages", "32")
		c.SetConnector("in", "mqtt: {address: 'tcp://%s', topics: [jobs in 1]}", remote.Nodes[0].Plain)
		worker := n.Connect(harness.Persistent("worker", 3600))
		worker.Sub(rawmqtt.Sub("$share/g/jobs", 1))
		worker.Disconnect(0)

		// Each message has the packet ID of the one before, which the store may not have freed yet.
		const jobs = 30
		p := n.Connect(harness.Clean("publisher"))
		publish := func() byte {
			ack, err := p.PublishAcked(rawmqtt.Publish{Topic: "jobs", QoS: 2, ID: 1})
			setup.Must(t, err)
			return ack.Reason
		}
		for range jobs {
			if reason := publish(); reason != 0 {
				t.Fatalf("a job is refused with %#x although there is room", reason)
			}
		}
		awaitRefusing(n, 1)
		_, err := p.PublishAcked(rawmqtt.Publish{Topic: "other", QoS: 2, ID: 1})
		setup.Must(t, err)
		if reason := publish(); reason != 0x97 {
			t.Errorf("QoS 2 gets %#x", reason)
		}

		v3 := harness.Clean("v3")
		v3.Version = 4
		old := n.Connect(v3)
		setup.Must(t, old.Send(append(rawmqtt.Publish{Topic: "other", QoS: 1, ID: 1}.Packet(4), rawmqtt.Publish{Topic: "jobs", QoS: 1, ID: 2}.Packet(4)...)))
		if _, err := old.Await(rawmqtt.PUBACK, 1); err != nil {
			t.Errorf("the message before a refused one is not acknowledged: %v", err)
		}

		imported, err := n.AdminOf("").Import(inprocess.Context(t), api.ImportBatch{
			Retained: []api.ImportMessage{{Topic: "jobs", Payload: []byte("x"), QoS: 1}, {Topic: "other", Payload: []byte("x"), QoS: 1}},
		})
		setup.Must(t, err)
		if got := imported.Retained; got[0].State != api.ImportFailed || got[1].State != api.ImportNew {
			t.Errorf("the import has the outcomes %+v", got)
		}

		const refusals = `mqcluster_broker_refusals_total{reason="queue_refusing"}`
		before := n.Metric(refusals)
		harness.ConnectPublisher(t, remote.Nodes[0].Plain).Pub("jobs", 1, false, "bridged")
		harness.Await(t, harness.Patience, func() bool { return n.Metric(refusals) > before }, func() string { return "the bridge is not refused" })
		var shown string
		harness.Await(t, harness.Patience, func() bool {
			shown = n.CLI("connector", "show", "in")
			return strings.Contains(shown, "$share/g/jobs")
		}, func() string { return "the bridge does not name the full queue: " + shown })
		n.Connect(harness.Persistent("worker", 3600)).Messages(jobs+1, harness.Patience)
	})
}
