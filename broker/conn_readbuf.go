package broker

import (
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// A quiet connection reads into smallBufSize bytes. Its buffer doubles each time a read fills it, up to
// maxOwnBufSize. After that it uses a pooled buffer of bufSize until it is quiet again.
const (
	smallBufSize  = 256
	maxOwnBufSize = 4 << 10
)

// maxSmallReads is the number of consecutive small reads after which a connection shrinks its read buffer.
const maxSmallReads = 16

// readBuffer holds a connection's unread input. Only the reader uses it, except that the sweeper reads hasPooled.
type readBuffer struct {
	small      [smallBufSize]byte
	pooled     *[]byte // the pool's buffer, if buf is one
	buf        []byte
	r, w       int         // buf[r:w] is unread
	full       bool        // the last read filled buf
	smallReads int         // consecutive reads that would have fitted a small buffer
	hasPooled  atomic.Bool // the sweeper may ask the reader to return pooled
}

// bufferOwner is the connection for which a readBuffer takes memory of the node.
type bufferOwner interface {
	acquireLargeBudget(size int) bool
	releaseLargeBudget()
	requestSweep()
}

// prepare moves unread input to the front of the read buffer, and resizes the buffer to suit the
// traffic.
func (in *readBuffer) prepare(c bufferOwner, b *Broker, version byte, connected bool) {
	left, between := in.w-in.r, in.r > 0
	if between {
		copy(in.buf, in.buf[in.r:in.w])
		in.r, in.w = 0, left
	}
	switch {
	case len(in.buf) > smallBufSize && in.smallReads >= maxSmallReads && left < smallBufSize/2:
		copy(in.small[:], in.buf[:left])
		in.releasePooled(b)
		in.buf = in.small[:]
		c.releaseLargeBudget()
	case left == 0 && (len(in.buf) > bufSize || connected && in.pooled == nil && len(in.buf) > maxOwnBufSize):
		in.buf = in.small[:]
		c.releaseLargeBudget()
	case between && len(in.buf) > bufSize && left < bufSize && b.largePackets.waiters.Load() > 0:
		// Otherwise a client that sends large packets back to back would never release its reservation.
		in.buf = append(make([]byte, 0, bufSize), in.buf[:left]...)[:bufSize]
		c.releaseLargeBudget()
	case in.full:
		in.grow(c, b, version, connected, left)
	}
}

// grow enlarges the read buffer by one step, so that the length which a packet announces costs no
// memory until the data arrives.
func (in *readBuffer) grow(c bufferOwner, b *Broker, version byte, connected bool, unread int) {
	size := 2 * len(in.buf)
	switch own := connected && in.pooled == nil; {
	case own && len(in.buf) < maxOwnBufSize:
	case own && len(in.buf) < bufSize:
		p := b.bufPool.Get().(*[]byte)
		big := (*p)[:cap(*p)]
		copy(big, in.buf[:unread])
		in.pooled, in.buf, in.smallReads = p, big, 0
		in.hasPooled.Store(true)
		c.requestSweep()
		return
	case unread < len(in.buf):
		return // the buffer held complete packets, so it is large enough
	default:
		// One packet fills buf, and its header says how much more it needs.
		_, need, _ := codec.ScanClient(in.buf, version, 0)
		size = min(size, max(need, len(in.buf))+smallBufSize)
	}
	if connected && size > bufSize && !c.acquireLargeBudget(size) {
		return
	}
	big := make([]byte, size)
	copy(big, in.buf[:unread])
	in.releasePooled(b)
	in.buf, in.smallReads = big, 0
}

// acquireLargeBudget blocks until the largePacketBudget allows a read buffer of size bytes. It returns false
// if the connection closes meanwhile.
func (c *client) acquireLargeBudget(size int) bool {
	defer c.markReaderBlocked()()
	if !c.b.largePackets.acquire(c, int64(size)) {
		return false
	}
	c.largeBufSize.Store(int64(size))
	c.requestSweep()
	return true
}

// releaseLargeBudget returns the connection's part of the largePacketBudget, if it has one.
func (c *client) releaseLargeBudget() {
	if c.largeBufSize.Swap(0) > 0 {
		c.b.largePackets.release(c)
	}
}

func (in *readBuffer) releasePooled(b *Broker) {
	if in.pooled != nil {
		b.bufPool.Put(in.pooled)
		in.pooled, in.smallReads = nil, 0
		in.hasPooled.Store(false)
	}
}

// pooledBufTimeout is how long an idle client keeps its pooled read buffer. Otherwise a thousand clients that
// once sent a large SUBSCRIBE would hold 64 MB.
const pooledBufTimeout = 2 * time.Second

// shrinkIdleReadBuf clears the deadline that interruptRead set, and returns the pooled buffer unless it holds
// much of a packet. It returns errDone if the connection is closing.
func (c *client) shrinkIdleReadBuf() error {
	in := &c.in
	if err := c.sock.conn.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	if c.shouldStopReading() {
		return errDone // the writer may have set the deadline to end the reader
	}
	c.in.hasPooled.Store(false)
	if left := in.w - in.r; left <= smallBufSize/2 {
		copy(in.small[:], in.buf[in.r:in.w])
		c.in.releasePooled(c.b)
		in.buf, in.r, in.w, in.full = in.small[:], 0, left, false
	}
	return nil
}
