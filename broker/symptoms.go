package broker

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// This file notices that messages do not get through although no error occurs. Package alarm decides what that means.

const (
	// stallTimeout is how long a client may leave all its messages unacknowledged before that is reported.
	stallTimeout = 4 * time.Minute
	// reportInterval is how often a lasting symptom of a client is reported. It is below problems.QuietTimeout.
	reportInterval = time.Minute
)

// scheduleStallCheck has the sweeper call checkStalled, unless that is due already. The caller holds mu.
func (c *client) scheduleStallCheck() {
	if c.stallCheckAt.Load() == 0 && c.inProcess == nil {
		c.stallCheckAt.Store(c.b.tick.Load() + int64(stallTimeout))
		c.requestSweep()
	}
}

// waitingSince returns the tick since which the client has owed an acknowledgement and has sent none. It ignores
// skipped messages, and those of share groups, which are watched as a whole. The caller holds mu.
func (o *outgoing) waitingSince() (since int64, isWaiting bool) {
	since = noSweep
	for _, f := range o.inflight.all() {
		if !f.isJob && !f.skipped {
			since, isWaiting = min(since, f.sentAt), true
		}
	}
	return max(since, o.lastAckAt), isWaiting
}

// checkStalled reports a client that stays connected but acknowledges nothing, if that check is due at tick now.
func (c *client) checkStalled(now int64) {
	if at := c.stallCheckAt.Load(); at == 0 || now < at {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch since, isWaiting := c.out.waitingSince(); {
	case !isWaiting:
		c.stallCheckAt.Store(0)
	case now-since < int64(stallTimeout):
		c.stallCheckAt.Store(since + int64(stallTimeout))
	default:
		c.stallCheckAt.Store(now + int64(reportInterval))
		r := problems.Report{Reason: problems.NotAcknowledging, User: c.user, Line: "a client is not acknowledging its messages"}
		c.b.wg.Go(func() { c.reportProblem(r) }) // The server log may block.
	}
}

// reportIfLeftUnfinished reports a persistent session whose connection ends before it has acknowledged any message.
// A client that crashes on a message does so again and again.
func (c *client) reportIfLeftUnfinished() {
	c.mu.Lock()
	_, isWaiting := c.out.waitingSince()
	isUnfinished := isWaiting && c.out.lastAckAt == 0 && c.expiry > 0 && c.inProcess == nil
	c.mu.Unlock()
	if isUnfinished {
		r := problems.Report{Reason: problems.LeftUnfinished, User: c.user, Line: "a client keeps leaving without an acknowledgement"}
		c.b.wg.Go(func() { c.reportProblem(r) })
	}
}

// reportDeniedSubscriptions reports a subscription to which the rules let nothing through, if messages have been withheld from
// the client. A rule that only hides some topics from a wider subscription is not a problem.
func (c *client) reportDeniedSubscriptions() {
	now, last := c.b.tick.Load(), c.deniedCheckedAt.Load()
	if c.droppedDenied.Swap(0) == 0 || last != 0 && now-last < int64(reportInterval) {
		return
	}
	c.deniedCheckedAt.Store(now)
	c.b.wg.Go(func() {
		for _, s := range c.b.Subscriptions(c.id) {
			if _, filter, _ := topics.SplitShared(s.Filter); !playback.HasHistoryPrefix(filter) && !c.permissions().MayReceiveFrom(filter) {
				c.reportProblem(problems.Report{Reason: refusedSubscribe, User: c.user, Topic: filter, Detail: []any{"filter", shortenTopic(filter)}})
				return
			}
		}
	})
}

const (
	// SlowAck is the delay from which the acknowledgement of a published message counts as slow.
	SlowAck = time.Second
	// slowAckPause is how long acknowledgements must be quick to end a period of slow ones.
	slowAckPause = 15 * time.Second
)

// ackDelays tracks the current period in which publishers keep getting slow acknowledgements.
type ackDelays struct {
	lastQuick atomic.Int64 // the tick of the last acknowledgement that was not slow

	mu          sync.Mutex
	since, last int64 // the ticks of the first and the last slow one of the period
}

// note records an acknowledgement for a message that was submitted at a tick.
func (d *ackDelays) note(submitted, now int64) {
	if now-submitted <= int64(SlowAck) {
		if d.lastQuick.Load() != now {
			d.lastQuick.Store(now)
		}
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hasEnded(now) {
		d.since = now
	}
	d.last = now
}

// hasEnded reports whether the period is over at tick now. Without any messages, that takes longer. The caller holds mu.
func (d *ackDelays) hasEnded(now int64) bool {
	return d.last == 0 || d.lastQuick.Load()-d.last > int64(slowAckPause) || now-d.last > int64(problems.QuietTimeout)
}

// SlowAcksFor returns for how long publishers have kept waiting more than SlowAck for acknowledgements, or 0.
func (b *Broker) SlowAcksFor() time.Duration {
	d := &b.ackDelays
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hasEnded(b.tick.Load()) {
		return 0
	}
	return time.Duration(d.last - d.since)
}
