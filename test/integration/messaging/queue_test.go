//go:build linux

package messaging

import (
	"context"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// TestQueueSurvives queues messages for a session that is away, kills a node and
// resumes the session on another: everything is there, in order.
func TestQueueSurvives(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		for _, tt := range []struct {
			name   string
			victim func(leader, last, other *harness.Node) *harness.Node
		}{
			{"leader", func(l, _, _ *harness.Node) *harness.Node { return l }},
			{"the session's last node", func(_, s, _ *harness.Node) *harness.Node { return s }},
			{"another follower", func(_, _, o *harness.Node) *harness.Node { return o }},
		} {
			inprocess.Run(t, tt.name, func(t *testing.T) {
				c.In(t)
				leader, followers := c.Leader(), c.Followers()
				last, other := followers[0], followers[1]
				victim := tt.victim(leader, last, other)
				resumeOn := leader
				if victim == leader {
					resumeOn = other
				}
				queueAndKill(t, c, victim, last, resumeOn, other)
			})
		}
	})
}

func queueAndKill(t *testing.T, c *harness.Cluster, victim, last, resumeOn, publishOn *harness.Node) {
	count := harness.Scaled(10_000)
	run := c.Record(t)
	at := c.Endpoint()
	at.Addresses = []string{last.TLS, resumeOn.TLS}
	sub := run.Subscribe(transcript.SubscriberConfig{Endpoint: at, Name: t.Name() + "-sub", Expiry: 3600,
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("queue/#", 1)}})
	sub.Disconnect()
	start := time.Now()
	pub := run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(publishOn), Name: t.Name() + "-pub", Expiry: 3600, QoS: 1,
		Topics: []string{"queue/a", "queue/b"}, Window: 500, Size: 256, Count: count})
	run.Wait(pub, 4*harness.Patience)
	t.Logf("%d messages queued in %v; kill %s, resume on %s", count, time.Since(start).Round(time.Millisecond), victim.ID, resumeOn.ID)
	run.KillNode(victim)
	ctx, cancel := context.WithTimeout(t.Context(), 4*harness.Patience)
	defer cancel()
	start = time.Now()
	setup.Must(t, sub.Resume(ctx))
	resumed := time.Since(start)
	if err := sub.AwaitCount(ctx, count); err != nil {
		t.Error(err)
	}
	t.Logf("resumed after %v, all there after %v", resumed.Round(time.Millisecond), time.Since(start).Round(time.Millisecond))
	run.Finish(sub)
	report := run.Judge(judge.Options{MinAcked: count, MinOwed: count})
	if report.Stats.Present == 0 {
		t.Error("the session did not resume")
	}
	victim.Restart()
	c.WaitWhole()
}

// What a session with No Local publishes to its own filter does not stay in its queue.
func TestOwnMessagesLeaveTheQueue(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		c := n.Connect(harness.Persistent("edge", 3600))
		const noLocal = 0x04
		c.Sub(rawmqtt.Subscription{Filter: "plant/#", Options: 1 | noLocal})
		c.PubMany(0, 1000, harness.TenTopics)
		harness.Await(t, harness.Patience, func() bool { return n.Metric("mqcluster_queue_stored_messages") == 0 }, func() string { return "they are kept" })
	})
}
