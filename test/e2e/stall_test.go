//go:build linux

package e2e

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// TestStalledNode stops a node's process under load, for less and for longer than
// a lease, and lets it go on: what was acknowledged, there and elsewhere, is not
// lost, and what it had under way does not come late or twice.
func TestStalledNode(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.Options{})
	for _, tt := range []struct {
		name  string
		which func(leader, publisher, subscriber *harness.Node) *harness.Node
		stall time.Duration
		qos   byte
	}{
		{"subscriber's follower, 2 s", func(_, _, s *harness.Node) *harness.Node { return s }, 2 * time.Second, 1},
		{"subscriber's follower, 7 s", func(_, _, s *harness.Node) *harness.Node { return s }, 7 * time.Second, 1},
		{"publisher's follower, 2 s", func(_, p, _ *harness.Node) *harness.Node { return p }, 2 * time.Second, 1},
		{"publisher's follower, 7 s", func(_, p, _ *harness.Node) *harness.Node { return p }, 7 * time.Second, 1},
		{"publisher's follower, 7 s, QoS 2", func(_, p, _ *harness.Node) *harness.Node { return p }, 7 * time.Second, 2},
		{"leader, 7 s", func(l, _, _ *harness.Node) *harness.Node { return l }, 7 * time.Second, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c.In(t)
			leader, followers := c.Leader(), c.Followers()
			publisher, subscriber := followers[0], followers[1]
			stallUnderLoad(t, c, tt.which(leader, publisher, subscriber), publisher, subscriber, tt.stall, tt.qos)
		})
	}
}

// A pause of a single node expires no session and ends no connection, just as a kill expires nothing.
func TestPausedSingleNodeExpiresNothing(t *testing.T) {
	t.Parallel()
	const seconds = 6
	n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
	login := harness.Clean("publisher")
	login.KeepAlive = seconds * 2 / 3
	sleeper := n.Connect(harness.Persistent("sleeper", seconds))
	sleeper.Sub(rawmqtt.Sub("orders", 1))
	sleeper.Close()
	publisher := n.Connect(login)
	publisher.Pub("orders", 1, false, "before")
	n.Pause()
	time.Sleep((seconds + 1) * time.Second)
	n.Resume()
	time.Sleep(time.Second / 2) // The node's timers run first.
	n.WaitReady(harness.Patience)
	publisher.Pub("orders", 1, false, "after")
	if got := n.Connect(harness.Persistent("sleeper", seconds)).Messages(2, harness.Patience); string(got[0].Payload) != "before" {
		t.Errorf("the first message is %q", got[0].Payload)
	}
}

func stallUnderLoad(t *testing.T, c *harness.Cluster, victim, publisher, subscriber *harness.Node, stall time.Duration, qos byte) {
	run := c.Record(t)
	filter := []rawmqtt.Subscription{rawmqtt.Sub("stall/#", qos)}
	subs := []*transcript.Subscriber{
		run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(subscriber), Name: t.Name() + "-keep", Expiry: 3600, Subscriptions: filter}),
		run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(victim), Name: t.Name() + "-victims", Expiry: 3600, Subscriptions: filter}),
	}
	load := func(name string, n *harness.Node) *transcript.Publisher {
		return run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(n), Name: t.Name() + "-" + name, Expiry: 3600, QoS: qos,
			Topics: []string{"stall/" + name}, Rate: 500, Window: 100, Size: 128})
	}
	pubs := []*transcript.Publisher{load("pub", publisher), load("victims-pub", victim)}
	for _, p := range pubs {
		harness.AwaitAcked(t, p, 500, harness.Patience)
	}
	run.Mark("stall " + victim.ID)
	victim.Pause()
	time.Sleep(stall) // how long it hangs is the test
	victim.Resume()
	run.Mark("resumed " + victim.ID)
	for _, p := range pubs {
		harness.AwaitAcked(t, p, p.Acked()+harness.Scaled(500), harness.Patience)
	}
	for _, p := range pubs {
		if err := p.Stop(t.Context()); err != nil {
			t.Error(err)
		}
	}
	victim.WaitReady(harness.Patience)
	run.Finish(subs...)
	// The hung connection of a stalled node cannot be told at once.
	run.Judge(judge.Options{MinAcked: 2000, MinOwed: 2000, TakeoverGrace: stall + 3*time.Second})
	c.WaitWhole()
}
