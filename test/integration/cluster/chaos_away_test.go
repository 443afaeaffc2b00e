//go:build linux

package cluster

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// TestCatchUpBySnapshot keeps a node away until the log that it needs is gone: it
// comes back by a snapshot, with queues, retained messages and subscriptions, and
// its clients are served.
func TestCatchUpBySnapshot(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: []string{"--raft.snapshot-interval", "1s", "--raft.snapshot-threshold", "100", "--raft.trailing-logs", "20", "--drain.isolated-after", "2s"}})
		away, leader := c.Followers()[0], c.Leader()
		keep := away.Connect(harness.Persistent("keep", 3600))
		keep.Sub(rawmqtt.Sub("snap/#", 1))
		const connects = 20
		for i := range connects {
			away.Connect(harness.WithWill(fmt.Sprintf("ghost-%d", i), 5, 10))
		}
		c.Links.Isolate(away)
		p := leader.Connect(harness.Clean("snap-pub"))
		snapshots := strings.Count(leader.Log(), "snapshot complete")
		sent := 0
		for ; sent < 1000; sent++ {
			p.Pub(fmt.Sprintf("snap/%d", sent%50), 1, true, fmt.Sprint(sent))
			time.Sleep(20 * time.Millisecond)
		}
		if strings.Count(leader.Log(), "snapshot complete") < snapshots+2 {
			t.Fatal("the leader took fewer than two snapshots")
		}
		c.Links.Heal()
		t.Logf("ready %v after the link is whole, %d messages behind", away.WaitReadyz(200, harness.Patience).Round(time.Millisecond), sent)
		again := away.Connect(harness.Persistent("keep", 3600))
		if !again.Present {
			t.Error("the session is gone")
		}
		for i, m := range again.Messages(sent, 2*harness.Patience) {
			if string(m.Payload) != fmt.Sprint(i) {
				t.Fatalf("message %d of the queue is %q", i, m.Payload)
			}
		}
		want := harness.RetainedOn(t, leader, "snap/#")
		if got := harness.RetainedOn(t, away, "snap/#"); !maps.Equal(got, want) || len(got) != 50 {
			t.Errorf("retained messages differ: %v %v", got, want)
		}
		p.Disconnect(0)
		again.Disconnect(0)
		harness.CheckNoneConnected(t, c)
	})
}

// TestConnectOfUnknownOutcome has clients connect to a node whose words reach the
// leader and that hears nothing: their claims are carried out, and their node gives
// them up. When it hears again they must not count as connected for ever.
func TestConnectOfUnknownOutcome(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Flags: []string{"--drain.isolated-after", "2s"}})
		deaf, leader := c.Followers()[0], c.Leader()
		for _, n := range c.Nodes {
			if n != deaf {
				c.Links.CutOneWay(n, deaf)
			}
		}
		seen := harness.WillSubscribers(leader)[0]
		start := time.Now()
		var wg sync.WaitGroup
		const clients = 5
		for i := range clients {
			wg.Go(func() {
				raw, err := deaf.Dial(5)
				if err != nil {
					t.Error(err)
					return
				}
				defer raw.Close()
				raw.Timeout = harness.Patience
				name, secret := harness.User, harness.Password
				o := harness.WithWill(fmt.Sprintf("unknown-%d", i), 0, 3600)
				o.Username, o.Password = &name, &secret
				ack, err := raw.Connect(o)
				t.Logf("after %v: %v %v", time.Since(start).Round(time.Millisecond), ack, err)
				if err == nil && ack.Reason == 0 {
					t.Error("a node that hears nothing accepted a client")
				}
			})
		}
		wg.Wait()
		c.Links.Heal()
		deaf.WaitReady(harness.Patience)
		c.WaitWhole()
		// Their wills, with no delay, fire: the cluster took them for clients that died.
		_, wills := harness.CollectAll([]*harness.Client{seen}, 0)
		t.Logf("%v wills came", wills)
		seen.Disconnect(0)
		harness.CheckNoneConnected(t, c)
	})
}
