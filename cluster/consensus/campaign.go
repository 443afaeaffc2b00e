package consensus

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// Raft elects any voter whose log is long enough, as soon as the leader has been silent for a moment. This file
// decides when a node had better wait (DESIGN.md, "Elections under load").

var errApplyBehind = errors.New("this node leaves the election to the others, because it has entries to apply first")

// campaignWatch is the state of one node's decisions. Only leaseGranter.watchProgress uses it.
type campaignWatch struct {
	c         *Consensus
	queued    timeline      // of the entries that raft has queued for the state
	applyTime time.Duration // in all, at the last update
	ledLast   bool          // the last leader that this node knows of is itself
	patient   bool          // raft has the longer timeouts
}

// update decides whether this node would ask for votes now, and after how long a silence of the leader.
func (w *campaignWatch) update() {
	c := w.c
	// A new leader grants no lease until it has applied its whole log, so the node that is least behind goes first.
	c.trans.leavesElection.Store(time.Since(c.raft.LastContact()) < min(w.applyLag(), c.cfg.Lease))

	// An overloaded leader can stall for a second, and then steps down. It is elected again if the others wait.
	if leader, ok := c.Leader(); ok {
		w.ledLast = leader == c.cfg.Node
	}
	if patient := c.self.saturated.Load() && !w.ledLast; patient != w.patient {
		w.setPatient(patient)
	}
}

// applyLag returns for how long the oldest entry that is not applied has been queued.
func (w *campaignWatch) applyLag() time.Duration {
	c := w.c
	now, spent := c.now(), c.metrics.applyClock.total()
	if spent == w.applyTime {
		w.queued = nil // Whatever is left is of a kind that the state never sees.
		return 0
	}
	w.applyTime = spent
	w.queued.add(c.raft.AppliedIndex(), now, now-c.cfg.Lease)
	return w.queued.lag(c.deps.State.AppliedIndex(), now)
}

func (w *campaignWatch) setPatient(patient bool) {
	c, factor := w.c, time.Duration(1)
	if w.patient = patient; patient {
		factor = overloadFactor
	}
	config := c.raft.ReloadableConfig()
	config.HeartbeatTimeout, config.ElectionTimeout = factor*c.cfg.HeartbeatTimeout, factor*c.cfg.ElectionTimeout
	if err := c.raft.ReloadConfig(config); err != nil {
		c.log.Error("failed to change the election timeouts", "err", err)
	}
}

// RequestPreVote implements raft.WithPreVote. A node asks for no pre-votes if it could not store an entry, has just
// given way, or is behind with applying entries.
func (t *gatedTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if err := t.checkDisk(); err != nil {
		return err
	}
	if t.resignedWithin(time.Duration(t.campaignPause.Load())) { // With the longest log, it would win again.
		return errGaveWay
	}
	if t.leavesElection.Load() {
		return errApplyBehind
	}
	return t.NetworkTransport.RequestPreVote(id, target, withLevel(req, t.level), resp)
}

var _ raft.WithPreVote = (*gatedTransport)(nil)
