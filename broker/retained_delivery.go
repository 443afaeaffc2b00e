package broker

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// retainedSender reads the retained messages for a connection's subscriptions, and keeps track of how far it has come.
// client.mu guards it.
type retainedSender struct {
	conn retainedConn
	cond *sync.Cond // client.cond, whose lock is client.mu
	b    *Broker
	rate int // Config.RetainedRate

	// deliveries lists the unfinished ones, oldest first. Messages that are published meanwhile wait in the
	// deferred queues of the last one, or in the stored queue if the connection is behind.
	deliveries   []*retainedDelivery
	pinned       *pinnedView              // the view of deliveries[0], or nil
	reading      bool                     // retainedLoop is running
	scans        map[string]*retainedScan // the unfinished ones, by filter
	stoppedScans int                      // scans stopped since the last compact
	nextScanAt   time.Time                // no retained messages are read before this time
	scanDue      time.Duration            // priority of the next read in the scan queue; 0 if it need not wait
}

// retainedConn is the connection that gets the messages of a retainedSender.
type retainedConn interface {
	backgroundConn
	enqueueRetained(*retainedScan, retainedMessage) bool
	// These need client.mu.
	shouldCatchUp() bool
	shouldPauseScan(*retainedScan) bool
	storeReads() *connReads
	enqueueDeferred(*retainedDelivery)
}

// isActive reports whether a delivery is unfinished, so that newer messages must wait.
func (s *retainedSender) isActive() bool { return len(s.deliveries) > 0 }

// isQueuedUpTo reports whether the retained messages of all SUBSCRIBEs up to pos are queued.
func (s *retainedSender) isQueuedUpTo(pos session.Pos) bool {
	return !s.isActive() || s.deliveries[0].at > pos
}

// retainedDelivery sends the retained messages for one burst of SUBSCRIBE packets. They are read in chunks,
// and after pinTimeout each chunk uses a new view of the store, so that a slow client holds none open. A
// message that was replaced meanwhile arrives as a normal publish, and one that was cleared is not sent.
type retainedDelivery struct {
	at           session.Pos     // the position at which the subscriptions became active
	scans        []*retainedScan // Without any, the delivery only keeps newer messages behind the SUBACK.
	resends      resendList      // they precede the scans
	pinned       *pinnedView     // nil if it has no scans, or had to wait for an earlier delivery
	caughtUp     bool            // all stored messages before at are in the send queue
	subackQueued bool
	// These hold newer messages, durable or not, in one order. They follow the retained messages.
	deferredQoS0 fifo[qos0Entry]
	deferred     fifo[outMessage]
}

// retainedMessage is a retained message from the store, with the position at which it was published.
type retainedMessage struct {
	pos  session.Pos
	m    *session.Message
	read *storeRead // nil for a value below $SYS
}

const (
	// maxRetainedChunk limits both one read of retained messages and the send queue length that allows another.
	maxRetainedChunk = 256
	// minScansPerSecond splits Config.RetainedRate into small reads, so that delivery is smooth.
	minScansPerSecond = 40
	// maxRetainedTurn is how long a read keeps others from starting. A filter that matches few of many topics takes longer.
	maxRetainedTurn = 100 * time.Millisecond
)

// addRetainedDelivery schedules the retained messages for subscriptions that became active at position at. It
// returns list with the new delivery appended, or unchanged if no request wants retained messages.
func (c *client) addRetainedDelivery(list []*retainedDelivery, reqs []*filterRequest, at session.Pos) []*retainedDelivery {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	if o.closing || o.closed {
		return list
	}
	if receipts := c.b.deps.Receipts(); slices.ContainsFunc(reqs, func(r *filterRequest) bool { return receipts.Overlaps(r.Filter) }) {
		defer o.receipts.expectRetained(at)
	}
	if !slices.ContainsFunc(reqs, (*filterRequest).wantsRetained) {
		return list
	}
	return append(list, o.retained.add(reqs, at, c.isResumable(), !o.behind))
}

// add appends the delivery for reqs. caughtUp says that all stored messages before at are in the send queue.
func (s *retainedSender) add(reqs []*filterRequest, at session.Pos, isResumable, caughtUp bool) *retainedDelivery {
	f := &retainedDelivery{at: at, caughtUp: caughtUp}
	for _, r := range reqs {
		switch {
		case r.noRetained:
			s.stopScan(r.Filter) // that of the subscription which r replaces
		case r.wantsRetained():
			p := &retainedScan{Subscription: r.Subscription, at: at, durable: r.durable && r.QoS > 0 && isResumable}
			f.scans = append(f.scans, p)
			s.addScan(p)
		}
	}
	if len(s.deliveries) == 0 && len(f.scans) > 0 {
		f.pinned = pinView(s.b.deps.Log.View(), at)
		s.pinned = f.pinned
	}
	s.deliveries = append(s.deliveries, f)
	s.compact()
	return f
}

