package forward

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// peer is the forwarding state for one other node. Each direction has its own stream (connection). This file
// implements the outgoing one.
type peer struct {
	id     string
	f      *Forwarder
	log    *slog.Logger
	out    outbox
	in     inbound
	cancel context.CancelFunc

	barriers barrierState
	link     linkState

	work   chan struct{} // wakes writeLoop; capacity 1
	redial chan struct{} // cuts the dial backoff short; capacity 1
	resync atomic.Bool   // the peer asked for a snapshot

	// Only the goroutine of run uses these fields.
	sentVersion  uint64 // version of the route log that was sent
	canSendDelta bool   // the peer can continue from sentVersion without a snapshot
}

func (p *peer) wakeWriter() { wakeup.Signal(p.work) }

// run maintains the outgoing stream, redialling with backoff, until ctx ends. It then closes both directions.
func (p *peer) run(ctx context.Context) {
	retry, failures := backoff.Policy{First: 50 * time.Millisecond, Max: 3 * time.Second, Jitter: true}, 0
	// Messages stay queued for a while if the stream is down. Then they are dropped, to avoid stale deliveries.
	expired := time.AfterFunc(reconnectTimeout, p.out.dropIfDown)
	defer func() {
		expired.Stop()
		p.out.close()
		p.in.close()
	}()
	level := slog.LevelWarn
	for ctx.Err() == nil {
		l, err := p.connect(ctx)
		if err == nil {
			if !p.canSendDelta { // It has restarted, so the clients that missed messages are gone.
				p.link.lost.Store(0)
			}
			p.recordResponse()
			p.out.markUp()
			p.log.Info("forward: stream is up", "member", p.id)
			failures, level = 0, slog.LevelWarn
			err = p.runStream(ctx, l)
			p.out.markDown()
			p.recordStreamEnd()
			p.barriers.markLate()
			p.updateLatePeers()
			expired.Reset(reconnectTimeout)
		}
		if ctx.Err() != nil {
			return
		}
		p.log.Log(ctx, level, "forward: no stream", "member", p.id, "err", err)
		level = slog.LevelDebug
		select {
		case <-time.After(retry.Delay(failures)):
			failures++
		case <-p.redial:
		case <-ctx.Done():
		}
	}
}

// outboundConn is the connection of the outgoing stream to a peer, with the reader of the peer's responses.
type outboundConn struct {
	net.Conn
	responses *frameReader
}

// connect dials the peer and performs the handshake, within dialTimeout.
func (p *peer) connect(ctx context.Context) (*outboundConn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	c, err := p.f.deps.Network.Dial(ctx, p.id, Proto)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()
	l := &outboundConn{c, newFrameReader(deadlineReader{c, peerTimeout}, maxResponseBytes)}
	if err := p.handshake(l); err != nil {
		_ = c.Close()
		return nil, err
	}
	return l, nil
}

// handshake sends a hello, and learns from the response which version of this node's routes the peer has.
func (p *peer) handshake(l *outboundConn) error {
	id, version, _ := p.f.routes.digest()
	if err := writeChunked(l, appendNumberFrame(nil, kindHello, id, version)); err != nil {
		return err
	}
	k, body, err := l.responses.next()
	if err != nil {
		return fmt.Errorf("await welcome: %w", err)
	}
	if k != kindWelcome {
		return fmt.Errorf("%w: expected a welcome, got frame type %d", errMalformed, k)
	}
	var hasID, hasVersion uint64
	if err := decodeNumbers(body, &hasID, &hasVersion); err != nil {
		return err
	}
	p.sentVersion, p.canSendDelta = p.f.routes.addPeer(p, hasID, hasVersion)
	return nil
}

// maxResponseBytes limits the body of a frame that the peer sends back on the outgoing stream.
const maxResponseBytes = 64

// runStream writes to c and reads the peer's responses until either fails or ctx ends. It then closes c.
func (p *peer) runStream(ctx context.Context, c *outboundConn) error {
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		cancel(p.readResponses(c.responses))
	}()
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	err := p.writeLoop(ctx, c)
	if cause := context.Cause(ctx); cause != nil {
		err = cause
	}
	cancel(err)
	stop()
	_ = c.Close()
	<-done
	p.f.routes.removePeer(p)
	return err
}

// readResponses handles the peer's route acknowledgements and resync requests until a read fails. The peer
// responds to every keepalive, so a read timeout means that it is unreachable.
func (p *peer) readResponses(in *frameReader) error {
	for {
		k, body, err := in.next()
		if err != nil {
			return fmt.Errorf("await responses: %w", err)
		}
		p.recordResponse()
		switch k {
		case kindAck:
			var version uint64
			if err := decodeNumbers(body, &version); err != nil {
				return err
			}
			if !p.f.routes.recordAck(p, version) {
				return fmt.Errorf("%w: it acknowledged data that was not sent", errMalformed)
			}
		case kindResync:
			p.f.metrics.resyncs.Inc()
			p.resync.Store(true)
			p.wakeWriter()
		case kindAlive:
		default:
			return fmt.Errorf("%w: unexpected frame type %d in a response", errMalformed, k)
		}
	}
}

