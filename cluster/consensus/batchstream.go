package consensus

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/iolock"
)

const (
	// keepaliveInterval is how often a batch stream carries an empty frame. streamReadTimeout is how long the
	// receiver waits for any byte.
	keepaliveInterval = 5 * time.Second
	streamReadTimeout = 3 * keepaliveInterval
	writeTimeout      = 5 * time.Second
	dialTimeout       = 2 * time.Second
)

// route carries this node's batches to the leader: over a stream, or directly if this node leads. Only
// sendLoop uses it.
type route interface {
	send(*batch) error
	close()
}

// sendLoop opens a route to the leader and sends batches over it, until the node stops. No other goroutine
// sends batches, which keeps them in order. On each new route it first resends those in flight.
func (p *proposer) sendLoop() {
	ctx := p.c.ctx
	var r route
	defer func() {
		if r != nil {
			r.close()
		}
	}()
	for ctx.Err() == nil {
		if p.takeRerouted() && r != nil {
			r.close()
			r = nil
		}
		if r == nil {
			p.backOffAfterRefusal(ctx)
			if r = p.openRoute(ctx); r == nil {
				p.backOffAfterFailure(ctx)
				continue
			}
			p.rewindWindow()
		}
		b := p.nextToSend()
		if b == nil {
			select {
			case <-ctx.Done():
			case <-p.wake:
			case <-p.lingerTimer.C:
			}
			continue
		}
		if err := r.send(b); err != nil {
			p.c.log.Debug("failed to send a batch", "err", err)
			r.close()
			r = nil
			p.countSendFailure()
		}
	}
}

// takeRerouted reports whether the route to the leader must be reopened, and clears that flag.
func (p *proposer) takeRerouted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	was := p.rerouted
	p.rerouted = false
	return was
}

// rewindWindow makes a new route start with the oldest batch in flight, and resets the backoff.
func (p *proposer) rewindWindow() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.next = 0
	p.sendFailures = 0
}

func (p *proposer) countSendFailure() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sendFailures++
}

// backOffAfterFailure waits if no route could be opened, longer each time, or until the sender is woken.
func (p *proposer) backOffAfterFailure(ctx context.Context) {
	p.mu.Lock()
	d := backoff.Policy{First: 10 * time.Millisecond, Max: 500 * time.Millisecond}.Delay(p.sendFailures)
	p.mu.Unlock()
	select {
	case <-ctx.Done():
	case <-p.wake:
	case <-time.After(d):
	}
}

// backOffAfterRefusal waits briefly if the last route ended early, or until the leader changes. A leader
// refuses all proposals while it transfers leadership, and immediate retries would keep it from finishing.
func (p *proposer) backOffAfterRefusal(ctx context.Context) {
	p.mu.Lock()
	n := p.refused
	p.mu.Unlock()
	if n == 0 {
		return
	}
	_, changed := p.c.currentLeader()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-time.After(backoff.Policy{First: time.Millisecond, Max: 100 * time.Millisecond}.Delay(n)):
	}
}

// openRoute returns a route to the leader, or nil if there is no leader, no connection or no incarnation.
func (p *proposer) openRoute(ctx context.Context) route {
	p.mu.Lock()
	up := p.incarnation != 0
	p.mu.Unlock()
	leader, changed := p.c.currentLeader()
	switch {
	case !up || leader.node == "":
	case leader.node != p.c.cfg.Node:
		conn, err := p.c.dialLeader(ctx, leader.node, changed, ProtoBatch)
		if err == nil {
			return newStreamRoute(p, &stallConn{Conn: conn}, changed)
		}
		p.c.log.Debug("failed to open the batch stream", "member", leader.node, "err", err)
	default:
		if lead := p.c.lead.Load(); lead != nil {
			return newLocalRoute(p, lead)
		}
	}
	p.countSendFailure()
	return nil
}

// localRoute is the route of the leader itself, which passes its batches directly to raft.
type localRoute struct{ watcher *proposalWatcher }

func newLocalRoute(p *proposer, lead *leadership) *localRoute {
	return &localRoute{newProposalWatcher(p.c, lead, p.c.cfg.Node, func(error) { p.handleRouteEnded() })}
}

