package consensus

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"google.golang.org/protobuf/proto"
)

// leaderInfo identifies the leader as this node sees it. Any change to it ends the streams to the leader.
type leaderInfo struct {
	node string
	term uint64
	// ready means that this node is the leader and has applied all entries of earlier terms, so that it may
	// assign timestamps and grant leases.
	ready bool
}

// leadership is the state of one term in which this node leads. It exists once the entries of earlier terms
// are applied, and its ctx ends when the node steps down.
type leadership struct {
	term     uint64
	ctx      context.Context
	clock    *Clock // guarded by proposeMu
	group    *groupCommit
	paused   atomic.Bool // proposals are refused: leadership is being transferred
	appended sync.Map    // *appendedBatches by node
	// skewChecked means that checkClockSkew has run in this term, and since the last pause.
	skewChecked atomic.Bool
	// skipped is how much of the time in pauses the clock has left out. proposeMu guards it.
	pauses  pauseWatch
	skipped time.Duration
	// startStamp is the last timestamp before this term.
	startStamp int64
	// jump is a jump of cluster time against wall time that must be recorded before the next entry.
	// offsetChecked means that the two have been compared in this term. proposeMu guards both.
	jump          clockJump
	offsetChecked bool
	// offsetCheckedAt is when the granter's goroutine last compared cluster time with wall time.
	offsetCheckedAt time.Duration
}

// watchLeadership starts and ends this node's leadership as raft reports won and lost elections. Raft blocks
// until its notifications are received.
func (c *Consensus) watchLeadership() {
	cancel := func() {}
	resign := func() {
		// The lock ensures that a concurrent becomeLeader either sees its context cancelled or is undone here.
		c.proposeMu.Lock()
		defer c.proposeMu.Unlock()
		cancel()
		c.lead.Store(nil)
	}
	defer resign()
	for {
		select {
		case <-c.ctx.Done():
			return
		case won := <-c.leaderNotify:
			c.resignIfCutOff(c.lead.Load())
			resign()
			if won {
				ctx, stop := context.WithCancel(c.ctx)
				cancel = stop
				c.wg.Go(func() { c.becomeLeader(ctx) })
			}
			c.refreshLeader()
		}
	}
}

// becomeLeader makes a newly elected leader ready to propose. It first waits for a barrier, because its
// timestamps must continue from those of entries that it has stored but not yet applied.
func (c *Consensus) becomeLeader(ctx context.Context) {
	term := c.raft.CurrentTerm()
	if err := c.raft.Barrier(0).Error(); err != nil {
		c.log.Debug("lost leadership before taking over", "err", err)
		return
	}
	if !c.leadWithoutState(ctx, term) {
		return
	}
	c.proposeMu.Lock()
	if ctx.Err() == nil {
		stamp := c.deps.State.Stamp()
		age := c.granter.age.update(stamp, true, c.now())
		c.granter.resetForNewTerm(c.loggedWallTime(firstStamp(stamp, age)))
		now := c.now()
		lead := &leadership{
			term: term, ctx: ctx, startStamp: stamp, jump: jumpNewTerm, pauses: pauseWatch{readAt: now},
			clock: NewClock(firstStamp(stamp, age), now, c.deps.Wall()),
		}
		lead.group = newGroupCommit(c.proposer.linger.maxDelay, func(batches [][]byte) (raft.ApplyFuture, error) {
			return c.proposeGroup(lead, batches)
		})
		c.lead.Store(lead)
	}
	c.proposeMu.Unlock()
	c.log.Info("this node is now the leader", "node", c.cfg.Node, "term", term)
	c.refreshLeader()
}

// watchLeader keeps c.leader up to date with the leader that raft knows, until the node stops.
func (c *Consensus) watchLeader() {
	ch := make(chan raft.Observation, 16)
	o := raft.NewObserver(ch, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	c.raft.RegisterObserver(o)
	defer c.raft.DeregisterObserver(o)
	// It also polls: raft drops observations that come too fast, and makes none for a re-elected leader.
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-ch:
		case <-time.After(wakeup.UntilNextTick(wakeup.BaseInterval)):
		}
		c.refreshLeader()
	}
}

// refreshLeader reads the leader from raft. On a change it wakes the waiters and reroutes the proposer.
func (c *Consensus) refreshLeader() {
	address, id := c.raft.LeaderWithID()
	term := c.raft.CurrentTerm()
	// Raft learns of a new leader only when this node's disk responds. The lease must be renewed there before that.
	if req := c.announced.Load(); req != nil && req.Term > term {
		address, id, term = raft.ServerAddress(req.Addr), raft.ServerID(req.ID), req.Term
	}
	var now leaderInfo
	now.node, _ = splitID(id)
	if now.node != "" {
		now.term = term
	}
	if lead := c.lead.Load(); lead != nil && now.node == c.cfg.Node {
		now.ready = true
		now.term = lead.term
	}
	c.leaderMu.Lock()
	defer c.leaderMu.Unlock()
	if now == c.leader {
		return
	}
	if now.node != "" && now.node != c.leader.node {
		_, _, at := splitAddress(address)
		if c.deps.OnAddress != nil && now.node != c.cfg.Node {
			c.deps.OnAddress(now.node, at)
		}
		c.metrics.leaderChanges.Inc()
	}
	c.leader = now
	close(c.leaderChanged)
	c.leaderChanged = make(chan struct{})
	c.proposer.reroute()
}

// currentLeader returns the leader and a channel that is closed when it changes.
func (c *Consensus) currentLeader() (leaderInfo, <-chan struct{}) {
	c.leaderMu.Lock()
	defer c.leaderMu.Unlock()
	return c.leader, c.leaderChanged
}

// Leader returns the ID of the node that this node believes to be the leader, and false if it knows none.
func (c *Consensus) Leader() (node string, ok bool) {
	l, _ := c.currentLeader()
	return l.node, l.node != ""
}

// IsLeader reports whether this node is the leader and is ready to propose.
func (c *Consensus) IsLeader() bool { return c.lead.Load() != nil }

// awaitLeadership waits until this node is ready to lead, or returns nil after timeout. A peer may learn of
// this node's election before the node is ready.
func (c *Consensus) awaitLeadership(ctx context.Context, timeout time.Duration) *leadership {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		_, changed := c.currentLeader()
		if lead := c.lead.Load(); lead != nil {
			return lead
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// propose gives raft the entry that encode returns for the current cluster time, in ms. It blocks while
// raft's queue is full, as with a slow disk. The future resolves when the entry is applied here.
func (c *Consensus) propose(lead *leadership, encode func(stamp int64) ([]byte, error)) (raft.ApplyFuture, error) {
	c.proposeMu.Lock()
	defer c.proposeMu.Unlock()
	if lead == nil || c.lead.Load() != lead {
		return nil, ErrNotLeader
	}
	if lead.paused.Load() {
		return pausedFuture{}, nil
	}
	stamp, _, wall := c.readClock(lead)
	if lead.jump != jumpNone {
		c.proposeWallOffset(lead, stamp, wall) // Raft keeps the order, so there is no need to wait
	}
	data, err := encode(stamp)
	if err != nil {
		return nil, err
	}
	return c.raft.ApplyLog(raft.Log{Data: data}, 0), nil
}

// proposeEntry timestamps and proposes one of the leader's own entries, and waits until it is applied here.
func (c *Consensus) proposeEntry(lead *leadership, e *logpb.Entry) error {
	f, err := c.propose(lead, func(stamp int64) ([]byte, error) {
		e.Stamp = stamp
		return proto.Marshal(e)
	})
	if err != nil {
		return err
	}
	return mapRaftError(f.Error())
}
