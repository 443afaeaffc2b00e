package broker

import (
	"runtime/debug"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// bufSize is the size in bytes of the pooled socket buffers, and so about the most that is written at once.
const bufSize = 64 << 10

// wakeWriter starts the writer goroutine of an open connection if it is not running. The caller holds mu.
func (c *client) wakeWriter() {
	o := &c.out
	if len(o.control) > maxControlBytes {
		c.controlFull.Store(true)
	}
	o.woken = true
	if o.writing || !o.open || o.closing || o.closed {
		return
	}
	c.startWriter()
}

// wakeWriterToClose starts the writer so that it closes the socket, even before CONNACK. The caller holds mu.
func (c *client) wakeWriterToClose() {
	o := &c.out
	if c.inProcess != nil {
		c.inProcess.cancel() // This cannot wait, because another node may be about to run the connector.
	}
	if o.writing || o.hungUp || o.closed || o.awaitsRelease {
		return
	}
	c.startWriter()
}

// startWriter starts writeLoop. It avoids wg.Go, which would allocate for each message. The caller holds mu.
func (c *client) startWriter() {
	if c.writer == nil {
		c.writer = c.writeLoop
	}
	c.out.writing = true
	c.wg.Add(1)
	go c.writer()
}

// wakeIfSendable wakes the writer if messages wait that an acknowledgement may have unblocked.
func (c *client) wakeIfSendable() {
	o := &c.out
	if o.queue.len() > 0 || o.pending.canPop() || o.behind || o.retained.isActive() || o.replays.needsWriter() {
		c.wakeWriter()
	}
}

// writeLoop is the connection's writer goroutine. It exits as soon as there is nothing left to write.
func (c *client) writeLoop() {
	defer c.wg.Done()
	defer c.recoverPanic()
	for {
		buf, b, rest, w := c.nextWrite()
		if cap(b) <= 2*bufSize {
			*buf = b[:0]
		}
		// Thousands of writers may block at once, and must not each keep a whole buffer for a few bytes.
		isCopied := w.isBulk && len(b) <= bufSize/2
		if isCopied {
			b = slices.Clone(b)
			c.b.bufPool.Put(buf)
		}
		goesOn := len(b) == 0 && w != (writerTasks{}) || len(b) > 0 && c.writeSocket(b)
		if !isCopied {
			c.b.bufPool.Put(buf)
		}
		if !goesOn || !c.writeInChunks(rest) {
			return
		}
		if w.submitQoS2 {
			c.submitQoS2States()
		}
		if w.catchUp {
			c.catchUp()
		}
		if w.close {
			c.sock.closeWrite()
			return
		}
	}
}

// writerTasks says what the writer must do after its next write, outside the client's lock.
type writerTasks struct {
	submitQoS2, catchUp, close bool
	isBulk                     bool // the write has a large payload, or messages from the store
}

// nextWrite returns a pooled buffer, the packets to write now, which begin in it, the rest of the last packet if that is
// large, and the writer's other tasks. If there is nothing to do, it marks the writer as stopped.
func (c *client) nextWrite() (buf *[]byte, b, rest []byte, w writerTasks) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.charge.releaseShared(c.out.sending)
	c.out.sending = nil
	c.out.reads.endWrite()
	// The buffer is taken only now, because thousands of writers can wait for the locks of the steps above.
	buf = c.b.bufPool.Get().(*[]byte)
	if b = (*buf)[:0]; c.out.awaitsRelease {
		c.out.writing = false
		return buf, b, nil, w
	}
	b = c.fillBuffer(b)
	rest, c.out.rest, w.close = c.out.rest, nil, c.out.closing
	w.isBulk = rest != nil || c.out.reads.isWriting()
	if !w.close {
		w.submitQoS2 = len(c.out.unloggedSends) > 0
		w.catchUp = len(b) < bufSize && rest == nil && c.shouldCatchUp()
	}
	if w.close || len(b) == 0 && w == (writerTasks{}) {
		c.out.writing, c.out.hungUp = false, w.close
	}
	return buf, b, rest, w
}

