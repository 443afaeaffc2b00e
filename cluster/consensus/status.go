package consensus

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Status is this node's view of the Raft group, its lease and its storage, for operators and health checks.
type Status struct {
	Leader       string
	State        string // as raft names it: Leader, Follower or Candidate
	Term         uint64
	CommitIndex  uint64
	AppliedIndex uint64
	Incarnation  uint64
	Leased       bool
	LeaseLeft    time.Duration
	Servers      []Server
	// Disk is the state of this node's disk. QuorumDiskLow means that the cluster refuses durable publishes.
	Disk          DiskState
	QuorumDiskLow bool
	// SlowSync is how long synced writes to the Raft log take here if they are repeatedly slow, or else 0.
	SlowSync time.Duration
	// SnapshotDamage is what was wrong with a snapshot of this node within the last day.
	SnapshotDamage error
	// LogDamage is what was dropped from this node's Raft log within the last day.
	LogDamage error
	// SnapshotFailure is why this node repeatedly fails to take a snapshot or to truncate its log.
	SnapshotFailure error
	// AwaitsSnapshot is true while this node stores entries and votes, but has no usable state.
	AwaitsSnapshot bool
	// LostEntries is set if this node has stopped because the cluster has lost entries.
	LostEntries *LostEntries
	// PeerRefusal is the ErrPeerRefused with which the other nodes refuse this one while it has no lease. It is
	// nil if they accept it or do not respond.
	PeerRefusal error
	Standing

	// The remaining fields are set only on the leader.

	Leases []LeaseStatus
	// Lagging are the members that do not store what the leader sends. TooOld are those whose version it refuses.
	Lagging, TooOld []string
	// WallOffset is how far the time on which the voters agree is ahead of this node's clock.
	WallOffset time.Duration
}

// LeaseStatus is one node's lease as the leader sees it.
type LeaseStatus struct {
	Node         string
	Incarnation  uint64
	AppliedIndex uint64
	// Granted means that this leader has granted the node a lease. Age is the time since the last grant or,
	// without one, since this leader first saw the incarnation.
	Granted bool
	Age     time.Duration
	// ClockOffset is how far the node's wall clock was ahead of the leader's at its last request. It includes
	// the request's network delay.
	ClockOffset time.Duration
}

// LastEntry returns the term and index of the last Raft log entry, or of the snapshot if no entry follows it.
func (c *Consensus) LastEntry() (term, index uint64) {
	stats := c.raft.Stats() // raft exposes the last term nowhere else
	number := func(name string) uint64 {
		n, _ := strconv.ParseUint(stats[name], 10, 64)
		return n
	}
	if number("last_log_index") > number("last_snapshot_index") {
		return number("last_log_term"), number("last_log_index")
	}
	return number("last_snapshot_term"), number("last_snapshot_index")
}

// Status returns the state of this node and, on the leader, of every node's lease.
func (c *Consensus) Status() Status {
	leader, _ := c.Leader()
	s := Status{
		Leader: leader, State: c.raft.State().String(),
		Term: c.raft.CurrentTerm(), CommitIndex: c.raft.CommitIndex(),
		AppliedIndex: c.deps.State.AppliedIndex(),
		Incarnation:  uint64(c.Incarnation()), Leased: c.HasLease(), LeaseLeft: c.leaseLeft(),
		Servers: c.Servers(),
		Disk:    c.deps.DiskState(), QuorumDiskLow: c.IsQuorumDiskLow(), SlowSync: c.metrics.store.slowDuration(time.Now()),
		SnapshotDamage: c.snaps.recentDamage(), LogDamage: c.recentLogDamage(), SnapshotFailure: c.compactor.persistentFailure(),
		AwaitsSnapshot: c.awaitsSnapshot(), LostEntries: c.lost.Load(), Standing: c.Standing(),
	}
	if !s.Leased {
		s.PeerRefusal = c.explainExpiry(c.handshakes.refusalReason())
	}
	lead := c.lead.Load()
	if lead == nil {
		return s
	}
	g := c.granter
	g.mu.Lock()
	defer g.mu.Unlock()
	now := c.now()
	s.Lagging, s.WallOffset = g.laggingServers(lead.term), g.wallTime().Sub(c.deps.Wall())
	for _, server := range s.Servers {
		if g.isTooOld(server.Node) {
			s.TooOld = append(s.TooOld, server.Node)
		}
	}
	for node, h := range g.holders {
		l := LeaseStatus{Node: node, Incarnation: h.incarnation, AppliedIndex: h.applied, Granted: h.granted, Age: now - h.renewedAt}
		if r, ok := g.clocks[node]; ok {
			l.ClockOffset = time.Unix(0, int64(r.wall+now)).Sub(c.deps.Wall())
		}
		if node == c.cfg.Node {
			l.AppliedIndex = s.AppliedIndex
		}
		s.Leases = append(s.Leases, l)
	}
	slices.SortFunc(s.Leases, func(a, b LeaseStatus) int { return strings.Compare(a.Node, b.Node) })
	return s
}
