package broker

import (
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// clientReplays holds the history replays of one connection. It is guarded by client.mu.
//
// Their messages are buffered apart from the send queue, and the writer takes one only when that queue is
// empty. So they never delay the session's other messages, and the ACL rules are checked when a message is
// written, not when it is read.
type clientReplays struct {
	conn   replayConn
	cond   *sync.Cond // client.cond, whose lock is client.mu
	charge *backlogCharge
	reads  *connReads
	b      *Broker
	id     string // of the client

	all []*historyReplay
	// count and bytes are the totals of the replays' ready buffers.
	count, bytes int
	reading      bool // historyLoop is running
	// nextRead and nextSend are round-robin indexes into all.
	nextRead, nextSend int
	cancelSearch       func() // aborts the search for the start of a new replay; may be nil
}

// replayConn is the connection for which clientReplays reads and buffers messages.
type replayConn interface {
	backgroundConn
	// These need client.mu.
	permissions() *cachedPermissions
	canPrefetch(bytes int) bool
	chargeShared(data []byte) bool
	updateBacklog()
}

// replayWriter takes the buffered messages of clientReplays into its send queue. The calls need client.mu.
type replayWriter interface {
	fitsMaxPacket(m *session.Message, qos byte, ids []uint32) bool
	pushMessage(outMessage)
	countDroppedOut(reason string, n int)
}

// currentReplays returns the client's history replays, or nil if it has never asked for one.
func (c *client) currentReplays() *clientReplays {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.replays
}

// ensureReplays is currentReplays for a client that is about to have one.
func (c *client) ensureReplays() *clientReplays {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.out.replays == nil {
		c.out.replays = &clientReplays{conn: c, cond: &c.cond, charge: &c.out.charge, reads: c.storeReads(), b: c.b, id: c.id}
	}
	return c.out.replays
}

const (
	// historyPageSize is the most messages that one read returns. The next read starts when half are left.
	historyPageSize = 256
	// segmentRetryInterval is how often a replay checks whether a missing history segment has arrived.
	segmentRetryInterval = 250 * time.Millisecond
	// maxHistoryPause limits the pause after a slow history read, which also delays closing the connection.
	maxHistoryPause = 100 * time.Millisecond
)

func (pl *clientReplays) find(filter string) *historyReplay {
	if pl == nil {
		return nil
	}
	for _, p := range pl.all {
		if p.Filter == filter {
			return p
		}
	}
	return nil
}

// heldBytes returns the memory of the history messages that were read and are not yet in the send queue.
func (pl *clientReplays) heldBytes() int {
	if pl == nil {
		return 0
	}
	return pl.bytes + pl.count*entryOverhead
}

// needsWriter reports whether a replay can go on when the writer finds room in the client's window.
func (pl *clientReplays) needsWriter() bool {
	return pl != nil && (pl.count > 0 || pl.reads.isShort[fromHistory])
}

// replayWindow returns how much of a client's window its replays may fill.
func replayWindow(window int) int { return max(window*3/4, 1) }

// room returns how many more messages the replay may send. The limit guards against a client that acknowledges every
// message except the first.
func (p *historyReplay) room(window int) int { return 2*window - p.sent.len() }

// leastRoom returns how many more messages each of the replays may send.
func (pl *clientReplays) leastRoom(window int) int {
	least := window
	for _, p := range pl.all {
		least = min(least, p.room(window))
	}
	return least
}

// discardBuffered frees the replays' buffered messages when the connection closes, and keeps their cursors.
func (pl *clientReplays) discardBuffered() {
	if pl == nil {
		return
	}
	if pl.cancelSearch != nil {
		pl.cancelSearch()
	}
	for _, p := range pl.all {
		p.rewind()
	}
}

// readyRecord is a buffered history message. read is nil if it came from an apply event, so that the backlog counts it.
type readyRecord struct {
	playback.Record
	read *storeRead
}

// pushReady buffers a history message for sending, and adds it to the client's memory accounting.
func (p *historyReplay) pushReady(r readyRecord) {
	pl := p.owner
	p.ready.push(r)
	pl.count++
	pl.bytes += r.Message.Size()
	if r.read.add(r.Message); r.read == nil {
		pl.conn.chargeShared(r.Message.Payload)
	}
}

// popReady removes the first buffered message. The caller must still remove it from its read.
func (p *historyReplay) popReady() readyRecord {
	r, pl := p.ready.pop(), p.owner
	pl.count--
	pl.bytes -= r.Message.Size()
	if r.read == nil {
		pl.charge.releaseShared(r.Message.Payload)
	}
	return r
}

// rewind discards the buffered messages and moves the head back, so that they are read from the history again.
func (p *historyReplay) rewind() {
	p.skipUnmatched()
	if p.live = false; p.ready.len() > 0 {
		p.head = p.ready.at(0).Before()
	}
	for p.ready.len() > 0 {
		r := p.popReady()
		r.read.remove(r.Message)
	}
}

// nextToRead returns a replay that should read from the history now, or nil. The caller holds client.mu.
func (pl *clientReplays) nextToRead() *historyReplay {
	if pl.conn.isClosingLocked() || pl.count > historyPageSize/2 || pl.bytes > chunkBytes/2 || !pl.reads.mayRead(fromHistory) ||
		pl.count > 0 && !pl.conn.canPrefetch(pl.heldBytes()+chunkBytes) {
		return nil
	}
	for i := range pl.all {
		at := (pl.nextRead + i) % len(pl.all)
		if p := pl.all[at]; !p.live && !p.waiting && p.subackQueued && p.isPermitted() {
			pl.nextRead = at
			return p
		}
	}
	return nil
}

// startReading starts historyLoop if it has work and is not running. The caller holds client.mu.
func (pl *clientReplays) startReading() {
	if !pl.reading && pl.b.deps.History != nil && pl.nextToRead() != nil {
		pl.reading = true
		pl.conn.spawn(pl.historyLoop)
	}
}

// historyLoop is the goroutine that reads history pages until each of the client's replays is live or has
// enough buffered. Each read waits in the scan queue, so all replays of a node together use at most one core.
func (pl *clientReplays) historyLoop() {
	for took := time.Duration(0); ; {
		p, q, read := pl.awaitTurn(took)
		if p == nil {
			return
		}
		began := time.Now()
		page, err := pl.readPage(q, read)
		if err != nil {
			read.end()
			pl.conn.disconnectAfterReadError("a history", err)
			return
		}
		took = time.Since(began)
		pl.bufferPage(p, q.From, &page, read)
		read.end()
		if took > slowScanTime {
			time.Sleep(min(took, maxHistoryPause))
		}
	}
}

// awaitTurn waits for the client's turn in the scan queue, and returns the replay to read and its query,
// or nil if there is none. took is the duration of the previous read, because cheap readers go first.
func (pl *clientReplays) awaitTurn(took time.Duration) (p *historyReplay, q playback.Query, read *storeRead) {
	pl.cond.L.Lock()
	queue := &pl.b.longScans
	queue.join(pl.cond, time.Since(pl.b.start)+took*time.Duration(queue.len()))
	for p = pl.nextToRead(); p != nil && !queue.isFirst(pl.cond); p = pl.nextToRead() {
		pl.cond.Wait()
	}
	if pl.reading = p != nil; p != nil {
		pl.nextRead++
		q = playback.Query{Filters: []string{p.inner}, From: p.head, Limit: historyPageSize, Bytes: chunkBytes}
		if read = pl.reads.begin(fromHistory); pl.reads.isShort[fromHistory] || !pl.conn.canPrefetch(pl.heldBytes()+chunkBytes) {
			q.Limit, q.Bytes = initialChunk, backlogAllowance/2
		}
	}
	pl.cond.L.Unlock()
	if p == nil {
		queue.leaveAndWakeNext(pl.cond)
	}
	return p, q, read
}

// readPage runs q, and cuts the page before the first message for which read has no memory. It then gives up the turn in
// the scan queue that awaitTurn acquired, so a node has only one page for which no memory is reserved.
func (pl *clientReplays) readPage(q playback.Query, read *storeRead) (page playback.Page, err error) {
	defer pl.b.longScans.leaveAndWakeNext(pl.cond)
	pl.b.reads.run(func() { page, err = pl.b.deps.History.Read(q) })
	more := true
	for i := range page.Records {
		r, take := &page.Records[i], false
		if more {
			r.Message = new(*r.Message) // keep replaces the payload.
			take, more = read.keep(r.Pos, r.Message)
		}
		if !take {
			return playback.Page{Records: page.Records[:i], Next: r.Before()}, err
		}
	}
	return page, err
}

// bufferPage adds a page that was read at cursor from to the replay's buffer, unless the replay has moved or
// stopped meanwhile. The replay becomes live if the page reached the end of the history.
func (pl *clientReplays) bufferPage(p *historyReplay, from playback.Cursor, page *playback.Page, read *storeRead) {
	pl.cond.L.Lock()
	defer pl.cond.L.Unlock()
	if pl.conn.isClosingLocked() || p.stopped || p.head != from {
		return
	}
	for _, r := range page.Records {
		p.pushReady(readyRecord{r, read})
	}
	p.head = page.Next
	p.live = page.Done && p.latest <= p.head.After
	if p.waiting = page.Waiting; p.waiting {
		time.AfterFunc(segmentRetryInterval, func() {
			pl.cond.L.Lock()
			defer pl.cond.L.Unlock()
			p.waiting = false
			pl.startReading()
		})
	}
	p.scheduleProgress()
	pl.conn.updateBacklog()
	pl.conn.wakeWriter()
}

// enqueueOne moves one buffered history message to the send queue. The caller holds client.mu.
func (pl *clientReplays) enqueueOne(w replayWriter, window int) {
	if pl.count == 0 {
		if pl.reads.isShort[fromHistory] {
			pl.startReading()
		}
		return
	}
	for range pl.all {
		pl.nextSend = (pl.nextSend + 1) % len(pl.all)
		if pl.all[pl.nextSend].enqueueNext(w, window) {
			break
		}
	}
	pl.startReading()
}

// enqueueNext queues the first buffered message that the client may receive, and reports whether there was one.
func (p *historyReplay) enqueueNext(w replayWriter, window int) bool {
	if !p.isPermitted() {
		p.rewind() // The replay continues here if the permission returns.
		return false
	}
	for p.ready.len() > 0 && p.room(window) > 0 {
		r := p.popReady()
		m, lost := p.newOutMessage(w, &r.Record)
		if m.m != nil {
			p.sent.push(m.replayed)
			p.owner.b.m.historySent.Inc()
			if r.Gap {
				p.owner.b.m.historyGaps.Inc()
			}
			m.read = r.read
			w.pushMessage(m)
		}
		if r.read.remove(r.Message); m.m != nil {
			return true
		}
		if gap := fsm.NamedGap(r.Gap, r.GapReason).Join(fsm.PassedGap{Found: lost}); p.ready.len() > 0 {
			next := p.ready.at(0)
			next.Gap, next.GapReason = gap.Join(fsm.NamedGap(next.Gap, next.GapReason)).Named()
		} else {
			p.head.Gap, p.head.GapReason = gap.Join(fsm.NamedGap(p.head.Gap, p.head.GapReason)).Named()
		}
		p.scheduleProgress()
	}
	return false
}

// newOutMessage converts a history record into the message on its $history topic. m is zero if the record must
// be skipped, and lost is then set if the client should have received it and is to be shown a gap.
func (p *historyReplay) newOutMessage(w replayWriter, r *playback.Record) (m outMessage, lost bool) {
	orig := r.Message
	if p.NoLocal && orig.Publisher == p.owner.id {
		return m, false
	}
	topic := playback.Topic(p.from, r.Offset, r.Gap, orig.Topic)
	if !p.checkedWith.MayReceive(orig.Topic) || !p.checkedWith.MayReceive(topic) {
		w.countDroppedOut(dropDenied, 1)
		return m, false
	}
	// This is a new message: it does not expire, and its acknowledgement is no receipt for the original.
	msg := session.Message{
		Topic: topic, Payload: orig.Payload, Properties: r.Properties(), QoS: p.QoS, Publisher: orig.Publisher,
	}
	var ids []uint32
	if p.ID != 0 {
		ids = []uint32{p.ID}
	}
	if len(msg.Topic) > topics.MaxLength || !w.fitsMaxPacket(&msg, p.QoS, ids) {
		w.countDroppedOut(dropTooLarge, 1)
		return m, true
	}
	return outMessage{m: &msg, qos: p.QoS, ids: ids, replayed: &replayAck{replay: p, topic: orig.Topic, before: r.Before()}}, false
}
