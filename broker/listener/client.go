package listener

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"

	"github.com/mqcluster/mqcluster/internal/problems"
)

// client is one connection from accept to close.
type client struct {
	l         *Listener
	cfg       *connConfig
	raw       *tcpConn
	slot      *slot
	accepted  time.Time
	refused   atomic.Bool
	handedOff bool // Serve owns the connection; under l.mu
	forwarded bool // the peer is a listed proxy that sent no PROXY header, so X-Forwarded-For is required
}

// run establishes the connection and then serves it on a new goroutine. The handshakes and CONNECT have grown
// this goroutine's stack, which would stay large however long the client is idle.
func (c *client) run() {
	nc, run := c.establish()
	if run == nil {
		c.closeAndRelease(nc)
		return
	}
	c.l.clients.Go(func() { c.serve(nc, run) })
}

// establish acquires a Budget slot, performs the TLS and WebSocket handshakes, and calls Serve for the MQTT
// one. run serves the client from then on, and is nil on failure. nc is nil if Serve was not called.
func (c *client) establish() (nc net.Conn, run func()) {
	if !c.acquireSlot() {
		return nil, nil
	}
	conn, info, err := c.handshake()
	if err != nil {
		c.recordHandshakeFailure(err)
		return nil, nil
	}
	if !c.tryHandOff() {
		c.refuse(reasonShutdown)
		return nil, nil
	}
	c.cfg.metrics.accepted.Inc()
	c.cfg.metrics.handshake.Observe(time.Since(c.accepted).Seconds())
	nc = conn
	defer c.recoverPanic()
	run = c.cfg.Serve(c.l.serving, conn, info)
	return nc, run
}

func (c *client) serve(nc net.Conn, run func()) {
	defer c.closeAndRelease(nc)
	defer c.recoverPanic()
	run()
}

// recoverPanic, when deferred, counts and logs a panic, so that it ends only this connection.
func (c *client) recoverPanic() {
	if v := recover(); v != nil {
		c.cfg.metrics.panics.Inc()
		c.reportProblem(problems.Report{Reason: problems.Panic, IsLogged: true})
		c.cfg.log.Error("connection ended in a panic", "remote", c.raw.remote, "err", fmt.Sprint(v), "stack", string(debug.Stack()))
	}
}

// closeAndRelease closes nc, if it is not nil, and releases the connection's resources.
func (c *client) closeAndRelease(nc net.Conn) {
	if nc != nil {
		c.close(nc)
	}
	c.releaseResources()
}

// tryHandOff marks the connection as owned by Serve. It returns false if the listener has been closed.
func (c *client) tryHandOff() bool {
	c.l.mu.Lock()
	defer c.l.mu.Unlock()
	c.handedOff = c.l.accepting.Err() == nil
	return c.handedOff
}

// close closes nc with its protocol's closing handshake, and waits at most a second for the client.
func (c *client) close(nc net.Conn) {
	// An error here means that the connection is already closed.
	_ = c.raw.SetDeadline(time.Now().Add(time.Second))
	_ = nc.Close()
	if w, ok := nc.(*webSocketConn); ok {
		w.closing.Wait()
		w.pongs.writers.Wait()
	}
	_ = c.raw.Close()
}

// releaseResources closes the socket, frees the Budget slot and stops counting the connection.
func (c *client) releaseResources() {
	if c.slot != nil {
		c.slot.release()
	}
	_ = c.raw.Close() // usually closed already
	c.l.mu.Lock()
	delete(c.l.conns, c)
	c.l.mu.Unlock()
	c.cfg.metrics.open.Dec()
	c.l.deps.Admission.removeConn()
}

// refuse resets the connection. The first time, it also counts and reports the reason.
func (c *client) refuse(reason string) {
	c.raw.remoteMu.Lock()
	defer c.raw.remoteMu.Unlock()
	if c.countAndNotifyRefusal(reason) {
		r := problems.Report{Reason: "listener_" + reason}
		// The metric keeps one label for both causes of the node's limit, but their remedies differ.
		if a := c.l.deps.Admission; reason == reasonNodeMax && a.limitedByFiles != nil && a.limitedByFiles() {
			r = problems.Report{Reason: problems.OpenFiles, Detail: []any{"max_clients", a.MaxConnections()}}
			r.Line = "refused: " + (&problems.Report{Reason: r.Reason}).String()
		}
		c.reportProblem(r)
	}
	c.raw.reset()
}

