package broker

import (
	"maps"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// A client has skipped a message if it acknowledges later ones, but not that one. The connection then has apply store
// the message apart from the queue, so that the cursor can pass it. It stays in flight, and is sent again by the next
// connection.

const (
	// skipTimeout is how long a message must have been in flight to count as skipped.
	skipTimeout = 2 * time.Second
	// sharedSkipTimeout is the same for a message of a share group. It is longer, because the later messages of its key
	// may then go to another member.
	sharedSkipTimeout = 30 * time.Second
	// idleSkipTimeout is after how long the shared messages of a member that acknowledges nothing count as skipped.
	idleSkipTimeout = 5 * time.Minute
	// skipCheckInterval is how often the sweeper looks for skipped messages.
	skipCheckInterval = time.Second
)

// A member whose window is full of jobs that it never acknowledges gets no more until it reconnects. It is disconnected
// when it has acknowledged nothing for stuckTimeout, or for idleSkipTimeout if its jobs have taken less than maxQuickJob.
// That does not apply below minStuckWindow, because a small window is the setting for long jobs.
const (
	stuckTimeout   = 30 * time.Minute
	maxQuickJob    = time.Second
	minStuckWindow = 10
)

// Every node keeps skipped messages in memory, so these limit them.
const (
	// maxSkippedBytes is the size from which a connection has no further message stored.
	maxSkippedBytes = 4 << 20
	// A large message is stored only if it holds back one message for every bytesPerHeldBack of its size.
	bytesPerHeldBack = 4 << 10
)

// ackHistory is what a connection knows about its client's acknowledgements of stored messages.
type ackHistory struct {
	newest session.Pos
	lastAt int64 // the tick of the last one
}

// noteAck records that the client has acknowledged f. The caller holds mu, and settles f afterwards.
func (c *client) noteAck(f *inflightMessage) {
	o := &c.out
	o.stopReadingIfDone()
	if o.lastAckAt = c.b.tick.Load(); !f.durable && !f.skipped {
		return
	}
	o.acked = ackHistory{max(o.acked.newest, f.pos), o.lastAckAt}
	if first, _ := o.unacked.firstUnsettled(); f.durable && first < f.pos {
		c.scheduleSkipCheck()
	}
	if f.isJob {
		o.member.finish(f.pos, time.Since(c.b.start))
	}
}

// scheduleSkipCheck has the sweeper call checkSkipped after skipCheckInterval. The caller holds mu.
func (c *client) scheduleSkipCheck() {
	if c.skipCheckAt.Load() == 0 && c.inProcess == nil {
		c.skipCheckAt.Store(c.b.tick.Load() + int64(skipCheckInterval))
		c.requestSweep()
	}
}

// checkSkipped looks for skipped messages and disconnects a member that is stuck, if that is due at tick now.
func (c *client) checkSkipped(now int64) {
	if at := c.skipCheckAt.Load(); at == 0 || now < at {
		return
	}
	c.mu.Lock()
	c.skipCheckAt.Store(0)
	if c.out.closing || c.out.closed {
		c.mu.Unlock()
		return
	}
	skipped, again := c.out.findSkipped(now)
	if len(skipped) > 0 {
		c.storeSkipped(skipped)
	}
	isFull, isStuck := c.out.isWindowStuck(c.window, now)
	if again || isFull {
		c.scheduleSkipCheck()
	}
	c.mu.Unlock()
	if isStuck {
		c.evict(problems.WindowStuck, "the client's window is full of messages that it does not acknowledge")
	}
}

// isWindowStuck reports whether a member's window is full, and whether it has been so for too long. The caller holds client.mu.
func (o *outgoing) isWindowStuck(window int, now int64) (isFull, isStuck bool) {
	if o.member == nil || window < minStuckWindow || o.inflight.len() < window {
		return false, false
	}
	since, timeout := o.acked.lastAt, stuckTimeout
	for _, f := range o.inflight.all() {
		since = max(since, f.sentAt)
	}
	if o.member.isQuick {
		timeout = idleSkipTimeout
	}
	return true, now-since >= int64(timeout)
}

// findSkipped returns the sorted positions of the newly skipped messages for which there is room. again reports whether
// others may follow without a further acknowledgement. The caller holds mu.
func (o *outgoing) findSkipped(now int64) (due []session.Pos, again bool) {
	sizes := map[session.Pos]int{}
	stored, isIdle := 0, now-o.acked.lastAt >= int64(idleSkipTimeout)
	for _, f := range o.inflight.all() {
		isPassed, age := f.pos < o.acked.newest, time.Duration(now-f.sentAt)
		switch {
		case f.skipped:
			stored += int(f.size)
		case !f.durable:
		case f.isJob && (isPassed && age >= sharedSkipTimeout || isIdle && age >= idleSkipTimeout),
			!f.isJob && isPassed && age >= skipTimeout && int(f.size)/bytesPerHeldBack <= o.unacked.len():
			sizes[f.pos] = int(f.size)
		default:
			again = again || isPassed || f.isJob
		}
	}
	for _, pos := range slices.Sorted(maps.Keys(sizes)) {
		if stored < maxSkippedBytes {
			due, stored = append(due, pos), stored+sizes[pos]
		}
	}
	return due, again
}

// storeSkipped schedules the states of all copies of the messages at the sorted positions for the Raft log. The caller
// holds mu.
func (c *client) storeSkipped(positions []session.Pos) {
	o := &c.out
	for id, f := range maps.Collect(o.inflight.all()) {
		if _, found := slices.BinarySearch(positions, f.pos); !found || !f.durable || f.skipped {
			continue
		}
		if f.skipped = true; f.isJob {
			c.addToReport(&c.skippedJobs, 1)
		}
		o.receipts.recordSkipped(&f)
		o.inflight.put(id, f)
		state := session.OutSent
		if f.received {
			state = session.OutReceived
		}
		o.qos2States = append(o.qos2States, f.qos2State(id, state))
	}
	c.b.progress.add(c)
}

// settleSkipped lets the cursor pass the skipped messages among states, which apply has handled. The caller holds mu.
func (c *client) settleSkipped(states []*logpb.Out) {
	for _, state := range states {
		id := uint16(state.PacketId)
		if f, ok := c.out.inflight.get(id); ok && state.Skipped && f.durable && uint64(f.pos) == state.Pos {
			f.durable = false
			c.out.inflight.put(id, f)
			c.settle(f.pos, f.copyID)
		}
	}
}

// resumeSkipped prepares to send a message again that the client skipped on an earlier connection. subs are
// the subscriptions that affect how a message is encoded. The caller holds mu.
func (c *client) resumeSkipped(out session.Out, subs []session.Subscription) {
	o := &c.out
	if out.Pos > o.cursor { // The queue still has it too.
		o.addResumed(session.Out{Pos: out.Pos, Copy: out.Copy, State: session.OutDone})
	}
	if out.State == session.OutReceived {
		o.inflight.put(out.PacketID, inflightMessage{pos: out.Pos, copyID: out.Copy, qos: 2, received: true, qos2Logged: true, skipped: true})
		o.control = codec.AppendAck(o.control, c.version, codec.TypePubrel, out.PacketID, 0)
		return
	}
	o.reservedIDs[out.PacketID] = session.Inflight{}
	mg := subsOfCopy(out.Copy)
	for _, s := range subs {
		if out.Copy == 0 && (s.Filter == out.Share || out.Share == "" && topics.Match(s.Filter, out.Message.Topic)) {
			mg.add(s, true)
		}
	}
	m := outMessage{
		m: out.Message, pos: out.Pos, copyID: out.Copy, ids: mg.subIDs(), id: out.PacketID, qos: 1, dup: true, skipped: true,
		retain: out.Message.Retain && mg.keepRetain, shared: out.Share != "",
	}
	if !out.QoS1 {
		m.qos, m.qos2Logged = 2, true
	}
	c.pushMessage(m)
}
