//go:build linux

package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

// timePublish returns how long a QoS 1 message takes to be acknowledged.
func timePublish(c *harness.Client, size int) time.Duration {
	start := time.Now()
	c.Pub("timed", 1, true, strings.Repeat("x", size))
	return time.Since(start)
}

// An acknowledgement waits for the disks and links of a quorum (P1), and for no others.
func TestAcknowledgementWaitsForAQuorum(t *testing.T) {
	const delay, size = 200 * time.Millisecond, 100_000
	for name, slowDown := range map[string]func(b *inprocess.Bubble, leader, follower *harness.Node){
		"slow disk": func(b *inprocess.Bubble, _, follower *harness.Node) { b.Disk(follower.ID).SetLatency(delay) },
		"long link": func(b *inprocess.Bubble, leader, follower *harness.Node) {
			b.Network.Link(leader.ID, follower.ID).SetLatency(delay, 0)
		},
		"thin link": func(b *inprocess.Bubble, leader, follower *harness.Node) {
			b.Network.Link(leader.ID, follower.ID).SetBandwidth(int(size * time.Second / delay))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := harness.NewCluster(t, harness.Options{})
				leader, followers := c.Leader(), c.Followers()
				publisher := leader.Connect(harness.Clean("publisher"))
				slowDown(c.Bubble(), leader, followers[0])
				if took := timePublish(publisher, size); took >= delay/2 {
					t.Errorf("with one slow follower, the acknowledgement took %v", took)
				}
				slowDown(c.Bubble(), leader, followers[1])
				if took := timePublish(publisher, size); took < delay {
					t.Errorf("with two slow followers, the acknowledgement took only %v", took)
				}
			})
		})
	}
}

// A leader whose disk hangs is replaced and ends its process. No message is lost, and it can start again.
func TestLeaderWithAHungDiskIsReplaced(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		leader, followers := c.Leader(), c.Followers()
		load := c.StartPair(t, followers[0], followers[1], 50)
		disk := c.Bubble().Disk(leader.ID)
		disk.Hang()
		harness.Await(t, 8*time.Second, func() bool {
			s, err := followers[0].Status()
			return err == nil && s.Leader != "" && s.Leader != leader.ID
		}, func() string { return "the node with the hung disk still leads" })
		harness.Await(t, harness.Patience, func() bool { return !leader.Running() }, func() string { return "the leader still runs" })
		if code := leader.Process().ExitCode(); code != 1 {
			t.Errorf("the leader's exit code is %d", code)
		}
		harness.Says(t, leader.Log(), "the disk did not respond")
		disk.Heal()
		leader.Restart()
		c.WaitWhole()
		load.Verify(load.Pub.Acked() + 50)
	})
}

// A session with the expiry interval of an hour lasts for just that long, also across a restart.
func TestSessionLastsForAnHour(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		n := harness.NewCluster(t, harness.Options{Nodes: 1}).Nodes[0]
		for _, id := range []string{"early", "late"} {
			device := n.Connect(harness.Persistent(id, 3600))
			device.Sub(rawmqtt.Sub("commands", 1))
			device.Disconnect(0)
		}
		n.Connect(harness.Clean("operator")).Pub("commands", 1, false, "open")
		time.Sleep(30 * time.Minute)
		n.Kill()
		n.Restart()
		time.Sleep(29 * time.Minute)
		if got := harness.Payloads(n.Connect(harness.Persistent("early", 3600)).Messages(1, harness.Patience)); got != "open" {
			t.Errorf("after 59 minutes, the device received %q", got)
		}
		time.Sleep(3 * time.Minute)
		if n.Connect(harness.Persistent("late", 3600)).Present {
			t.Error("the session is still there after 62 minutes")
		}
	})
}
