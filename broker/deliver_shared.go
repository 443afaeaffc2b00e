package broker

import (
	"slices"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// memberState is the part of outgoing that only a member of a share group has. The group gives it no more messages
// than its window, and learns from the progress reports when it has room again.
type memberState struct {
	// busy is set while messages may be waiting for room, so that acknowledgements are reported without delay.
	busy bool
	// acknowledged lists the settled messages that the cursor had not passed, and that are not reported yet.
	acknowledged []uint64
	// unsent lists the QoS 2 messages that had a packet ID when the connection ended, but were never written.
	unsent []uint64
	// draining is set while the reader waits in awaitSharedWrites.
	draining bool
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
		c.offer(ev.Pos, &mg, &packetCache{m: ev.Message, oneReceiver: true})
	}
}

// markMember records that the client is given a stored message of a share group. The caller holds mu.
func (o *outgoing) markMember(busy bool) {
	if o.member == nil {
		o.member = new(memberState)
	}
	o.member.busy = busy
}

// reportRoom schedules a progress report for a member that has settled the message at pos. The caller holds mu.
func (c *client) reportRoom(pos session.Pos) {
	o := &c.out
	if pos > o.currentCursor() {
		o.member.acknowledged, o.progressed = append(o.member.acknowledged, uint64(pos)), true
	}
	c.scheduleProgress()
	if o.member.busy {
		c.b.progress.skipInterval()
	}
}

// addMemberProgress adds a member's window and its acknowledgements beyond the cursor to r. The caller holds mu.
func (c *client) addMemberProgress(r *logpb.SessionProgress) {
	if m := c.out.member; m != nil {
		r.Window, r.Busy = uint32(c.window), m.busy
		r.Suspend = c.suspended // Apply has ignored this if the cluster was not yet upgraded at the time of connecting.
		r.Acknowledged = slices.DeleteFunc(m.acknowledged, func(p uint64) bool { return p <= r.Cursor })
		m.acknowledged = nil
	}
}

// awaitSharedWrites blocks the reader until the queued messages are written, or the client's window is full. A
// worker that has left its group then has all its messages before UNSUBACK, and can finish them and disconnect.
func (c *client) awaitSharedWrites() {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	// A bridge's window and a retained delivery can hold messages back until the reader sees acknowledgements.
	if o.member == nil || c.bridge {
		return
	}
	o.member.draining = true
	c.blockReaderUntil(func() bool {
		return len(o.retained) > 0 || o.pending.q.len() == 0 && (o.inflight.len() >= c.window || o.queue.len() == 0 && !o.behind)
	})
	o.member.draining = false
}
