package consensus

import (
	"sync"
	"sync/atomic"
	"time"
)

// gaveWayLeases is for how many leases of quick commits a node still reports that it gave way.
const gaveWayLeases = 60

// selfMonitor collects a node's selfReport, and keeps what the leader has decided about the node.
type selfMonitor struct {
	process       string
	empty, closed atomic.Bool
	attempts      atomic.Uint64
	late          atomic.Bool // according to the last response

	mu           sync.Mutex
	excluded     Cause
	gaveWayUntil time.Duration
	// busy is the result for the time up to checkedAt, when apply had taken applyTime in all.
	busy      bool
	checkedAt time.Time
	applyTime time.Duration
}

// SetClients tells the leader, with the next lease request, whether this node has clients and whether it would
// accept new ones. The leader never excludes the last node that would. attempts is the running count of the
// connections that clients have opened to it, which shows a storm before any of them has reached the Raft log.
func (c *Consensus) SetClients(connected, accepted bool, attempts uint64) {
	c.self.attempts.Store(attempts)
	c.self.empty.Store(!connected)
	c.self.closed.Store(!accepted)
}

// ShouldEvacuate reports whether this node has lost its lease after the leader found it much slower than the others,
// which are ready for its clients. Those have already waited, and should not also wait for the lease to return.
func (c *Consensus) ShouldEvacuate() bool {
	return c.Excluded() != "" || c.self.late.Load() && !c.HasLease()
}

// Excluded returns why this node gets no lease although it reaches the leader, or "".
func (c *Consensus) Excluded() Cause {
	c.self.mu.Lock()
	defer c.self.mu.Unlock()
	return c.self.excluded
}

// setExcluded records that this node is excluded, and ends its lease at once. With "" it records the contrary.
func (c *Consensus) setExcluded(cause Cause) {
	m := &c.self
	m.mu.Lock()
	before := m.excluded
	if m.excluded = cause; cause != "" && c.hasJustResigned() {
		m.gaveWayUntil = 0 // It was the cause, so the next leader may give way in its turn.
	}
	m.mu.Unlock()
	if cause == "" {
		return
	}
	c.leaseClient.dropLease()
	if before == "" {
		c.log.Warn("this node is much slower than the others, and serves no clients until it keeps up", "cause", cause)
	}
}

// rememberGivingWay makes this node report for a while that it gave way.
func (c *Consensus) rememberGivingWay() {
	c.self.mu.Lock()
	defer c.self.mu.Unlock()
	c.self.gaveWayUntil = c.now() + gaveWayLeases*c.cfg.Lease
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
	r := selfReport{Process: m.process, Waiting: c.proposer.longestWait(), Write: c.store.latestWrite(), Empty: m.empty.Load(), Closed: m.closed.Load()}
	m.mu.Lock()
	defer m.mu.Unlock()
	if elapsed := time.Since(m.checkedAt); elapsed >= c.cfg.renewInterval()/2 {
		spent := c.metrics.applyClock.total()
		m.busy, m.checkedAt, m.applyTime = slowFactor*(spent-m.applyTime) > elapsed, time.Now(), spent
	}
	r.Busy, r.Excluded, r.GaveWay = m.busy, m.excluded, c.now() < m.gaveWayUntil
	r.Resigned = c.hasJustResigned()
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
