package broker

import (
	"cmp"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// memberState is the part of outgoing that only a member of a share group has. The group gives it no more messages
// than its window and its prefetch, and learns from the progress reports when it has room again. client.mu guards it.
type memberState struct {
	prefetcher
	suspects suspects
	// busy is set while messages may be waiting for room, so that acknowledgements are reported without delay.
	busy bool
	// acknowledged lists the settled messages that the cursor had not passed, and that are not reported yet.
	acknowledged []uint64
	// unsent lists the QoS 2 messages that had a packet ID when the connection ended, but were never written.
	unsent []uint64
	// waiters counts the UNSUBACKs that wait in sharedHandedOver, which the writer must wake.
	waiters int
}

// deliverAssigned queues a message that was added to a session's queue some time after it was published. It runs on
// the apply goroutine.
func (b *Broker) deliverAssigned(ev *fsm.Event) {
	c := b.findClient(ev.Client)
	switch {
	case c == nil:
	case ev.Message == nil:
		c.markBehind(ev.Pos)
	default:
		ev.Keep()
		b.progress.countLargePayload(ev.Message)
		mg := mergedSubs{denied: !c.permissions().MayReceive(ev.Message.Topic), busy: true}
		mg.add(ev.Picks[0].Subscription, true)
		if ev.Number != 0 {
			c.mu.Lock()
			c.markSuspect(ev.Pos, int64(ev.Number))
			c.mu.Unlock()
		}
		c.offer(ev.Pos, &mg, &packetCache{m: ev.Message, oneReceiver: true})
	}
}

// markMember records that the client is given the stored message at pos by a share group. The caller holds mu.
func (c *client) markMember(pos session.Pos, busy bool) {
	o := &c.out
	if o.member == nil {
		o.member = new(memberState)
	}
	o.member.busy, o.member.given = busy, max(o.member.given, pos)
	c.watchUnsent()
}

// unfinishedJobs returns the positions of the oldest and the newest shared message that is in flight and not skipped, or 0.
func (s *inflightTable) unfinishedJobs() (oldest, newest session.Pos) {
	for _, f := range s.all() {
		if f.isJob && !f.skipped {
			oldest, newest = min(cmp.Or(oldest, f.pos), f.pos), max(newest, f.pos)
		}
	}
	return oldest, newest
}

// reportRoom schedules a progress report for a member that has settled the message at pos. The caller holds mu.
func (c *client) reportRoom(pos session.Pos) {
	o := &c.out
	if pos > o.currentCursor() {
		o.member.acknowledged, o.progressed = append(o.member.acknowledged, uint64(pos)), true
	}
	c.scheduleProgress()
	if o.member.busy && o.member.sinceReport >= o.member.reported/4 {
		c.b.progress.skipInterval()
	}
}

// addProgress adds a member's window and its acknowledgements beyond the cursor to r. The caller holds client.mu.
func (m *memberState) addProgress(window int, isConnector bool, r *logpb.SessionProgress) {
	if m != nil {
		r.Window, r.Busy = uint32(m.groupWindow(window)), m.busy
		if m.sinceReport = 0; !isConnector {
			m.reported = m.wanted()
			r.Prefetch, r.LastJob = uint32(m.reported), uint64(m.finished)
		}
		r.Acknowledged = slices.DeleteFunc(m.acknowledged, func(p uint64) bool { return p <= r.Cursor })
		m.acknowledged = nil
	}
}

// leaveTimeout is how long the UNSUBACK of a shared subscription waits for acknowledgements, because the client may
// be waiting for the UNSUBACK before it sends them.
const leaveTimeout = 2 * time.Second

// sharedHandedOver returns a channel that is closed when the client has all the shared messages up to a position,
// or nil if it has them already. A worker that has left its group can then finish what it has and disconnect.
func (c *client) sharedHandedOver(upTo session.Pos) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	if o.member == nil || o.isHandedOver(c.window, c.bridge, upTo, false) {
		return nil
	}
	if o.member.reported > 0 && o.member.hasUnsentUpTo(o.member.given) {
		c.returnUnsent() // The client may acknowledge nothing until it has the UNSUBACK.
	}
	done, late := make(chan struct{}), false
	timer := time.AfterFunc(leaveTimeout, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		late = true
		c.cond.Broadcast()
	})
	o.member.waiters++
	c.wg.Go(func() {
		defer close(done)
		defer timer.Stop()
		c.mu.Lock()
		defer c.mu.Unlock()
		for !o.closing && !o.isHandedOver(c.window, c.bridge, upTo, late) {
			c.cond.Wait()
		}
		o.member.waiters--
	})
	return done
}

// isHandedOver reports whether the shared messages up to a position are written, and at QoS 2 also their PUBRELs, at
// which most clients pass a message to the application. If late, it ignores what only waits for the client. The
// caller holds client.mu.
func (o *outgoing) isHandedOver(window int, isBridge bool, upTo session.Pos, late bool) bool {
	for _, f := range o.inflight.all() {
		if f.qos == 2 && f.durable && f.pos <= upTo && (f.pubrelWaits || !f.received && !late) {
			return false
		}
	}
	for i := range o.pending.q.len() {
		if m := o.pending.q.at(i); m.shared && m.pos <= upTo {
			return false
		}
	}
	if o.member.isReturning {
		return false
	}
	unsent := o.behind && o.readPos < upTo || hasSharedMessage(&o.queue, upTo) ||
		slices.ContainsFunc(o.retained.deliveries, func(f *retainedDelivery) bool { return hasSharedMessage(&f.deferred, upTo) })
	return !unsent || late && (o.inflight.len() >= window || o.retained.isActive() || isBridge)
}

// hasSharedMessage reports whether q holds a message of a share group at or before a position.
func hasSharedMessage(q *fifo[outMessage], upTo session.Pos) bool {
	for i := range q.len() {
		if m := q.at(i); m.shared && m.pos <= upTo {
			return true
		}
	}
	return false
}
