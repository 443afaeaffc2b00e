package broker

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// slowScanTime is the duration above which a read of retained or history messages is throttled.
const slowScanTime = time.Millisecond

// scanQueue lets one client at a time do an expensive read, so that together they use at most one core. It
// covers history reads, and retained scans whose last read was slow because the filter matches few of many.
//
// A client pauses for as long as its read took, and that time sets its priority. On a busy machine most of it
// is spent waiting for a core, so also pausing once for each other client would be far too long.
type scanQueue struct {
	mu      sync.Mutex
	waiters []scanWaiter // the first one may read; the others are sorted by due
}

// scanWaiter is a client in the scanQueue. The one with the earliest due time reads next.
type scanWaiter struct {
	c   *sync.Cond    // its client.cond
	due time.Duration // since the broker's start
}

// join inserts c by its due time, but never ahead of the client that is reading.
func (l *scanQueue) join(c *sync.Cond, due time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := min(len(l.waiters), 1)
	i, _ := slices.BinarySearchFunc(l.waiters[first:], due, func(k scanWaiter, due time.Duration) int { return cmp.Compare(k.due, due) })
	l.waiters = slices.Insert(l.waiters, first+i, scanWaiter{c, due})
}

// isFirst reports whether it is c's turn to read. c must have joined the queue.
func (l *scanQueue) isFirst(c *sync.Cond) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.waiters[0].c == c
}

// leave removes c from the queue. If c was first, it returns the client that may read next, if any.
func (l *scanQueue) leave(c *sync.Cond) (next *sync.Cond) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.waiters, func(k scanWaiter) bool { return k.c == c })
	if l.waiters = slices.Delete(l.waiters, i, i+1); i > 0 || len(l.waiters) == 0 {
		return nil
	}
	return l.waiters[0].c
}

// leaveAndWakeNext removes c and wakes the client that may read next. The caller must hold no client.mu.
func (l *scanQueue) leaveAndWakeNext(c *sync.Cond) {
	if next := l.leave(c); next != nil {
		next.L.Lock()
		defer next.L.Unlock()
		next.Broadcast()
	}
}

func (l *scanQueue) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.waiters)
}

// awaitScanTurn waits for the client's turn in the scan queue, if its last retained read was slow. wanted is
// false if the scan was stopped or the connection began to close meanwhile. done must always be called.
func (s *retainedSender) awaitScanTurn(p *retainedScan) (wanted bool, done func()) {
	s.cond.L.Lock()
	defer s.cond.L.Unlock()
	queue := &s.b.longScans
	if s.scanDue == 0 {
		return true, func() {}
	}
	queue.join(s.cond, s.scanDue)
	for !s.conn.isClosingLocked() && !p.stopped && !queue.isFirst(s.cond) {
		s.cond.Wait()
	}
	return !s.conn.isClosingLocked() && !p.stopped, func() { queue.leaveAndWakeNext(s.cond) }
}
