package consensus

import (
	"math"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// A witness must be allowed to win an election, because it may have the only current Raft log among the survivors. It
// passes leadership on once another voter has caught up.

// leaderCost orders voters by how badly they would lead; 0 is best. Speed counts first and disk space next, so that
// two nodes that each have a reason do not pass leadership back and forth.
func leaderCost(slow bool, disk DiskState, witness bool) int {
	cost := 2 * int(disk)
	if witness {
		cost++
	}
	if slow {
		cost += 2 * int(DiskFull+1)
	}
	return cost
}

// leaderCostOf returns the leaderCost of another voter, which is highest if it has no lease. Leader only.
func (c *Consensus) leaderCostOf(node string) int {
	disk, leased := c.granter.diskOfHolder(node)
	if !leased {
		return math.MaxInt
	}
	return leaderCost(c.wouldLeadBadly(node), disk, c.isWitness(node))
}

// wouldLeadBadly reports whether another voter is much slower than this leader.
func (c *Consensus) wouldLeadBadly(node string) bool {
	c.granter.mu.Lock()
	defer c.granter.mu.Unlock()
	return c.granter.progress.wouldLeadBadly(node, c.store.latestWrite())
}

func (c *Consensus) isWitness(node string) bool {
	return slices.ContainsFunc(c.deps.State.Members(), func(m *logpb.Member) bool { return m.Node == node && m.Witness })
}

// yieldLeadershipLoop periodically transfers leadership if this node is a witness or short of disk space, and another
// voter would lead better.
func (c *Consensus) yieldLeadershipLoop() {
	for range wakeup.Ticks(c.ctx, c.cfg.renewInterval()) {
		disk := c.deps.DiskState()
		if !c.IsLeader() {
			continue
		}
		to, ok := c.betterLeader(leaderCost(false, disk, c.isWitness(c.cfg.Node)))
		if !ok {
			continue
		}
		if disk == DiskOK {
			c.log.Info("transferring leadership, because this node is a witness", "member", to.Node)
		} else {
			c.log.Warn("transferring leadership to a node with more free disk space", "member", to.Node)
		}
		if err := c.transferTo(to); err != nil {
			c.log.Debug("failed to transfer leadership", "member", to.Node, "err", err)
		}
	}
}

// betterLeader returns the voter that has a lease and the lowest leaderCost, if that is below own.
func (c *Consensus) betterLeader(own int) (best Server, ok bool) {
	if own == 0 {
		return best, false
	}
	for _, s := range c.otherVoters() {
		if cost := c.leaderCostOf(s.Node); cost < own {
			best, own, ok = s, cost, true
		}
	}
	return best, ok
}

// diskOfHolder returns the disk state that a node has reported, and whether that node has a lease.
func (g *leaseGranter) diskOfHolder(node string) (_ DiskState, leased bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	report, known := g.disks[node]
	h := g.holders[node]
	return report.state, known && h != nil && h.granted && g.c.now()-h.renewedAt <= g.c.cfg.Lease
}
