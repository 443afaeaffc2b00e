package consensus

import (
	"slices"
	"sync"
	"testing"
)

func TestSlowApplyIsReportedToAll(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		leader, slow, other := c.leader(), c.followers()[0], c.followers()[1]
		allReport := func(behind bool) func() bool {
			return func() bool {
				return !slices.ContainsFunc([]*testNode{leader, slow, other}, func(n *testNode) bool { return n.IsApplyBehind() != behind })
			}
		}
		othersTakeClients := func(accepted bool) {
			leader.SetClients(true, accepted)
			other.SetClients(true, accepted)
		}
		othersTakeClients(false)
		resume := sync.OnceFunc(slow.fsm.apply.pause())
		defer resume()
		_, err := leader.Propose(t.Context(), publish("x", 1))
		noError(t, err)
		eventually(t, "all nodes know that one is behind", allReport(true))
		othersTakeClients(true)
		eventually(t, "a node that takes no new clients slows no logins", allReport(false))
		othersTakeClients(false)
		eventually(t, "it takes clients again, and is still behind", allReport(true))
		resume()
		// The state never sees a barrier, so it must not count as missing.
		noError(t, leader.raft.Barrier(0).Error())
		eventually(t, "all nodes know that it has caught up", allReport(false))
	})
}

func TestStoredEntriesOfALaggingNodeDoNotCountAsServed(t *testing.T) {
	for behind, want := range map[bool]uint64{false: 20, true: 10} {
		h := &leaseHolder{applied: 10, lag: applyLag{behind: behind}}
		if h.noteAlive(20); h.aliveUntil != want {
			t.Errorf("behind %v: alive until %d, want %d", behind, h.aliveUntil, want)
		}
	}
}
