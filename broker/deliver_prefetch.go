package broker

import (
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A share group learns that a member has room only when its acknowledgement is committed. So that a fast member need not
// wait for that, its connection asks for more messages than its window, and keeps those in its send queue. If they are
// still unsent after maxPrefetchWait, it returns them to the group.

const (
	// prefetchTime is how much of a member's work is kept ready. It is longer than a commit.
	prefetchTime    = 40 * time.Millisecond
	maxPrefetchWait = 100 * time.Millisecond
	maxPrefetch     = 1024
)

// prefetcher measures the speed of a member, and follows which of its shared messages are not sent yet.
type prefetcher struct {
	// The member has recently completed jobs in the time spent, which leaves out the time in which it had none.
	jobs        int
	spent       time.Duration
	since       time.Duration // when spent was last updated
	isQuick     bool          // its recent jobs have taken less than maxQuickJob on average
	sinceReport int           // the jobs since the last progress report
	reported    int           // the prefetch in that report

	// These are the positions of the newest shared message that apply has given to the member, that has gone in flight,
	// and that it has acknowledged.
	given, begun, finished session.Pos
	isWatched              bool // the timer of watchUnsent is running
	// While isReturning is set, no shared message is sent, and needsSubmit says that no ShareReturn is under way.
	isReturning, needsSubmit bool
	returned                 session.Pos // the unsent shared messages up to this position belong to the group again
}

func (p *prefetcher) begin(pos session.Pos, now time.Duration) {
	if p.finished == p.begun {
		p.since = now
	}
	p.begun = max(p.begun, pos)
}

func (p *prefetcher) finish(pos session.Pos, now time.Duration) {
	p.jobs, p.spent, p.since = p.jobs+1, p.spent+now-p.since, now
	p.isQuick = p.spent < time.Duration(p.jobs)*maxQuickJob
	p.finished, p.sinceReport = max(p.finished, pos), p.sinceReport+1
	if p.spent > 4*prefetchTime {
		p.jobs, p.spent = p.jobs/2, p.spent/2
	}
}

// wanted returns how many messages to ask for beyond the window. It is no more than the member has recently completed.
func (p *prefetcher) wanted() int {
	if p.isReturning {
		return 0
	}
	return int(min(time.Duration(p.jobs)*prefetchTime/max(p.spent, prefetchTime), maxPrefetch))
}

// hasUnsentUpTo reports whether a shared message up to a position may still wait in the connection.
func (p *prefetcher) hasUnsentUpTo(pos session.Pos) bool { return pos > max(p.begun, p.returned) }

// isReturned reports whether a queued message belongs to its share group again.
func (o *outgoing) isReturned(m *outMessage) bool {
	return m.isJob && m.pos <= o.member.returned
}

// watchUnsent returns the unsent shared messages if one of those that the member has now is still unsent after
// maxPrefetchWait. The sweeper is too slow for that, because other members may be idle. The caller holds mu.
func (c *client) watchUnsent() {
	m := c.out.member
	if m.isWatched || c.inProcess != nil {
		return
	}
	m.isWatched = true
	given := m.given
	time.AfterFunc(maxPrefetchWait, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if m.isWatched = false; c.out.closing || c.out.closed {
			return
		}
		if m.hasUnsentUpTo(given) {
			c.returnUnsent()
		}
		if m.hasUnsentUpTo(m.given) {
			c.watchUnsent()
		}
	})
}

// returnUnsent starts to return the unsent shared messages to their groups. It does nothing if those would give them back
// at once, or if an earlier connection has sent some of them. The caller holds mu.
func (c *client) returnUnsent() {
	o, m := &c.out, c.out.member
	held := 0 // as apply counts them
	for _, f := range o.inflight.all() {
		if f.isJob || f.skipped {
			held++
		}
	}
	if m.isReturning || m.reported == 0 && held < c.out.member.groupWindow(c.window) || len(o.resumed)+len(o.reservedIDs) > 0 {
		return
	}
	m.isReturning, m.needsSubmit, m.jobs, m.reported = true, true, 0, 0
	c.b.progress.add(c)
	c.b.progress.skipInterval()
}

// submitReturn submits the ShareReturn that returnUnsent has asked for, if any. It may block.
func (c *client) submitReturn() {
	c.mu.Lock()
	m := c.out.member
	if m == nil || !m.needsSubmit || c.out.closing || c.out.closed {
		c.mu.Unlock()
		return
	}
	m.needsSubmit = false
	command := &logpb.ShareReturn{Client: c.id, Epoch: c.epoch, After: uint64(m.begun)}
	c.mu.Unlock()
	c.b.deps.Log.Submit(&logpb.Item{Kind: &logpb.Item_ShareReturn{ShareReturn: command}}, func(r fsm.Result) {
		c.mu.Lock()
		defer c.mu.Unlock()
		if r.Err != nil || !r.Matched { // Some messages may have been returned, so none can be sent yet.
			m.needsSubmit = true
			c.b.progress.add(c)
			return
		}
		m.isReturning, m.returned = false, r.Pos
		c.wakeWriter()
	})
}
