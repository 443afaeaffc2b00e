//go:build linux

package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// underLoad publishes and subscribes through the first node while change changes
// the members, and judges.
func underLoad(c *harness.Cluster, t *testing.T, stays *harness.Node, change func(run *harness.Run)) {
	run := c.Record(t)
	sub := run.Subscribe(transcript.SubscriberConfig{Endpoint: c.Endpoint(stays), Name: t.Name() + "-sub", Expiry: 3600,
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("members/#", 1)}})
	pub := run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(stays), Name: t.Name() + "-pub", Expiry: 3600, QoS: 1,
		Topics: []string{"members/a"}, Rate: 200, Window: 50, Size: 64})
	harness.AwaitAcked(t, pub, 200, harness.Patience)
	change(run)
	harness.AwaitAcked(t, pub, pub.Acked()+200, harness.Patience)
	if err := pub.Stop(t.Context()); err != nil {
		t.Error(err)
	}
	run.Finish(sub)
	run.Judge(judge.Options{MinAcked: 400, MinOwed: 400})
}

// TestGrowAndShrink goes from one node to two, three, five, and down to one, under load:
// as many vote in the end as should, and no step stops the cluster.
func TestGrowAndShrink(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 1})
		first := c.Nodes[0]
		underLoad(c, t, first, func(*harness.Run) {
			one := c.Grow(1)
			one[0].WaitReady(harness.Patience)
			c.AwaitVoters(2, 2)
			c.Grow(1)
			c.AwaitVoters(3, 3)
			c.Grow(2)
			c.AwaitVoters(5, 5)
			for i, step := range []struct{ voting, members int }{{3, 4}, {3, 3}, {2, 2}, {1, 1}} {
				// The leader goes second; the node with the clients stays.
				n := c.Nodes[len(c.Nodes)-1-i]
				if leader := c.Leader(); i == 1 && leader != first {
					n = leader
				}
				if !n.Running() || n == first {
					for _, other := range c.Running() {
						if other != first {
							n = other
						}
					}
				}
				n.CLI("leave")
				n.AwaitExit(harness.Patience)
				c.AwaitVoters(step.voting, step.members)
			}
		})
	})
}

// TestLeaderOfTwoLeaves: the other one takes over with all data, and accepts alone.
func TestLeaderOfTwoLeaves(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{Nodes: 2})
		leader := c.Leader()
		other := c.Followers()[0]
		leader.Connect(harness.Clean("pub")).Pub("two/a", 1, true, "kept")
		leader.CLI("leave")
		leader.AwaitExit(harness.Patience)
		c.AwaitVoters(1, 1)
		other.WaitReady(harness.Patience)
		if got := harness.RetainedOn(t, other, "#"); got["two/a"] != "kept" {
			t.Errorf("retained: %v", got)
		}
	})
}

// TestLeaveWhileOneIsDown: with one of three down the others are both needed, so
// neither may go.
func TestLeaveWhileOneIsDown(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		followers := c.Followers()
		followers[0].Kill()
		out, err := followers[1].TryCLI("", "leave")
		if err == nil || !strings.Contains(err.Error(), "because "+followers[0].ID+" is down") {
			t.Errorf("leave: %q, %v", out, err)
		}
		t.Log(err)
		c.Leader().Connect(harness.Clean("pub")).Pub("down/a", 1, false, "x")
		followers[0].Restart()
		c.WaitWhole()
	})
}

// TestReplace gives a dead node's place to a new one, by the same name and by
// another, under load.
func TestReplace(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		for _, tt := range []struct {
			name string
			same bool
		}{{"same name, empty disk", true}, {"another name", false}} {
			inprocess.Run(t, tt.name, func(t *testing.T) {
				c.In(t)
				followers := c.Followers()
				dead, stays := followers[0], followers[1]
				underLoad(c, t, stays, func(run *harness.Run) {
					token := stays.Token(3)
					fresh := dead
					if !tt.same {
						fresh = c.Add()
					}
					join := func(extra ...string) error {
						args := append([]string{"join", stays.Advertise, "--token", token}, fresh.AllFlags(nil)...)
						_, err := harness.Command(t, "", append(args, extra...)...)
						return err
					}
					if !tt.same {
						if err := join("--replace", dead.ID); err == nil || !strings.Contains(err.Error(), "is up") {
							t.Fatalf("a node that is up was replaced: %v", err)
						}
						if err := join("--replace", "nobody"); err == nil || !strings.Contains(err.Error(), "no member nobody") {
							t.Fatalf("nobody was replaced: %v", err)
						}
					}
					run.Kill(dead.TLS)
					dead.Kill()
					if tt.same {
						setup.Must(t, os.Rename(dead.Dir, dead.Dir+".old"))
						if out, err := dead.TryCLI("", "run"); err == nil || !strings.Contains(err.Error(), "is not initialised") {
							t.Fatalf("a node without its disk runs: %q %v", out, err)
						}
						if err := join(); err == nil || !strings.Contains(err.Error(), "--replace "+dead.ID) {
							t.Fatalf("a node without its disk joins as if it were new: %v", err)
						}
					}
					harness.Await(t, harness.Patience, func() bool { return join("--replace", dead.ID) == nil },
						func() string { return fmt.Sprintf("the dead node is not replaced: %v", join("--replace", dead.ID)) })
					if err := join("--replace", dead.ID); err != nil {
						t.Errorf("run again: %v", err)
					}
					fresh.Start()
					c.AwaitVoters(3, 3)
					fresh.WaitReady(harness.Patience)
					if tt.same {
						return
					}
					// The one that was replaced comes back: nobody hears it.
					dead.Start()
					harness.AwaitLog(t, dead, "was removed, replaced")
					if code, _ := dead.Ready(); code == 200 {
						t.Error("a replaced node is ready")
					}
					dead.Kill()
					c.AwaitVoters(3, 3)
				})
				if !tt.same {
					for i, n := range c.Nodes {
						if n == dead {
							c.Nodes = append(c.Nodes[:i:i], c.Nodes[i+1:]...)
						}
					}
				}
				c.WaitWhole()
			})
		}
	})
}

// TestJoinBehindTheOwnLeave: a node that left and joins again, with a new disk, is
// caught up from before its leave, when it was a member still, and stays.
func TestJoinBehindTheOwnLeave(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		// One snapshot, of the leader, before the leave, and none until the node is back.
		c := harness.NewCluster(t, harness.Options{Flags: []string{"--raft.snapshot-interval", "500ms", "--raft.snapshot-threshold", "3000", "--raft.trailing-logs", "10"}})
		leader, n := c.Leader(), c.Followers()[0]
		pub := leader.Connect(harness.Clean("pub"))
		for i := range 3000 { // each waits for its acknowledgement, so it is an entry of its own
			pub.Pub("own/leave", 1, false, fmt.Sprint(i))
		}
		harness.Await(t, harness.Patience, func() bool {
			all, err := os.ReadDir(filepath.Join(leader.Dir, "raft", "snapshots"))
			return err == nil && len(all) > 0
		}, func() string { return "the leader has no snapshot" })
		// Under load, so that what it is told of the leave comes in several pieces.
		underLoad(c, t, leader, func(*harness.Run) {
			n.CLI("leave")
			n.AwaitExit(harness.Patience)
			setup.Must(t, os.Rename(n.Dir, n.Dir+".old"))
			setup.Must(t, c.Join(n, leader.Token(1)))
			n.Start()
			n.WaitReady(harness.Patience)
		})
		c.WaitWhole()
	})
}
