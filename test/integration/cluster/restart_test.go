//go:build linux

package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// TestPartition isolates a node for longer than its lease under load: it says so,
// acknowledges nothing, accepts nobody, sends its clients away and comes back
// without an operator.
func TestPartition(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			name   string
			victim func(c *harness.Cluster) *harness.Node
		}{
			{"follower", func(c *harness.Cluster) *harness.Node { return c.Followers()[0] }},
			{"leader", func(c *harness.Cluster) *harness.Node { return c.Leader() }},
		} {
			inprocess.Run(t, tt.name, func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{Flags: []string{"--drain.isolated-after", "3s"}})
				partition(t, c, tt.victim(c))
			})
		}
	})
}

func partition(t *testing.T, c *harness.Cluster, victim *harness.Node) {
	var other *harness.Node
	for _, n := range c.Nodes {
		if n != victim {
			other = n
		}
	}
	run := c.Record(t)
	sub := run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(other), Name: "sub", Expiry: 3600,
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("cut/#", 1)}})
	pubs := map[string]*transcript.Publisher{}
	for name, n := range map[string]*harness.Node{"inside": victim, "outside": other} {
		pubs[name] = run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(n), Name: name, Expiry: 3600, QoS: 1,
			Topics: []string{"cut/" + name}, Rate: 300, Window: 100, Size: 64})
		harness.AwaitAcked(t, pubs[name], 200, harness.Patience)
	}
	idle := victim.Connect(harness.Persistent("idle", 3600))

	run.Mark("isolate " + victim.ID)
	start := time.Now()
	c.Links.Isolate(victim)
	t.Logf("%s is isolated; /readyz says 503 after %v", victim.ID, victim.WaitReadyz(http.StatusServiceUnavailable, 10*time.Second).Round(time.Millisecond))
	if _, ack, err := victim.TryConnect(harness.Clean("refused")); !errors.Is(err, io.EOF) {
		t.Errorf("an isolated node answers a CONNECT with %v, %v; want the connection closed", ack, err)
	}
	got, err := idle.AwaitClose(15 * time.Second)
	if err != nil {
		t.Error(err)
	}
	t.Logf("it sent its clients away after %v with %v", time.Since(start).Round(time.Millisecond), got)
	// Well beyond a lease and what the leader waits before it declares a node down.
	harness.Await(t, harness.Patience, func() bool { return time.Since(start) > 9*time.Second }, func() string { return "time passes" })
	before := pubs["inside"].Acked()
	harness.AwaitAcked(t, pubs["inside"], before+200, harness.Patience) // by now on another node

	run.Mark("heal")
	start = time.Now()
	c.Links.Heal()
	t.Logf("ready %v after the link is whole", victim.WaitReadyz(http.StatusOK, harness.Patience).Round(time.Millisecond))
	c.WaitWhole()
	t.Logf("the cluster is whole after %v", time.Since(start).Round(time.Millisecond))
	back := victim.Connect(harness.Persistent("idle", 3600))
	if !back.Present {
		t.Error("the session of the client that was sent away is gone")
	}
	for _, p := range pubs {
		ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
		if err := p.Stop(ctx); err != nil {
			t.Error(err)
		}
		cancel()
	}
	run.Finish(sub)
	run.Judge(judge.Options{MinAcked: 1000, MinOwed: 1000})
}

// TestRollingRestart restarts one node after the other in good order under load.
func TestRollingRestart(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		run := c.Record(t)
		var subs []*transcript.Subscriber
		var pubs []*transcript.Publisher
		for i, n := range c.Nodes {
			subs = append(subs, run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(n), Name: fmt.Sprintf("sub-%d", i), Expiry: 3600,
				Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("rolling/#", byte(1+i%2))}}))
			pubs = append(pubs, run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(n), Name: fmt.Sprintf("pub-%d", i), Expiry: 3600, QoS: byte(1 + i%2),
				Topics: []string{fmt.Sprintf("rolling/%d", i)}, Rate: 200, Window: 50, Size: 128}))
		}
		for range harness.Scaled(1) {
			for _, n := range c.Nodes {
				for _, p := range pubs {
					harness.AwaitAcked(t, p, p.Acked()+400, harness.Patience)
				}
				run.Mark("stop " + n.ID)
				start := time.Now()
				n.Stop()
				stopped := time.Since(start)
				run.Restart(n.TLS)
				n.Restart()
				t.Logf("%s stopped in %v, ready again after %v, cluster whole after %v", n.ID, stopped.Round(time.Millisecond),
					(time.Since(start) - stopped).Round(time.Millisecond), c.WaitWhole().Round(time.Millisecond))
			}
		}
		for _, p := range pubs {
			ctx, cancel := context.WithTimeout(inprocess.Context(t), harness.Patience)
			if err := p.Stop(ctx); err != nil {
				t.Error(err)
			}
			cancel()
		}
		run.Finish(subs...)
		run.Judge(judge.Options{MinAcked: 3000, MinOwed: 9000, MaxSilence: 3 * time.Second})
	})
}
