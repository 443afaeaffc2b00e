package consensus

import (
	"sync"
	"time"
)

// While the leader's process is paused or its disk hangs, no client can connect anywhere. Other voters would replace
// it, but a lone voter goes on leading afterwards. That time is an outage like any other, and must expire nothing.

const (
	// maxPause is the longest interruption that counts as cluster time. It is about as long as an election, which
	// counts too, and longer than the stalls of a machine that is merely saturated.
	maxPause = 2 * time.Second
	// pauseStep is what a longer one counts, so that the entries before and after it have different timestamps.
	pauseStep = 10 * time.Millisecond
)

// pauseWatch adds up the time in which the leader could not work. It takes a long gap between two readings for a pause,
// so watchProgress, which does not wait for the disk, reads it several times a second.
type pauseWatch struct {
	mu     sync.Mutex
	readAt time.Duration
	paused time.Duration
}

// read returns the monotonic time, and for how much of it the leader was paused. Both are from one moment, so a pause
// is left out by whichever goroutine wakes first.
func (p *pauseWatch) read(c *Consensus) (now, paused time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now = c.now()
	switch write, _, _ := c.store.writes.recent(); {
	case now-p.readAt > maxPause:
		p.paused += now - p.readAt - pauseStep
	case write > maxPause:
		p.paused += now - p.readAt
	}
	p.readAt = now
	return now, p.paused
}

// readClock returns cluster time in ms, without the leader's pauses, and the monotonic and wall time of that moment.
// The caller holds proposeMu.
func (c *Consensus) readClock(lead *leadership) (stamp int64, now time.Duration, wall time.Time) {
	now, paused := lead.pauses.read(c)
	if paused > lead.skipped {
		lead.clock.Skip(paused - lead.skipped)
		lead.skipped, lead.jump = paused, max(lead.jump, jumpPause)
		lead.skewChecked.Store(false)
	}
	wall = c.granter.wallTime()
	return lead.clock.Stamp(now, wall), now, wall
}
