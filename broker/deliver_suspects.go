package broker

import "github.com/mqcluster/mqcluster/mqtt/session"

// A job that was in flight when a member crashed is a suspect. It is sent only when no other job is in flight, and no other
// follows until it is acknowledged. The next crash then shows which job is to blame (fsm/queue_shared_failure.go).

// suspects are those among a member's jobs.
type suspects struct {
	until  map[session.Pos]int64 // the cluster time in ms at which a job stops being one
	newest session.Pos
}

// markSuspect records that the job at pos is a suspect up to a cluster time, which may have passed. The caller holds mu.
func (c *client) markSuspect(pos session.Pos, until int64) {
	if until == 0 || until <= c.b.clock.millis() {
		return
	}
	o := &c.out
	if o.member == nil {
		o.member = new(memberState)
	}
	s := &o.member.suspects
	if s.until == nil {
		s.until = map[session.Pos]int64{}
	}
	s.until[pos], s.newest = max(s.until[pos], until), max(s.newest, pos)
}

// mustWaitForSuspect reports whether the job next must not be sent yet, because it or a job in flight is a suspect. The caller
// holds mu.
func (c *client) mustWaitForSuspect(next *outMessage) bool {
	o := &c.out
	s := &o.member.suspects
	if s.until == nil || o.isReturned(next) {
		return false
	}
	oldest, newest := o.unfinishedJobs()
	if next.pos > s.newest && (oldest == 0 || oldest > s.newest) { // Jobs are sent in order, so all suspects are over.
		*s = suspects{}
		return false
	}
	// Nothing is sent behind a suspect, so only the newest job in flight can be one.
	if now := c.b.clock.millis(); newest == 0 || s.until[next.pos] <= now && s.until[newest] <= now {
		return false
	}
	c.wakeOnSweep.Store(true) // The time may run out, or the job in flight may become skipped.
	c.requestSweep()
	return true
}

// passJobs moves the first message that is no job to the front of the send queue, and reports whether there is one. A worker
// may need it to finish its job, for example as the reply to a request. The caller holds client.mu.
func (o *outgoing) passJobs() bool {
	for i := range o.queue.len() {
		if m := *o.queue.at(i); !m.isJob {
			for ; i > 0; i-- {
				*o.queue.at(i) = *o.queue.at(i - 1)
			}
			*o.queue.at(0) = m
			return true
		}
	}
	return false
}
