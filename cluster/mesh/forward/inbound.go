package forward

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// inbound is the receiving state for one peer that outlives a connection: its routes and its held messages.
type inbound struct {
	routes peerRoutes
	hold   holdQueue
	resync atomic.Bool // a route snapshot is to be requested from the peer

	// readLock is a semaphore that lets only one connection be read, so that their frames cannot interleave.
	readLock chan struct{}

	mu          sync.Mutex
	cancelConn  context.CancelFunc // closes the newest connection; nil before the first
	closed      bool               // no more connections are accepted
	behindSince time.Time          // since when the peer's digest has been ahead of routes
}

// maxBatch is the number of deliveries at which no further frame is added to a call of Deps.Deliver.
const maxBatch = 1024

// HandleConn is the mesh's handler for a peer's incoming stream, and blocks until that ends. A newer stream
// of the same peer replaces it. A stream from a node that is not yet a peer is closed, and that node retries.
func (f *Forwarder) HandleConn(from string, c net.Conn) {
	defer c.Close()
	if !f.beginHandler() {
		return
	}
	defer f.wg.Done()
	p := f.peer(from)
	if p == nil {
		f.log.Debug("forward: stream from a node that is not yet a member", "member", from)
		return
	}
	ctx, cancel := context.WithCancel(f.ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = c.Close() })
	if !p.in.replaceConn(cancel) {
		return
	}
	wakeup.Signal(p.redial) // the peer is evidently up, so skip the dial backoff
	select {
	case p.in.readLock <- struct{}{}:
	case <-ctx.Done():
		return
	}
	defer func() { <-p.in.readLock }()
	err := p.readLoop(c)
	f.log.Debug("forward: incoming stream ended", "member", from, "err", err)
}

// replaceConn closes the previous connection and stores cancel for the new one. It returns false after close.
func (in *inbound) replaceConn(cancel context.CancelFunc) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closed {
		return false
	}
	if in.cancelConn != nil {
		in.cancelConn()
	}
	in.cancelConn = cancel
	return true
}

// close closes the peer's current incoming connection, and rejects later ones.
func (in *inbound) close() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closed = true
	if in.cancelConn != nil {
		in.cancelConn()
	}
}

// inboundConn is the state of one incoming connection from a peer.
type inboundConn struct {
	p           *peer
	c           net.Conn
	frames      *frameReader
	dec         decoder
	cacheResets uint64 // the value of Forwarder.cacheResets when dec was last reset
	batch       []Delivery
	respondedAt time.Time
	logID       uint64     // of the peer's route log
	welcomed    routeState // this node's copy at the handshake, which the first snapshot on this connection follows
	snapshot    *routeSnapshot
}

// routeSnapshot collects the complete list of a peer's filters while it is being received.
type routeSnapshot struct {
	routeUpdate
	count uint64 // of the filters that the peer has announced
}

// readLoop performs the handshake on the peer's incoming connection, and handles its frames until an error.
func (p *peer) readLoop(c net.Conn) error {
	in := &inboundConn{p: p, c: c, frames: newFrameReader(deadlineReader{c, peerTimeout}, p.f.cfg.MaxFrame)}
	if err := in.handshake(); err != nil {
		return err
	}
	for {
		k, body, err := in.frames.next()
		if err != nil {
			return err
		}
		p.link.receivedAt.Store(int64(time.Since(p.f.opened)))
		if k == kindMessages || k == kindMessagesAsOf {
			err = in.handleMessages(k, body)
		} else {
			err = in.handleControl(k, body)
		}
		if err != nil {
			if !errors.Is(err, errOtherLog) { // Gossip can tell of a restart before the old stream has ended.
				p.f.log.Warn("forward: aborted a peer's stream", "member", p.id, "err", err)
			}
			return err
		}
	}
}

// handshake reads the peer's hello, and responds with the version of this node's copy of its routes.
func (in *inboundConn) handshake() error {
	k, body, err := in.frames.next()
	if err != nil {
		return err
	}
	var version uint64
	if k != kindHello {
		return fmt.Errorf("%w: expected a hello, got frame type %d", errMalformed, k)
	}
	if err := decodeNumbers(body, &in.logID, &version); err != nil {
		return err
	}
	if in.logID == 0 {
		return fmt.Errorf("%w: the route log has no ID", errMalformed)
	}
	in.welcomed = in.p.copyState()
	have := in.welcomed
	if in.p.in.resync.Swap(false) {
		have = routeState{}
	}
	return in.respond(appendNumberFrame(nil, kindWelcome, have.logID, have.version))
}

func (in *inboundConn) respond(b []byte) error {
	in.respondedAt = time.Now()
	_, err := in.c.Write(b)
	return err
}

