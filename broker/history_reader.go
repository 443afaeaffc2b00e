package broker

import (
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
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
	all []*historyReplay
	// count and bytes are the totals of the replays' ready buffers.
	count, bytes int
	reading      bool // historyLoop is running
	// nextRead and nextSend are round-robin indexes into all.
	nextRead, nextSend int
	cancelSearch       func() // aborts the search for the start of a new replay; may be nil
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

// pushReady buffers a history message for sending, and adds it to the client's memory accounting.
func (p *historyReplay) pushReady(r playback.Record) {
	pl := p.c.out.replays
	p.ready.push(r)
	pl.count++
	pl.bytes += r.Message.Size()
	p.c.chargeShared(r.Message.Payload)
}

func (p *historyReplay) popReady() playback.Record {
	r, pl := p.ready.pop(), p.c.out.replays
	pl.count--
	pl.bytes -= r.Message.Size()
	p.c.out.charge.releaseShared(r.Message.Payload)
	return r
}

// rewind discards the buffered messages and moves the head back, so that they are read from the history again.
func (p *historyReplay) rewind() {
	p.skipUnmatched()
	if p.live = false; p.ready.len() > 0 {
		p.head = p.ready.at(0).Before()
	}
	for p.ready.len() > 0 {
		p.popReady()
	}
}

// nextReplayToRead returns a replay that should read from the history now, or nil. The caller holds mu.
func (c *client) nextReplayToRead() *historyReplay {
	o, pl := &c.out, c.out.replays
	if pl == nil || o.closing || o.closed || pl.count > historyPageSize/2 || pl.bytes > chunkBytes/2 ||
		pl.count > 0 && !c.canPrefetch(pl.heldBytes()+chunkBytes) {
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

// startHistoryLoop starts historyLoop if it has work and is not running. The caller holds mu.
func (c *client) startHistoryLoop() {
	if pl := c.out.replays; pl != nil && !pl.reading && c.b.deps.History != nil && c.nextReplayToRead() != nil {
		pl.reading = true
		c.wg.Go(c.historyLoop)
	}
}

// historyLoop is the goroutine that reads history pages until each of the client's replays is live or has
// enough buffered. Each read waits in the scan queue, so all replays of a node together use at most one core.
func (c *client) historyLoop() {
	defer c.recoverPanic()
	for took := time.Duration(0); ; {
		p, q := c.awaitHistoryTurn(took)
		if p == nil {
			return
		}
		began := time.Now()
		page, err := c.readHistoryPage(q)
		if err != nil {
			c.b.log.Error("failed to read a history; disconnecting the client", "client", c.id, "err", err)
			c.disconnect(closeInfo{reason: codec.ReasonUnspecifiedError, will: true, cause: fsm.ReasonServerError, detail: "a history could not be read"})
			return
		}
		took = time.Since(began)
		c.bufferPage(p, q.From, &page)
		if took > slowScanTime {
			time.Sleep(min(took, maxHistoryPause))
		}
	}
}

// awaitHistoryTurn waits for the client's turn in the scan queue, and returns the replay to read and its query,
// or nil if there is none. took is the duration of the previous read, because cheap readers go first.
func (c *client) awaitHistoryTurn(took time.Duration) (p *historyReplay, q playback.Query) {
	c.mu.Lock()
	o, queue := &c.out, &c.b.longScans
	queue.join(&c.cond, time.Since(c.b.start)+took*time.Duration(queue.len()))
	for p = c.nextReplayToRead(); p != nil && !queue.isFirst(&c.cond); p = c.nextReplayToRead() {
		c.cond.Wait()
	}
	if o.replays.reading = p != nil; p != nil {
		o.replays.nextRead++
		q = playback.Query{Filters: []string{p.inner}, From: p.head, Limit: historyPageSize, Bytes: chunkBytes}
		if !c.canPrefetch(o.replays.heldBytes() + chunkBytes) {
			q.Limit, q.Bytes = initialChunk, backlogAllowance/2
		}
	}
	c.mu.Unlock()
	if p == nil {
		queue.leaveAndWakeNext(&c.cond)
	}
	return p, q
}

// readHistoryPage runs q, and then gives up the turn in the scan queue that awaitHistoryTurn acquired.
func (c *client) readHistoryPage(q playback.Query) (playback.Page, error) {
	defer c.b.longScans.leaveAndWakeNext(&c.cond)
	return c.b.deps.History.Read(q)
}

// bufferPage adds a page that was read at cursor from to the replay's buffer, unless the replay has moved or
// stopped meanwhile. The replay becomes live if the page reached the end of the history.
func (c *client) bufferPage(p *historyReplay, from playback.Cursor, page *playback.Page) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.out.closing || c.out.closed || p.stopped || p.head != from {
		return
	}
	for _, r := range page.Records {
		r.Message = c.b.backlog.dedupPayload(r.Message)
		p.pushReady(r)
	}
	p.head = page.Next
	p.live = page.Done && p.latest <= p.head.After
	if p.waiting = page.Waiting; p.waiting {
		time.AfterFunc(segmentRetryInterval, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			p.waiting = false
			c.startHistoryLoop()
		})
	}
	p.scheduleProgress()
	c.updateBacklog()
	c.wakeWriter()
}

// enqueueFromHistory moves one buffered history message to the send queue, if the session has nothing else to
// send. A quarter of the Receive Maximum stays free for other messages. The caller holds mu.
func (c *client) enqueueFromHistory() {
	o, pl := &c.out, c.out.replays
	if pl.count == 0 || o.queue.len() > 0 || o.behind || o.retained.isActive() || o.inflight.len() >= max(c.window*3/4, 1) {
		return
	}
	for range pl.all {
		pl.nextSend = (pl.nextSend + 1) % len(pl.all)
		if pl.all[pl.nextSend].enqueueNext() {
			break
		}
	}
	c.startHistoryLoop()
}

// enqueueNext queues the first buffered message that the client may receive, and reports whether there was one.
func (p *historyReplay) enqueueNext() bool {
	c := p.c
	if !p.isPermitted() {
		p.rewind() // The replay continues here if the permission returns.
		return false
	}
	// The limit on sent guards against a client that acknowledges every message except the first.
	for p.ready.len() > 0 && p.sent.len() < 2*c.window {
		r := p.popReady()
		m, lost := p.newOutMessage(&r)
		if m.m != nil {
			p.sent.push(m.replayed)
			c.b.m.historySent.Inc()
			if r.Gap {
				c.b.m.historyGaps.Inc()
			}
			c.pushMessage(m)
			return true
		}
		if gap := r.Gap || lost; gap && p.ready.len() > 0 {
			p.ready.at(0).Gap = true
		} else if gap {
			p.head.Gap = true
		}
		p.scheduleProgress()
	}
	return false
}

// newOutMessage converts a history record into the message on its $history topic. m is zero if the record must
// be skipped, and lost is then set if the client should have received it and is to be shown a gap.
func (p *historyReplay) newOutMessage(r *playback.Record) (m outMessage, lost bool) {
	c, orig := p.c, r.Message
	if p.NoLocal && orig.Publisher == c.id {
		return m, false
	}
	topic := playback.Topic(p.from, r.Offset, r.Gap, orig.Topic)
	if !p.checkedWith.MayReceive(orig.Topic) || !p.checkedWith.MayReceive(topic) {
		c.countDroppedOut(dropDenied, 1)
		return m, false
	}
	// This is a new message: it does not expire, and its acknowledgement is no receipt for the original.
	msg := session.Message{
		Topic: topic, Payload: orig.Payload, Properties: orig.Properties, QoS: p.QoS, Publisher: orig.Publisher,
	}
	var ids []uint32
	if p.ID != 0 {
		ids = []uint32{p.ID}
	}
	if len(msg.Topic) > topics.MaxLength || !c.fitsMaxPacket(&msg, p.QoS, ids) {
		c.countDroppedOut(dropTooLarge, 1)
		return m, true
	}
	return outMessage{m: &msg, qos: p.QoS, ids: ids, replayed: &replayAck{replay: p, topic: orig.Topic, before: r.Before()}}, false
}
