package broker

import (
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A connection that is behind reads its session's stored queue in chunks, which end with the message that reaches
// chunkBytes. The number of messages that it asks for adapts to that, between minChunk and maxChunk.
const (
	minChunk     = 1
	initialChunk = 32
	maxChunk     = 256
	chunkBytes   = 256 << 10
)

// shouldCatchUp reports whether the writer should read the session's stored queue now: the connection is
// behind, its send queue is short, and no retained delivery has to go first. The caller holds mu.
func (c *client) shouldCatchUp() bool {
	o := &c.out
	return o.behind && !o.closing && o.queue.len() < max(o.chunkSize/2, 1) && c.canPrefetch(o.queueBytes) &&
		(!o.retained.isActive() || !o.retained.deliveries[0].caughtUp) && c.storeReads().mayRead(fromQueue)
}

// markBehind makes the writer read the session's stored queue at least up to pos, where a message was added
// that the connection did not get as an event. A read that is in progress may have missed it.
func (c *client) markBehind(pos session.Pos) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.behind, c.out.lastUnread = true, max(c.out.lastUnread, pos)
	c.wakeWriter()
}

// catchUp reads the next chunk of the session's stored queue into the send queue, and disconnects the client
// if that fails. It runs on the writer and may block on the store.
func (c *client) catchUp() {
	c.mu.Lock()
	c.out.reads.endWrite()
	if c.out.queue.len() == 0 {
		c.out.queue = fifo[outMessage]{} // The readBudget no longer covers its spare capacity.
	}
	after, limit, read := c.out.readPos, c.out.chunkSize, c.storeReads().begin(fromQueue)
	c.mu.Unlock()
	defer read.end()
	queued, at, err := c.b.readQueue(c.id, after, limit, read)
	if err != nil {
		c.disconnectAfterReadError("the session's queue", err)
		return
	}
	// The store has a batch before its events are handled. QoS 0 messages that went through the Raft log
	// arrive only as events and must not be overtaken, so wait for apply to finish by taking its lock.
	if n := len(queued); n > 0 && queued[n-1].Pos.Index() > c.b.appliedIndex.Load() {
		c.b.deps.Log.Locked(func(session.Pos, func() fsm.View) {})
	}
	if c.isSupersededRead(queued) {
		time.Sleep(time.Millisecond) // The event that closes the connection is about to arrive.
		return
	}
	c.enforceGroupRules()
	defer c.denied.addSkipped(c, read) // after mu is released
	c.mu.Lock()
	defer c.mu.Unlock()
	c.enqueueChunk(queued, at, limit, read)
}

// readQueue waits for a turn, and returns the messages of a client's stored queue that read keeps, and the position of the view.
func (b *Broker) readQueue(id string, after session.Pos, limit int, read *storeRead) (queued []fsm.Queued, at session.Pos, err error) {
	defer takeTurn(b.reads.queueTurns)()
	v := b.deps.Log.View()
	v.SetKeeper(read.keep)
	at = v.Pos()
	b.reads.run(func() { queued, err = v.Deliveries(id, after, limit) })
	return queued, at, errors.Join(err, v.Close())
}

// enqueueChunk queues the messages that catchUp read from a view at position at, adapts the chunk size, and
// clears behind at the end of the stored queue. limit is how many were requested. The caller holds mu.
func (c *client) enqueueChunk(queued []fsm.Queued, at session.Pos, limit int, read *storeRead) {
	o := &c.out
	if o.closing || o.closed {
		return
	}
	// Messages that are newer than a SUBSCRIBE wait until its retained messages are queued.
	barrier := session.Pos(0)
	if o.retained.isActive() {
		barrier = o.retained.deliveries[0].at
	}
	for i := range queued {
		if barrier != 0 && queued[i].Pos > barrier {
			o.unblockRetained(queued[i].Pos - 1)
			return
		}
		c.enqueueStored(&queued[i], read)
	}
	if o.chunkSize = min(o.chunkSize*2, maxChunk); read.isCut {
		o.chunkSize = max(len(queued), minChunk)
	}
	switch {
	case len(queued) >= limit, read.isCut:
	case barrier != 0:
		if at >= barrier {
			o.unblockRetained(at)
		}
	default:
		o.readPos = max(o.readPos, at)
		if o.lastUnread <= at {
			o.behind = false
			o.stopReadingIfDone()
			c.discardResumed()
		}
		c.scheduleProgress()
	}
}

// unblockRetained lets all retained deliveries start whose SUBSCRIBE is at or before pos, up to which the
// stored queue has been read. Each would otherwise cost a read that visits all the session's subscriptions.
func (o *outgoing) unblockRetained(pos session.Pos) {
	for _, f := range o.retained.deliveries {
		if f.at > pos {
			break
		}
		o.readPos, f.caughtUp = max(o.readPos, f.at), true
	}
	o.retained.cond.Broadcast()
}

