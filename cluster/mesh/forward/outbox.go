package forward

import (
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// outbox is the bounded queue of encoded frames for one peer. When it is full, publishers block. If that
// times out, new messages are dropped, so the queued ones keep their order and their age stays bounded.
type outbox struct {
	maxBytes, maxMessages int
	maxRecord             int // size of the largest encoded message that the peer accepts
	metrics               *metrics
	peer                  string
	tracer                *atomic.Pointer[DropTracer]
	link                  *linkState

	mu        sync.Mutex
	up        atomic.Bool // the stream is connected; written under mu
	accepting bool        // the stream is connected, or is expected to connect soon
	buf       []byte
	messages  int
	since     time.Time // when the oldest message in buf was queued
	spare     []byte    // the buffer that is not being filled
	// stalled is set when a publisher's wait has timed out. No publisher blocks until the stream has caught up.
	stalled bool
	space   chan struct{} // closed to wake blocked publishers; nil if there are none
}

// enqueueTimeout is how long a publisher waits for free space in a peer's outbox.
const enqueueTimeout = 2 * time.Second

// maxFrameOverhead is the most bytes that a frame of messages needs for its header and Raft indexes.
const maxFrameOverhead = 32

// A buffer is reused up to a capacity of maxReusedBuffer bytes, or of maxIdleBuffer on an idle stream.
const (
	maxReusedBuffer = 4 << 20
	maxIdleBuffer   = 64 << 10
)

// batch holds the messages of one call to Forward. Each is encoded once, however many peers receive it.
type batch struct {
	buf     []byte
	records []record
	peers   uint64 // union of the records' masks
}

// record locates one encoded message in batch.buf. mask is the set of peers that receive it.
type record struct {
	start, end int
	mask       uint64
}

func (b *batch) reset() {
	if cap(b.buf) > maxReusedBuffer {
		b.buf = nil
	}
	b.buf, b.records, b.peers = b.buf[:0], b.records[:0], 0
}

// add encodes m into the batch, addressed to the set of peers in mask.
func (b *batch) add(m *session.Message, mask uint64) {
	start := len(b.buf)
	b.buf = appendMessage(b.buf, m)
	b.records = append(b.records, record{start, len(b.buf), mask})
	b.peers |= mask
}

// raftIndexes orders forwarded QoS 0 messages relative to the Raft log.
type raftIndexes struct {
	index    uint64 // what the receiver must have applied before it delivers them
	asOf     uint64 // what the sender had applied
	sendAsOf bool   // false for a message to one client, which has no asOf
}

// appendFrameStart appends the header of a frame of messages, followed by the Raft indexes.
func (p raftIndexes) appendFrameStart(dst []byte) []byte {
	if !p.sendAsOf {
		return binary.AppendUvarint(appendHeader(dst, kindMessages), p.index)
	}
	dst = binary.AppendUvarint(appendHeader(dst, kindMessagesAsOf), p.index)
	return binary.AppendUvarint(dst, p.asOf)
}

// enqueue adds the records of b whose mask has bit to the peer's outbox. While that is full, it blocks for up
// to enqueueTimeout at a time. It reports waits and drops to from.
func (p *peer) enqueue(from Sender, b *batch, bit uint64, at raftIndexes) {
	for rest := b.records; len(rest) > 0; {
		done := p.out.put(b.buf, rest, bit, at)
		if done.first {
			p.wakeWriter()
		}
		if done.dropped > 0 {
			from.Dropped(done.dropped)
		}
		if rest = rest[done.consumed:]; done.space != nil {
			resume := from.Blocked()
			select {
			case <-done.space:
			case <-time.After(enqueueTimeout):
				p.out.markStalled(done.space)
			}
			resume()
		}
	}
}

// putResult reports how far outbox.put got.
type putResult struct {
	consumed int             // records that were queued, skipped or dropped
	dropped  int             // records dropped because the outbox was full or they were too large
	first    bool            // the outbox was empty, and is no longer
	space    <-chan struct{} // if not nil, wait on it before putting the remaining records
}

// fits reports whether a message of size bytes can be queued. An empty outbox accepts any size. o.mu is held.
func (o *outbox) fits(size int) bool {
	return o.messages == 0 || o.messages < o.maxMessages && len(o.buf)+size <= o.maxBytes
}

// markStalled stops publishers from blocking after a wait has timed out, unless space was freed meanwhile.
func (o *outbox) markStalled(space <-chan struct{}) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.space == space {
		o.stalled = true
		o.wakePublishers()
	}
}