// countAndNotifyRefusal counts the first refusal of the connection and passes it to Deps.Refused, which may
// ban the address. It skips that for a load balancer's own address, unless capacity ran out. The result says
// whether the refusal should be reported as a problem.
func (c *client) countAndNotifyRefusal(reason string) (report bool) {
	report = c.countRefusalOnce(reason) && (isCapacityReason(reason) || !c.cfg.isTrustedProxy(c.raw.remote.Addr()))
	if report && c.l.deps.Refused != nil {
		c.l.deps.Refused(reason, c.raw.remote)
	}
	return report
}

// reportProblem adds the client's address and the listener's name to r, and sends it to Deps.Problems.
func (c *client) reportProblem(r problems.Report) {
	r.Source = problems.Source(c.raw.remote.Addr()).String()
	r.More = append(r.More, "listener", c.cfg.Name, "remote", c.raw.remote)
	c.l.deps.Problems.Record(r)
}

// countRefusalOnce counts the refusal in the metric, and returns false if the connection was already counted.
func (c *client) countRefusalOnce(reason string) bool {
	if !c.refused.CompareAndSwap(false, true) {
		return false
	}
	c.cfg.metrics.refused.WithLabelValues(reason).Inc()
	c.cfg.log.Debug("connection refused", "remote", c.raw.remote, "reason", reason)
	return true
}

// isCapacityReason reports whether a refusal is due to the server's limits, not to the client's behaviour.
func isCapacityReason(reason string) bool {
	switch reason {
	case reasonRate, reasonMax, reasonNodeMax, reasonMemory, reasonBudget:
		return true
	}
	return false
}

// evict resets an unauthenticated connection that the Budget has evicted, or that has sent too much.
func (c *client) evict(why error) {
	if errors.Is(why, errTooMuchData) {
		c.refuse(reasonTooMuch)
		return
	}
	c.refuse(reasonBudget)
}

var errBanned = errors.New("the address is banned")

// stageError wraps an error with the refusal reason for the handshake stage that failed.
type stageError struct {
	reason string
	err    error
}

func (e *stageError) Error() string { return e.err.Error() }
func (e *stageError) Unwrap() error { return e.err }

// recordHandshakeFailure counts and reports a failed handshake. It does not reset the socket, so that the
// client still receives the TLS alert or HTTP status.
func (c *client) recordHandshakeFailure(err error) {
	reason := reasonConnection
	if s, ok := errors.AsType[*stageError](err); ok {
		reason = s.reason
	}
	if !c.refused.Load() {
		c.reportHandshakeError(reason, err)
	}
	if e, ok := errors.AsType[*net.OpError](err); ok && e.Op != "local error" || isPeerClosed(err) || errors.Is(err, io.ErrUnexpectedEOF) {
		// The client gave up or the link failed, which must not lead to a ban. A whole site does that while
		// its link stalls, or sends alerts while our certificate is invalid.
		c.countRefusalOnce(reason)
		return
	}
	c.countAndNotifyRefusal(reason)
}

