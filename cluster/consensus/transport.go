package consensus

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// These are the ALPN names of the protocols that this package speaks over the mesh.
const (
	ProtoRaft     = "mqc-raft/1"
	ProtoBatch    = "mqc-pack/1"
	ProtoLease    = "mqc-lease/1"
	ProtoSnapshot = "mqc-snapshot/1"
)

// serverID returns raft's ID for a server. It has the node ID, which the certificate must prove, and the
// store ID, so that a node that returns with an empty disk is a different server.
func serverID(node, store string) raft.ServerID { return raft.ServerID(node + "/" + store) }

// serverAddress returns raft's address for a server, which includes its ID: node/store@host:port.
func serverAddress(node, store, address string) raft.ServerAddress {
	return raft.ServerAddress(node + "/" + store + "@" + address)
}

func splitID(id raft.ServerID) (node, store string) {
	node, store, _ = strings.Cut(string(id), "/")
	return node, store
}

func splitAddress(a raft.ServerAddress) (node, store, address string) {
	id, address, _ := strings.Cut(string(a), "@")
	node, store = splitID(raft.ServerID(id))
	return node, store, address
}

// raftAddr is a raft.ServerAddress as a net.Addr.
type raftAddr string

func (raftAddr) Network() string  { return "mesh" }
func (a raftAddr) String() string { return string(a) }

// streamLayer is the raft.StreamLayer that gives raft's network transport mesh connections. It tracks all of
// them, because that transport leaves accepted and pooled connections open when it closes.
type streamLayer struct {
	self      raft.ServerAddress
	dial      func(ctx context.Context, node, store, proto string) (net.Conn, error)
	onAddress func(node, address string)
	accept    chan net.Conn
	ctx       context.Context
	cancel    context.CancelFunc

	mu    sync.Mutex
	conns map[*trackedConn]struct{}
}

func newStreamLayer(c *Consensus, self raft.ServerAddress) *streamLayer {
	ctx, cancel := context.WithCancel(context.Background())
	return &streamLayer{
		self: self, dial: c.dialPeer, onAddress: c.deps.OnAddress,
		accept: make(chan net.Conn), ctx: ctx, cancel: cancel,
		conns: map[*trackedConn]struct{}{},
	}
}

// Accept implements net.Listener. It returns the next connection from passToRaft.
func (s *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-s.accept:
		return s.track(c)
	case <-s.ctx.Done():
		return nil, net.ErrClosed
	}
}

// passToRaft blocks until Accept takes c, an incoming connection. It closes c if the layer is closed.
func (s *streamLayer) passToRaft(c net.Conn) error {
	select {
	case s.accept <- c:
		return nil
	case <-s.ctx.Done():
		return errors.Join(net.ErrClosed, c.Close())
	}
}

// Dial implements raft.StreamLayer. A server that dials itself gets an in-memory pipe, through which the only
// voter sends itself TimeoutNow (see startOwnElection).
func (s *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if address == s.self {
		near, far := net.Pipe()
		if err := s.passToRaft(far); err != nil {
			return nil, errors.Join(err, near.Close())
		}
		return s.track(near)
	}
	node, store, host := splitAddress(address)
	if s.onAddress != nil {
		s.onAddress(node, host)
	}
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	c, err := s.dial(ctx, node, store, ProtoRaft)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", address, err)
	}
	return s.track(&stallConn{Conn: c})
}

// track registers c, so that disconnect can close it. If the layer is closed, it closes c and fails.
func (s *streamLayer) track(c net.Conn) (net.Conn, error) {
	t := &trackedConn{Conn: c, layer: s}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return nil, errors.Join(net.ErrClosed, c.Close())
	}
	s.conns[t] = struct{}{}
	return t, nil
}

// Close implements net.Listener. It closes every connection, so that raft does not wait for a dead peer.
func (s *streamLayer) Close() error {
	s.cancel()
	return s.disconnect()
}

// disconnect closes the connections that are open now.
func (s *streamLayer) disconnect() error {
	s.mu.Lock()
	conns := s.conns
	s.conns = map[*trackedConn]struct{}{}
	s.mu.Unlock()
	var errs []error
	for c := range conns {
		errs = append(errs, c.Conn.Close())
	}
	return errors.Join(errs...)
}

// Addr implements net.Listener.
func (s *streamLayer) Addr() net.Addr { return raftAddr(s.self) }

// trackedConn is a connection that removes itself from its streamLayer when it is closed.
type trackedConn struct {
	net.Conn
	layer *streamLayer
}

func (t *trackedConn) Close() error {
	t.layer.mu.Lock()
	delete(t.layer.conns, t)
	t.layer.mu.Unlock()
	return t.Conn.Close()
}

// startOwnElection makes the only voter send itself TimeoutNow, so that it does not wait a heartbeat timeout
// for a leader that cannot exist.
func startOwnElection(t raft.Transport, id raft.ServerID, address raft.ServerAddress) error {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(address)}
	err := t.TimeoutNow(id, address, &raft.TimeoutNowRequest{RPCHeader: header}, &raft.TimeoutNowResponse{})
	if err != nil {
		return fmt.Errorf("stand for election: %w", err)
	}
	return nil
}

// AcceptRaft answers the handshake of a peer's Raft connection, and then passes conn to raft, which owns it.
func (c *Consensus) AcceptRaft(peer string, conn net.Conn) {
	if err := c.acceptHandshake(peer, conn); err != nil {
		return
	}
	if err := c.layer.passToRaft(conn); err != nil {
		c.log.Debug("raft stream refused", "err", err)
	}
}
