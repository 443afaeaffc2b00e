package consensus

import (
	"fmt"
	"testing"
	"time"
)

// A follower that has all entries, but has not applied them, would lead without granting a lease.
func TestNodeThatIsBehindLeavesTheElectionToOthers(t *testing.T) {
	for round := range 6 { // Raft's timeouts are random, so either follower may be the first to notice.
		runVirtual(t, fmt.Sprint(round), func(t *testing.T) {
			c := newReadyCluster(t, 3, func(cfg *Config) { cfg.Lease = 5 * time.Second })
			old, behind, other := c.leader(), c.followers()[round%2], c.followers()[1-round%2]
			defer behind.fsm.apply.pause()()
			_, err := old.Propose(t.Context(), publish("x", 1))
			noError(t, err)
			time.Sleep(3 * time.Second) // how far it is behind
			old.crash()
			eventually(t, "the other follower leads", other.IsLeader)
		})
	}
}

func TestNodeThatIsBehindLeadsIfNoOtherCan(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		old, behind, other := c.leader(), c.followers()[0], c.followers()[1]
		defer behind.fsm.apply.pause()()
		other.crash()
		_, err := old.Propose(t.Context(), publish("x", 1))
		noError(t, err)
		time.Sleep(3 * time.Second) // how far it is behind
		old.crash()
		c.restart(other, true)
		eventually(t, "the node with the longest log is elected", func() bool {
			leader, _ := other.Leader()
			return leader == behind.name
		})
	})
}

func TestLeaderOutlastsAStallInAStorm(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		leader := c.leader()
		saturate := func(is bool) {
			for _, n := range c.nodes {
				n.SetSaturated(is)
			}
			time.Sleep(time.Second) // until all have changed their timeouts
		}
		saturate(true)
		for range 5 {
			c.isolate(leader)
			eventually(t, "the leader steps down", func() bool { return !leader.IsLeader() })
			c.reconnect(leader)
			if c.waitForLeases(); c.leader() != leader {
				t.Fatal("another node leads")
			}
			time.Sleep(time.Second) // until all have reported to it
		}

		saturate(false)
		for _, n := range c.nodes {
			if got := n.raft.ReloadableConfig().HeartbeatTimeout; got != n.cfg.HeartbeatTimeout {
				t.Errorf("after the storm, %s waits %v for a leader", n.name, got)
			}
		}
	})
}
