package mesh

import (
	"container/list"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// acceptLoop accepts connections until the listener is closed. It retries after other errors, such as a lack
// of file descriptors, because the node would otherwise stay unreachable.
func (m *Mesh) acceptLoop() {
	retry, failures := backoff.Policy{First: 5 * time.Millisecond, Max: time.Second}, 0
	for {
		raw, err := m.ln.Accept()
		if err != nil {
			if m.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			m.log.Warn("mesh: failed to accept a connection", "err", err)
			if !retry.Wait(m.ctx, failures) {
				return
			}
			failures++
			continue
		}
		failures = 0
		slot := m.unauthenticated.acquire(raw)
		m.wg.Go(func() { m.serveConn(raw, slot) })
	}
}

// serveConn performs the TLS handshake of an incoming connection, and runs the handler of its protocol.
func (m *Mesh) serveConn(raw net.Conn, slot *connSlot) {
	c, h, err := m.serverHandshake(raw, slot)
	if err != nil {
		slot.release()
		_ = raw.Close()
		if errors.Is(err, errNoClientHello) {
			m.metrics.handshakes.WithLabelValues("in", "silent").Inc()
			m.log.Debug("mesh: a peer connected but sent no data", "address", raw.RemoteAddr().String())
			return
		}
		m.metrics.handshakes.WithLabelValues("in", "refused").Inc()
		m.refusalLog.warn(m.log, raw.RemoteAddr(), err)
		if host, _, _ := net.SplitHostPort(raw.RemoteAddr().String()); m.isStranger(host, err) {
			m.deps.Problems.Record(problems.Report{Reason: problems.MeshRefused, Source: host, Detail: []any{"err", err}, IsLogged: true})
		}
		return
	}
	m.metrics.handshakes.WithLabelValues("in", "ok").Inc()
	defer func() {
		if v := recover(); v != nil {
			m.reportPanic(c.proto, c.peer, v)
			c.abort()
		}
	}()
	h(c.peer, c)
}

// isStranger reports whether a failed handshake shows that a host is no member. One that timed out or was given up does not:
// members cause those behind a bad link, or while this node is paused. Neither does one from the address of a member.
func (m *Mesh) isStranger(host string, err error) bool {
	_, isNetworkError := errors.AsType[*net.OpError](err) // That includes the peer's refusal of this node's certificate.
	if isNetworkError || errors.Is(err, errOtherRelease) || slices.ContainsFunc(unfinishedHandshakes, func(e error) bool { return errors.Is(err, e) }) {
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, ip := range m.peerIPs {
		if ip == host {
			return net.ParseIP(host).IsLoopback() // Nodes that share a machine share that address with all other programs.
		}
	}
	return true
}

var unfinishedHandshakes = []error{io.EOF, io.ErrUnexpectedEOF, os.ErrDeadlineExceeded, context.DeadlineExceeded, context.Canceled, ErrClosed}

// serverHandshake authenticates an incoming connection, tracks it, and returns it with the handler of its
// protocol. It releases slot if the peer has authenticated as a node.
func (m *Mesh) serverHandshake(raw net.Conn, slot *connSlot) (*Conn, Handler, error) {
	ctx, cancel := context.WithTimeout(m.ctx, m.cfg.HandshakeTimeout)
	defer cancel()
	if err := raw.SetDeadline(time.Now().Add(m.cfg.HandshakeTimeout)); err != nil {
		return nil, nil, fmt.Errorf("set the handshake deadline: %w", err)
	}
	gotHello := false
	tc := tls.Server(raw, &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		gotHello = true
		return m.serverConfig(hello)
	}})
	if err := tc.HandshakeContext(ctx); err != nil {
		if !gotHello && errors.Is(err, io.EOF) {
			return nil, nil, errNoClientHello
		}
		return nil, nil, fmt.Errorf("handshake: %w", err)
	}
	state := tc.ConnectionState()
	proto, err := m.protocolOf(state.NegotiatedProtocol)
	if err != nil {
		return nil, nil, err
	}
	peer := ""
	if proto != ProtoJoin {
		if peer, err = m.deps.TLS.Peer(state); err != nil {
			return nil, nil, fmt.Errorf("peer's certificate: %w", err)
		}
		if peer == "" {
			return nil, nil, errors.New("the peer's certificate has no node ID")
		}
	}
	if err := raw.SetDeadline(time.Time{}); err != nil {
		return nil, nil, fmt.Errorf("clear the handshake deadline: %w", err)
	}
	c := &Conn{Conn: tc, mesh: m, raw: raw, peer: peer, proto: proto, incoming: true}
	if peer == "" {
		c.joinTimer = time.AfterFunc(joinConnTimeout, c.abort)
		c.slot = slot // it counts as unauthenticated until it is closed
	}
	if err := m.trackConn(c); err != nil {
		c.abort()
		return nil, nil, err
	}
	if peer != "" {
		slot.release()
	}
	return c, m.handlers[proto], nil
}

// errNoClientHello means that the peer closed before the TLS handshake, as doctor's port probe does.
var errNoClientHello = errors.New("the peer sent no data")

