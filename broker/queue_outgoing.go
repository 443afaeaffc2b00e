package broker

import (
	"cmp"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// outgoing is the sending side of a connection: its send queues, its in-flight messages and how far it has
// come in closing. It is guarded by client.mu.
//
// There are two send queues, qos0 and queue, because the client's Receive Maximum holds back only QoS 1
// and 2. A durable message is one that is also in the session's stored queue. It is held in memory only
// while the connection keeps up. Otherwise the connection is behind, and the writer reads it from the store.
type outgoing struct {
	open          bool  // CONNACK is queued, so the writer may run
	writing       bool  // the writer goroutine is running, or the reader writes a PINGRESP
	woken         bool  // wakeWriter was called; see tryWritePingresp
	closing       bool  // only control is still written, and then the socket is closed
	hungUp        bool  // the last writer has ended the stream, or has failed
	writeFailed   bool  // a write failed; what the client has sent is still read
	awaitsRelease bool  // DISCONNECT waits until the disconnect record is applied
	released      bool  // the disconnect record has been submitted
	aborted       bool  // the socket is being closed without waiting for the writer
	closed        bool  // the connection has been cleaned up
	sessionLost   bool  // the session has a newer connection
	queueCounted  bool  // the queued messages that end with the connection have been counted
	unsent        int32 // how many those were, unless they were counted as dropQueueFull
	end           closeInfo

	control []byte // encoded control packets, which are written before any message

	qos0        fifo[qos0Entry]
	qos0Count   int
	qos0Bytes   int
	qos0Since   int64     // tick since which QoS 0 has waited for earlier messages, or 0
	qos0WaitsAt qos0Place // of the entry with which that wait began
	seq         uint32    // sequence number of the last entry of either queue

	queue       fifo[outMessage]
	queueBytes  int  // size of the messages in queue, pending and the deferred queues
	inHasQueued bool // the client is in Broker.hasQueued
	checks      queuedChecks

	// sending is the large payload or QoS 0 entry being written, and rest its part beyond the write buffer.
	sending, rest []byte
	charge        backlogCharge
	reads         *connReads // nil until the connection reads from the store

	retained      retainedSender
	deferredCount int       // QoS 1 and 2 messages in the deferred queues of retained
	subacks       []subAcks // SUBACKs and UNSUBACKs that wait for other nodes

	// While behind is set, durable messages after readPos are read from the store. lastUnread is the
	// newest one that was left there for this reason.
	behind     bool
	readPos    session.Pos
	lastUnread session.Pos
	unacked    ackTracker
	acked      ackHistory
	lastAckAt  int64          // the tick of the last acknowledgement of any message, or 0
	qos0Spans  []session.Span // ranges in which QoS 0 messages were queued while the client was offline
	chunkSize  int            // how many messages are read from the store at once

	member *memberState // nil until a share group gives the client a message

	receipts      receiptRecorder
	cursor        session.Pos // the cursor that was last reported
	reportPending bool        // the client is in Broker.progress
	// progressed is set when there is other progress to report than the cursor's.
	progressed bool

	replays *clientReplays // nil until the client subscribes to $history

	// resumed and resumedRetained are the copies of messages that an earlier connection sent, by position.
	resumed         map[session.Pos][]session.Out
	resumedRetained map[session.Pos]session.Out
	// reservedIDs are the packet IDs that an earlier connection assigned and this one has not resent yet.
	// The value identifies a QoS 1 message, and is zero for QoS 2.
	reservedIDs map[uint16]session.Inflight

	lastID         uint16
	inflight       inflightTable
	pending        pendingQueue
	unloggedSends  []uint64                 // numbers in pending whose QoS 2 state "sent" is still to be submitted
	qos2States     []*logpb.Out             // later outbound QoS 2 states that are still to be submitted
	pubrels        []uint16                 // packet IDs whose PUBREL waits for the commit of qos2States
	loggedRetained map[session.Pos]struct{} // retained messages whose QoS 2 state is in the Raft log

	acks    fifo[pendingAck]
	ackBase uint64 // sequence number of the first in acks
	// inboundQoS2 has the packet IDs that count against our Receive Maximum, with their last PUBREC's number.
	inboundQoS2  map[uint16]uint64
	completedIDs []uint16 // inbound QoS 2 IDs that got PUBCOMP and are still to be freed in the Raft log
}

// qos0Entry is an element of a QoS 0 send queue: n encoded packets in frames, or a message m to be encoded.
type qos0Entry struct {
	frames   []byte // may be shared with other clients, and must not be modified
	n        int
	m        *session.Message
	read     *storeRead // nil unless m is a retained message from the store
	ids      []uint32
	retain   bool
	private  bool // no other client uses frames or its spare capacity
	seq      uint32
	after    session.Pos // stored messages up to this position must be sent first
	queuedAt int64       // 0 unless it is sampled for latency metrics
}

// privateBuffer returns an empty slice with capacity for need bytes that only this client gets. If possible
// it directly follows the last QoS 0 entry, so that the two merge. New buffers double, to waste little.
func (o *outgoing) privateBuffer(need int) []byte {
	if n := o.qos0.len(); n > 0 && !o.retained.isActive() && o.qos0.at(n-1).private {
		last := o.qos0.at(n - 1).frames
		if cap(last)-len(last) >= need {
			return last[len(last):]
		}
		need += min(2*len(last), maxEntryBytes/2)
	}
	return make([]byte, 0, need)
}

// maxEntryBytes is the size above which a QoS 0 entry is not extended, because the writer takes it whole.
const maxEntryBytes = 16 << 10

// tryExtend merges q into p if q's frames directly follow p's in memory, and reports whether it did.
func (p *qos0Entry) tryExtend(q *qos0Entry) bool {
	n := len(p.frames)
	if p.m != nil || q.m != nil || len(q.frames) == 0 || n == cap(p.frames) || n > maxEntryBytes || &p.frames[:n+1][n] != &q.frames[0] {
		return false
	}
	p.frames, p.n = p.frames[:n+len(q.frames)], p.n+q.n
	return true
}

func (p *qos0Entry) sizeBytes() int {
	if p.m != nil {
		return p.m.Size()
	}
	return len(p.frames)
}

// sharedData returns the bytes of p that other clients may hold too, for backlog accounting.
func (p *qos0Entry) sharedData() []byte {
	if p.m != nil {
		return p.m.Payload
	}
	return p.frames
}

// copySmallEntry copies a small entry for a slow client, so that it does not keep its whole batch in memory.
func (o *outgoing) copySmallEntry(p *qos0Entry) {
	switch {
	case p.private || p.sizeBytes() > maxEntryBytes:
	case p.m == nil:
		p.frames, p.private = append(o.privateBuffer(len(p.frames)), p.frames...), true
	default:
		m := *p.m
		m.Payload, m.Properties = slices.Clone(m.Payload), slices.Clone(m.Properties)
		p.m = &m
	}
}

// outMessage is a message in a client's main send queue: QoS 1 or 2, or QoS 0 from the store or a history.
type outMessage struct {
	m          *session.Message
	read       *storeRead // nil unless m was read from the store
	frame      []byte     // shared encoding, to be copied and patched; nil if there is none
	pos        session.Pos
	ids        []uint32
	id         uint16 // packet ID; 0 until one is assigned
	qos        byte
	dup        bool
	retain     bool
	durable    bool // it is in the session's stored queue, at pos
	qos2Logged bool // its QoS 2 state is kept in the Raft log, under pos
	traced     bool // a trace is following it
	shared     bool // a shared subscription chose this client
	isJob      bool // it is stored for the client only because a share group gave it, so the client is a member
	skipped    bool // the client skipped it on an earlier connection, and its state is stored
	// misdirected marks a job that the client cannot be sent, and that must go back to its group.
	misdirected bool
	seq         uint32
	copyID      session.Copy
	retained    *retainedAck
	replayed    *replayAck // nil unless it comes from a history
	queuedAt    int64      // 0 unless it is sampled for latency metrics
}

// discardQueued empties the send queues of a closing connection and releases its backlog charge.
func (o *outgoing) discardQueued() {
	o.countQueued(func(*outMessage) { o.unsent++ })
	o.releaseReads()
	o.dropPending()
	o.replays.discardBuffered()
	o.qos0, o.queue = fifo[qos0Entry]{}, fifo[outMessage]{}
	o.qos0Count, o.qos0Bytes, o.queueBytes = 0, 0, 0
	o.pubrels, o.sending = nil, nil
	o.charge.releaseAll()
}

// pushQoS0 appends p to the QoS 0 send queue, or drops it if the queue is full. The caller holds mu.
func (c *client) pushQoS0(p qos0Entry) {
	o := &c.out
	size := p.sizeBytes()
	if !c.canQueueQoS0(p.n, size) {
		c.countDroppedOut(dropQueueFull, p.n)
		c.addToReport(&c.droppedFull, p.n)
		c.traceQoS0(StepDropped, &p, dropQueueFull)
		o.receipts.recordDrop(dropQueueFull, p.m)
		return
	}
	c.traceQoS0(StepQueued, &p, "")
	p.queuedAt = c.b.latency.sample()
	o.qos0Count += p.n
	o.qos0Bytes += size
	if c.flow.isWriteBlocked(c.b.tick.Load()) {
		o.copySmallEntry(&p)
	}
	p.after = o.lastUnreadPos(c.epoch)
	if n := o.qos0.len(); n > 0 && !o.retained.isActive() {
		if last := o.qos0.at(n - 1); last.seq == o.seq && last.after == p.after && last.tryExtend(&p) {
			c.updateBacklog()
			return
		}
	}
	if !p.private {
		c.chargeShared(p.sharedData())
	}
	c.updateBacklog()
	if all := o.retained.deliveries; len(all) > 0 {
		o.appendQoS0(&all[len(all)-1].deferredQoS0, p)
		return
	}
	o.appendQoS0(&o.qos0, p)
}

// popQoS0 removes the first QoS 0 entry. The caller must still call releaseQoS0.
func (o *outgoing) popQoS0() qos0Entry {
	p := o.qos0.pop()
	o.qos0Count -= p.n
	o.qos0Bytes -= p.sizeBytes()
	return p
}

// releaseQoS0 subtracts p, which popQoS0 has returned, from the backlog or the readBudget.
func (o *outgoing) releaseQoS0(p qos0Entry) {
	if p.read == nil {
		o.charge.releaseShared(p.sharedData())
	}
	p.read.remove(p.m)
}

// releaseBytes subtracts m, which has left the send queue, from the queue's size and the backlog.
func (o *outgoing) releaseBytes(m *outMessage) {
	o.queueBytes -= m.m.Size()
	if m.read == nil {
		o.charge.releaseShared(m.m.Payload)
	}
	m.read.remove(m.m)
}

// queuedCount counts the queued messages except those of QoS 0, also those that wait for retained delivery.
func (o *outgoing) queuedCount() int { return o.queue.len() + o.deferredCount }

// pushMessage appends m to the main send queue, or defers it while retained messages are being delivered. A
// durable message of a connection that is behind is never deferred: it comes from enqueueChunk, which stops at the
// SUBSCRIBE. Neither is one that an earlier connection sent. The caller holds mu and has checked the limits.
func (c *client) pushMessage(m outMessage) {
	o := &c.out
	m.traced = c.b.isTraced(c.id, m.m.Publisher, m.m.Topic)
	c.traceMessage(StepQueued, &m, "")
	m.queuedAt = c.b.latency.sample()
	o.queueBytes += m.m.Size()
	if m.read.add(m.m); m.read == nil && c.chargeShared(m.m.Payload) {
		m.frame = nil // It would be a second copy that the backlog does not count.
	}
	c.updateBacklog()
	if all := o.retained.deliveries; len(all) > 0 && m.id == 0 && (!m.durable || !o.behind) {
		o.appendMessage(&all[len(all)-1].deferred, m)
		o.deferredCount++
		return
	}
	o.appendMessage(&o.queue, m)
}

// trackUnacked records that a copy of the stored message at pos is due. The cursor cannot pass it until settle.
func (o *outgoing) trackUnacked(pos session.Pos, copyID session.Copy) {
	o.unacked.add(pos, copyID)
	o.readPos = max(o.readPos, pos)
}

// settle records that a copy of the stored message at pos was acknowledged or skipped, so the cursor may pass it.
func (c *client) settle(pos session.Pos, copyID session.Copy) {
	c.out.unacked.settle(pos, copyID)
	if c.out.member != nil {
		c.reportRoom(pos)
		return
	}
	c.scheduleProgress()
}

// currentCursor returns the position up to which all the session's stored messages are settled.
func (o *outgoing) currentCursor() session.Pos {
	p := o.readPos
	if first, ok := o.unacked.firstUnsettled(); ok {
		p = min(p, first-1)
	}
	return max(p, o.cursor)
}

// scheduleProgress schedules a report to the Raft log if the cursor, a scan or a replay has advanced.
func (c *client) scheduleProgress() {
	o := &c.out
	if !o.reportPending && (o.currentCursor() > o.cursor || o.progressed) {
		c.requestReport()
	}
}

// requestReport has progressLoop ask the connection for a report. The caller holds mu.
func (c *client) requestReport() {
	if o := &c.out; !o.reportPending && !o.closed {
		o.reportPending = true
		c.b.progress.add(c)
	}
}

// noteProgress schedules a report of progress other than the cursor's. The caller holds mu.
func (c *client) noteProgress() {
	c.out.progressed = true
	c.scheduleProgress()
}

// nextPacketID returns a packet ID that is neither in flight nor reserved for a retransmission.
func (o *outgoing) nextPacketID() uint16 {
	for {
		o.lastID++
		if o.lastID == 0 {
			continue
		}
		if _, used := o.inflight.get(o.lastID); used {
			continue
		}
		if _, used := o.reservedIDs[o.lastID]; used {
			continue
		}
		return o.lastID
	}
}

func (c *client) handlePuback(id uint16, reason byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f, ok := c.out.inflight.get(id)
	if !ok || f.qos != 1 || f.isAckPremature() {
		return // A late or unknown PUBACK is harmless.
	}
	c.out.inflight.remove(id)
	c.traceAck(id, &f, reason)
	c.out.receipts.recordAck(&f, reason)
	if f.isJob && reason >= 0x80 { // It must go to no other member [MQTT-4.8.2-6].
		c.addToReport(&c.discardedJobs, 1)
	}
	c.noteAck(&f)
	if f.skipped {
		c.endOutState(id, &f)
	}
	if f.durable {
		c.settle(f.pos, f.copyID)
	}
	if f.retained != nil {
		c.out.retained.settle(f.retained)
	}
	if f.replayed != nil {
		f.replayed.settle()
	}
	c.wakeIfSendable()
}

// inflightRecords lists, for the disconnect record, the QoS 1 messages that the next connection must resend
// with their packet IDs, and with packet ID 0 the settled messages beyond the cursor, which it must skip.
func (o *outgoing) inflightRecords() []*logpb.Inflight {
	var list []*logpb.Inflight
	add := func(pos session.Pos, copyID session.Copy, id uint16) {
		list = append(list, &logpb.Inflight{Pos: uint64(pos), Copy: uint32(copyID), PacketId: uint32(id)})
	}
	for id, f := range o.inflight.all() {
		if f.qos == 1 && (f.durable || f.retained != nil) {
			add(f.pos, f.copyID, id)
		}
	}
	// These were sent by an earlier connection, and not yet again by this one.
	for id, f := range o.reservedIDs {
		if f.Pos != 0 {
			add(f.Pos, f.Copy, id)
		}
	}
	resumed := slices.Collect(maps.Values(o.resumedRetained))
	for _, states := range o.resumed {
		resumed = append(resumed, states...)
	}
	for _, r := range resumed {
		if r.State == session.OutDone && r.PacketID == 0 {
			add(r.Pos, r.Copy, 0)
		}
	}
	// A message that was settled before an older one is still beyond the cursor.
	for _, at := range o.unacked.items[o.unacked.head:] {
		if at.settled {
			add(at.pos, at.copyID, 0)
		}
	}
	for _, p := range o.retained.scans {
		for i := range p.unacked.len() {
			if t := *p.unacked.at(i); t.done && t.pos != 0 {
				add(t.pos, 0, 0)
			}
		}
	}
	slices.SortFunc(list, func(a, b *logpb.Inflight) int { return cmp.Compare(a.Pos, b.Pos) })
	return list
}

// appendEncoded appends m's PUBLISH packet to dst. A shared encoding gets its packet ID and DUP flag patched.
func (c *client) appendEncoded(dst []byte, m *outMessage) []byte {
	at := len(dst)
	if m.frame != nil {
		dst = append(dst, m.frame...)
		f := dst[at:]
		o := codec.PacketIDOffset(f)
		f[o], f[o+1] = byte(m.id>>8), byte(m.id)
		if m.dup {
			f[0] |= 0x08
		}
		return dst
	}
	o := codec.PublishOptions{QoS: m.qos, Dup: m.dup, Retain: m.retain, PacketID: m.id, SubscriptionIDs: m.ids}
	return c.appendPublish(dst, m.m, m.pos, m.read, o)
}
