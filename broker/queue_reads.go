package broker

import (
	"bytes"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// readSource is where a connection reads messages from. Each source is read by a goroutine of its own.
type readSource int

const (
	fromQueue readSource = iota
	fromRetained
	fromHistory
	readSources
)

// grantTimeout is how long memory is kept for a connection that has waited for it, and then does not read.
const grantTimeout = time.Second

// connReads is a connection's part of the node's readBudget. It is guarded by client.mu.
type connReads struct {
	budget *readBudget
	lock   sync.Locker // client.mu
	user   string
	// room returns how many messages of a source the connection could send at once, and wake makes it look for work.
	room func(readSource) int
	// allowed returns how many more messages the connection may have under readBudget.inflightShare.
	allowed func() int
	wake    func()

	// isShort is set for a source whose last read ran out of memory, and tickets has its request for more, if any.
	isShort [readSources]bool
	tickets [readSources]*readTicket
	// isReader is set from when stored messages fill minInflightShare until stopReadingIfDone.
	isReader bool

	bytes   int          // of the queued messages that have a storeRead, as heldBytes would count them
	writing []*storeRead // the reads whose messages are in the running write
}

// storeReads returns the connection's connReads, which only a client that reads from the store has. The caller holds mu.
func (c *client) storeReads() *connReads {
	o := &c.out
	if o.reads == nil {
		o.reads = &connReads{
			budget: c.b.reads, lock: &c.mu, user: c.shareName(),
			room: func(from readSource) int { return min(o.sendableCount(from, c.window), o.reads.allowed()) },
			allowed: func() int {
				if c.inProcess != nil {
					return math.MaxInt // A connector may need many messages before it can acknowledge the first.
				}
				return c.b.reads.inflightShare() - o.inflight.len() - o.queue.len()
			},
			wake: func() {
				c.cond.Broadcast()
				c.wakeWriter()
			},
		}
	}
	return o.reads
}

// sendableCount returns how many messages of a source could be written without waiting for the client.
func (o *outgoing) sendableCount(from readSource, window int) int {
	switch {
	case o.queue.len()+o.pending.q.len()+len(o.reads.writing) > 0,
		from == fromRetained && o.qos0.len() > 0,
		from == fromHistory && (o.behind || o.retained.isActive() || o.replays.count > 0):
		return 0
	case from == fromHistory:
		return min(replayWindow(window)-o.inflight.len(), o.replays.leastRoom(window))
	}
	return window - o.inflight.len()
}

// mayRead reports whether a read from the source could get memory now.
func (r *connReads) mayRead(from readSource) bool {
	if t := r.tickets[from]; t != nil && !t.isReady.Load() {
		return false
	}
	return !r.isShort[from] || r.room(from) > 0
}

// begin starts a read, which must be ended.
func (r *connReads) begin(from readSource) *storeRead {
	read := &storeRead{owner: r, from: from, room: r.room(from), allowed: r.allowed(), refs: 1, ticket: r.tickets[from]}
	r.tickets[from] = nil
	return read
}

// setReader records whether the connection counts in readBudget.readers.
func (r *connReads) setReader(is bool) {
	if is && !r.isReader {
		r.budget.readers.Add(1)
	} else if !is && r.isReader {
		r.budget.readers.Add(-1)
	}
	r.isReader = is
}

// stopReadingIfDone ends a reader's share of the messages in flight once it has caught up and has none. Its table is then
// freed, because a map never shrinks.
func (o *outgoing) stopReadingIfDone() {
	if o.reads != nil && o.reads.isReader && !o.behind && o.inflight.len() == 0 {
		o.reads.setReader(false)
		o.inflight.more = nil
	}
}

// onReady wakes the connection for a ticket that has become ready.
func (r *connReads) onReady(t *readTicket) {
	r.lock.Lock()
	defer r.lock.Unlock()
	r.wake()
	r.expireLater(t)
}

// expireLater cancels a ready ticket unless a read takes it in time. The client may have unsubscribed, or stopped reading.
func (r *connReads) expireLater(t *readTicket) {
	time.AfterFunc(grantTimeout, func() {
		r.lock.Lock()
		defer r.lock.Unlock()
		for from := range readSources {
			if r.tickets[from] == t {
				r.tickets[from] = nil
				r.budget.cancel(t)
			}
		}
	})
}

// endWrite releases what was held for the write that has just ended. Like the two methods below, it may be called on nil.
func (r *connReads) endWrite() {
	if r != nil {
		for _, read := range r.writing {
			read.release()
		}
		r.writing = nil
	}
}

func (r *connReads) isWriting() bool { return r != nil && len(r.writing) > 0 }

func (r *connReads) queuedBytes() int {
	if r == nil {
		return 0
	}
	return r.bytes
}

// holdsUpOthers reports whether c's running write holds a reservation while connections wait for one.
func holdsUpOthers(c *client) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.out.reads
	return r != nil && r.budget.waiting.Load() > 0 && slices.ContainsFunc(r.writing, func(read *storeRead) bool { return len(read.reservations) > 0 })
}

