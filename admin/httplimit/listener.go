// Package httplimit limits what one client of the admin HTTP servers can use: connections, concurrent
// requests, large headers, and time spent not reading a response.
package httplimit

import (
	"cmp"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/pires/go-proxyproto"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/internal/metricset"
	"github.com/mqcluster/mqcluster/internal/problems"
)

const (
	// A client must read each writeChunk of a response within defaultStallTimeout, however long the whole takes.
	defaultStallTimeout = time.Minute
	writeChunk          = 16 << 10
	// writeBuffer is how many bytes the kernel buffers for a client that does not read.
	writeBuffer = 256 << 10
	// handshakeStagger spaces out one address's new connections. It exceeds the CPU time of a TLS handshake.
	handshakeStagger = 5 * time.Millisecond
	// SmallHeader is how many bytes a connection may send until its request header is complete, including the
	// TLS handshake. It is not authenticated yet, so for more it needs one of MaxLargeHeaders slots.
	SmallHeader     = 32 << 10
	MaxLargeHeaders = 16
	// MaxHeader fits the longest client ID, of 65,535 bytes, with every byte percent-encoded.
	MaxHeader = 3*65535 + 16<<10
)

// Limits holds the limits and metrics that all admin listeners of a node share.
type Limits struct {
	Metrics      *Metrics
	LargeHeaders *Slots[netip.Addr] // by source address
	stallTimeout time.Duration
}

// New returns Limits and registers their metrics, unless r is nil. A stallTimeout of 0 means one minute.
func New(stall time.Duration, r prometheus.Registerer) (*Limits, error) {
	m, err := newMetrics(r)
	return &Limits{Metrics: m, LargeHeaders: NewSlots[netip.Addr](MaxLargeHeaders), stallTimeout: cmp.Or(stall, defaultStallTimeout)}, err
}

// Listener limits the number of open connections, and further ones wait in the backlog. An address that has
// half of them is refused more. A connection fails if its client stops reading.
type Listener struct {
	net.Listener
	limits  *Limits
	name    string        // in metrics
	slots   chan struct{} // nil if unlimited
	sources *Slots[netip.Addr]
	done    chan struct{}
	once    sync.Once
}

// Listener wraps l with a limit of maxConns connections, or none if that is 0. name is its label in metrics.
func (b *Limits) Listener(l net.Listener, name string, maxConns int) *Listener {
	out := &Listener{Listener: l, limits: b, name: name, done: make(chan struct{})}
	if maxConns > 0 {
		out.slots = make(chan struct{}, maxConns)
		out.sources = NewSlots[netip.Addr](maxConns)
	}
	return out
}

// Accept waits for a free slot and a connection. It closes connections from addresses that have their share.
func (l *Listener) Accept() (net.Conn, error) {
	if l.slots == nil {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		return &Conn{Conn: c, l: l, release: func() {}}, nil
	}
	select {
	case l.slots <- struct{}{}:
	case <-l.done:
		return nil, net.ErrClosed
	}
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			<-l.slots
			return nil, err
		}
		from := SourceAddr(c.RemoteAddr().String())
		if l.sources.TryAcquire(from) != "" {
			l.limits.Metrics.CountRefusal(Address)
			_ = c.Close() // nothing was written to it
			continue
		}
		if t, ok := c.(*net.TCPConn); ok {
			_ = t.SetWriteBuffer(writeBuffer) // on failure, the kernel's default applies
		}
		return &Conn{Conn: c, l: l, from: from, stagger: l.sources.Stagger(from, handshakeStagger), release: sync.OnceFunc(func() {
			l.sources.Release(from)
			<-l.slots
		})}, nil
	}
}

// Close closes the listener, and ends an Accept that is waiting for a slot.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.done) })
	return l.Listener.Close()
}

// Conn is a connection of a Listener. It limits large request headers, and fails if the client stops reading.
type Conn struct {
	net.Conn
	l       *Listener
	from    netip.Addr
	release func()
	// stagger is how long the first read waits.
	stagger time.Duration
	first   sync.Once

	mu            sync.Mutex
	writeDeadline time.Time // as set by the caller, for all writes
	// headerBytes counts the bytes read since the connection was idle. It is -1 once the header is complete.
	headerBytes   int
	hasHeaderSlot bool
}

// Close closes the connection and releases its slots.
func (c *Conn) Close() error {
	defer c.release()
	c.trackState(http.StateClosed)
	return c.Conn.Close()
}

// SetWriteDeadline sets a deadline for current and later writes, in addition to the stall timeout.
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writeDeadline = t
	return c.Conn.SetWriteDeadline(t)
}

// SetDeadline calls SetReadDeadline and SetWriteDeadline.
func (c *Conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// extendWriteDeadline allows the next chunk the stall timeout, but not beyond the caller's own deadline.
func (c *Conn) extendWriteDeadline() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := time.Now().Add(c.l.limits.stallTimeout)
	if !c.writeDeadline.IsZero() && c.writeDeadline.Before(t) {
		t = c.writeDeadline
	}
	return c.Conn.SetWriteDeadline(t)
}

