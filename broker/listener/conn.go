package listener

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/internal/problems"
)

// tcpConn is a client's socket. It charges reads to the Budget until the client has authenticated.
type tcpConn struct {
	net.Conn
	slot   atomic.Pointer[slot] // nil once the client has authenticated
	closed atomic.Bool          // this process has begun to close the connection
	remote netip.AddrPort
	// remoteMu guards remote against a refusal on another goroutine while the handshake may still change it.
	remoteMu sync.Mutex
	// destination is the address that the client dialled, if a PROXY header gave it.
	destination netip.Addr
	// buffered is data that was read in search of the PROXY header. Only the reader uses it.
	buffered []byte
	core     *corePermit   // set during the TLS handshake; only the reader uses it
	tail     handshakeTail // the last bytes received in that handshake; likewise
	// closePacer paces the clean-up of connections that their clients close.
	closePacer *pacer
	// cancelPacing is closed to end awaitClosePacer. It is nil until that waits.
	cancelPacing atomic.Pointer[chan struct{}]
}

// pacingCancelled is a closed channel that marks a connection whose close must not wait for the pacer.
var pacingCancelled = func() *chan struct{} {
	c := make(chan struct{})
	close(c)
	return &c
}()

// awaitClosePacer delays the reader, after the client has closed the connection, until the pacer admits its
// clean-up or skipClosePacing is called. This keeps a mass disconnect from delaying other clients.
func (c *tcpConn) awaitClosePacer() {
	ch := make(chan struct{})
	if c.cancelPacing.CompareAndSwap(nil, &ch) {
		c.closePacer.wait(problems.Source(c.remote.Addr()), ch)
	}
}

// skipClosePacing makes a current or future awaitClosePacer return at once.
func (c *tcpConn) skipClosePacing() {
	if ch := c.cancelPacing.Swap(pacingCancelled); ch != nil && ch != pacingCancelled {
		close(*ch)
	}
}

// Close closes the socket, and ends any wait for the close pacer.
func (c *tcpConn) Close() error {
	c.closed.Store(true)
	c.skipClosePacing()
	return c.Conn.Close()
}

// SetReadDeadline sets the deadline of Read. A deadline in the past also ends a wait for the close pacer.
func (c *tcpConn) SetReadDeadline(t time.Time) error {
	if !t.IsZero() && time.Until(t) <= 0 {
		c.skipClosePacing()
	}
	return c.Conn.SetReadDeadline(t)
}

// Read reads from the socket and charges the Budget. During a TLS handshake it gives up its core while it
// waits. If the client has closed the connection, it waits for the close pacer before it returns the error.
func (c *tcpConn) Read(p []byte) (int, error) {
	if c.core != nil {
		c.core.release()
	}
	n, err := c.readBufferedFirst(p)
	if c.core != nil && n > 0 {
		c.tail.add(p[:n])
	}
	if c.core != nil && err == nil {
		err = c.core.acquire()
	}
	if s := c.slot.Load(); s != nil && n > 0 {
		if err := s.chargeBytes(n); err != nil {
			return 0, err
		}
	} else if isPeerClosed(err) {
		c.awaitClosePacer()
	}
	return n, err
}

func (c *tcpConn) readBufferedFirst(p []byte) (int, error) {
	if len(c.buffered) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.buffered)
	if c.buffered = c.buffered[n:]; len(c.buffered) == 0 {
		c.buffered = nil
	}
	return n, nil
}

// handshakeTail keeps the last 7 bytes received in a TLS handshake, the size of an unencrypted alert.
type handshakeTail struct {
	bytes    [7]byte
	received bool // the client has sent something
}

func (t *handshakeTail) add(p []byte) {
	t.received = true
	if len(p) >= len(t.bytes) {
		copy(t.bytes[:], p[len(p)-len(t.bytes):])
		return
	}
	copy(t.bytes[:], t.bytes[len(p):])
	copy(t.bytes[len(t.bytes)-len(p):], p)
}

// recoverAlert returns the client's TLS alert if that is the real cause of the handshake error err, and
// otherwise err. OpenSSL sends its alert unencrypted where TLS 1.3 requires encryption, as most devices do
// that distrust our certificate. crypto/tls then reports only a bad record MAC.
func (t *handshakeTail) recoverAlert(err error) error {
	const record, version, fatal = 21, 3, 2 // RFC 8446, sections 5.1 and 6
	b := &t.bytes
	if e, ok := errors.AsType[*net.OpError](err); !ok || e.Op != "local error" || b[0] != record || b[1] != version || b[3] != 0 || b[4] != 2 || b[5] != fatal {
		return err
	}
	return &net.OpError{Op: "remote error", Err: tls.AlertError(b[6])}
}

// isPeerClosed reports whether err means that the client has closed the connection.
func isPeerClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET)
}

// SyscallConn implements syscall.Conn, so that the broker can inspect the kernel's state of the socket.
func (c *tcpConn) SyscallConn() (syscall.RawConn, error) { return rawSocket(c.Conn) }

// CloseWrite shuts down the sending direction.
func (c *tcpConn) CloseWrite() error {
	if socket, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return socket.CloseWrite()
	}
	return errors.ErrUnsupported
}

// rawSocket returns the kernel's socket of a connection or a listener. Those of a sockets.Stack have none.
func rawSocket(s any) (syscall.RawConn, error) {
	if socket, ok := s.(syscall.Conn); ok {
		return socket.SyscallConn()
	}
	return nil, errors.ErrUnsupported
}

// RemoteAddr returns the client's address, which a proxy may have given.
func (c *tcpConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func (c *tcpConn) setRemote(remote netip.AddrPort) {
	c.remoteMu.Lock()
	defer c.remoteMu.Unlock()
	c.remote = remote
}

// reset closes the socket at once with a TCP reset, and discards unsent data.
func (c *tcpConn) reset() {
	// An error from either call means that the socket is already closed.
	if socket, ok := c.Conn.(*net.TCPConn); ok {
		_ = socket.SetLinger(0)
	}
	_ = c.Close()
}

// recordConn is a TLS connection that limits the plaintext per record by splitting writes, since each Write
// starts a new record. crypto/tls ignores the client's own max_fragment_length (RFC 6066, section 4).
type recordConn struct {
	*tls.Conn
	limit int
}

// Write writes p in TLS records of at most limit bytes each.
func (c *recordConn) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		var n int
		n, err = c.Conn.Write(p[written:min(len(p), written+c.limit)])
		written += n
	}
	return written, err
}

// remoteOf returns the address of the socket's other end.
func remoteOf(c net.Conn) netip.AddrPort {
	a, ok := c.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return netip.AddrPort{}
	}
	p := a.AddrPort()
	return netip.AddrPortFrom(p.Addr().Unmap(), p.Port())
}