func (o *outbox) wakePublishers() {
	if o.space != nil {
		close(o.space)
		o.space = nil
	}
}

// put queues the records of buf whose mask has bit, as frames of messages. It never blocks: it stops at the
// first record for which the caller should wait, and drops records that can neither be queued nor wait.
func (o *outbox) put(buf []byte, records []record, bit uint64, at raftIndexes) (done putResult) {
	o.mu.Lock()
	defer o.mu.Unlock()
	first := len(o.buf) == 0
	var closed, sent int
	frame := -1 // offset of the unfinished frame
	for _, r := range records {
		size := r.end - r.start
		if r.mask&bit != 0 && !o.fits(size) && o.up.Load() && !o.stalled {
			if o.space == nil {
				o.space = make(chan struct{})
			}
			done.space = o.space
			break
		}
		done.consumed++
		switch {
		case r.mask&bit == 0:
			continue
		case !o.accepting:
			closed++
			o.traceDrop(reasonDown, buf[r.start:r.end])
			continue
		case !o.fits(size) || size > o.maxRecord:
			done.dropped++
			o.traceDrop(reasonFull, buf[r.start:r.end])
			continue
		}
		if frame >= 0 && len(o.buf)-frame+size > targetFrameSize {
			endFrame(o.buf, frame)
			frame = -1
		}
		if frame < 0 {
			frame = len(o.buf)
			o.buf = at.appendFrameStart(o.buf)
		}
		o.buf = append(o.buf, buf[r.start:r.end]...)
		o.messages++
		sent++
	}
	if frame >= 0 {
		endFrame(o.buf, frame)
	}
	o.metrics.countMessages(sent, done.dropped, closed)
	if closed > 0 {
		o.link.lost.Add(int64(closed))
	}
	if done.first = first && sent > 0; done.first {
		o.since = time.Now()
	}
	return done
}

// takeAll empties the outbox and returns its frames and when the oldest was queued. The bytes are valid until
// the next call. It wakes blocked publishers, and ends a stall if the outbox was at most a quarter full.
func (o *outbox) takeAll() ([]byte, time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if cap(o.spare) > maxReusedBuffer || len(o.buf) == 0 && cap(o.spare) > maxIdleBuffer {
		o.spare = nil
	}
	full := o.buf
	o.link.sent.Add(int64(o.messages))
	o.stalled = o.stalled && (len(full) > o.maxBytes/4 || o.messages > o.maxMessages/4)
	o.wakePublishers()
	o.buf, o.spare, o.messages = o.spare[:0], full, 0
	return full, o.since
}

// markUp records that the stream to the peer is connected, so the outbox accepts messages.
func (o *outbox) markUp() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.up.Store(true)
	o.accepting = true
}

func (o *outbox) isUp() bool { return o.up.Load() }

// markDown records that the stream broke, and wakes blocked publishers. Messages stay until dropIfDown.
func (o *outbox) markDown() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.up.Store(false)
	o.wakePublishers()
}

func (o *outbox) dropIfDown() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.up.Load() {
		o.dropAll()
	}
}

func (o *outbox) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.dropAll()
}

// dropAll discards and counts the queued messages. New ones are dropped too, until markUp. o.mu is held.
func (o *outbox) dropAll() {
	o.metrics.countMessages(0, 0, o.messages)
	o.link.lost.Add(int64(o.messages))
	o.traceDroppedFrames(reasonDown, o.buf)
	o.buf, o.spare, o.messages = nil, nil, 0
	o.up.Store(false)
	o.accepting = false
	o.wakePublishers()
}