// handleMessages decodes a frame of messages into the current batch. It delivers the batch unless another
// such frame is already buffered, and blocks while too many messages are held.
func (in *inboundConn) handleMessages(k frameKind, body []byte) error {
	f := in.p.f
	if n := f.cacheResets.Load(); n != in.cacheResets {
		in.dec, in.cacheResets = decoder{}, n
	}
	in.dec.topics.Places = f.cfg.TopicSlots
	var err error
	if in.batch, err = in.dec.decodeMessages(in.batch, k, body); err != nil {
		in.batch = in.batch[:0]
		return err
	}
	if len(in.batch) < maxBatch && in.frames.hasBufferedMessages() {
		return nil
	}
	f.metrics.received.Add(float64(len(in.batch)))
	in.p.in.hold.deliverOrHold(in.p, in.batch)
	in.p.in.hold.awaitCapacity(in.p)
	clear(in.batch)
	in.batch = in.batch[:0]
	return in.keepAlive()
}

// keepAlive sends a status if none was sent recently, so a peer that sends only messages does not time out.
func (in *inboundConn) keepAlive() error {
	if time.Since(in.respondedAt) > keepaliveInterval/2 {
		return in.sendStatus()
	}
	return nil
}

// sendStatus sends a pending resync request, or else acknowledges the routes' version, or else kindAlive.
func (in *inboundConn) sendStatus() error {
	if in.p.in.resync.Swap(false) {
		return in.respond(appendNumberFrame(nil, kindResync))
	}
	if have := in.p.copyState(); have.logID == in.logID {
		return in.respond(appendNumberFrame(nil, kindAck, have.version))
	}
	return in.respond(appendNumberFrame(nil, kindAlive))
}

// handleControl handles a frame without messages: a keepalive, a barrier, route changes or a snapshot.
func (in *inboundConn) handleControl(k frameKind, body []byte) error {
	limit := in.p.f.cfg.MaxRoutes
	switch k {
	case kindKeepalive:
		if err := decodeNumbers(body); err != nil {
			return err
		}
	case kindBarrier, kindBarrierAck:
		return in.handleBarrier(k, body)
	case kindDelta:
		from, changes, err := decodeDelta(body)
		if err != nil {
			return err
		}
		if err := in.apply(routeUpdate{logID: in.logID, version: from, changes: changes}); err != nil {
			return err
		}
	case kindSnapBegin:
		s := &routeSnapshot{routeUpdate: routeUpdate{isSnapshot: true}}
		if err := decodeNumbers(body, &s.logID, &s.version, &s.count); err != nil {
			return err
		}
		if s.logID != in.logID {
			return fmt.Errorf("%w: snapshot of a different route log", errMalformed)
		}
		if s.count > uint64(limit) {
			return fmt.Errorf("the peer subscribes to %d filters, but the limit is %d", s.count, limit)
		}
		in.snapshot = s
		return nil
	case kindSnapChunk:
		s := in.snapshot
		if s == nil {
			return fmt.Errorf("%w: snapshot part outside a snapshot", errMalformed)
		}
		var err error
		s.filters, err = decodeFilters(s.filters, body)
		if err == nil && uint64(len(s.filters)) > s.count {
			err = fmt.Errorf("%w: snapshot has more filters than announced", errMalformed)
		}
		return err
	case kindSnapEnd:
		if err := in.handleSnapshotEnd(body); err != nil {
			return err
		}
	default:
		return fmt.Errorf("%w: unexpected frame type %d", errMalformed, k)
	}
	return in.sendStatus()
}

// handleBarrier handles a barrier from the peer, or the peer's acknowledgement of one from this node.
func (in *inboundConn) handleBarrier(k frameKind, body []byte) error {
	var n uint64
	if err := decodeNumbers(body, &n); err != nil {
		return err
	}
	if k == kindBarrier {
		in.p.in.hold.addBarrier(in.p, n)
	} else {
		in.p.barriers.recordAck(n)
		in.p.updateLatePeers()
	}
	return in.keepAlive()
}

// handleSnapshotEnd checks that the received snapshot is complete, and replaces the peer's routes with it.
func (in *inboundConn) handleSnapshotEnd(body []byte) error {
	s := in.snapshot
	in.snapshot = nil
	var hash uint64
	if err := decodeNumbers(body, &hash); err != nil {
		return err
	}
	if s == nil || uint64(len(s.filters)) != s.count {
		return fmt.Errorf("%w: snapshot ended before it was complete", errMalformed)
	}
	if s.hash = hashFilters(s.filters); s.hash != hash {
		return fmt.Errorf("%w: the filters of a snapshot do not match its hash", errMalformed)
	}
	s.follows, in.welcomed = in.welcomed, routeState{}
	return in.apply(s.routeUpdate)
}

func (in *inboundConn) apply(u routeUpdate) error {
	return in.p.f.table.apply(&in.p.in.routes, u, in.p.f.metrics.byStream)
}

// copyState returns the state of this node's copy of the peer's routes.
func (p *peer) copyState() routeState { return p.f.table.state(&p.in.routes) }
