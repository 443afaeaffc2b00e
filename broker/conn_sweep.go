package broker

import (
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// sweepInterval is the resolution of Broker.tick, and how often all connections are checked for timeouts. No
// packet has a timer of its own.
const sweepInterval = wakeup.BaseInterval

// sweepLoop advances the coarse clock and calls sweepAt every sweepInterval, until the broker closes.
func (b *Broker) sweepLoop() {
	for range wakeup.Ticks(b.ctx, sweepInterval) {
		now := int64(time.Since(b.start)) + 1
		b.tick.Store(now)
		b.clock.millis()
		b.sweepAt(now)
	}
}

// sweepAt does the periodic work at tick now: it checks all connections for timeouts, disconnects them if the
// lease has been lost for too long, and retries work that was waiting for the lease.
func (b *Broker) sweepAt(now int64) {
	since := b.leaseLostAt.Load()
	leaseExpired := since != 0 && now-since > int64(b.Config().NoLeaseTimeout)
	leased := b.deps.Log.Leased()
	if b.serving.Load() && leased {
		b.progress.wakeForRetries()
		if b.hasStaleSubLists() {
			b.progress.wakeLoop()
		}
	}
	for c := range b.eachConnection() {
		if leaseExpired {
			c.disconnect(b.withWillGrace(fsm.ReasonNodeUnavailable))
		}
		if c.wakeOnSweep.Load() && c.wakeOnSweep.Swap(false) {
			c.mu.Lock()
			c.wakeWriter()
			c.mu.Unlock()
		}
		c.sweepAt(now)
	}
	b.historySubs.sweep(now, b.deps.Auth.Version())
	b.evictIfNeeded() // a client that was exempt from eviction may no longer be
}

// reportDropCount resets the counter n of dropped messages, and reports them as a problem if there were any.
func (c *client) reportDropCount(n *atomic.Int32, reason, line string) {
	if n.Load() == 0 {
		return
	}
	lost := int(n.Swap(0))
	// The server log may block, which must not delay the caller.
	c.b.wg.Go(func() {
		c.reportProblem(problems.Report{Reason: reason, User: c.user, Count: lost, Line: line, More: []any{"messages", lost}})
	})
}

// reportDrops reports the client's messages that were dropped since the last call as problems.
func (c *client) reportDrops() {
	c.reportDropCount(&c.droppedFull, problems.BufferFull, "dropping messages because the client is reading too slowly")
	c.reportDropCount(&c.droppedForward, problems.ForwardFull, "dropping QoS 0 messages because another node is not keeping up")
	c.reportDropCount(&c.droppedOvertaken, problems.OutOfOrder, "dropping QoS 0 messages because later messages from the same publisher were delivered first")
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
	if c.hasPooledBuf.Load() && now-c.lastRead.Load() > int64(pooledBufTimeout) && !c.readerBlocked.Load() {
		c.interruptRead()
	}
	c.enforceGroupRules()
	c.checkAlive(now)
}

// closeSocketAsync closes the socket without sending queued output. Closing TLS may block, so it uses a
// goroutine.
func (c *client) closeSocketAsync() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.out.closed && !c.out.aborted {
		c.out.aborted, c.out.writeFailed = true, false
		c.b.wg.Go(c.closeSocket)
	}
}
