// Package mesh carries all traffic between nodes on one TCP port. It uses TLS 1.3 with a cluster certificate
// on both sides, selects the protocol with ALPN, and puts a deadline on every dial, handshake and write. It
// identifies a peer by its certificate, never by what the peer sends, and does not interpret the protocols.
package mesh

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

// These are the ALPN names of the mesh protocols. ProtoPack carries batches of proposals to the leader.
const (
	ProtoRaft    = "mqc-raft/1"
	ProtoGossip  = "mqc-gossip/1"
	ProtoForward = "mqc-forward/1"
	ProtoControl = "mqc-control/1"
	ProtoPack    = "mqc-pack/1"
	// ProtoHandOver carries session takeover RPCs. It uses HTTP/2, because many small ones run concurrently.
	ProtoHandOver = "mqc-handover/1"
	// ProtoJoin is for machines that have no client certificate yet, so its peer ID is "". Its connections
	// count against Config.MaxUnauthenticated, and are closed after joinConnTimeout.
	ProtoJoin = "mqc-join/1"
)

var (
	// ErrClosed is returned for a connection that is attempted after Close.
	ErrClosed = errors.New("the mesh of this node is closed")
	// ErrUnknownPeer means that no address is known for the node.
	ErrUnknownPeer = errors.New("no mesh address is known for the node: it is not a member, or this node has not caught up yet")
	// ErrWrongPeer means that the certificate of the dialled address names a different node.
	ErrWrongPeer = errors.New("the certificate belongs to a different node: check the member's mesh address")
)

// TLS provides the node's TLS configurations. The mesh calls Server or Client for every handshake, so that a
// renewed certificate or a rotated CA takes effect at once. It does not modify what they return.
type TLS interface {
	// Server returns the configuration for incoming connections. Its ClientCAs must be set.
	Server() *tls.Config
	// Client returns the configuration for dialling peer. It must verify that the certificate is that peer's.
	Client(peer string) *tls.Config
	// Peer returns the node id in the certificate of a verified connection.
	Peer(tls.ConnectionState) (string, error)
}

// Config holds the listen address, timeouts and limits of the mesh. A zero value selects the default.
type Config struct {
	// Node is this node's ID.
	Node string
	// Level is the feature level that this node supports. See ReleaseName.
	Level uint32
	// Listen is the address to bind, as host:port. Port 0 selects a free port.
	Listen string
	// HandshakeTimeout limits the TLS handshake of an incoming connection. The default is 5 s.
	HandshakeTimeout time.Duration
	// DialTimeout limits the connect and handshake of an outgoing connection together. The default is 5 s.
	DialTimeout time.Duration
	// WriteTimeout limits each Write. The default is 10 s.
	WriteTimeout time.Duration
	// MaxUnauthenticated limits the connections that have not authenticated as a node. At the limit, a new
	// one closes the oldest. The default is 64.
	MaxUnauthenticated int
	// MaxPerPeer limits the incoming connections of one peer. The default is 256.
	MaxPerPeer int
	// MaxBody limits the body of an HTTP request, in bytes. The default is 4 MiB.
	MaxBody int64
}

func (c *Config) setDefaults() {
	c.HandshakeTimeout = cmp.Or(c.HandshakeTimeout, 5*time.Second)
	c.DialTimeout = cmp.Or(c.DialTimeout, 5*time.Second)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, 10*time.Second)
	c.MaxUnauthenticated = cmp.Or(c.MaxUnauthenticated, 64)
	c.MaxPerPeer = cmp.Or(c.MaxPerPeer, 256)
	c.MaxBody = cmp.Or(c.MaxBody, 4<<20)
}

// Deps holds the dependencies of a Mesh.
type Deps struct {
	TLS TLS
	// Logger and Registerer may be nil.
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// Problems records refused hosts and panics. It may be nil.
	Problems *problems.Registry
	// Addresses returns the mesh address (host:port) of a node.
	Addresses func(node string) (addr string, ok bool)
	// SameReleaseOnly reports whether a new connection of a protocol needs a peer of the same Config.Level. It may be
	// nil, and must not block.
	SameReleaseOnly func(proto string) bool
	// Dial and Listen let tests replace the network, for example to partition it. If nil, TCP is used.
	Dial   func(ctx context.Context, network, addr string) (net.Conn, error)
	Listen func(ctx context.Context, network, addr string) (net.Listener, error)
}

// joinConnTimeout is the longest that a connection without a client certificate may stay open.
const joinConnTimeout = time.Minute

// Handler serves one incoming connection. It must close c, but may keep using it after returning. A panic in
// the handler closes c. peer is the node ID in the certificate, or "" for ProtoJoin.
type Handler func(peer string, c net.Conn)