var errNoProtocol = errors.New("the peer offered no mesh protocol: check that the address is not an MQTT listener, and check the node's version")

// serverConfig returns the TLS configuration for the requested protocol. The client must offer exactly
// one, so that it cannot avoid the certificate check with ProtoJoin and then negotiate another protocol.
func (m *Mesh) serverConfig(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if len(hello.SupportedProtos) != 1 {
		return nil, errNoProtocol
	}
	proto, err := m.protocolOf(hello.SupportedProtos[0])
	if err != nil {
		return nil, err
	}
	base := m.deps.TLS.Server()
	if base != nil && base.GetConfigForClient != nil {
		chosen, err := base.GetConfigForClient(hello)
		if err != nil {
			return nil, err
		}
		if chosen != nil {
			base = chosen
		}
	}
	if base == nil {
		return nil, errors.New("this node has no certificate for the mesh")
	}
	cfg := base.Clone()
	cfg.GetConfigForClient = nil
	cfg.NextProtos = hello.SupportedProtos
	cfg.MinVersion = tls.VersionTLS13
	// A resumed session would skip the check for a revoked certificate.
	cfg.SessionTicketsDisabled = true
	if proto == ProtoJoin {
		cfg.ClientAuth = tls.NoClientCert
		cfg.VerifyPeerCertificate, cfg.VerifyConnection = nil, nil
		return cfg, nil
	}
	if cfg.ClientAuth != tls.RequireAnyClientCert || cfg.VerifyConnection == nil { // otherwise VerifyConnection does
		cfg.ClientAuth = tls.RequireAndVerifyClientCert
	}
	if cfg.ClientCAs == nil {
		// Without it crypto/tls would trust the system's authorities.
		return nil, errors.New("this node has no cluster CA for the mesh")
	}
	return cfg, nil
}

func (m *Mesh) reportPanic(proto, peer string, v any) {
	m.metrics.panics.WithLabelValues(proto).Inc()
	m.deps.Problems.Record(problems.Report{Reason: problems.Panic, Source: peer, IsLogged: true})
	m.log.Error("mesh: a handler panicked; its connection is closed",
		"protocol", proto, "member", peer, "err", fmt.Sprint(v), "stack", string(debug.Stack()))
}

// trackConn registers c so that Close and Disconnect close it. For an incoming connection of a node, it also
// enforces Config.MaxPerPeer and records the peer's IP address.
func (m *Mesh) trackConn(c *Conn) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return ErrClosed
	}
	if c.incoming && c.peer != "" {
		if m.incomingPerPeer[c.peer] >= m.cfg.MaxPerPeer {
			return fmt.Errorf("node %s already has %d connections", c.peer, m.cfg.MaxPerPeer)
		}
		m.incomingPerPeer[c.peer]++
		if host, _, err := net.SplitHostPort(c.raw.RemoteAddr().String()); err == nil {
			m.peerIPs[c.peer] = host
		}
	}
	m.conns[c] = struct{}{}
	c.tracked = true
	m.metrics.conns.WithLabelValues(c.proto, c.direction()).Inc()
	return nil
}

func (m *Mesh) untrackConn(c *Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !c.tracked {
		return
	}
	c.tracked = false
	delete(m.conns, c)
	if c.incoming && c.peer != "" {
		if m.incomingPerPeer[c.peer]--; m.incomingPerPeer[c.peer] == 0 {
			delete(m.incomingPerPeer, c.peer)
		}
	}
	m.metrics.conns.WithLabelValues(c.proto, c.direction()).Dec()
}

// connLimiter limits the connections that have not authenticated as a node. At the limit it closes the
// oldest: a member's handshake takes milliseconds, so a host with many open connections evicts only its own.
type connLimiter struct {
	max     int
	metrics *metrics
	mu      sync.Mutex
	slots   list.List // of *connSlot, oldest first
}

// connSlot is one unauthenticated connection's entry in a connLimiter.
type connSlot struct {
	limiter *connLimiter
	conn    net.Conn
	elem    *list.Element // nil once released
}

// acquire gives c a slot. If none is free, it evicts and closes the oldest connection.
func (b *connLimiter) acquire(c net.Conn) *connSlot {
	s := &connSlot{limiter: b, conn: c}
	var victim net.Conn
	b.mu.Lock()
	if b.slots.Len() >= b.max {
		oldest := b.slots.Remove(b.slots.Front()).(*connSlot)
		oldest.elem = nil
		victim = oldest.conn
	}
	s.elem = b.slots.PushBack(s)
	b.metrics.unauthenticated.Set(float64(b.slots.Len()))
	b.mu.Unlock()
	if victim != nil {
		b.metrics.evicted.Inc()
		_ = victim.Close()
	}
	return s
}

func (s *connSlot) release() {
	if s == nil {
		return
	}
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	if s.elem != nil {
		s.limiter.slots.Remove(s.elem)
		s.elem = nil
		s.limiter.metrics.unauthenticated.Set(float64(s.limiter.slots.Len()))
	}
}
