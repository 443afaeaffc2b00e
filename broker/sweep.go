package broker

import (
	"time"

	"github.com/mqcluster/mqcluster/problems"
	"github.com/mqcluster/mqcluster/quiet"
)

// sweepInterval is how fine the broker's coarse clock is, and how often
// connections are looked at. No packet has a timer of its own.
const sweepInterval = quiet.Step

func (b *Broker) sweep() {
	for range quiet.Ticks(b.ctx, sweepInterval) {
		now := int64(time.Since(b.start)) + 1
		b.tick.Store(now)
		b.clock.millis()
		b.sweepAt(now)
	}
}

// sweepAt ends the connections whose time has run out.
func (b *Broker) sweepAt(now int64) {
	since := b.unserved.Load()
	away := since != 0 && now-since > int64(b.Config().UnservedTimeout)
	leased := b.deps.Log.Leased()
	if b.serving.Load() && leased {
		b.progress.retry()
	}
	for c := range b.eachConnection() {
		if away {
			c.shut(b.sendAway())
		}
		if c.unsure.Load() && c.unsure.Swap(false) {
			c.mu.Lock()
			c.wake()
			c.mu.Unlock()
		}
		c.sweepAt(now)
	}
	b.checkBacklog() // who was spared at first may not be any more
}

func (c *client) sweepAt(now int64) {
	if c.overflow.Load() > 0 {
		lost := int(c.overflow.Swap(0))
		// The log may block, and whoever publishes does not wait for this.
		c.b.wg.Go(func() {
			c.note(problems.Report{Reason: problems.BufferFull, User: c.user, Count: lost, Line: "messages are dropped, because their client reads too slowly", More: []any{"messages", lost}})
		})
	}
	if by := c.closeBy.Load(); by != 0 {
		if now > by {
			c.cutOff()
		}
		return
	}
	if c.large.Load() && now-c.lastIn.Load() > int64(bufIdle) && !c.busy.Load() {
		c.nudge()
	}
	c.checkAlive(now)
}

// cutOff closes the socket without waiting for anything. Closing a TLS socket
// may block, so it is not done here.
func (c *client) cutOff() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.out.closed && !c.out.cut {
		c.out.cut, c.out.broken = true, false
		c.b.wg.Go(c.abort)
	}
}