// Mesh accepts and dials the TLS connections between this node and the others. It is safe for concurrent use.
type Mesh struct {
	cfg             Config
	deps            Deps
	log             *slog.Logger
	metrics         *metrics
	ln              net.Listener
	unauthenticated *connLimiter

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu              sync.Mutex
	started         bool
	closed          bool
	handlers        map[string]Handler // by protocol; read without mu after Start
	conns           map[*Conn]struct{}
	incomingPerPeer map[string]int
	peerIPs         map[string]string // the IP address from which each peer last connected
	clients         map[clientKey]*http.Client
	cleanups        []func()
	refusalLog      refusalLog
}

// Open binds the port, so that a conflict is reported early. No connection is accepted before Start.
func Open(ctx context.Context, cfg Config, deps Deps) (*Mesh, error) {
	cfg.setDefaults()
	deps.Logger = cmp.Or(deps.Logger, slog.New(slog.DiscardHandler))
	if deps.SameReleaseOnly == nil {
		deps.SameReleaseOnly = func(string) bool { return false }
	}
	keepAlive := net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 3 * time.Second, Count: 3}
	if deps.Dial == nil {
		stack := sockets.StackOf(ctx) // The contexts of Raft's dials do not carry it.
		deps.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			return sockets.DialWith(sockets.WithStack(ctx, stack), net.Dialer{KeepAliveConfig: keepAlive}, network, addr)
		}
	}
	if deps.Listen == nil {
		deps.Listen = func(ctx context.Context, network, addr string) (net.Listener, error) {
			return sockets.Listen(ctx, net.ListenConfig{KeepAliveConfig: keepAlive}, network, addr)
		}
	}
	met, err := newMetrics(deps.Registerer)
	if err != nil {
		return nil, fmt.Errorf("register the mesh metrics: %w", err)
	}
	ln, err := deps.Listen(ctx, "tcp", cfg.Listen)
	if err != nil {
		met.Unregister()
		if errors.Is(err, syscall.EADDRINUSE) {
			return nil, fmt.Errorf("the mesh address %s is in use by another process: stop it or choose another mesh address: %w", cfg.Listen, err)
		}
		return nil, fmt.Errorf("listen on the mesh address %s: %w", cfg.Listen, err)
	}
	m := &Mesh{
		cfg: cfg, deps: deps, log: deps.Logger, metrics: met, ln: ln,
		handlers:        map[string]Handler{},
		conns:           map[*Conn]struct{}{},
		incomingPerPeer: map[string]int{},
		peerIPs:         map[string]string{},
		clients:         map[clientKey]*http.Client{},
	}
	m.unauthenticated = &connLimiter{max: cfg.MaxUnauthenticated, metrics: met}
	m.ctx, m.cancel = context.WithCancel(context.WithoutCancel(ctx))
	return m, nil
}

// Handle registers the handler of a protocol. It must be called before Start,
// and once per protocol; otherwise it panics.
func (m *Mesh) Handle(proto string, h Handler) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.started {
		panic("mesh: Handle after Start")
	}
	if _, ok := m.handlers[proto]; ok {
		panic("mesh: duplicate handler for " + proto)
	}
	m.handlers[proto] = h
}

// Start begins to accept connections.
func (m *Mesh) Start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.started || m.closed {
		return
	}
	m.started = true
	m.wg.Go(m.acceptLoop)
}

// Addr returns the address that the mesh is bound to.
func (m *Mesh) Addr() net.Addr { return m.ln.Addr() }

// Disconnect closes all incoming and outgoing connections with a peer that was removed or whose certificate
// was revoked. It does not wait for handlers. Deps.TLS and Deps.Addresses must prevent new connections.
func (m *Mesh) Disconnect(peer string) {
	m.mu.Lock()
	delete(m.peerIPs, peer)
	var conns []*Conn
	for c := range m.conns {
		if c.peer == peer {
			conns = append(conns, c)
		}
	}
	m.mu.Unlock()
	for _, c := range conns {
		c.abort()
	}
}

// Close closes the listener and all incoming and outgoing connections, and waits until every handler has
// returned. It is idempotent.
func (m *Mesh) Close() error {
	m.mu.Lock()
	first := !m.closed
	m.closed = true
	conns := slices.Collect(maps.Keys(m.conns))
	cleanups := m.cleanups
	m.cleanups = nil
	clients := m.clients
	m.clients = map[clientKey]*http.Client{}
	m.mu.Unlock()

	var err error
	if first {
		m.cancel()
		err = m.ln.Close()
	}
	for _, f := range cleanups {
		f()
	}
	for _, c := range conns {
		c.abort()
	}
	m.wg.Wait()
	for _, c := range clients {
		c.CloseIdleConnections()
	}
	if first {
		m.metrics.Unregister()
	}
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("close the mesh listener: %w", err)
	}
	return nil
}
