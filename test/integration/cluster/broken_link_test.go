//go:build linux

package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// subscriberOn connects a client with a QoS 0 subscription.
func subscriberOn(n *harness.Node, o rawmqtt.Connect, filter string) *harness.Client {
	s := n.Connect(o)
	s.Sub(rawmqtt.Sub(filter, 0))
	return s
}

// wantQoS0 publishes three messages, which the subscriber must receive in order.
func wantQoS0(t *testing.T, publisher *harness.Client, topic string, subscriber *harness.Client) {
	t.Helper()
	for _, payload := range []string{"1", "2", "3"} {
		publisher.Pub(topic, 0, false, payload)
	}
	if got := subscriber.Messages(3, harness.Patience); string(got[0].Payload) != "1" || string(got[2].Payload) != "3" {
		t.Errorf("%s: received %s", topic, harness.Payloads(got))
	}
}

// usesLog reports whether the QoS 0 messages of a publisher on n go through the Raft log.
func usesLog(n *harness.Node, publisher *harness.Client, topic string) bool {
	before := n.Metric("mqcluster_consensus_pack_items_sum")
	for range 100 {
		publisher.Pub(topic, 0, false, "x")
	}
	time.Sleep(100 * time.Millisecond) // until they would have been proposed
	return n.Metric("mqcluster_consensus_pack_items_sum") >= before+100
}

// While two followers cannot reach each other, the QoS 0 messages between them go through the Raft log, and no others.
func TestQoS0SurvivesABrokenLink(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		leader, a, b := c.Leader(), c.Followers()[0], c.Followers()[1]
		meter := a.Connect(harness.Clean("meter"))
		early, worker := subscriberOn(b, harness.Clean("early"), "early"), subscriberOn(b, harness.Clean("worker"), "$share/pool/jobs")
		subscriberOn(b, harness.Clean("other"), "lost")
		subscriberOn(leader, harness.Clean("near"), "near/plain")
		subscriberOn(leader, harness.Clean("near-worker"), "$share/pool/near/jobs")
		time.Sleep(20 * time.Second) // until the cluster is quiet

		c.Links.Cut(a, b)
		meter.Pub("lost", 0, false, "before the link is known to be broken")
		time.Sleep(3 * time.Second) // until the link counts as broken
		wantQoS0(t, meter, "early", early)
		wantQoS0(t, meter, "jobs", worker)
		late := subscriberOn(b, harness.Clean("late"), "late")
		wantQoS0(t, meter, "late", late)
		leader.AwaitStatus("the alarm", harness.HasAlarm("link_broken", ""))
		time.Sleep(time.Minute) // The break lasts.
		for _, topic := range []string{"unrelated", "near/plain", "near/jobs"} {
			if usesLog(a, meter, topic) {
				t.Errorf("messages to %s go through the Raft log, although they have no subscriber behind the break", topic)
			}
		}
		wantQoS0(t, meter, "early", early)
		harness.Says(t, leader.CLI("problems"), "QoS 0 messages dropped when the link")
		if n := a.Metric("mqcluster_forward_detoured_peers"); n != 1 {
			t.Errorf("%v peers are counted as detoured, want 1", n)
		}
		if n := a.Metric(`mqcluster_forward_received_filters_total{path="gossip"}`); n != 1 {
			t.Errorf("%v filters are counted as arrived through gossip, want 1", n)
		}

		c.Links.Heal()
		for range 50 {
			wantQoS0(t, meter, "late", late)
			time.Sleep(200 * time.Millisecond) // The filters of b reach a some time after its first response does.
		}
		if usesLog(a, meter, "lost") {
			t.Error("messages still go through the Raft log")
		}
	})
}

// Each kind of subscription is active on the other side at SUBACK, from the first moment of a break. With seven nodes, the
// subscriber's node reaches only the leader.
func TestSubackMeansSubscribedAcrossABrokenLink(t *testing.T) {
	for _, nodes := range []int{3, 7} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{})
				for len(c.Nodes) < nodes {
					c.JoinWith("--serving-only")
				}
				a, b := c.Followers()[0], c.Followers()[1]
				meter := a.Connect(harness.Clean("meter"))
				time.Sleep(10 * time.Second) // until the nodes know each other through gossip
				for _, n := range c.Followers() {
					if n != b {
						c.Links.Cut(n, b)
					}
				}
				c.Bubble().Disk(a.ID).SetLatency(30 * time.Millisecond) // It applies a subscription later than b.
				for i := range 12 {
					name := fmt.Sprint("new-", i)
					o, filter := harness.Clean(name), name
					switch i % 3 {
					case 1:
						o = harness.Persistent(name, 60)
					case 2:
						filter = "$share/pool/" + name
					}
					wantQoS0(t, meter, name, subscriberOn(b, o, filter))
					time.Sleep(time.Duration(i) * 400 * time.Millisecond) // The break grows older.
				}
				if usesLog(a, meter, "unrelated") {
					t.Error("unrelated messages go through the Raft log")
				}
				if n := b.Metric("mqcluster_forward_sync_timeouts_total"); n > 1 { // Only a barrier on a silent stream may time out.
					t.Errorf("%v SUBACKs waited in vain", n)
				}
			})
		})
	}
}