// appendLarge appends the start of data to b, and leaves the rest to be written in place, so that slow receivers do
// not each hold a copy. No other packet may follow in b. read accounts for data, or else the backlog does.
func (c *client) appendLarge(b, data []byte, read *storeRead) []byte {
	const start = 256 // b must not be empty
	if c.out.rest = data[start:]; read == nil {
		c.out.sending = data
		c.chargeShared(data)
	}
	return append(b, data[:start]...)
}

// writeInChunks writes rest in parts of bufSize, so that stall detection sees progress. It reports success.
func (c *client) writeInChunks(rest []byte) bool {
	for part := range slices.Chunk(rest, bufSize) {
		if !c.writeSocket(part) {
			return false
		}
	}
	return true
}

// writeSocket writes b and reports success. On failure it starts closing the connection. The write has no
// deadline, because the sweeper distinguishes a slow client from a dead one.
func (c *client) writeSocket(b []byte) bool {
	c.flow.writeSince.Store(c.b.tick.Load())
	c.requestSweep()
	return c.writeUnwatched(b)
}

// writeUnwatched is writeSocket without a visit of the sweeper, which a write does not need if it cannot block.
func (c *client) writeUnwatched(b []byte) bool {
	n, err := c.sock.conn.Write(b)
	c.flow.written.Add(int64(n))
	c.flow.writeSince.Store(0)
	c.b.n.bytesOut.Add(int64(n))
	c.totals.bytesOut.Add(int64(n))
	if err == nil {
		return true
	}
	c.mu.Lock()
	o := &c.out
	// The reader is left to reach the end of the stream, because it may still find a DISCONNECT.
	broken := !o.closing && c.inProcess == nil
	if !o.closing {
		o.end = c.b.connectionLost(err)
	}
	o.closing, o.writeFailed = true, broken
	o.discardQueued()
	o.control = nil
	o.writing, o.hungUp = false, true
	c.closeDeadline.CompareAndSwap(0, c.b.tick.Load()+int64(closeTimeout))
	c.requestSweep()
	c.cond.Broadcast()
	c.mu.Unlock()
	if !broken {
		c.sock.close()
	}
	return false
}

// fillBuffer fills b to about bufSize with control packets and then sendable messages. The caller holds mu.
func (c *client) fillBuffer(b []byte) []byte {
	o := &c.out
	if len(o.control) > 0 {
		b = append(b, o.control...)
		if cap(o.control) > 4<<10 {
			o.control = nil
		}
		o.control = o.control[:0]
		if c.controlFull.Swap(false) {
			c.cond.Broadcast()
		}
	}
	if o.closing {
		return b
	}
	if c.refreshChecks(); c.accessEnded.Load() != nil {
		return b
	}
	var sent [3]int
	for leased := false; len(b) < bufSize && o.rest == nil && (c.inProcess == nil || !c.inProcess.isHeldByPacer()); {
		if o.canSendQoS0(c.b.tick.Load()) {
			b = c.appendNextQoS0(b, &sent[0])
		} else if o.pending.canPop() {
			if c.stopAtDeniedJob(&o.pending.q.at(0).outMessage) {
				break
			}
			m := o.pending.pop()
			b = c.appendAndCount(b, &m.outMessage, m.dropped || c.dropLateRequest(&m.outMessage), &sent)
		} else if !c.canSendNext(&leased) {
			if o.qos0.len() > 0 {
				c.wakeOnSweep.Store(true)
				c.requestSweep()
			}
			break
		} else if c.stopAtDeniedJob(o.queue.at(0)) {
			break
		} else if m := o.queue.pop(); c.beginDelivery(&m) {
			b = c.appendAndCount(b, &m, false, &sent)
		}
	}
	for q, n := range sent {
		if n > 0 {
			c.b.n.out[q].Add(int64(n))
			c.totals.messagesOut.Add(int64(n))
		}
	}
	c.updateBacklog()
	if o.retained.isActive() || o.member != nil && o.member.waiters > 0 {
		c.cond.Broadcast()
	}
	return b
}