// reportHandshakeError reports why a handshake failed. A connection that only opened and closed, such as a
// load balancer's health check, is logged at debug level only.
func (c *client) reportHandshakeError(reason string, err error) {
	code, why := "", err.Error()
	if c.l.deps.Explain != nil {
		code, why = c.l.deps.Explain(err)
	}
	r := problems.Report{Reason: "listener_" + reason, Line: "a client was refused during the handshake"}
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && len(e.UnverifiedCertificates) > 0 {
		leaf := e.UnverifiedCertificates[0]
		r.Certificate = problems.Certificate{Name: leaf.Subject.CommonName, Serial: leaf.SerialNumber.Text(16), NotAfter: leaf.NotAfter.Unix()}
	}
	web, isWeb := errors.AsType[*upgradeError](err)
	// The load balancers' own hosts test the way through them, and hang up once they have the certificate.
	from := c.raw.remote.Addr()
	isCheck := c.raw.destination.IsValid() && (c.cfg.isTrustedProxy(from) || from == c.raw.destination)
	switch {
	case (isPeerClosed(err) || errors.Is(err, net.ErrClosed)) && (reason != reasonTLS || !c.raw.tail.received || isCheck):
		c.cfg.log.Debug("handshake failed", "remote", c.raw.remote, "err", why)
		return
	case isPeerClosed(err):
		r.Reason, r.Detail = problems.NoConnect, []any{"err", why}
	case isWeb:
		_, _, _, remedy := problems.Explain("", web.cause)
		r.Cause, r.Detail, r.More = web.cause, []any{"err", web.text}, []any{"remedy", remedy}
	case reason == reasonTLS:
		r.Cause, r.Code, r.More = why, code, []any{"err", why}
	default:
		r.Detail = []any{"err", why}
	}
	c.reportProblem(r)
}

// acquireSlot waits for a slot in the Budget, or refuses the connection and returns false. It reads the PROXY
// header first, to distinguish the sources behind a load balancer.
func (c *client) acquireSlot() bool {
	if c.cfg.isTrustedProxy(c.raw.remote.Addr()) && !c.checkProxyHeader() {
		return false
	}
	asked := time.Now()
	s, err := c.l.deps.Budget.acquire(c.l.accepting, c.l.sourceOf(c), c.evict)
	switch {
	case errors.Is(err, errEvicted):
		c.refuse(reasonBudget)
		return false
	case err != nil:
		c.refuse(reasonShutdown)
		return false
	}
	c.reportLongWait(problems.WaitedForSlot, time.Since(asked))
	c.accepted, c.slot = time.Now(), s
	c.raw.slot.Store(s)
	return true
}

// checkProxyHeader reads the PROXY header. It returns false if a required one is invalid or names a banned address.
func (c *client) checkProxyHeader() bool {
	if !c.l.deps.Budget.beginProxyWait() {
		c.refuse(reasonBudget)
		return false
	}
	defer c.l.deps.Budget.endProxyWait()
	timer := time.AfterFunc(c.cfg.HandshakeTimeout, func() { c.refuse(reasonTimeout) })
	defer timer.Stop()
	err := c.raw.readProxy()
	if c.cfg.isWebSocket() && errors.Is(err, proxyproto.ErrNoProxyProtocol) && len(c.raw.buffered) > 0 {
		c.forwarded = true
		return true
	}
	if err != nil {
		c.recordHandshakeFailure(&stageError{reasonProxy, err})
		return false
	}
	if c.l.isBanned(c) {
		c.recordHandshakeFailure(&stageError{reasonBanned, errBanned})
		return false
	}
	return true
}

// minReportedWait is the wait for a slot, a handshake or a turn from which it is reported as a problem.
const minReportedWait = 2 * time.Second

func (c *client) reportLongWait(reason string, waited time.Duration) {
	if waited >= minReportedWait {
		c.reportProblem(problems.Report{Reason: reason, Line: "a client had to wait", Detail: []any{"waited", waited.Round(100 * time.Millisecond)}})
	}
}