// Write writes p in chunks, and fails if the client does not read one within the stall timeout.
func (c *Conn) Write(p []byte) (n int, err error) {
	for {
		if err := c.extendWriteDeadline(); err != nil {
			return n, err
		}
		m, err := c.Conn.Write(p[n:min(len(p), n+writeChunk)])
		n += m
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			c.l.limits.Metrics.countStall(c.l.name)
			if t, ok := c.Conn.(*net.TCPConn); ok {
				_ = t.SetLinger(0) // discard the unsent data on close
			}
			return n, err
		case err != nil || n == len(p):
			return n, err
		}
	}
}

// CloseWrite shuts down the writing side, if the underlying connection supports that.
func (c *Conn) CloseWrite() error {
	if w, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return w.CloseWrite()
	}
	return nil
}

var errTooManyLargeHeaders = errors.New("too many requests with large headers are in progress")

// Read reads from the connection. It fails if a request header exceeds SmallHeader and no slot is free for it.
func (c *Conn) Read(p []byte) (int, error) {
	c.first.Do(func() { time.Sleep(c.stagger) }) // one address's handshakes do not all begin at once
	n, err := c.Conn.Read(p)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.l.slots == nil || c.headerBytes < 0 || c.hasHeaderSlot {
		return n, err
	}
	if c.headerBytes += n; c.headerBytes <= SmallHeader {
		return n, err
	}
	if c.l.limits.LargeHeaders.TryAcquire(c.from) != "" {
		c.l.limits.Metrics.CountRefusal(Header)
		return 0, errTooManyLargeHeaders
	}
	c.hasHeaderSlot = true
	return n, err
}

// trackState stops counting header bytes while a request is active, and releases the header slot after it.
func (c *Conn) trackState(state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch state {
	case http.StateActive: // the header is complete
		c.headerBytes = -1
		return
	case http.StateClosed:
		c.headerBytes = -1
	default:
		c.headerBytes = 0
	}
	if c.hasHeaderSlot {
		c.hasHeaderSlot = false
		c.l.limits.LargeHeaders.Release(c.from)
	}
}

// ConnState must be set as http.Server.ConnState, so that a Conn knows where each request header ends.
func ConnState(c net.Conn, state http.ConnState) {
	if b, ok := unwrapConn(c).(*Conn); ok && (state == http.StateActive || state == http.StateIdle) {
		b.trackState(state)
	}
}

// unwrapConn returns the connection below TLS and the PROXY protocol.
func unwrapConn(c net.Conn) net.Conn {
	switch outer := c.(type) {
	case *tls.Conn:
		return unwrapConn(outer.NetConn())
	case *proxyproto.Conn:
		return unwrapConn(outer.Raw())
	}
	return c
}

// SourceAddr returns the key by which the peer at remote (host:port) is limited: its IPv4 address or IPv6 /64.
// It returns the zero address if remote cannot be parsed.
func SourceAddr(remote string) netip.Addr {
	at, _ := netip.ParseAddrPort(remote)
	return problems.Source(at.Addr())
}

// These are the values of the label "reason" of Metrics.Refused.
const (
	Address   = "address"   // one address has its share of the connections
	Header    = "header"    // too many requests have large headers
	Principal = "principal" // one principal has its share of the requests
	Requests  = "requests"  // all request slots are taken
	Scrape    = "scrape"    // a metrics request waited too long
)

// Metrics counts refusals, and connections closed because the client stopped reading.
type Metrics struct {
	Refused, Stalled *prometheus.CounterVec
}

// newMetrics creates the counters, and registers them unless r is nil.
func newMetrics(r prometheus.Registerer) (*Metrics, error) {
	set := metricset.New(r, "mqcluster_admin_")
	m := &Metrics{
		Refused: set.CounterVec("refused_total",
			"Connections and requests that the API and the health port rejected for lack of capacity, by reason: address (one "+
				"address holds half of all connections), header (too many large headers), principal (one caller holds half of all "+
				"requests), requests (all request slots are in use), scrape (too many metrics scrapes).", "reason"),
		Stalled: set.CounterVec("cut_total",
			"Connections closed because the client did not read the response, by server: api, health or socket.", "server"),
	}
	for _, reason := range []string{Address, Header, Principal, Requests, Scrape} {
		m.Refused.WithLabelValues(reason)
	}
	return m, set.Err()
}

// CountRefusal counts a connection or request that was refused for lack of capacity.
func (m *Metrics) CountRefusal(reason string) {
	m.Refused.WithLabelValues(reason).Inc()
}

func (m *Metrics) countStall(server string) {
	m.Stalled.WithLabelValues(server).Inc()
}
