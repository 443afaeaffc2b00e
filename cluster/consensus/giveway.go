package consensus

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/internal/backoff"
)

// A leadership transfer needs a leader that works: it waits for the leader's disk, and sends the successor the whole
// log. A leader that is the problem falls silent instead, so that the others replace it as they would a dead one.

const (
	// campaignPauseFactor is for how many election timeouts a node that gave way leaves the election to the others.
	campaignPauseFactor = 6
	// resignIntervalLeases is how many leases must pass before a node that has resigned gives way again.
	resignIntervalLeases = 3
)

var errGaveWay = errors.New("this node has given up leadership, because it is slower than the others")

// giveWay ends this node's leadership. It sends nothing more in its term, and asks the best voter to start an
// election at once. Only leaseGranter.watchProgress calls it.
func (c *Consensus) giveWay(lead *leadership, cause Cause) {
	if leader, _ := c.Leader(); leader != c.cfg.Node || c.trans.silentTerm.Load() >= lead.term || c.hasJustResigned() {
		return
	}
	c.log.Warn("giving up leadership, because other nodes would probably lead faster", "cause", cause)
	c.metrics.gaveWay.Inc()
	lead.paused.Store(true)
	c.pauseCampaigns()
	c.trans.silentTerm.Store(lead.term)
	if c.rememberGivingWay(cause); cause == CauseNetwork {
		c.leaseClient.dropLease() // If it cannot reach the next leader, its clients need not wait for this lease to expire.
	}
	if !backoff.Sleep(lead.ctx, c.cfg.ElectionTimeout/25) { // The appends in flight decide who has the longest log.
		return
	}
	if voters := c.possibleSuccessors(); len(voters) > 0 {
		stored := func(s Server) uint64 { return c.trans.storedIndex(serverID(s.Node, s.Store), lead.term) }
		to := slices.MinFunc(voters, func(a, b Server) int {
			return cmp.Or(cmp.Compare(stored(b), stored(a)), cmp.Compare(c.leaderCostOf(a.Node), c.leaderCostOf(b.Node)))
		})
		if err := c.startElectionAt(lead, to); err != nil {
			c.log.Debug("no voter took over at once", "member", to.Node, "err", err)
		}
	}
}

// resignIfCutOff is called when a leadership has ended. If that was for lack of contact with the others, which can
// form a quorum, this node leaves the election to them: behind a lossy link, it would win and fail again and again.
// Such a link can have silenced one of them some leases earlier. On a saturated machine the cause is more likely the load,
// which another leader would have too.
func (c *Consensus) resignIfCutOff(lead *leadership) {
	if lead == nil || lead.paused.Load() || c.raft.CurrentTerm() != lead.term {
		return
	}
	c.granter.mu.Lock()
	defer c.granter.mu.Unlock()
	p, others := &c.granter.progress, 0
	for _, voter := range p.view.voters {
		if n := p.nodes[voter]; voter != c.cfg.Node && n != nil && p.now-n.reportedAt <= resignIntervalLeases*p.lease {
			others++
		}
	}
	// After a very short term, it may not have heard from them again.
	if !c.self.saturated.Load() && (others > len(p.view.voters)/2 || c.hasJustResigned() && p.now-p.began < p.lease) {
		c.pauseCampaigns()
		c.rememberDelay(p.delay) // The outage counts against it, as it would against a follower.
	}
}

// pauseCampaigns keeps this node out of elections for a while. Its delayed packets can keep the others from electing
// one of them in that time, so a second pause soon after the first is twice as long.
func (c *Consensus) pauseCampaigns() {
	pause := campaignPauseFactor * c.cfg.ElectionTimeout
	if c.hasJustResigned() {
		pause *= 2
	}
	c.trans.campaignPause.Store(int64(pause))
	c.trans.resignedAt.Store(int64(c.now()))
}

// hasJustResigned reports whether this node has resigned within the last resignIntervalLeases.
func (c *Consensus) hasJustResigned() bool {
	return c.trans.resignedWithin(resignIntervalLeases * c.cfg.Lease)
}

// resignedWithin reports whether this node gave way, or lost contact as the leader, less than d ago.
func (t *gatedTransport) resignedWithin(d time.Duration) bool {
	at := time.Duration(t.resignedAt.Load())
	return at != 0 && t.contactTracker.now()-at < d
}

// refuseLateTransfer refuses a TimeoutNow that was delayed until another node leads. Raft would depose that one.
func (c *Consensus) refuseLateTransfer(rpc raft.RPC) bool {
	req, ok := rpc.Command.(*raft.TimeoutNowRequest)
	if !ok {
		return false
	}
	sender := raft.ServerID(req.ID)
	if _, leader := c.raft.LeaderWithID(); leader == "" || sender == leader || sender == serverID(c.cfg.Node, c.cfg.Store) {
		return false
	}
	rpc.Respond(nil, errors.New("another node is the leader by now"))
	return true
}