// handshake performs the listener's TLS and WebSocket handshakes, if any, within HandshakeTimeout.
func (c *client) handshake() (net.Conn, Info, error) {
	timer := time.AfterFunc(time.Until(c.accepted.Add(c.cfg.HandshakeTimeout)), func() { c.refuse(reasonTimeout) })
	defer timer.Stop()
	// The wait for the pacer does not count against the client's timeout.
	awaitPacer := func() {
		if timer.Stop() {
			c.accepted = c.accepted.Add(c.l.deps.Admission.handshakePacer.wait(c.l.sourceOf(c), c.l.accepting.Done()))
			timer.Reset(time.Until(c.accepted.Add(c.cfg.HandshakeTimeout)))
			if c.l.accepting.Err() != nil {
				c.refuse(reasonShutdown) // skip a handshake that would be wasted
			}
		}
	}

	var nc net.Conn = c.raw
	info := Info{
		Listener: c.cfg.Name, Addr: c.l.addr,
		OnCredentials: c.slot.markConnectReceived, OnAuthenticated: c.onAuthenticated, AwaitTurn: c.awaitTurn,
	}
	if c.cfg.isTLS() {
		tc, err := c.handshakeTLS(awaitPacer)
		if err != nil {
			return nil, Info{}, &stageError{reasonTLS, err}
		}
		info.TLS = new(tc.ConnectionState())
		nc = tc
		if c.cfg.MaxRecordSize > 0 {
			nc = &recordConn{tc, c.cfg.MaxRecordSize}
		}
	}
	if c.cfg.isWebSocket() {
		w, err := c.upgradeWebSocket(nc)
		if staged, ok := errors.AsType[*stageError](err); ok {
			return nil, Info{}, staged
		}
		if err != nil {
			return nil, Info{}, &stageError{reasonWebSocket, err}
		}
		nc = w
	}
	c.slot.markHandshakeDone()
	info.Remote = c.raw.remote
	info.Destination, info.ForwardedFor = c.raw.destination, c.forwarded
	if peer := remoteOf(c.raw.Conn).Addr(); c.cfg.isTrustedProxy(peer) && !c.forwarded {
		info.Proxy = peer
	}
	return nc, info, nil
}

// onAuthenticated frees the connection's Budget slot, and stops counting the bytes that it reads.
func (c *client) onAuthenticated() {
	c.slot.release()
	c.raw.slot.Store(nil)
}

// awaitTurn implements Info.AwaitTurn.
func (c *client) awaitTurn(gaveUp func() bool) (endTurn func()) {
	turns, asked := &c.l.deps.Admission.turns, time.Now()
	granted := turns.acquire(c.l.sourceOf(c), func() bool { return c.raw.closed.Load() || gaveUp() })
	if time.Since(asked) >= minReportedWait {
		c.l.reportWaitForCluster()
	}
	if !granted {
		return nil
	}
	return sync.OnceFunc(turns.release)
}

// handshakeTLS performs the TLS handshake, and computes only while it holds a corePermit. It calls awaitPacer
// when the first data arrives. Only closing the socket interrupts it.
func (c *client) handshakeTLS(awaitPacer func()) (*tls.Conn, error) {
	cfg := c.cfg.TLS()
	if cfg == nil {
		return nil, errors.New("no TLS settings")
	}
	if c.cfg.isWebSocket() {
		cfg = c.cfg.tlsForWebSocket(cfg)
	}
	c.raw.core = &corePermit{a: c.l.deps.Admission, slot: c.slot, isRefused: c.refused.Load, awaitPacer: awaitPacer}
	defer func() {
		c.raw.core.release()
		c.reportLongWait(problems.WaitedForHandshake, c.raw.core.waited)
		c.raw.core = nil
	}()
	tc := tls.Server(c.raw, cfg)
	if err := tc.HandshakeContext(context.WithoutCancel(c.l.serving)); err != nil {
		err = c.raw.tail.recoverAlert(err)
		if certs := tc.ConnectionState().PeerCertificates; len(certs) > 0 { // so that Explain can name the subject
			err = &tls.CertificateVerificationError{UnverifiedCertificates: certs, Err: err}
		}
		return nil, fmt.Errorf("TLS handshake: %w", err)
	}
	c.cfg.metrics.countTLSHandshake(tc.ConnectionState())
	return tc, nil
}

// webSocketTLS caches the WebSocket copy (to) of a TLS configuration (from).
type webSocketTLS struct{ from, to *tls.Config }

// tlsForWebSocket returns a copy of cfg whose only ALPN protocol is HTTP/1.1. The copy is cached until cfg
// changes, because session tickets are not valid across copies.
func (s *connConfig) tlsForWebSocket(cfg *tls.Config) *tls.Config {
	if w := s.webTLS.Load(); w != nil && w.from == cfg {
		return w.to
	}
	to := cfg.Clone()
	to.NextProtos = []string{"http/1.1"}
	s.webTLS.Store(&webSocketTLS{from: cfg, to: to})
	return to
}