func (r *localRoute) send(b *batch) error {
	return r.watcher.propose(b.bufferForRaft(), b.grouped)
}

func (r *localRoute) close() { r.watcher.close() }

// proposalWatcher runs on the leader. It proposes one node's batches in order, and waits for their futures in
// a goroutine, to announce each commit or to report a failure.
type proposalWatcher struct {
	c        *Consensus
	lead     *leadership
	node     string // the node whose batches these are
	appended *appendedBatches
	ch       chan proposal
	once     sync.Once
}

// proposal is the future of a batch that was passed to raft.
type proposal struct {
	raft.ApplyFuture
	term    uint64
	grouped bool
}

// newProposalWatcher starts a watcher for a node's batches. It calls onFailure for the first that fails.
func newProposalWatcher(c *Consensus, lead *leadership, node string, onFailure func(error)) *proposalWatcher {
	appended, _ := lead.appended.LoadOrStore(node, new(appendedBatches))
	f := &proposalWatcher{c: c, lead: lead, node: node, appended: appended.(*appendedBatches), ch: make(chan proposal, 2*maxWindowBatches)}
	c.wg.Go(func() {
		reported := false
		for future := range f.ch {
			switch err := future.Error(); {
			case err == nil:
				c.trans.announceCommit(entryID{future.Index(), future.term}, future.grouped)
			case !reported:
				reported = true
				onFailure(err)
			}
		}
	})
	return f
}

// propose wraps the batch in buf[entryHeadroom:] in an entry and passes it to raft, which keeps buf. If
// grouped is true, it first waits for the group commit.
func (f *proposalWatcher) propose(buf []byte, grouped bool) error {
	node, incarnation, number, err := peekBatchHeader(buf[entryHeadroom:])
	if err != nil {
		return err
	}
	if node != f.node {
		return fmt.Errorf("received a batch of node %q from node %q", node, f.node)
	}
	future, err := f.appended.appendOnce(incarnation, number, func() (raft.ApplyFuture, error) {
		if grouped {
			return f.lead.group.join(f.node, buf)
		}
		return f.c.proposeBatch(f.lead, buf)
	})
	if future != nil && err == nil {
		f.ch <- proposal{future, f.lead.term, grouped}
	}
	return err
}

// close lets the watcher's goroutine end once the pending futures have resolved.
func (f *proposalWatcher) close() { f.once.Do(func() { close(f.ch) }) }

// streamRoute sends batches to the leader over a mesh connection.
type streamRoute struct {
	conn  net.Conn
	ended chan struct{}

	mu iolock.Mutex // serialises the writes of batches and keepalives
}

// newStreamRoute returns a route over conn. Its goroutines send keepalives, close conn when the leader
// changes, and notify p when the stream ends.
func newStreamRoute(p *proposer, conn *stallConn, leaderChanged <-chan struct{}) *streamRoute {
	p.mu.Lock()
	p.stream, p.streamDelivered = conn, 0
	p.mu.Unlock()
	r := &streamRoute{conn: conn, ended: make(chan struct{})}
	p.c.wg.Go(func() {
		// The leader sends nothing. It closes the connection when it stops leading.
		_, err := conn.Read(make([]byte, 1))
		select {
		case <-r.ended:
		default:
			p.c.log.Debug("batch stream ended", "err", err)
			p.handleRouteEnded()
		}
	})
	p.c.wg.Go(func() {
		tick := time.Tick(keepaliveInterval)
		for {
			select {
			case <-r.ended:
				return
			case <-p.c.ctx.Done():
				// The connection is of no further use, so an error does not matter.
				_ = conn.Close()
				return
			case <-leaderChanged:
				// This aborts any write in progress, which would go to a former leader.
				_ = conn.Close()
				return
			case <-tick:
				if err := r.write([]byte{0, 0, 0, 0}); err != nil {
					_ = conn.Close()
					return
				}
			}
		}
	})
	return r
}

func (r *streamRoute) write(b []byte) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return fmt.Errorf("write to the leader: %w", err)
	}
	if _, err := r.conn.Write(b); err != nil {
		return fmt.Errorf("write to the leader: %w", err)
	}
	return nil
}

