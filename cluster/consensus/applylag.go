package consensus

import "time"

// A commit needs only a quorum's disks, so it says nothing about how fast the other nodes apply. One that falls
// behind answers its clients late, until they give up. The leader sees each node's applied index in its lease
// requests, and tells all nodes while one is behind, so that they admit fewer clients until it has caught up.

// applyLag follows one node's applied index on the leader.
type applyLag struct {
	target    uint64        // the highest applied index of any node at checkedAt
	checkedAt time.Duration // by Consensus.now
	behind    bool          // at checkedAt, the node had not reached the target of the check before
}

// checkLag compares the applied index of h with that of the fastest node about a renewal earlier. The commit index
// would not do, because the state never sees some kinds of entry. The caller holds mu.
func (g *leaseGranter) checkLag(h *leaseHolder) {
	if h.renewedAt-h.lag.checkedAt < g.c.cfg.renewInterval()*3/4 {
		return
	}
	fastest := g.c.deps.State.AppliedIndex()
	for _, other := range g.holders {
		fastest = max(fastest, other.applied)
	}
	h.lag = applyLag{target: fastest, checkedAt: h.renewedAt, behind: h.applied < h.lag.target}
}

// noteAlive advances aliveUntil for a node that renews its lease in time. While its apply is behind, the entries that it has
// only stored do not count, because the clients of their claims are still waiting for CONNACK.
func (h *leaseHolder) noteAlive(stored uint64) {
	if h.aliveUntil = max(h.aliveUntil, h.applied); !h.lag.behind {
		h.aliveUntil = max(h.aliveUntil, stored)
	}
}

// isAnyBehind reports whether a node that is still renewing its lease applies too slowly for its load. The caller
// holds mu.
func (g *leaseGranter) isAnyBehind(now time.Duration) bool {
	for _, h := range g.holders {
		if h.lag.behind && h.takesLoad && now-h.renewedAt < 2*g.c.cfg.renewInterval() {
			return true
		}
	}
	return false
}

// IsApplyBehind reports whether, at this node's last lease renewal, some node that counts had not applied what
// another had about a renewal earlier. It is cheap.
func (c *Consensus) IsApplyBehind() bool { return c.leaseClient.applyBehind.Load() }
