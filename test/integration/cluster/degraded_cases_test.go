//go:build linux

package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/inprocess"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/setup"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// keepBusy has a client of n publish fifty messages a second, until the test ends.
func keepBusy(c *harness.Cluster, n *harness.Node) {
	c.Record(c.T).Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(n), Name: "busy", Expiry: 3600, QoS: 1, Topics: []string{"busy"}, Rate: 50, Window: 1000})
}

// A node that falls behind stops serving, so that a ban holds there too (P11). It returns when it keeps up.
func TestLaggingNodeServesNobody(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		leader, slow := c.Leader(), c.Followers()[0]
		banned, sender := slow.Connect(harness.Clean("banned")), leader.Connect(harness.Clean("sender"))
		banned.Sub(rawmqtt.Sub("secret", 0))
		keepBusy(c, leader)
		c.Bubble().Disk(slow.ID).SetLatency(2 * time.Second)
		time.Sleep(3 * time.Second)                                // until the node is behind
		_, _ = leader.TryCLI("", "ban", "add", "client", "banned") // It may name the node as one that has yet to apply it.
		leader.AwaitStatus("the alarm", harness.HasAlarm("lagging", slow.ID))
		sender.Pub("secret", 0, false, "later")
		if p, err := banned.Read(time.Second); err == nil && p.Type == rawmqtt.PUBLISH {
			t.Errorf("the banned client received %q", p.Payload)
		}
		slow.WaitReadyz(503, 8*time.Second)
		code, body := slow.Ready()
		if harness.Says(t, body, `"caught_up":false`, "much slower than the others (disk)"); code != 503 {
			t.Errorf("/readyz says %d", code)
		}
		time.Sleep(10 * time.Second) // until it is more than a lease behind
		status, _ := leader.TryCLI("", "status")
		harness.Says(t, status, "cannot tolerate a voter failure", "check its disk")
		leader.RefusesCLI([]string{"upgrade", "--check"}, "quorum without it")

		c.Bubble().Disk(slow.ID).Heal()
		if took := slow.WaitReadyz(200, harness.Patience); took < 5*time.Second {
			t.Errorf("the node serves again after only %v", took)
		}
	})
}

// A witness catches up after a burst that takes its link 12 s, and is not relied on meanwhile.
func TestWitnessBehindAThinLink(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, rooms, victims := degradedSite(t, "witness")
		leader, witness := c.Leader(), victims[0]
		other := rooms[1-slices.Index(rooms, leader)]
		c.Bubble().Network.Link(leader.ID, witness.ID).SetBandwidth(500_000)
		camera := leader.Connect(harness.Clean("camera"))
		for i := range 12 {
			camera.Pub(fmt.Sprint("picture/", i), 1, true, strings.Repeat("x", 500_000))
		}
		time.Sleep(7 * time.Second) // more than a lease, and less than the transfer takes
		other.RefusesCLI([]string{"upgrade", "--check"}, "quorum without it")
		time.Sleep(7 * time.Second) // until the transfer is over
		other.Kill()
		if took := timePublish(camera, 10); took > time.Second {
			t.Errorf("after the loss of a room, an acknowledgement took %v", took)
		}
	})
}

// A voter that answers, but gets no entries, does not count towards the failures that the cluster tolerates.
func TestVoterThatStoresNothingDoesNotCount(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		leader, cutOff, other := c.Leader(), c.Followers()[0], c.Followers()[1]
		c.Bubble().Network.Link(leader.ID, cutOff.ID).SetMTU(1400)
		timePublish(leader.Connect(harness.Clean("sensor")), 2000)
		time.Sleep(7 * time.Second) // more than a lease
		for _, n := range []*harness.Node{leader, other} {
			status, _ := n.TryCLI("", "status")
			harness.Says(t, status, "cannot tolerate a voter failure")
		}
	})
}