// storeRead is one read from the store, and the memory that is reserved for its messages until all have been written or
// discarded. Only the reading goroutine changes it, except for refs, which client.mu guards.
type storeRead struct {
	owner   *connReads
	from    readSource
	room    int // connReads.room at the start
	allowed int // connReads.allowed at the start
	ticket  *readTicket

	count, bytes int  // of the messages that it took
	isCut        bool // it stopped before the end of the source
	isShort      bool // it stopped for lack of memory
	isPooled     bool // it has a single message, whose memory is from a readPool

	ahead        int // bytes from readBudget.reserveAhead
	reservations []*reservation
	refs         int

	denied []*fsm.Queued // the QoS 1 and 2 messages that the client may not read, until they are counted
}

// keep is the read's fsm.Keeper. It reserves memory for m before it copies or shares the payload. It does not wait: if
// there is no memory for the first message, it leaves a ticket.
func (read *storeRead) keep(pos session.Pos, m *session.Message) (take, more bool) {
	key := readKey{pos, m.Size() + entryOverhead}
	// The encoder copies everything but the payload for each connection.
	isShareable := len(m.Payload) > smallRead && key.size-len(m.Payload) <= smallRead
	r, ok := read.reserve(key, isShareable)
	if !ok {
		read.isCut = true
		return false, false
	}
	if r != nil {
		read.reservations, m.Payload = append(read.reservations, r), r.share(m.Payload)
	} else {
		m.Payload = bytes.Clone(m.Payload)
	}
	read.count++
	read.bytes += key.size
	read.isShort = read.isShort || read.count >= read.allowed
	read.isCut = read.isPooled || read.count >= read.allowed || read.bytes >= chunkBytes
	return true, !read.isCut
}

// reserve finds memory for the next message. The reservation is nil if the message needs none of its own.
func (read *storeRead) reserve(key readKey, isShareable bool) (_ *reservation, ok bool) {
	budget, isSendable := read.owner.budget, read.count < read.room
	if read.ticket != nil && read.ticket.key != key { // The message for which it waited has gone.
		budget.cancel(read.ticket)
		read.ticket = nil
	}
	switch {
	case read.ticket != nil:
	case isShareable && key.size > bufSize:
		if r := budget.shareAhead(key, isSendable); r != nil {
			return r, true
		}
	case budget.reserveAhead(key.size, isSendable):
		read.ahead += key.size
		return nil, true
	}
	read.isShort = true
	if read.room > 0 && read.bytes+key.size <= smallRead {
		return nil, true
	}
	if read.room <= 0 || read.count > 0 {
		return nil, false
	}
	if read.ticket == nil {
		read.ticket = budget.request(key, isShareable, read.owner.user, read.owner.onReady)
	}
	t := read.ticket
	if !t.isReady.Load() {
		return nil, false
	}
	read.ticket, read.isPooled = nil, true
	return t.reservation, true
}

// end is called once the read's messages are queued. It takes client.mu.
func (read *storeRead) end() {
	r := read.owner
	r.lock.Lock()
	defer r.lock.Unlock()
	r.isShort[read.from] = read.isShort
	if t := read.ticket; t != nil && read.isShort {
		if r.tickets[read.from] = t; t.isReady.Load() {
			r.expireLater(t)
		}
	} else {
		r.budget.cancel(t)
	}
	read.release()
}

// add records that a message of the read has entered a queue. Like remove and holdForWrite, it does nothing on nil.
func (read *storeRead) add(m *session.Message) {
	if read != nil {
		read.refs++
		read.owner.bytes += m.Size() + entryOverhead
	}
}

func (read *storeRead) remove(m *session.Message) {
	if read != nil {
		read.owner.bytes -= m.Size() + entryOverhead
		read.release()
	}
}

// holdForWrite keeps the memory reserved until the next write has ended, because a message is in its buffer.
func (read *storeRead) holdForWrite() {
	if read == nil {
		return
	}
	if r := read.owner; len(r.writing) == 0 || r.writing[len(r.writing)-1] != read {
		read.refs++
		r.writing = append(r.writing, read)
	}
}

func (read *storeRead) release() {
	if read.refs--; read.refs > 0 {
		return
	}
	read.owner.budget.ahead.Add(-int64(read.ahead))
	for _, r := range read.reservations {
		read.owner.budget.release(r)
	}
}

// releaseReads stops waiting for memory, and gives back that of the send queues, which are about to be discarded.
func (o *outgoing) releaseReads() {
	if o.reads == nil {
		return
	}
	for from, t := range o.reads.tickets {
		o.reads.budget.cancel(t)
		o.reads.tickets[from] = nil
	}
	o.reads.setReader(false)
	for i := range o.qos0.len() {
		o.qos0.at(i).read.remove(o.qos0.at(i).m)
	}
	for i := range o.queue.len() {
		o.queue.at(i).read.remove(o.queue.at(i).m)
	}
	for i := range o.pending.q.len() {
		o.pending.q.at(i).read.remove(o.pending.q.at(i).m)
	}
}
