// Package listener accepts the connections of MQTT clients over TCP, TLS, WebSocket and secure WebSocket, and
// passes the broker a net.Conn that carries only MQTT. It counts, limits and refuses connections before they
// become expensive. It does not parse MQTT packets.
package listener

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

// Info describes a connection that the listener passes to Serve.
type Info struct {
	// Listener is Config.Name. At is the listening address, which is unique among open listeners.
	Listener, Addr string
	// Remote is the client's address, as a proxy in ProxyFrom gave it, or else from the socket.
	Remote netip.AddrPort
	// Proxy is the address that sent a PROXY header, and Destination the one that the client dialled according to it.
	Proxy, Destination netip.Addr
	// ForwardedFor is set if Remote is from X-Forwarded-For.
	ForwardedFor bool
	// TLS is nil without TLS.
	TLS *tls.ConnectionState
	// OnCredentials may be called when a complete CONNECT has arrived. The connection is then no longer evicted in
	// favour of other unauthenticated ones.
	OnCredentials func()
	// OnAuthenticated must be called when CONNECT has succeeded, to free the connection's slot in the Budget.
	// Until then the connection may read 256 KiB. It may be called more than once.
	OnAuthenticated func()
	// AwaitTurn blocks until the cluster has capacity for the claim of one more session. The caller calls endTurn
	// when the claim has a result, or earlier. endTurn is nil if the client had to wait, and gaveUp returned true
	// or the connection was closed meanwhile, as it is when the client's access is revoked.
	AwaitTurn func(gaveUp func() bool) (endTurn func())
}

// Service holds the callbacks with which a Listener serves connections. Configure can replace them.
type Service struct {
	// TLS returns the current TLS configuration. Kinds tls and wss call it for every connection.
	TLS func() *tls.Config
	// Serve performs the MQTT handshake, on a goroutine of its own. It returns a function that serves the
	// client until it disconnects and runs on another goroutine, or nil if the handshake failed. The listener
	// then closes the connection. ctx ends when Drain times out. A panic is recovered, counted and logged,
	// and ends only this connection. c has no deadline set.
	Serve func(ctx context.Context, c net.Conn, info Info) (rest func())
}

// Deps holds the components and callbacks that a Listener uses.
type Deps struct {
	Service
	// Budget is shared by all listeners of a node.
	Budget *Budget
	// Admission is shared too. With nil, the listener gets its own, which limits only handshakes.
	Admission *Admission
	// Explain describes a failed handshake in one sentence, with a code if there is one. With nil, the error's text is used.
	Explain func(error) (code, text string)
	// Banned reports whether a client address is banned. It is called for every connection, with the address
	// that a proxy gave, if there is one. It may be nil.
	Banned func(netip.Addr) bool
	// Refused is called for refused connections, with the metric's reason label. If only a load balancer's
	// address is known, it is called only for lack of capacity, because the rest may be health checks. It may
	// be nil, and must not block.
	Refused func(reason string, remote netip.AddrPort)
	// Problems records and logs refusals and failed handshakes. It may be nil.
	Problems *problems.Registry
	Logger   *slog.Logger
	// Registerer may be shared by all listeners of a node; nil means no metrics.
	Registerer prometheus.Registerer
}

// Listener accepts MQTT connections on one address until it is closed.
type Listener struct {
	current atomic.Pointer[connConfig] // applies to new connections
	deps    Deps
	ln      net.Listener
	addr    string
	accept  func() (net.Conn, error)
	backlog backlogState

	// accepting ends with Close, and serving when Drain finishes or times out.
	accepting, serving     context.Context
	stopAccept, stopServes context.CancelFunc
	acceptor, clients      sync.WaitGroup

	mu    sync.Mutex
	conns map[*client]struct{}
}

// Open binds the address and starts to accept connections. ctx applies only to the binding.
func Open(ctx context.Context, cfg Config, deps Deps) (*Listener, error) {
	if deps.Budget == nil {
		return nil, fmt.Errorf("listener %s: a Budget is needed", cfg.Name)
	}
	l := &Listener{deps: deps, conns: map[*client]struct{}{}}
	if deps.Admission == nil {
		l.deps.Admission = NewAdmission(AdmissionConfig{})
	}
	if err := l.Configure(cfg, deps.Service); err != nil {
		return nil, err
	}
	// Turn off Go's default TCP keep-alive probes, which drain batteries and drop sleeping modems. Only the
	// MQTT keep alive decides when a client is gone, and with 0 it never is [MQTT-3.1.2-22].
	ln, err := sockets.Listen(ctx, net.ListenConfig{KeepAlive: -1}, "tcp", cfg.Address)
	if err != nil {
		return nil, bindError(&cfg, err)
	}
	l.ln = ln
	l.addr = ln.Addr().String()
	l.accept = ln.Accept
	l.start(context.WithoutCancel(ctx))
	return l, nil
}

// CheckBind checks that cfg.Address can be bound, and releases it again.
func CheckBind(ctx context.Context, cfg Config) error {
	ln, err := sockets.Listen(ctx, net.ListenConfig{}, "tcp", cfg.Address)
	if err != nil {
		return bindError(&cfg, err)
	}
	return ln.Close()
}

// start launches the accept loop.
func (l *Listener) start(ctx context.Context) {
	l.accepting, l.stopAccept = context.WithCancel(ctx)
	l.serving, l.stopServes = context.WithCancel(ctx)
	l.acceptor.Go(l.acceptLoop)
}