// compact removes stopped scans once they outnumber the others. A client that keeps subscribing while
// its first retained delivery waits for acknowledgements would otherwise pile them up without limit. The
// first delivery is in use by retainedLoop and is left alone.
func (s *retainedSender) compact() {
	if s.stoppedScans <= len(s.scans)+maxBurstFilters {
		return
	}
	s.stoppedScans = 0
	rest := slices.DeleteFunc(s.deliveries[1:], func(f *retainedDelivery) bool {
		f.scans = slices.Clone(slices.DeleteFunc(f.scans, func(p *retainedScan) bool { return p.stopped }))
		return len(f.scans)+f.deferredQoS0.len()+f.deferred.len() == 0
	})
	s.deliveries = s.deliveries[:1+len(rest)]
}

// start starts the goroutine for retained messages if it has work and is idle. Deliveries without a scan
// need none. The caller holds client.mu.
func (s *retainedSender) start() {
	for !s.reading && len(s.deliveries) > 0 {
		if f := s.deliveries[0]; len(f.scans)+len(f.resends.messages) == 0 && f.subackQueued && f.caughtUp {
			s.remove(f)
			continue
		}
		s.reading = true
		s.conn.spawn(s.retainedLoop)
	}
}

// retainedLoop is the goroutine that queues the retained messages of the client's SUBSCRIBEs, in order.
func (s *retainedSender) retainedLoop() {
	s.b.retainedReaders.Add(1)
	defer s.b.retainedReaders.Add(-1)
	for f := s.awaitNext(); f != nil; f = s.awaitNext() {
		if err := s.runResends(f.resends); err != nil {
			s.conn.disconnectAfterReadError("a QoS 2 message", err)
			return
		}
		for _, p := range f.scans {
			if err := s.runScan(p, f.pinned); err != nil {
				s.conn.disconnectAfterReadError("retained messages", err)
				return
			}
			s.finishScan(p)
		}
		f.pinned.release()
		s.finish(f)
	}
}

// awaitNext returns the first retained delivery once all earlier messages are queued. It returns nil,
// which ends retainedLoop, if the connection is closing or no delivery has had its SUBACK.
func (s *retainedSender) awaitNext() *retainedDelivery {
	s.cond.L.Lock()
	defer s.cond.L.Unlock()
	for !s.conn.isClosingLocked() && len(s.deliveries) > 0 && s.deliveries[0].subackQueued {
		if s.deliveries[0].caughtUp {
			return s.deliveries[0]
		}
		// The writer must first read the stored queue up to here. If it cannot yet, acknowledgements will
		// wake it. Waking it now would spin, because an idle writer wakes this goroutine.
		if s.conn.shouldCatchUp() {
			s.conn.wakeWriter()
		}
		s.cond.Wait()
	}
	s.reading = false
	return nil
}

// runScan queues all the retained messages that match one filter, a chunk at a time. It blocks on the client.
func (s *retainedSender) runScan(p *retainedScan, pinned *pinnedView) error {
	limit := maxRetainedChunk
	if r := s.rate; r > 0 {
		limit = min(max(r/minScansPerSecond, 1), maxRetainedChunk)
	}
	for s.awaitScanCapacity(p) {
		if more, err := s.queueChunk(p, pinned, limit); err != nil || !more {
			return err
		}
	}
	return nil
}

// queueChunk reads and queues the scan's next retained messages, and reports whether the scan goes on.
func (s *retainedSender) queueChunk(p *retainedScan, pinned *pinnedView, limit int) (more bool, err error) {
	read := s.beginRead()
	defer read.end()
	got, more, err := s.read(p, pinned, limit, read)
	if err != nil {
		return false, err
	}
	n := 0
	for n < len(got) && s.conn.enqueueRetained(p, got[n]) {
		n++
	}
	if n > 0 {
		p.after = topics.AppendTopicKey(nil, got[n-1].m.Topic)
	}
	if more = more || n < len(got); !more {
		s.queueSys(p)
	}
	return more, nil
}

