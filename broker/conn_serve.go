package broker

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// readerState is the part of a connection that only its reader goroutine uses.
type readerState struct {
	readBuffer

	aliases     map[uint16]string
	aliasBytes  int // total length of the aliased topics
	topics      topicCache
	era         int64 // the MatchGeneration of topics
	batch       qos0Batch
	usedLog     bool  // a message took the Raft log since the last plain QoS 0 one; see mustFollowLog
	mixesPaths  bool  // some message has needed the Raft log for more than ordering
	loggedAt    int64 // tick of the last such message
	qos2Pending bool  // PUBRECs of this read are still to be proposed; under client.mu
	idsToFree   bool  // see flushCompletedIDs

	counts    [3]int64 // messages by QoS that are not yet added to Broker.n
	sampledAt int64    // time of the last read, if its first message is a latency sample

	drained       bool // a takeover is pending, and the socket has no more input
	connected     bool
	gotDisconnect bool           // DISCONNECT was received
	peerClosed    bool           // the client closed the connection
	code          byte           // the reason code of DISCONNECT
	release       *logpb.Release // the will and session expiry that DISCONNECT asked for
	err           error          // why the last read failed
}

// errDone ends the read loop without reporting a fault.
var errDone = errors.New("the connection has ended")

// Serve performs the MQTT handshake on conn, and returns a function that serves the connection until it ends
// and then closes it. Both block. The caller must call run, on any goroutine. If the handshake fails, Serve
// closes conn and returns nil.
func (b *Broker) Serve(ctx context.Context, conn net.Conn, info ConnInfo) (run func()) {
	b.n.attempts.Add(1)
	c := newClient(b, conn, info)
	if !b.addConn(ctx, c) {
		_ = conn.Close()
		return nil
	}
	if !c.handshake() {
		c.cleanUp()
		return nil
	}
	c.sock.extendTCPTimeout(c.keepAlive)
	return c.run
}

// addConn registers a connection, to be disconnected when ctx ends. It returns false if the broker is closed.
func (b *Broker) addConn(ctx context.Context, c *client) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return false
	}
	b.conns[c] = struct{}{}
	c.unwatchCtx = context.AfterFunc(ctx, func() { c.disconnect(b.withWillGrace(fsm.ReasonNodeStopped)) })
	return true
}

// handshake reads and answers CONNECT within ConnectTimeout, and reports whether the client was accepted.
func (c *client) handshake() (ok bool) {
	defer c.recoverPanic()
	c.in.buf = c.in.small[:]
	_ = c.sock.conn.SetReadDeadline(time.Now().Add(c.cfg.ConnectTimeout))
	err := c.handleConnect()
	if e, broke := errors.AsType[*codec.Error](err); broke {
		c.recordViolation(e.Reason, e.Text)
	}
	ok = err == nil
	c.info.OnCredentials, c.info.OnAuthenticated, c.info.AwaitTurn = nil, nil, nil // no longer needed, and they hold memory
	return ok
}

// run reads the packets of an accepted client until the connection ends, and then cleans up. Every idle
// client has a goroutine waiting in here, so its stack must stay small.
func (c *client) run() {
	defer c.cleanUp()
	defer c.recoverPanic()
	c.readLoop()
}

// cleanUp releases the session, closes the socket and unregisters the connection, once reading has ended.
func (c *client) cleanUp() {
	c.reportIfLeftUnfinished()
	c.endSession()
	c.reportDrops()            // the connection may end before the next sweep
	c.in.topics = topicCache{} // a stale match that references c must not keep its subscribers alive too
	c.b.accounts.removeConn(&c.limiter)
	c.unwatchCtx()
	c.cancelSweeps()
	c.b.hasQueued.Delete(c)
	c.b.mu.Lock()
	delete(c.b.conns, c)
	c.b.mu.Unlock()
	close(c.done)
}