// writeLoop sends route changes, queued messages, barriers and keepalives until a write fails or ctx ends.
func (p *peer) writeLoop(ctx context.Context, c net.Conn) error {
	tick := time.NewTicker(keepaliveInterval)
	defer tick.Stop()
	due := true // true at the start and at each tick, when route removals are sent too
	var sentBarrier uint64
	for {
		routes, err := p.sendRoutes(c, due)
		if err != nil {
			return err
		}
		barrier := p.barriers.unacked() // read before takeAll, so that the barrier follows its messages
		pending, since := p.out.takeAll()
		waited := len(pending) > 0
		// The barrier is repeated at each tick, because its acknowledgement is lost if the other stream breaks.
		if barrier != 0 && (barrier != sentBarrier || due) {
			pending, sentBarrier = appendNumberFrame(pending, kindBarrier, barrier), barrier
		}
		if n := p.barriers.ackToSend.Swap(0); n != 0 {
			if err := writeChunked(c, appendNumberFrame(nil, kindBarrierAck, n)); err != nil {
				return err
			}
		}
		if due && !routes && len(pending) == 0 || p.link.probing.Load() {
			pending = appendNumberFrame(pending, kindKeepalive)
		}
		if err := writeChunked(c, pending); err != nil {
			return err
		}
		if waited {
			p.f.metrics.wait.Observe(time.Since(since).Seconds())
		}
		due = false
		select {
		case <-p.work:
		case <-tick.C:
			tick.Reset(wakeup.UntilNextTick(keepaliveInterval))
			due = true
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// sendRoutes sends the route changes that the peer lacks, or a snapshot if it needs one. If they are all
// removals, it sends them only with flushRemovals. It reports whether it sent anything.
func (p *peer) sendRoutes(c net.Conn, flushRemovals bool) (sent bool, err error) {
	const limit = 64 << 10
	for {
		if p.resync.Swap(false) || !p.canSendDelta {
			if err := p.sendSnapshot(c); err != nil {
				return true, err
			}
			sent, flushRemovals = true, true
			continue
		}
		changes, ok := p.f.routes.changesAfter(p.sentVersion, limit)
		if !ok {
			p.canSendDelta = false
			continue
		}
		if len(changes) == 0 || !flushRemovals && p.sentVersion >= p.f.routes.newestAdd() {
			return sent, nil
		}
		if err := p.sendChanges(c, changes); err != nil {
			return true, err
		}
		if sent = true; len(changes) < limit {
			return sent, nil // a filter added meanwhile has woken writeLoop again
		}
	}
}

// sendChanges sends route changes as kindDelta frames, and advances p.sentVersion.
func (p *peer) sendChanges(c net.Conn, changes []routeChange) error {
	var buf []byte
	for len(changes) > 0 {
		buf = appendHeader(buf[:0], kindDelta)
		buf = binary.BigEndian.AppendUint64(buf, p.sentVersion)
		n := 0
		for n < len(changes) && len(buf) < targetFrameSize {
			buf = appendChange(buf, changes[n])
			n++
		}
		endFrame(buf, 0)
		if err := writeChunked(c, buf); err != nil {
			return err
		}
		p.sentVersion += uint64(n)
		changes = changes[n:]
	}
	return nil
}

// sendSnapshot sends all of this node's filters, which replace the peer's copy.
func (p *peer) sendSnapshot(c net.Conn) error {
	all, version, hash := p.f.routes.snapshot()
	p.f.metrics.snapshots.Inc()
	buf := appendNumberFrame(nil, kindSnapBegin, p.f.routes.logID, version, uint64(len(all)))
	for len(all) > 0 {
		start := len(buf)
		buf = appendHeader(buf, kindSnapChunk)
		n := 0
		for n < len(all) && len(buf)-start < targetFrameSize {
			buf = appendString(buf, all[n])
			n++
		}
		endFrame(buf, start)
		all = all[n:]
		if err := writeChunked(c, buf); err != nil {
			return err
		}
		buf = buf[:0]
	}
	if err := writeChunked(c, appendNumberFrame(buf, kindSnapEnd, hash)); err != nil {
		return err
	}
	p.sentVersion, p.canSendDelta = version, true
	return nil
}

// writeChunked writes b in pieces of 256 KiB, so that the write timeout applies to each piece separately.
func writeChunked(c net.Conn, b []byte) error {
	const piece = 256 << 10
	for len(b) > 0 {
		n := min(len(b), piece)
		if _, err := c.Write(b[:n]); err != nil {
			return fmt.Errorf("send: %w", err)
		}
		b = b[n:]
	}
	return nil
}

// deadlineReader gives every Read a deadline.
type deadlineReader struct {
	c net.Conn
	d time.Duration
}

func (r deadlineReader) Read(p []byte) (int, error) {
	if err := r.c.SetReadDeadline(time.Now().Add(r.d)); err != nil {
		return 0, err
	}
	return r.c.Read(p)
}