func (s *retainedSender) beginRead() *storeRead {
	s.cond.L.Lock()
	defer s.cond.L.Unlock()
	return s.conn.storeReads().begin(fromRetained)
}

// awaitScanCapacity waits until the send queues have space and the rate limit allows another read of retained
// messages. It returns false if the scan was stopped or the connection is closing.
func (s *retainedSender) awaitScanCapacity(p *retainedScan) bool {
	s.cond.L.Lock()
	defer s.cond.L.Unlock()
	if wait := time.Until(s.nextScanAt); wait > 0 {
		t := time.AfterFunc(wait, func() {
			s.cond.L.Lock()
			defer s.cond.L.Unlock()
			s.cond.Broadcast()
		})
		defer t.Stop()
	}
	for !s.conn.isClosingLocked() && !p.stopped && (s.conn.shouldPauseScan(p) || time.Now().Before(s.nextScanAt)) {
		s.cond.Wait()
	}
	return !s.conn.isClosingLocked() && !p.stopped
}

// shouldPauseScan reports whether p waits for the client, or the send queues or the node hold too much for it to read on.
func (c *client) shouldPauseScan(p *retainedScan) bool {
	o := &c.out
	n := max(o.queue.len(), o.qos0.len())
	return o.isRetainedLogged(p.waitsFor) || n >= maxRetainedChunk || n > 0 && !c.canPrefetch(o.queueBytes+o.qos0Bytes) ||
		!c.storeReads().mayRead(fromRetained)
}

// read reads the scan's next retained messages: at most limit, and those that memory keeps. more reports
// whether others may follow. It may block on the scan queue and the store.
func (s *retainedSender) read(p *retainedScan, pinned *pinnedView, limit int, memory *storeRead) (got []retainedMessage, more bool, err error) {
	wanted, done := s.awaitScanTurn(p)
	defer done()
	if !wanted {
		return nil, true, nil // awaitScanCapacity ends the scan.
	}
	endTurn := takeTurn(s.b.reads.retainedTurns)
	defer endTurn()
	defer time.AfterFunc(maxRetainedTurn, endTurn).Stop()
	began := time.Now()
	read := func(v fsm.View) {
		v.SetKeeper(memory.keep)
		s.b.reads.run(func() {
			err = v.Retained(p.Filter, p.after, p.at, func(pos session.Pos, m *session.Message) bool {
				got = append(got, retainedMessage{pos, m, memory})
				return len(got) < limit
			})
		})
	}
	if !pinned.read(read) {
		v := s.b.deps.Log.View()
		read(v)
		err = errors.Join(err, v.Close())
	}
	if err != nil {
		return nil, false, err
	}
	s.scheduleNextScan(len(got), time.Since(began))
	return got, len(got) == limit || memory.isCut, nil
}

// maxFullRateClients is how many clients can get Config.RetainedRate at once. More share the same total.
const maxFullRateClients = 8

// maxScanLead is how far reads of retained messages may run ahead of the rate limit. Without it, a timer for
// each of thousands of filters with one message would take many times as long as the rate demands.
const maxScanLead = 5 * time.Millisecond

// scheduleNextScan applies Config.RetainedRate after a read of n retained messages: it sets the time of the
// next read and, if this one was slow, its priority in the scan queue.
func (s *retainedSender) scheduleNextScan(n int, took time.Duration) {
	r := s.rate
	if r <= 0 {
		return
	}
	readers := time.Duration(s.b.retainedReaders.Load())
	wait := time.Duration(n) * time.Second / time.Duration(r) * max(readers, maxFullRateClients) / maxFullRateClients
	var due time.Duration
	if took > slowScanTime {
		// Clients with cheaper reads go first, but the due time keeps the others from starving.
		wait, due = max(wait, took), time.Since(s.b.start)+took*readers
	}
	s.cond.L.Lock()
	defer s.cond.L.Unlock()
	from := time.Now()
	if took <= slowScanTime {
		from = from.Add(-maxScanLead)
	}
	if s.nextScanAt.After(from) {
		from = s.nextScanAt
	}
	s.nextScanAt, s.scanDue = from.Add(wait), due
}