// readLoop reads and handles the client's packets until the connection ends.
func (c *client) readLoop() {
	for {
		err := c.handleBuffered()
		c.flushBatch()
		if err != nil {
			c.handlePacketError(err)
			return
		}
		if c.shouldStopReading() {
			return
		}
		if err := c.readMore(); err != nil {
			c.in.peerClosed, c.in.err = isPeerClosed(err), err
			return
		}
	}
}

// isPeerClosed reports whether a read failed because the client closed the connection. MQTT has no
// half-closed connections, so the client has stopped reading too.
func isPeerClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
}

// shouldStopReading reports whether the server is closing the connection and ignores further input.
func (c *client) shouldStopReading() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.ignoresInput()
}

// ignoresInput reports whether the connection is closing and its input no longer matters. After a failed
// write the input is still handled. The caller holds client.mu.
func (o *outgoing) ignoresInput() bool { return o.closing && !o.writeFailed }

// readMore blocks until it has appended input from the socket to the read buffer. It returns nil without
// input if it was interrupted to shrink the buffer or for a session takeover.
func (c *client) readMore() error {
	in := &c.in
	if c.in.prepare(c, c.b, c.version, in.connected); in.w == len(in.buf) {
		return errDone // the connection closed while it waited for buffer memory
	}
	if c.controlFull.Load() {
		c.mu.Lock()
		c.blockReaderUntil(func() bool { return len(c.out.control) <= maxControlBytes })
		c.mu.Unlock()
	}
	if c.takeoverPending.Load() {
		c.setFinalReadDeadline()
	}
	c.flow.partial.Store(in.w > in.r)
	n, err := c.sock.conn.Read(in.buf[in.w:])
	if n == 0 && errors.Is(err, os.ErrDeadlineExceeded) {
		if in.drained {
			c.disconnectTakenOver()
			return errDone
		}
		if c.takeoverPending.Load() {
			return nil
		}
		if c.accepted.Load() && c.sock.canInterruptRead() { // after CONNACK, a deadline only interrupts the read
			return c.shrinkIdleReadBuf()
		}
	}
	if n > 0 {
		c.noteRead()
		c.b.n.bytesIn.Add(int64(n))
		c.totals.bytesIn.Add(int64(n))
		in.sampledAt = c.b.latency.sample()
		in.w += n
		in.full = in.w == len(in.buf)
		if n <= smallBufSize/2 {
			in.smallReads++
		} else {
			in.smallReads = 0
		}
		return nil
	}
	return err
}

// handleBuffered handles every complete packet in the read buffer.
func (c *client) handleBuffered() error {
	in := &c.in
	c.limiter.acquireCore(in.w - in.r)
	defer c.limiter.releaseCore()
	for in.r < in.w {
		n, _, err := codec.ScanClient(in.buf[in.r:in.w], c.version, c.maxPacketIn)
		if err != nil {
			return err
		}
		if n == 0 {
			return nil
		}
		frame := in.buf[in.r : in.r+n]
		in.r += n
		if err := c.handlePacket(frame); err != nil {
			return err
		}
	}
	return nil
}

// handlePacket dispatches one packet by its type. An error ends the connection.
func (c *client) handlePacket(frame []byte) error {
	typ := codec.FrameType(frame)
	switch typ {
	case codec.TypePublish:
		if c.b.deps.LacksChange() && !c.awaitChange() {
			return errDone
		}
		return c.handlePublish(frame)
	case codec.TypePuback, codec.TypePubrec, codec.TypePubrel, codec.TypePubcomp:
		var a codec.AckPacket
		if err := codec.ParseAck(frame, c.version, &a); err != nil {
			return err
		}
		return c.handleAck(&a)
	}
	if typ == codec.TypePingreq {
		c.handlePingreq(frame)
		return nil
	}
	p, err := codec.Decode(frame, c.version)
	if err != nil {
		return err
	}
	switch typ {
	case codec.TypeSubscribe:
		if c.flushBatch(); c.b.deps.LacksChange() && !c.awaitChange() {
			return errDone
		}
		return c.handleSubscribe(c.readBurst(p))
	case codec.TypeUnsubscribe:
		c.flushBatch()
		return c.handleUnsubscribe(c.readBurst(p))
	case codec.TypeDisconnect:
		return c.handleDisconnect(p)
	case codec.TypeAuth:
		return c.reauthenticate(p)
	default:
		// This includes a second CONNECT [MQTT-3.1.0-2].
		return &codec.Error{Reason: codec.ReasonProtocolError, Text: "unexpected packet"}
	}
}

