package broker

import "github.com/mqcluster/mqcluster/mqtt/session"

// A job that was in flight when a member crashed is a suspect. It is sent only when no other job is in flight, and no other
// follows until it is acknowledged. The next crash then shows which job is to blame (fsm/queue_shared_failure.go).
// Meanwhile the member reports a window of one, and returns the jobs that wait, so that other members can take them.

// suspects are those among a member's jobs.
type suspects struct {
	until  map[session.Pos]int64 // the cluster time in ms at which a job stops being one
	newest session.Pos
	// holdUntil is not 0 while jobs are held back. It is the cluster time in ms at which that ends in any case.
	holdUntil int64
}

// jobHolder is the connection of a member that has suspects.
type jobHolder interface{ holdBackJobs(until int64) }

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
// holds client.mu.
func (m *memberState) mustWaitForSuspect(c jobHolder, inflight *inflightTable, clock *clusterClock, next *outMessage) bool {
	s := &m.suspects
	if s.until == nil || next.pos <= m.returned {
		return false
	}
	oldest, newest := inflight.unfinishedJobs()
	if next.pos > s.newest && (oldest == 0 || oldest > s.newest) { // Jobs are sent in order, so all suspects are over.
		c.holdBackJobs(0)
		*s = suspects{}
		return false
	}
	// Nothing is sent behind a suspect, so only the newest job in flight can be one.
	until := max(s.until[next.pos], s.until[newest])
	if newest == 0 || until <= clock.millis() {
		return false
	}
	c.holdBackJobs(until)
	return true
}

// holdBackJobs records that jobs are held back up to a cluster time, or with 0 that they no longer are, and reports the
// window if that changes it. The caller holds mu.
func (c *client) holdBackJobs(until int64) {
	o := &c.out
	before := o.member.groupWindow(c.window)
	if o.member.suspects.holdUntil = until; o.member.groupWindow(c.window) != before {
		c.noteProgress()
	}
	if until != 0 {
		c.wakeOnSweep.Store(true) // The time may run out, or the job in flight may become skipped.
		c.requestSweep()
	}
}

// recheckHeldJobs stops holding jobs back once none is in flight, or the time has run out. The send queue cannot show that,
// because the jobs may have been returned. The caller holds client.mu.
func (m *memberState) recheckHeldJobs(c jobHolder, inflight *inflightTable, clock *clusterClock) {
	if m == nil || m.suspects.holdUntil == 0 {
		return
	}
	until := m.suspects.holdUntil
	if _, newest := inflight.unfinishedJobs(); newest == 0 || until <= clock.millis() {
		until = 0
	}
	c.holdBackJobs(until)
}

// groupWindow returns the window that a member reports to its share groups. The caller holds client.mu.
func (m *memberState) groupWindow(window int) int {
	if m.suspects.holdUntil != 0 {
		return min(window, 1)
	}
	return window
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