// enqueueRetained adds one retained message to the send queue, or skips it if the client must not get it. It
// returns false if the scan was stopped, the connection is closing, or the message must be read again later.
func (c *client) enqueueRetained(p *retainedScan, g retainedMessage) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if g.m.Receipt != 0 {
		g.m.Receipt = g.m.Receipt.OfRetained() // g.m was decoded for this scan alone.
	}
	o, m, pos := &c.out, g.m, g.pos.OfRetained()
	out, known := session.Out{}, false
	if p.resumed {
		out, known = o.resumedRetained[pos]
	}
	qos := min(m.QoS, p.QoS)
	mg := mergedSubs{denied: !c.permissions().MayReceive(m.Topic)}
	mg.add(p.Subscription, p.durable)
	ids := mg.subIDs()
	logged := qos == 2 && c.subsInLog && !known
	p.waitsFor = 0
	switch {
	case o.closing || p.stopped:
		return false
	case logged && o.isRetainedLogged(pos):
		// The Raft log has one QoS 2 state per message, so a copy for another filter waits for the first. The client
		// decides how long that takes, so the copy must hold no memory meanwhile.
		p.waitsFor = pos
		return false
	case known && out.State != 0,
		p.resumed && qos == 0, // An earlier connection may have sent it.
		p.NoLocal && m.Publisher == c.id,
		!c.checkRetainedDeliverable(m, qos, &mg):
		c.out.retained.skip(p, m.Topic, pos)
		return true
	}
	c.b.n.retained.Add(1)
	if qos == 0 {
		o.qos0Count++
		o.qos0Bytes += m.Size()
		o.appendQoS0(&o.qos0, qos0Entry{m: m, read: g.read, n: 1, ids: ids, retain: true})
		c.out.retained.skip(p, m.Topic, 0)
	} else {
		if logged {
			o.markRetainedLogged(pos)
		}
		if known {
			delete(o.resumedRetained, pos)
			qos = 1
		}
		o.queueBytes += m.Size()
		o.appendMessage(&o.queue, outMessage{
			m: m, read: g.read, pos: pos, id: out.PacketID, ids: ids, qos: qos, dup: p.resumed && qos == 1, retain: true,
			qos2Logged: logged, traced: c.b.isTraced(c.id, m.Publisher, m.Topic), retained: p.expectAck(m.Topic, pos),
		})
	}
	g.read.add(m)
	c.updateBacklog()
	c.wakeWriter()
	return true
}

// checkRetainedDeliverable is checkDeliverable for a retained message. It first records a receipt outcome,
// because nothing else would show that the client was due a retained copy.
func (c *client) checkRetainedDeliverable(m *session.Message, qos byte, mg *mergedSubs) bool {
	c.out.receipts.record(m, fsm.OutcomeRetained)
	return c.checkDeliverable(m, qos, mg)
}

func (s *retainedSender) finish(f *retainedDelivery) {
	s.cond.L.Lock()
	defer s.cond.L.Unlock()
	if !s.conn.isClosingLocked() {
		s.remove(f)
	}
}

// remove removes f, the first retained delivery, and queues the messages that it deferred. The caller holds client.mu.
func (s *retainedSender) remove(f *retainedDelivery) {
	s.deliveries[0], s.deliveries = nil, s.deliveries[1:]
	if len(s.deliveries) == 0 {
		s.deliveries, s.stoppedScans, s.pinned = nil, 0, nil
	}
	s.conn.enqueueDeferred(f)
}

// enqueueDeferred queues the messages that waited for f, which has just been removed. The caller holds mu.
func (c *client) enqueueDeferred(f *retainedDelivery) {
	o := &c.out
	o.deferredCount -= f.deferred.len()
	if !o.retained.isActive() {
		o.discardResumedRetained()
	}
	o.appendDeferred(&f.deferredQoS0, &f.deferred)
	o.receipts.schedule()
	c.cond.Broadcast()
	c.wakeWriter()
}

// discardResumedRetained frees the packet IDs of retained QoS 1 messages that an earlier connection sent and
// that have since been cleared or replaced.
func (o *outgoing) discardResumedRetained() {
	for _, r := range o.resumedRetained {
		if r.State == 0 {
			delete(o.reservedIDs, r.PacketID)
		}
	}
	o.resumedRetained = nil
}

// isRetainedLogged reports whether the retained message at pos has, or is about to get, an outbound QoS 2
// state in the Raft log. markRetainedLogged sets that.
func (o *outgoing) isRetainedLogged(pos session.Pos) bool {
	_, ok := o.loggedRetained[pos]
	return ok
}

func (o *outgoing) markRetainedLogged(pos session.Pos) {
	if o.loggedRetained == nil {
		o.loggedRetained = map[session.Pos]struct{}{}
	}
	o.loggedRetained[pos] = struct{}{}
}
