package broker

import (
	"cmp"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// sweepInterval is the resolution of Broker.tick, and how often the connections that are due are checked for
// timeouts. No packet has a timer of its own.
const sweepInterval = wakeup.BaseInterval

// maxPause is the time between two sweeps beyond which the process counts as having been paused.
const maxPause = 2 * time.Second

// noSweep is the tick at which a connection without any deadline is due.
const noSweep = math.MaxInt64

// sweepSchedule says when the sweeper must next visit each connection.
type sweepSchedule struct {
	mu            sync.Mutex // no other lock is taken under it
	due           wakeup.Schedule[*client]
	requested     atomic.Pointer[client] // those that have called requestSweep, linked by nextRequested
	policyVersion atomic.Uint64          // the Authenticator.Version at the last sweep
	resumedAt     atomic.Int64           // the tick at which the last pause ended, or 0
}

// requestSweep has the next sweep visit c. Call it after the change that the sweeper must see. No request is lost,
// because the sweeper clears sweepRequested before it reads anything else. It takes no lock: thousands of writers call it
// at once, and each would hold its write buffer while it waits.
func (c *client) requestSweep() {
	if c.sweepRequested.Load() || c.sweepRequested.Swap(true) {
		return
	}
	for list := &c.b.sweeps.requested; ; {
		if c.nextRequested = list.Load(); list.CompareAndSwap(c.nextRequested, c) {
			return
		}
	}
}

// addRequested makes the connections due that have called requestSweep. The caller holds mu.
func (s *sweepSchedule) addRequested() {
	for next := s.requested.Swap(nil); next != nil; {
		c := next
		if next, c.nextRequested = c.nextRequested, nil; !c.unregistered {
			c.sweepRequested.Store(false)
			s.due.Add(c, 0)
		}
	}
}

// scheduleSweep has the sweeper visit c no later than its first sweep after tick.
func (c *client) scheduleSweep(tick int64) {
	s := &c.b.sweeps
	s.mu.Lock()
	defer s.mu.Unlock()
	if tick != noSweep && !c.unregistered {
		s.due.Add(c, tick/int64(sweepInterval))
	}
}

// cancelSweeps removes an ended connection from the schedule, which would otherwise keep it in memory.
func (c *client) cancelSweeps() {
	c.b.sweeps.mu.Lock()
	defer c.b.sweeps.mu.Unlock()
	c.unregistered = true
	c.sweepRequested.Store(true) // Later requests then do nothing.
	c.b.sweeps.addRequested()
	c.b.sweeps.due.Remove(c)
}

// sweepLoop advances the coarse clock and calls sweepAt every sweepInterval, until the broker closes.
func (b *Broker) sweepLoop() {
	for range wakeup.Ticks(b.ctx, sweepInterval) {
		now := int64(time.Since(b.start)) + 1
		b.advanceTick(now)
		b.sweepAt(now)
	}
}

// advanceTick sets the coarse clock. A pause of the process counts against no client, whose packets may be waiting unread.
func (b *Broker) advanceTick(now int64) {
	if gap := now - b.tick.Swap(now); gap > int64(maxPause) {
		b.sweeps.resumedAt.Store(now)
		for _, c := range b.openConnections() {
			c.flow.excusePause(gap, now)
		}
	}
	// If the pause was the leader's, an entry soon says that cluster time stood still. Otherwise the estimate was right.
	if resumed := b.sweeps.resumedAt.Load(); resumed == 0 || now-resumed > int64(maxPause) {
		b.clock.awakeAt.Store(new(time.Now()))
	}
	b.clock.millis()
}

// sweepAt does the periodic work at tick now: it visits the connections that are due, disconnects all if the
// lease has been lost for too long, and retries work that was waiting for the lease.
func (b *Broker) sweepAt(now int64) {
	since := b.leaseLostAt.Load()
	leaseExpired := since != 0 && (now-max(since, b.sweeps.resumedAt.Load()) > int64(b.Config().NoLeaseTimeout) || b.evacuating.Load())
	leased := b.deps.Log.Leased()
	if b.serving.Load() && leased {
		b.progress.wakeForRetries()
		if b.hasStaleSubLists() {
			b.progress.wakeLoop()
		}
	}
	policy := b.deps.Auth.Version()
	// Once the lease has expired, the only connections left are those that are closing or about to be refused.
	if b.sweeps.policyVersion.Swap(policy) != policy || leaseExpired {
		for _, c := range b.openConnections() {
			if leaseExpired {
				c.disconnect(b.withWillGrace(fsm.ReasonNodeUnavailable))
			} else if c.groupPerms.Load() != nil {
				c.requestSweep()
			}
		}
	}
	b.sweeps.mu.Lock()
	b.sweeps.addRequested()
	due := b.sweeps.due.Take(now / int64(sweepInterval))
	b.sweeps.mu.Unlock()
	b.n.visits.Add(uint64(len(due)))
	for _, c := range due {
		if c.wakeOnSweep.Load() && c.wakeOnSweep.Swap(false) {
			c.mu.Lock()
			c.wakeWriter()
			c.mu.Unlock()
		}
		c.sweepAt(now)
		c.scheduleSweep(c.nextSweep())
	}
	b.historySubs.sweep(now, policy)
	b.evictIfNeeded() // a client that was exempt from eviction may no longer be
}

// addToReport adds n messages to one of the counters that reportDrops reports.
func (c *client) addToReport(counter *atomic.Int32, n int) {
	counter.Add(int32(n))
	c.requestSweep()
}

// reportDropCount resets the counter n of dropped messages, and reports them as a problem if there were any.
func (who *identity) reportDropCount(n *atomic.Int32, reason, line string, detail ...any) {
	if n.Load() == 0 {
		return
	}
	lost := int(n.Swap(0))
	// The server log may block, which must not delay the caller.
	who.b.wg.Go(func() {
		who.reportProblem(problems.Report{Reason: reason, User: who.user, Count: lost, Line: line, Detail: detail, More: []any{"messages", lost}})
	})
}

// reportDrops reports the client's messages that were dropped since the last call as problems.
func (c *client) reportDrops() {
	c.reportDropCount(&c.droppedFull, problems.BufferFull, "dropping messages because the client is reading too slowly")
	c.reportDropCount(&c.droppedForward, problems.ForwardFull, "dropping QoS 0 messages because another node is not keeping up")
	c.reportDropCount(&c.droppedOvertaken, problems.OutOfOrder, "dropping QoS 0 messages because later messages from the same publisher were delivered first")
	c.reportDropCount(&c.droppedLarge, problems.TooLarge, "dropping messages that exceed the client's Maximum Packet Size")
	c.reportDeniedSubscriptions()
	c.denied.report(&c.identity)
	c.reportDropCount(&c.refusedDelayed, refusedDelayLimit, "refusing delayed messages because too many are waiting")
	c.reportDropCount(&c.repeatedQoS2, problems.QoS2Repeated, "ignoring QoS 2 messages that repeat an unfinished one without the DUP flag")
	c.reportDropCount(&c.skippedJobs, problems.AckSkipped, "a member of a share group has not acknowledged some messages")
	c.reportDropCount(&c.discardedJobs, problems.ShareDiscarded, "discarding messages of a share group that may go to no other member")
	c.reportDropCount(&c.singleCopies, problems.SingleCopy, "sending one copy for several subscription identifiers")
}

// sweepAt reports the client's drops, and enforces its close deadline, idle buffer timeout, group permissions and keep alive.
func (c *client) sweepAt(now int64) {
	c.reportDrops()
	if by := c.closeDeadline.Load(); by != 0 {
		if now > by {
			c.closeSocketAsync()
		}
		return
	}
	if c.in.hasPooled.Load() && now-c.flow.lastRead.Load() > int64(pooledBufTimeout) && !c.readerBlocked.Load() {
		c.sock.interruptRead()
	}
	c.disconnectIfAccessEnded()
	c.enforceGroupRules()
	c.checkSkipped(now)
	c.checkStalled(now)
	c.checkAlive(now)
}

// nextSweep returns the tick before which sweepAt has nothing to do, unless requestSweep is called. A read only
// postpones the deadlines, so it needs no request.
func (c *client) nextSweep() int64 {
	if by := c.closeDeadline.Load(); by != 0 {
		return by
	}
	next := c.flow.nextAliveCheck(c.keepAliveInForce(), c.largeBufSize.Load() > 0)
	next = min(next, cmp.Or(c.skipCheckAt.Load(), noSweep), cmp.Or(c.stallCheckAt.Load(), noSweep))
	if c.in.hasPooled.Load() && c.sock.canInterruptRead() {
		next = min(next, c.flow.lastRead.Load()+int64(pooledBufTimeout))
	}
	return next
}

// closeSocketAsync closes the socket without sending queued output. Closing TLS may block, so it uses a
// goroutine.
func (c *client) closeSocketAsync() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.out.closed && !c.out.aborted {
		c.out.aborted, c.out.writeFailed = true, false
		c.cond.Broadcast()
		c.b.wg.Go(c.sock.close)
	}
}
