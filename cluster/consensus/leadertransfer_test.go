package consensus

import (
	"errors"
	"testing"
	"time"
)

// lead has n stand for election until it leads.
func (c *cluster) lead(n *testNode) {
	c.t.Helper()
	var asked time.Time
	eventually(c.t, n.name+" leads and accepts proposals", func() bool {
		if leader, _ := n.Leader(); leader != n.name && time.Since(asked) > n.cfg.ElectionTimeout {
			asked = time.Now()
			_ = startOwnElection(n.trans, serverID(n.name, n.cfg.Store), n.layer.self) // tried again
		}
		return n.IsLeader()
	})
}

// hashicorp/raft issue 696: two transfers to a follower that lags, then a lost and a won election.
// With raft's own transfer the node then leads and refuses every proposal until it is restarted.
func TestReelectedAfterFailedTransfers(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		leader, other, slow := c.leader(), c.followers()[0], c.followers()[1]
		resume := slow.incoming.pause()
		defer resume()
		for i := range 2 {
			leader.mustCommit(t, "before", i)
			if err := leader.transferTo(slow.asServer()); err == nil {
				t.Fatal("the transfer to a node that hears nothing succeeded")
			}
		}
		c.lead(other)
		resume()
		leader.mustCommit(t, "between", 0)
		c.lead(leader)
		for _, n := range c.nodes {
			n.mustCommit(t, "after-"+n.name, 0)
		}
	})
}

// In an idle cluster a dead follower's log is as long as any other.
func TestTransferSkipsSilentVoter(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		leader, silent, other := c.leader(), c.followers()[0], c.followers()[1]
		eventually(t, "the logs are equal", func() bool { return silent.raft.LastIndex() == leader.raft.LastIndex() })
		defer silent.incoming.pause()()
		noError(t, leader.TransferLeadership())
		eventually(t, "the voter that answers leads", other.IsLeader)
		if err := leader.TransferLeadership(); !errors.Is(err, ErrNotLeader) {
			t.Errorf("transfer by a follower: %v", err)
		}
	})
}

func TestFailedTransferResumesProposals(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 1, nil)
		if err := c.leader().TransferLeadership(); err == nil || errors.Is(err, ErrNotLeader) {
			t.Errorf("transfer by the only voter: %v", err)
		}
		c.leader().mustCommit(t, "after", 0)
	})
}