// canSendNext reports whether the main send queue has a message that the in-flight window allows, after
// refilling it from the history replays. *leased caches a successful lease check between calls.
func (c *client) canSendNext(leased *bool) bool {
	o := &c.out
	// A replay waits until the session has nothing else to send, and leaves a quarter of the Receive Maximum free.
	if o.replays != nil && o.queue.len() == 0 && !o.behind && !o.retained.isActive() && o.inflight.len() < replayWindow(c.window) {
		o.replays.enqueueOne(c, c.window)
	}
	o.member.recheckHeldJobs(c, &o.inflight, &c.b.clock)
	if o.queue.len() > 0 && o.queue.at(0).isJob && o.member.mustWaitForSuspect(c, &o.inflight, &c.b.clock, o.queue.at(0)) && !o.passJobs() {
		return false
	}
	if o.queue.len() > 0 && o.isReturned(o.queue.at(0)) {
		return true // beginDelivery discards it.
	}
	if o.queue.len() == 0 || o.inflight.len() >= c.window || o.queue.at(0).isJob && o.member.isReturning {
		return false
	}
	if c.bridge && o.queue.at(0).qos == 2 && o.inflight.len() >= maxBridgeInflight {
		return false
	}
	if o.queue.at(0).shared && !*leased {
		// Without a lease this node may have been declared down, and the message may now belong to another
		// member of the group. The sweeper retries.
		if *leased = c.b.deps.Log.Leased(); !*leased {
			c.wakeOnSweep.Store(true)
			c.requestSweep()
			return false
		}
	}
	return true
}

// appendAndCount appends m's packet to b and counts it in sent by QoS, unless it has been dropped or the client
// may not receive it. Either way m stops counting towards the send queue.
func (c *client) appendAndCount(b []byte, m *outMessage, dropped bool, sent *[3]int) []byte {
	if !dropped && !c.withhold(m) {
		b = c.appendEncoded(b, m)
		c.afterWrite(m)
		sent[m.qos]++
		c.tenant.countSent(1, len(m.m.Payload))
	}
	c.out.releaseBytes(m)
	return b
}

// appendNextQoS0 moves the first entry of the QoS 0 queue to b, and adds its number of messages to *sent.
func (c *client) appendNextQoS0(b []byte, sent *int) []byte {
	o := &c.out
	p := o.popQoS0()
	c.b.latency.observe(c.b.latency.deliver, p.queuedAt)
	popped := p // appendQoS0Entry may replace the frames.
	b, n := c.appendQoS0Entry(b, &p)
	o.releaseQoS0(popped)
	*sent += n
	return b
}

// afterWrite updates metrics, traces and receipts once m is in the write buffer, and settles it at QoS 0.
func (c *client) afterWrite(m *outMessage) {
	c.b.latency.observe(c.b.latency.deliver, m.queuedAt)
	c.traceMessage(StepDelivered, m, "")
	if f, ok := c.out.inflight.get(m.id); (m.queuedAt != 0 || m.traced) && ok && m.qos > 0 {
		if f.tracking == nil {
			f.tracking = &deliveryTracking{}
		}
		if m.queuedAt != 0 {
			f.tracking.sentAt = c.b.latency.now()
		}
		if m.traced {
			f.tracking.m = m.m
		}
		c.out.inflight.put(m.id, f)
	}
	if m.m.Receipt != 0 {
		c.out.receipts.recordWritten(&c.out.inflight, m)
	}
	c.watchRequest(m.m)
	if m.qos == 0 && m.durable {
		c.settle(m.pos, m.copyID)
	}
	if m.qos == 0 && m.replayed != nil {
		m.replayed.settle()
	}
}

