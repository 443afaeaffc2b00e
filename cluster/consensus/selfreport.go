package consensus

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"
)

// gaveWayLeases is for how many leases of quick commits a node still reports that it gave way.
const gaveWayLeases = 60

// selfReport is what a node says about itself in each lease request.
type selfReport struct {
	// Process identifies this run of the program. Unlike the nonce, it outlasts the loss of a lease.
	Process string `json:"process,omitempty"`
	// Waiting is for how long its oldest batch has been in flight.
	Waiting time.Duration `json:"waiting,omitempty"`
	// Write is how long its last write to the Raft log took, or the current one if that is longer.
	Write time.Duration `json:"write,omitempty"`
	// Saturated means that many clients are connecting, and that its machine has no CPU time to spare. Busy means
	// either that, or that applying entries takes more than 1/slowFactor of its time.
	Saturated bool `json:"saturated,omitempty"`
	Busy      bool `json:"busy,omitempty"`
	// Empty means that no client is connected to it, and Closed that it would accept none even with a lease.
	Empty  bool `json:"empty,omitempty"`
	Closed bool `json:"closed,omitempty"`
	// These repeat the last verdict, so that the next leader knows of it.
	Excluded   Cause         `json:"excluded,omitempty"`
	ReturnsIn  time.Duration `json:"returns_in,omitempty"`
	DelayedFor time.Duration `json:"delayed_for,omitempty"`
	// GaveWay means that it recently gave up leadership without knowing that it was the cause.
	GaveWay bool `json:"gave_way,omitempty"`
}

// isBusy takes a node that has not reported yet for busy, so that it is neither excluded for load nor expected to lead better.
func (r *selfReport) isBusy() bool { return r.Busy || r.Process == "" }

// Standing is what the leader has last decided about this node.
type Standing struct {
	// Late is why the node takes no new clients, and Excluded why it gets no lease. At most one is set.
	Late, Excluded Cause
	// ReturnsIn is when an exclusion ends if the node keeps up from now on.
	ReturnsIn time.Duration
	// Overloaded means that a quorum of the voters is busy.
	Overloaded bool
}

// selfMonitor collects a node's selfReport, and keeps what the leader has decided about the node.
type selfMonitor struct {
	process                  string
	empty, closed, saturated atomic.Bool
	checksDisk               atomic.Bool
	diskCheck                stopwatch

	mu           sync.Mutex
	standing     Standing
	delayedSince time.Duration // see verdict.DelayedFor; 0 if there is no such delay
	gaveWayUntil time.Duration
	// busy is the result for the time up to checkedAt, when apply had taken applyTime in all.
	busy      bool
	checkedAt time.Time
	applyTime time.Duration
}

// SetClients tells the leader, with the next lease request, whether this node has clients and whether it would
// accept new ones. The leader never excludes the last node that would.
func (c *Consensus) SetClients(connected, accepted bool) {
	c.self.empty.Store(!connected)
	c.self.closed.Store(!accepted)
}

// SetSaturated sets whether many clients are connecting while the machine has no CPU time to spare.
func (c *Consensus) SetSaturated(saturated bool) { c.self.saturated.Store(saturated) }

// Standing returns what the leader has last decided about this node.
func (c *Consensus) Standing() Standing {
	c.self.mu.Lock()
	defer c.self.mu.Unlock()
	return c.self.standing
}

// IsLate reports whether the leader has found this node much slower than the others, whether or not it is excluded yet.
func (c *Consensus) IsLate() bool {
	s := c.Standing()
	return s.Late != "" || s.Excluded != ""
}

// ShouldEvacuate reports whether this node has lost its lease after the leader found it much slower than the others,
// which are ready for its clients. Those have already waited, and should not also wait for the lease to return.
func (c *Consensus) ShouldEvacuate() bool { return c.IsLate() && !c.HasLease() }