// A pause of a link loses no message and keeps their order, also if a subscription has the link probed meanwhile.
func TestSubscriptionDuringAPauseOfALink(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		a, b := c.Followers()[0], c.Followers()[1]
		meter, newcomer := a.Connect(harness.Clean("meter")), b.Connect(harness.Clean("newcomer"))
		subscribers := []*harness.Client{subscriberOn(b, harness.Clean("plain"), "readings"), subscriberOn(b, harness.Clean("worker"), "$share/pool/readings")}
		time.Sleep(10 * time.Second) // until the nodes know each other through gossip
		c.Links.Cut(a, b)
		time.AfterFunc(900*time.Millisecond, c.Links.Heal)
		const count = 50
		for i := range count {
			if meter.Pub("readings", 0, false, fmt.Sprint(i)); i == 2 {
				newcomer.Sub(rawmqtt.Sub("unrelated", 0))
			}
			time.Sleep(20 * time.Millisecond) // the meter's rate
		}
		for _, s := range subscribers {
			for i, m := range s.Messages(count, harness.Patience) {
				if string(m.Payload) != fmt.Sprint(i) {
					t.Fatalf("message %s arrives in place of %d", m.Payload, i)
				}
			}
		}
	})
}

// A node that cannot reach the leader has no detour, and reports what its publishers lose before it disconnects them.
func TestLossesOnTheLinkToTheLeaderAreReported(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		leader, follower := c.Leader(), c.Followers()[0]
		subscriberOn(leader, harness.Clean("display"), "readings")
		meter := follower.Connect(harness.Clean("meter"))
		c.Links.Cut(leader, follower)
		meter.Pub("readings", 0, false, "lost")
		time.Sleep(20 * time.Second) // until the meter is disconnected
		c.Links.Heal()
		c.WaitWhole()
		harness.Says(t, leader.CLI("problems"), "QoS 0 messages dropped when the link")
	})
}

func TestRestartDuringABrokenLink(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		a, b := c.Followers()[0], c.Followers()[1]
		onA, meter := subscriberOn(a, harness.Clean("on-a"), "to/a"), a.Connect(harness.Clean("meter"))
		subscriberOn(b, harness.Clean("before"), "before")
		c.Links.Cut(a, b)
		b.Kill()
		b.Restart()
		wantQoS0(t, b.Connect(harness.Clean("switch")), "to/a", onA)
		wantQoS0(t, meter, "to/b", subscriberOn(b, harness.Clean("on-b"), "to/b"))
		time.Sleep(3 * time.Second) // until the digest of the new run has arrived
		if usesLog(a, meter, "before") {
			t.Error("the filters of the earlier run still take the detour")
		}
	})
}

// A node that stops in order is not waited for, and one that is killed only for a moment.
func TestEndedNodeHardlyDelaysSubacks(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		ending, device := c.Followers()[0], c.Leader().Connect(harness.Clean("device"))
		subscribeAll := func(prefix string) time.Duration {
			began := time.Now()
			for i := range 50 {
				device.Sub(rawmqtt.Sub(fmt.Sprint(prefix, i), 0))
			}
			return time.Since(began)
		}
		time.Sleep(10 * time.Second) // until the nodes know each other through gossip
		ending.Stop()
		if took := subscribeAll("stopped/"); took > 250*time.Millisecond {
			t.Errorf("after a node has stopped, 50 SUBACKs take %v", took)
		}
		ending.Restart()
		time.Sleep(10 * time.Second) // likewise
		ending.Kill()
		if took := subscribeAll("killed/"); took > 1500*time.Millisecond {
			t.Errorf("after a node was killed, 50 SUBACKs take %v", took)
		}
	})
}