// beginDelivery gives m, which was popped from the send queue, a packet ID and records it as in flight. It
// returns false if m was discarded, or must wait in pending until a QoS 2 state is committed.
func (c *client) beginDelivery(m *outMessage) bool {
	o := &c.out
	if o.isReturned(m) || c.inProcess != nil && c.inProcess.wasDropped(m) {
		delete(o.reservedIDs, m.id)
		c.settle(m.pos, m.copyID)
		o.releaseBytes(m)
		return false
	}
	// A message that an earlier connection sent is sent again even after its expiry [MQTT-4.4.0-1], except for a request.
	if (m.id == 0 || m.m.Deadline != 0) && c.b.isExpired(m.m) {
		delete(o.reservedIDs, m.id)
		c.dropMessage(dropExpired, m)
		o.releaseBytes(m)
		return false
	}
	resumed := m.id != 0
	if m.qos > 0 {
		if !resumed {
			m.id = o.nextPacketID()
		}
		delete(o.reservedIDs, m.id)
		if m.isJob {
			o.member.begin(m.pos, time.Since(c.b.start))
			c.scheduleSkipCheck()
		}
		c.scheduleStallCheck()
		o.inflight.put(m.id, inflightMessage{
			pos: m.pos, copyID: m.copyID, qos: m.qos, durable: m.durable, qos2Logged: m.qos2Logged,
			isJob: m.isJob, skipped: m.skipped, size: int32(m.m.Size()), sentAt: c.b.tick.Load(),
			retained: m.retained, replayed: m.replayed, tracking: o.receipts.newTracking(m.m),
		})
	}
	if m.read != nil && o.inflight.len() >= minInflightShare {
		o.reads.setReader(true)
	}
	waits := m.qos2Logged && !resumed
	if !waits && o.pending.q.len() == 0 {
		return true
	}
	if n := o.pending.push(m, !waits); waits {
		o.unloggedSends = append(o.unloggedSends, n)
	}
	return false
}

// dropMessage records why m, which has left the send queue, is not sent, and settles it.
func (c *client) dropMessage(reason string, m *outMessage) {
	c.countDrop(reason, m.m, m.pos)
	if m.skipped || m.qos2Logged && m.id != 0 {
		c.endOutState(m.id, &inflightMessage{pos: m.pos, copyID: m.copyID, qos: m.qos, skipped: m.skipped})
	}
	if m.durable {
		c.recordIfExpired(m.m, m.pos)
		c.settle(m.pos, m.copyID)
	}
	if m.retained != nil {
		c.out.retained.settle(m.retained)
	}
	if m.replayed != nil {
		m.replayed.settle()
	}
}

// appendQoS0Entry appends p's packets to b and returns their number, without those that are expired or denied.
func (c *client) appendQoS0Entry(b []byte, p *qos0Entry) ([]byte, int) {
	if p.m != nil && c.b.isExpired(p.m) {
		c.countDrop(dropExpired, p.m, 0)
		return b, 0
	}
	if c.withholdQoS0(p) {
		return b, 0
	}
	c.traceQoS0(StepDelivered, p, "")
	c.out.receipts.record(p.m, fsm.OutcomeSentQoS0)
	if p.m != nil {
		c.watchRequest(p.m)
		c.tenant.countSent(1, len(p.m.Payload))
	} else if c.tenant != nil {
		c.tenant.countSent(p.n, codec.PayloadBytes(p.frames, c.version))
	}
	if len(p.frames) > bufSize {
		return c.appendLarge(b, p.frames, nil), p.n
	}
	if p.m == nil {
		return append(b, p.frames...), p.n
	}
	o := codec.PublishOptions{Retain: p.retain, SubscriptionIDs: p.ids}
	return c.appendPublish(b, p.m, 0, p.read, o), 1
}

// queueControl queues the control packet that appendPacket encodes, unless the connection is closing.
func (c *client) queueControl(appendPacket func(dst []byte) []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.out.closing || c.out.closed {
		return
	}
	c.out.control = appendPacket(c.out.control)
	c.wakeWriter()
}

// spawn runs f on a goroutine for which the connection waits when it ends.
func (c *client) spawn(f func()) {
	c.wg.Go(func() {
		defer c.recoverPanic()
		f()
	})
}

// recoverPanic is deferred in a connection's goroutines, so that a panic closes only that connection.
func (c *client) recoverPanic() {
	r := recover()
	if r == nil {
		return
	}
	c.b.m.panics.Inc()
	c.b.deps.Problems.Record(problems.Report{Reason: problems.Panic, Client: c.id, IsLogged: true})
	c.b.log.Error("a connection panicked and was closed", "client", c.id, "err", r, "stack", string(debug.Stack()))
	c.sock.close()
}