// applyVerdict records what the leader has decided. An exclusion ends the lease at once.
func (c *Consensus) applyVerdict(v verdict) {
	next := Standing{Excluded: v.Excluded, ReturnsIn: v.ReturnsIn, Overloaded: v.Overloaded}
	if v.Late {
		next.Late = cmp.Or(v.LateCause, CauseNetwork)
	}
	m := &c.self
	m.mu.Lock()
	before := m.standing
	if m.standing, m.delayedSince = next, 0; v.DelayedFor > 0 {
		m.delayedSince = c.now() - v.DelayedFor
	}
	if v.Excluded != "" && c.hasJustResigned() {
		m.gaveWayUntil = 0 // It was the cause, so the next leader may give way in its turn.
	}
	m.mu.Unlock()
	if v.Excluded != "" {
		c.leaseClient.dropLease()
	}
	if v.CheckDisk && !c.IsLeader() {
		c.checkOwnDisk()
	}
	switch {
	case next.Excluded != "" && before.Excluded == "":
		c.log.Warn("this node is much slower than the others, and serves no clients until it keeps up", "cause", next.Excluded)
	case next.Late != "" && before.Late == "":
		c.log.Info("this node is late, and takes no new clients until it keeps up", "cause", next.Late)
	}
}

// rememberDelay makes this node tell the next leader that its delay began d ago.
func (c *Consensus) rememberDelay(d time.Duration) {
	c.self.mu.Lock()
	defer c.self.mu.Unlock()
	c.self.delayedSince = c.now() - d
}

// rememberGivingWay makes this node report to the next leader for how long it has been slow. If it does not know that
// it was the cause, it also reports for a while that it gave way.
func (c *Consensus) rememberGivingWay(cause Cause) {
	m, limits := &c.self, limitsFor(c.cfg.Lease)
	c.rememberDelay(limits.patience + limits.delay)
	m.mu.Lock()
	defer m.mu.Unlock()
	if cause == CauseNetwork {
		m.gaveWayUntil = c.now() + gaveWayLeases*c.cfg.Lease
	}
}

// prolongGivingWay makes this node go on reporting that it gave way, if it still does.
func (c *Consensus) prolongGivingWay() {
	m := &c.self
	m.mu.Lock()
	defer m.mu.Unlock()
	if now := c.now(); now < m.gaveWayUntil {
		m.gaveWayUntil = now + gaveWayLeases*c.cfg.Lease
	}
}

func (c *Consensus) newSelfReport() selfReport {
	m := &c.self
	check, _, _ := m.diskCheck.recent()
	r := selfReport{Process: m.process, Waiting: c.proposer.longestWait(), Write: max(c.store.latestWrite(), check), Empty: m.empty.Load(), Closed: m.closed.Load()}
	m.mu.Lock()
	defer m.mu.Unlock()
	if elapsed := time.Since(m.checkedAt); elapsed >= c.cfg.renewInterval()/2 {
		spent := c.metrics.applyClock.total()
		m.busy, m.checkedAt, m.applyTime = slowFactor*(spent-m.applyTime) > elapsed, time.Now(), spent
	}
	r.Saturated = m.saturated.Load()
	r.Busy, r.GaveWay = m.busy || r.Saturated, c.now() < m.gaveWayUntil
	if r.Excluded, r.ReturnsIn = m.standing.Excluded, m.standing.ReturnsIn; m.delayedSince != 0 {
		r.DelayedFor = c.now() - m.delayedSince
	}
	return r
}

// stopwatch times calls that do not overlap. Other goroutines can read it, also during a call.
type stopwatch struct {
	mu             sync.Mutex
	began          time.Time // zero between calls
	sum            time.Duration
	last, previous time.Duration
}

func (s *stopwatch) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.began = time.Now()
}

// stop ends a call, and returns its duration.
func (s *stopwatch) stop() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	took := s.running()
	s.began, s.sum, s.last, s.previous = time.Time{}, s.sum+took, took, s.last
	return took
}

// running returns how long the current call has taken so far, or 0. The caller holds mu.
func (s *stopwatch) running() time.Duration {
	if s.began.IsZero() {
		return 0
	}
	return time.Since(s.began)
}

// recent returns the durations of the current call, of the last one and of the one before.
func (s *stopwatch) recent() (current, last, previous time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.running(), s.last, s.previous
}

// total returns the duration of all calls, including the current one.
func (s *stopwatch) total() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sum + s.running()
}
