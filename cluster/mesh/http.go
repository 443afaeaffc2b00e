package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"time"
)

// These limits apply to HTTP on the mesh. A handler that needs longer should make its caller retry later.
const (
	httpHeaderTimeout = 10 * time.Second
	httpReadTimeout   = 30 * time.Second
	httpWriteTimeout  = 60 * time.Second
	httpIdleTimeout   = 2 * time.Minute
	maxHeaderBytes    = 16 << 10
	// maxJoinBodyBytes limits how much an unauthenticated peer can make this node parse.
	maxJoinBodyBytes = 128 << 10
	// The client closes an idle connection before the server does, so that no request races with the close.
	httpClientIdleTimeout = 90 * time.Second
	// maxIdleConns is how many connections to a peer stay open. The periodic tasks of a node run on the same tick,
	// so several call a peer at once, and each call that finds no open connection costs a TLS handshake.
	maxIdleConns = 4
)

type peerKey struct{}

// PeerFrom returns the node ID in the certificate of the peer that sent the HTTP request of ctx. It returns
// "" for ProtoJoin, and for a context that does not come from ServeHTTP.
func PeerFrom(ctx context.Context) string {
	peer, _ := ctx.Value(peerKey{}).(string)
	return peer
}

type joinConnKey struct{}

// JoinConnFrom returns the remote address and TLS state of the unauthenticated (ProtoJoin) connection that
// carried the HTTP request of ctx. It returns zero values for any other context.
func JoinConnFrom(ctx context.Context) (address string, state tls.ConnectionState) {
	if c, ok := ctx.Value(joinConnKey{}).(*Conn); ok {
		return c.RemoteAddr().String(), c.ConnectionState()
	}
	return "", state
}

// httpVersions returns the HTTP version that a mesh protocol uses. HTTP/2 is configured as unencrypted,
// because the mesh has already done TLS and ALPN.
func httpVersions(proto string) *http.Protocols {
	p := new(http.Protocols)
	p.SetHTTP1(proto != ProtoHandOver)
	p.SetUnencryptedHTTP2(proto == ProtoHandOver)
	return p
}

// ServeHTTP serves HTTP with h on the connections of a protocol, with timeouts and Config.MaxBody. A panic in
// h is counted and logged, and aborts the request or its connection. ServeHTTP must be called before Start.
func (m *Mesh) ServeHTTP(proto string, h http.Handler) {
	maxBody := m.cfg.MaxBody
	if proto == ProtoJoin {
		maxBody = min(maxBody, maxJoinBodyBytes)
	}
	h = http.MaxBytesHandler(m.recoverPanics(proto, h), maxBody)
	errorLog := slog.NewLogLogger(m.log.Handler(), slog.LevelDebug)
	errorLog.SetPrefix("mesh: ")
	ln := httpListener{m, make(chan plainConn)}
	m.Handle(proto, ln.handleConn)
	srv := &http.Server{
		Handler:           h,
		Protocols:         httpVersions(proto),
		ReadHeaderTimeout: httpHeaderTimeout,
		ReadTimeout:       httpReadTimeout,
		WriteTimeout:      httpWriteTimeout,
		IdleTimeout:       httpIdleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ErrorLog:          errorLog,
		BaseContext:       func(net.Listener) context.Context { return context.WithoutCancel(m.ctx) },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			if proto == ProtoJoin {
				ctx = context.WithValue(ctx, joinConnKey{}, c.(plainConn).Conn)
			}
			return context.WithValue(ctx, peerKey{}, c.(plainConn).peer)
		},
		// Close must wait for the HTTP handlers too. The goroutine that reports StateNew is itself counted in
		// m.wg, so Add is never called at zero, where it would race with Wait.
		ConnState: func(_ net.Conn, state http.ConnState) {
			switch state {
			case http.StateNew:
				m.wg.Add(1)
			case http.StateClosed, http.StateHijacked:
				m.wg.Done()
			}
		},
	}
	if proto == ProtoJoin {
		srv.SetKeepAlivesEnabled(false)
	}
	m.mu.Lock()
	m.cleanups = append(m.cleanups, func() { _ = srv.Close() })
	m.mu.Unlock()
	m.wg.Go(func() {
		if err := srv.Serve(ln); err != nil && !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
			m.log.Error("mesh: HTTP server stopped", "protocol", proto, "err", err)
		}
	})
}

func (m *Mesh) recoverPanics(proto string, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if v := recover(); v != nil {
				if err, ok := v.(error); !ok || !errors.Is(err, http.ErrAbortHandler) {
					m.reportPanic(proto, PeerFrom(r.Context()), v)
				}
				panic(http.ErrAbortHandler) // makes net/http abort the request without logging
			}
		}()
		h.ServeHTTP(w, r)
	})
}

type clientKey struct{ peer, proto string }

// HTTPClient returns the client for a peer's HTTP server of a protocol. The host in a URL is ignored, and the
// scheme must be http, because the mesh provides TLS. The client reuses connections and follows no redirects.
func (m *Mesh) HTTPClient(peer, proto string) *http.Client {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := clientKey{peer, proto}
	if c, ok := m.clients[key]; ok {
		return c
	}
	c := &http.Client{
		Timeout:       httpWriteTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			Protocols: httpVersions(proto),
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return m.Dial(ctx, peer, proto)
			},
			MaxConnsPerHost:        16,
			MaxIdleConnsPerHost:    maxIdleConns,
			IdleConnTimeout:        httpClientIdleTimeout,
			ResponseHeaderTimeout:  httpReadTimeout,
			MaxResponseHeaderBytes: maxHeaderBytes,
			DisableCompression:     true,
		},
	}
	if !m.closed {
		m.clients[key] = c
	}
	return c
}

// httpListener is the net.Listener through which net/http receives the mesh connections of one protocol. Its
// Accept fails once the mesh is closed.
type httpListener struct {
	mesh  *Mesh
	conns chan plainConn
}

// plainConn hides a connection's TLS from net/http. On a TLS connection, net/http uses HTTP/2 only if ALPN
// selected it, but here ALPN names the mesh protocol.
type plainConn struct {
	net.Conn
	peer string
}

// handleConn passes c to Accept, or closes it if that takes longer than Config.HandshakeTimeout.
func (l httpListener) handleConn(peer string, c net.Conn) {
	select {
	case l.conns <- plainConn{c, peer}:
		return
	case <-l.mesh.ctx.Done():
	case <-time.After(l.mesh.cfg.HandshakeTimeout):
	}
	_ = c.Close()
}

func (l httpListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.mesh.ctx.Done():
		return nil, net.ErrClosed
	}
}

func (l httpListener) Close() error   { return nil }
func (l httpListener) Addr() net.Addr { return l.mesh.Addr() }