const (
	// A run of at least minPingFlood PINGREQs pauses the reader for pingFloodDelay per packet.
	minPingFlood   = 100
	pingFloodDelay = 10 * time.Microsecond
)

// handlePingreq answers a PINGREQ and those that directly follow it in the buffer. It throttles a flood,
// which would otherwise keep the reader and the writer busy on a core each.
func (c *client) handlePingreq(ping []byte) {
	in, n := &c.in, 1
	if in.w == len(ping) && c.tryWritePingresp() { // With more input, the writer can combine the responses.
		return
	}
	for ; bytes.HasPrefix(in.buf[in.r:in.w], ping); n++ {
		in.r += len(ping)
	}
	c.queueControl(func(dst []byte) []byte {
		for range n {
			dst = codec.AppendPingresp(dst)
		}
		return dst
	})
	if n >= minPingFlood {
		defer c.markReaderBlocked()()
		time.Sleep(min(time.Duration(n)*pingFloodDelay, time.Second)) // leave the cores to other clients
	}
}

var pingresp = codec.AppendPingresp(nil)

// tryWritePingresp answers a PINGREQ on the reader's goroutine, which saves waking a thread for the writer. The
// reader must never wait for a client to read, so it returns false unless the writer is idle and the socket's send
// buffer is known to be empty.
func (c *client) tryWritePingresp() bool {
	c.mu.Lock()
	o := &c.out
	if o.writing || !o.open || o.closing || o.closed || len(o.control) > 0 || !isSendBufferEmpty(c.sock.conn) {
		c.mu.Unlock()
		return false
	}
	o.writing, o.woken = true, false
	c.mu.Unlock()
	if !c.writeUnwatched(pingresp) {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if o.writing = false; o.closing {
		c.wakeWriterToClose()
	} else if o.woken {
		c.wakeWriter()
	}
	return true
}

func (c *client) handleAck(a *codec.AckPacket) error {
	switch a.Type {
	case codec.TypePuback:
		c.handlePuback(a.PacketID, a.Reason)
	case codec.TypePubrec:
		c.handlePubrec(a.PacketID, a.Reason)
	case codec.TypePubcomp:
		c.handlePubcomp(a.PacketID, a.Reason)
	case codec.TypePubrel:
		return c.handlePubrel(a.PacketID)
	}
	return nil
}

// blockReaderUntil blocks the reader until ok returns true or the connection closes. The caller holds c.mu.
func (c *client) blockReaderUntil(ok func() bool) {
	if ok() {
		return
	}
	defer c.markReaderBlocked()()
	for !ok() && !c.out.closing {
		c.cond.Wait()
	}
	c.out.writeFailed = false // or the remaining input would be read in spite of the limit
}

// markReaderBlocked marks the reader as waiting for something other than the client, until done is called, so
// that the wait does not count against the keep alive. It also releases the reader's core.
func (c *client) markReaderBlocked() (done func()) {
	c.limiter.releaseCore()
	c.readerBlocked.Store(true)
	return func() {
		c.flow.lastRead.Store(c.b.tick.Load())
		c.readerBlocked.Store(false)
	}
}

// noteRead records that the client is alive.
func (c *client) noteRead() {
	c.flow.lastRead.Store(c.b.tick.Load())
	c.lastReadIndex.Store(c.b.appliedIndex.Load())
}