func (r *streamRoute) send(b *batch) error { return r.write(b.wireFrame()) }

func (r *streamRoute) close() {
	close(r.ended)
	_ = r.conn.Close() // the reading goroutine reports nothing once ended is closed
}

// AcceptBatches serves a peer's stream of command batches: it checks that they are the peer's own, and proposes
// them in order. It closes conn and returns when the stream ends, or this node is not the leader.
func (c *Consensus) AcceptBatches(peer string, conn net.Conn) {
	c.serveAsLeader(peer, conn, func(lead *leadership) error {
		f := newProposalWatcher(c, lead, peer, func(error) { _ = conn.Close() })
		defer f.close()
		in := &stallConn{Conn: conn}
		rd := bufio.NewReaderSize(in, maxBatchBytes)
		for grouped := false; ; {
			buf, err := readFrame(in, rd, entryHeadroom, maxFrameBytes)
			if err != nil {
				return err
			}
			if len(buf) == entryHeadroom {
				grouped = rd.Buffered() > 0 // see batch.wireFrame
				continue
			}
			if err := f.propose(buf, grouped); err != nil {
				return err
			}
			grouped = false
		}
	})
}

// readFrame reads a length-prefixed frame from rd, which buffers conn, to offset headroom of a new buffer.
func readFrame(conn net.Conn, rd *bufio.Reader, headroom, maxBytes int) ([]byte, error) {
	if err := conn.SetReadDeadline(time.Now().Add(streamReadTimeout)); err != nil {
		return nil, err
	}
	var length [4]byte
	if _, err := io.ReadFull(rd, length[:]); err != nil {
		return nil, err
	}
	n := int64(binary.BigEndian.Uint32(length[:]))
	if n > int64(maxBytes) {
		return nil, fmt.Errorf("a frame of %d bytes is too long", n)
	}
	buf := make([]byte, headroom+int(n))
	if _, err := io.ReadFull(rd, buf[headroom:]); err != nil {
		return nil, err
	}
	return buf, nil
}

// serveAsLeader answers the handshake of an accepted stream, and runs f if this node is the leader or becomes
// it within a second. It closes conn when f returns or the leadership ends.
func (c *Consensus) serveAsLeader(peer string, conn net.Conn, f func(*leadership) error) {
	release, ok := c.streams.addConn(conn)
	if !ok {
		return
	}
	defer release()
	if err := c.acceptHandshake(peer, conn); err != nil {
		return
	}
	lead := c.awaitLeadership(c.ctx, time.Second)
	if lead == nil {
		return
	}
	stop := context.AfterFunc(lead.ctx, func() { _ = conn.Close() })
	defer stop()
	if err := f(lead); err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, net.ErrClosed) {
		c.log.Debug("peer stream ended", "err", err)
	}
}

// streamSet tracks the accepted streams, which the mesh's goroutines serve, so that Close can await them.
type streamSet struct {
	mu     sync.Mutex
	closed bool
	conns  map[net.Conn]struct{}
	wg     sync.WaitGroup
}

// addConn registers a stream until release is called, which closes it. After close, it closes conn and fails.
func (s *streamSet) addConn(conn net.Conn) (release func(), ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = conn.Close()
		return nil, false
	}
	if s.conns == nil {
		s.conns = map[net.Conn]struct{}{}
	}
	s.conns[conn] = struct{}{}
	s.wg.Add(1)
	return func() {
		s.mu.Lock()
		delete(s.conns, conn)
		s.mu.Unlock()
		_ = conn.Close()
		s.wg.Done()
	}, true
}

// addCall registers a call that waits for raft, so that close waits for its release. It fails after close.
func (s *streamSet) addCall() (release func(), ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, false
	}
	s.wg.Add(1)
	return s.wg.Done, true
}

// close closes the streams, and waits until all streams and calls are released.
func (s *streamSet) close() {
	s.mu.Lock()
	s.closed = true
	for conn := range s.conns {
		_ = conn.Close()
	}
	s.mu.Unlock()
	s.wg.Wait()
}