// enqueueStored adds the copies of a message from the session's stored queue to the send queue, or settles those
// that the client must not get (No Local, permissions, expiry, size). The caller holds mu.
func (c *client) enqueueStored(q *fsm.Queued, read *storeRead) {
	o := &c.out
	o.readPos = max(o.readPos, q.Pos)
	if len(q.Subscriptions) == 0 {
		resendTrimmed(c, q, read)
		return
	}
	isJob := false
	if f := q.Subscriptions[0].Filter; isSharedFilter(f) && !fsm.IsDeposit(f) {
		c.markMember(q.Pos, true)
		c.markSuspect(q.Pos, q.Failure.GetAloneUntil())
		// In a queue that an earlier release stored, another subscription may have it at the same position.
		isJob = !slices.ContainsFunc(q.Subscriptions[1:], func(s session.Subscription) bool { return s.QoS > 0 })
	}
	resumed := o.resumed[q.Pos]
	if resumed == nil && o.unacked.has(q.Pos) {
		return // It is already queued or in flight.
	}
	delete(o.resumed, q.Pos)
	var buf [2]mergedSubs
	copies, extra := c.appendStoredCopies(buf[:0], q, resumed), false
	// All copies are tracked before any is settled, so that the next connection learns of the settled ones.
	for i := range copies {
		o.trackUnacked(q.Pos, copies[i].copyID())
	}
	for i := range copies {
		mg := &copies[i]
		msg := outMessage{
			m: q.Message, read: read, pos: q.Pos, copyID: mg.copyID(), qos: mg.deliveryQoS(q.Message), durable: true,
			retain: q.Message.Retain && mg.keepRetain, ids: mg.subIDs(), shared: mg.shared, isJob: isJob && !mg.denied,
		}
		msg.dup = q.Pos <= c.dupHorizon && msg.qos > 0
		due := mg.matched && (msg.qos > 0 || o.isQueuedQoS0(q.Pos))
		if at := slices.IndexFunc(resumed, func(r session.Out) bool { return r.Copy == msg.copyID }); at >= 0 {
			// An earlier connection sent it, so it keeps its packet ID [MQTT-4.4.0-1].
			msg.id, msg.qos, msg.dup, due = resumed[at].PacketID, 1, true, resumed[at].State != session.OutDone
			if resumed[at].State == session.OutSent {
				msg.qos = 2
			}
		}
		if due && extra {
			o.receipts.record(q.Message, fsm.OutcomeExtraCopy)
		}
		extra = extra || due
		// A QoS 2 job whose delivery has begun cannot go back to its group [MQTT-4.8.2-5].
		if isJob && (msg.id == 0 || msg.qos == 1) && c.b.isMisdirected(q.Message, mg, &c.encoder) {
			msg.isJob, msg.misdirected = true, true
		}
		// If it has a packet ID, the writer checks the permissions, because it may have to complete a QoS 2 exchange.
		if due && (msg.id != 0 || msg.misdirected || c.checkDeliverable(q.Message, msg.qos, mg)) {
			msg.qos2Logged = msg.qos == 2
			c.pushMessage(msg)
			continue
		}
		if due && mg.denied && msg.qos > 0 && !c.b.isExpired(q.Message) {
			read.denied = append(read.denied, q)
		}
		if len(resumed) == 0 {
			c.recordIfExpired(q.Message, q.Pos)
		}
		c.settle(q.Pos, msg.copyID)
	}
}

// appendStoredCopies appends to the empty dst the copies of q, except those that only wait for PUBCOMP. resumed
// has the states of those that an earlier connection sent. They decide between separate copies and a single one,
// so that a change of the setting or of the subscriptions cannot lose or repeat any.
func (c *client) appendStoredCopies(dst []mergedSubs, q *fsm.Queued, resumed []session.Out) []mergedSubs {
	mg := mergedSubs{denied: !c.permissions().MayReceive(q.Message.Topic)}
	shared := slices.ContainsFunc(q.Subscriptions, func(s session.Subscription) bool { return isSharedFilter(s.Filter) })
	for _, s := range q.Subscriptions {
		// The copy of a shared subscription is not for the others at QoS 0, which got theirs when it was published.
		if (!s.NoLocal || q.Message.Publisher != c.id) && (!shared || s.QoS > 0) {
			mg.add(s, true)
			mg.forceQoS1 = mg.forceQoS1 || c.acksQoS0(&s)
		}
	}
	switch {
	case len(resumed) == 0:
		return c.appendCopies(dst, &mg)
	case resumed[0].Copy == 0:
		dst = append(dst, mg)
	default:
		dst = mg.split(dst)
	}
	for _, r := range resumed {
		isCopy := func(m mergedSubs) bool { return m.copyID() == r.Copy }
		if r.State == session.OutReceived {
			dst = slices.DeleteFunc(dst, isCopy)
		} else if !slices.ContainsFunc(dst, isCopy) {
			dst = append(dst, subsOfCopy(r.Copy))
		}
	}
	return dst
}

// isQueuedQoS0 reports whether the stored QoS 0 message at pos was queued while the client was offline, and
// so must be sent. Any other may already have been sent by an earlier connection.
func (o *outgoing) isQueuedQoS0(pos session.Pos) bool {
	return slices.ContainsFunc(o.qos0Spans, func(s session.Span) bool { return s.Holds(pos) })
}

// skipStored lets the cursor pass a message in the session's stored queue that is not to be sent from there.
// It does nothing if the connection will come to the message while it catches up, or is closing and so may have
// ignored an earlier one.
func (c *client) skipStored(pos session.Pos) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if o := &c.out; !o.behind && !o.closing && !o.retained.isActive() && pos > o.readPos {
		c.out.trackUnacked(pos, 0)
		c.settle(pos, 0)
	}
}

// discardResumed frees the packet IDs of messages that an earlier connection sent and that have since left the
// session's stored queue. It is called when the connection has caught up.
func (c *client) discardResumed() {
	o := &c.out
	for pos, states := range o.resumed {
		for _, r := range states {
			if r.State != session.OutDone { // The ID of a completed one may be in use again.
				delete(o.reservedIDs, r.PacketID)
			}
			if r.State == session.OutSent {
				c.releaseWithoutPublish(r.PacketID, inflightMessage{pos: pos, copyID: r.Copy, qos: 2, qos2Logged: true})
			}
		}
	}
	o.resumed = nil
}