// Only one device sends messages that are too large for the leader's link, and it does so at a follower.
func TestLeaderThatLargeBatchesDoNotReach(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		leader, followers, run := c.Leader(), c.Followers(), c.Record(t)
		for _, n := range followers {
			c.Bubble().Network.Link(leader.ID, n.ID).SetMTU(1400)
			c.Bubble().Network.Link(n.ID, leader.ID).SetMTU(1400)
		}
		camera := run.Publish(transcript.PublisherConfig{Endpoint: c.Endpoint(followers...), Name: "camera", Expiry: 3600, QoS: 1,
			Topics: []string{"picture"}, Rate: 1, Window: 1, Size: 2000})
		if time.Sleep(harness.RecoveryTime); camera.Acked() == 0 {
			t.Errorf("nothing was acknowledged within %v", harness.RecoveryTime)
		}
	})
}

// A node without clients that lags does not slow down the logins at the others.
func TestLaggingStandbySlowsNoLogins(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		leader, standby := c.Leader(), c.JoinWith("--serving-only")
		keepBusy(c, leader)
		logins := func() time.Duration {
			began := time.Now()
			for i := range 200 {
				leader.Connect(harness.Clean(fmt.Sprint("device", i))).Disconnect(0)
			}
			return time.Since(began)
		}
		usual := logins()
		c.Bubble().Disk(standby.ID).SetLatency(2 * time.Second)
		time.Sleep(3 * time.Second) // until the standby is behind
		if took := logins(); took > usual*3/2 {
			t.Errorf("the logins took %v instead of %v", took, usual)
		}
	})
}

// After a crash, a node without a quorum has not applied all that it knows to be committed.
func TestStaleBackupIsCompleteOrFails(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		n, v := c.Nodes[1], harness.NewVault(t)
		n.Connect(harness.Clean("panel")).Pub("setpoint", 1, true, "21")
		time.Sleep(3 * time.Second)
		for _, each := range c.Nodes {
			each.Kill()
		}
		n.Start()
		time.Sleep(3 * time.Second)
		backUp := []string{"backup", c.Dir + "/stale.mqb", "--stale", "--recipient", v.Recipient}
		n.RefusesCLI(backUp, "would lack committed changes", "mqcluster recover")

		c.Nodes[0].Restart()
		n.WaitReady(harness.Patience)
		c.Nodes[0].Kill()
		time.Sleep(10 * time.Second) // until the node has noticed that the quorum is gone
		harness.Says(t, n.CLI(backUp...), "1 retained", "stale")
	})
}

// An entry that no node can apply stops them all. recover --before gives back everything that came before it.
func TestRecoverBeforeAnEntry(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := harness.NewCluster(t, harness.Options{})
		n := c.Leader()
		sub := n.Connect(harness.Persistent("sub", 3600))
		sub.Sub(rawmqtt.Sub("kept", 1))
		sub.Disconnect(0)
		pub := n.Connect(harness.Clean("pub"))
		for range 100 {
			pub.Pub("kept", 1, false, "x")
		}
		for _, each := range c.Nodes {
			each.Kill()
		}
		last := n.Inspect()
		index := last.LastIndex + 1
		setup.Must(t, inprocess.AppendUnreadableEntry(n.Path("raft"), index, last.LastTerm))
		before := fmt.Sprint(index)
		n.RefusesCLI([]string{"recover", "--yes"}, "apply Raft log entry "+before)
		n.RefusesCLI([]string{"recover", "--yes", "--before", "1"}, "has already applied")
		n.RefusesCLI([]string{"recover", "--yes", "--before", fmt.Sprint(index + 100)}, "ends at entry")
		harness.Says(t, n.CLI("recover", "--inspect", "--before", before), "discards the Raft log entries "+before, "1 unreadable")

		harness.Says(t, n.CLI("recover", "--yes", "--before", before), "before-recovery-"+before)
		n.RefusesCLI([]string{"recover", "--yes", "--before", before}, "has already applied")
		out, err := harness.Command(t, "", "recover", "--inspect", "--before", before, "--data-dir", n.Path("before-recovery-"+before))
		setup.Must(t, err)
		harness.Says(t, out, "1 unreadable")
		n.Restart()
		n.Connect(harness.Persistent("sub", 3600)).Messages(100, harness.Patience)
	})
}