// bindError wraps the error of a failed bind with its cause and remedy.
func bindError(cfg *Config, err error) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("listener %s: %s is in use: see ss -ltnp; beside a load balancer, listen on this node's own address and not on 0.0.0.0; "+
			"otherwise free the port or choose another: %w", cfg.Name, cfg.Address, err)
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("listener %s: permission denied for binding %s: choose a port above 1023 or grant CAP_NET_BIND_SERVICE: %w", cfg.Name, cfg.Address, err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("listener %s: no network interface has the address %s: choose one of this machine's addresses or 0.0.0.0: %w", cfg.Name, cfg.Address, err)
	}
	return fmt.Errorf("listener %s: cannot listen on %s: check the address: %w", cfg.Name, cfg.Address, err)
}

// Addr returns the address that is listened on.
func (l *Listener) Addr() net.Addr { return l.ln.Addr() }

// Close stops accepting, and closes the connections that have not been passed to Serve yet. The others stay
// open, and Drain waits for them. It may be called more than once.
func (l *Listener) Close() error {
	l.stopAccept()
	err := l.ln.Close()
	l.acceptor.Wait()
	l.mu.Lock()
	for c := range l.conns {
		if !c.handedOff {
			c.refuse(reasonShutdown)
		}
	}
	l.mu.Unlock()
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("listener %s: close: %w", l.current.Load().Name, err)
	}
	return nil
}

// Drain closes the listener and waits until all of its connections have ended. If ctx ends first, it cancels
// the context of Serve, resets the remaining connections, and returns ctx's error at once.
func (l *Listener) Drain(ctx context.Context) error {
	err := l.Close()
	done := make(chan struct{})
	go func() {
		l.clients.Wait()
		close(done)
	}()
	select {
	case <-done:
		l.stopServes()
		return err
	case <-ctx.Done():
	}
	l.stopServes()
	l.mu.Lock()
	n := len(l.conns)
	for c := range l.conns {
		c.raw.reset()
	}
	l.mu.Unlock()
	return errors.Join(err, fmt.Errorf("listener %s: %d connections were closed forcibly: %w", l.current.Load().Name, n, ctx.Err()))
}

// acceptsPerYield is how many connections the accept loop starts before it lets their goroutines run. Otherwise
// thousands of them would be ahead of Raft's heartbeats in the scheduler's queue.
const acceptsPerYield = 16

func (l *Listener) acceptLoop() {
	// Back off, because retrying at once while file descriptors are exhausted would only spin.
	retry, failures := backoff.Policy{First: 5 * time.Millisecond, Max: time.Second}, 0
	for n := 1; ; n++ {
		if n%acceptsPerYield == 0 {
			runtime.Gosched()
		}
		c, err := l.accept()
		switch {
		case l.accepting.Err() != nil:
			if err == nil {
				_ = c.Close() // accepted just as the listener closed
			}
			return
		case err != nil:
			cfg := l.current.Load()
			cfg.metrics.acceptErrors.Inc()
			cfg.log.Warn("cannot accept connections: if file descriptors are exhausted, raise LimitNOFILE (or ulimit -n) "+
				"or add a node", "err", err, "retry", retry.Delay(failures))
			if errors.Is(err, syscall.EMFILE) {
				l.deps.Problems.Record(problems.Report{Reason: problems.OpenFiles})
			} else if errors.Is(err, syscall.ENFILE) {
				l.deps.Problems.Record(problems.Report{Reason: problems.SystemFiles})
			}
			if !retry.Wait(l.accepting, failures) {
				return
			}
			failures++
		default:
			failures = 0
			l.admit(c)
		}
	}
}

// admit checks an accepted connection against bans and limits, and starts its goroutine or refuses it.
func (l *Listener) admit(tc net.Conn) {
	c := &client{l: l, cfg: l.current.Load(), accepted: time.Now(), raw: &tcpConn{Conn: tc, remote: remoteOf(tc), closePacer: l.deps.Admission.closePacer}}
	if l.isBanned(c) && !c.cfg.isTrustedProxy(c.raw.remote.Addr()) {
		c.refuse(reasonBanned)
		return
	}
	if c.cfg.limiter != nil && !c.cfg.limiter.Allow() {
		c.refuse(reasonRate)
		return
	}
	if !l.awaitCapacity(tc) {
		_ = tc.Close() // its client has closed it already
		return
	}
	reason := l.addConn(c, false)
	if reason == reasonNodeMax && l.deps.Budget.tryEvictFor(l.sourceOf(c)) {
		reason = l.addConn(c, true)
	}
	if reason != "" {
		c.refuse(reason)
		return
	}
	c.cfg.metrics.open.Inc()
	// The accept loop must never wait for one client, or one source's connections would keep all others out.
	l.clients.Go(c.run)
}

func (l *Listener) isBanned(c *client) bool {
	return l.deps.Banned != nil && l.deps.Banned(c.raw.remote.Addr())
}

// sourceOf returns the source address by which the connection is queued and evicted. For a load balancer's
// connection it is the zero address until the PROXY header or X-Forwarded-For has named the client.
func (l *Listener) sourceOf(c *client) netip.Addr {
	if a := c.raw.remote.Addr(); !c.cfg.isTrustedProxy(a) {
		return problems.Source(a)
	}
	return netip.Addr{}
}

// addConn registers the connection, or returns the reason why the listener or the node has no capacity for
// it. With replacing it may exceed the node's limit, because another connection has been evicted for it.
func (l *Listener) addConn(c *client, replacing bool) (reason string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if limit := c.cfg.MaxConnections; limit > 0 && len(l.conns) >= limit {
		return reasonMax
	}
	if reason := l.deps.Admission.addConn(replacing); reason != "" {
		return reason
	}
	l.conns[c] = struct{}{}
	return ""
}
