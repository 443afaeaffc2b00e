package broker

import (
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/internal/sockets"
)

// socket is a client's network connection. Its methods need no lock.
type socket struct {
	conn      net.Conn
	closeOnce sync.Once
	requests  *sockets.Withdrawer // nil until a request is written; under client.mu
}

// close closes the connection without sending queued output. It may block, as closing TLS can. Here and
// below, an error from Close only means that the socket is already closed.
func (s *socket) close() { s.closeOnce.Do(func() { _ = s.conn.Close() }) }

// closeRaw is like close, but skips the TLS close_notify, for a client that no longer reads. A
// WebSocket is closed normally, because its client may be waiting for the close frame.
func (s *socket) closeRaw() {
	s.closeOnce.Do(func() {
		if t, ok := s.conn.(interface {
			NetConn() net.Conn
			CloseWrite() error
		}); ok {
			_ = t.NetConn().Close()
			return
		}
		_ = s.conn.Close()
	})
}

// closeWrite half-closes the socket after the last write and interrupts the reader. linger closes it fully,
// because closing a socket while the client still sends would discard the data that it has not read.
func (s *socket) closeWrite() {
	cw, ok := s.conn.(interface{ CloseWrite() error })
	if !ok || cw.CloseWrite() != nil || s.conn.SetReadDeadline(time.Unix(1, 0)) != nil {
		s.close()
	}
}

// linger discards what the client still sends, and then closes the socket. It waits until the client closes
// its side or is silent for lingerTimeout, and for closeTimeout at most. The client may have much to read and
// acknowledge before it reaches the DISCONNECT, and closing at once would discard that data.
func (s *socket) linger(limiter *rate.Limiter) {
	defer s.close()
	if !s.canInterruptRead() {
		return
	}
	buf := make([]byte, 512)
	for read, end := 0, time.Now().Add(closeTimeout); time.Now().Before(end); {
		if s.conn.SetReadDeadline(time.Now().Add(lingerTimeout)) != nil {
			return
		}
		n, err := s.conn.Read(buf)
		if err != nil {
			return
		}
		// Without a rate limit, hundreds of clients that keep sending would occupy all cores.
		if read += n; read >= maxOwnBufSize {
			now := time.Now()
			time.Sleep(min(limiter.ReserveN(now, read).DelayFrom(now), end.Sub(now)))
			read, buf = 0, slices.Grow(buf[:0], lingerReadBytes)[:lingerReadBytes]
		}
	}
}

// lingerTimeout is how long linger waits for more data from a client before it closes the socket.
const lingerTimeout = 500 * time.Millisecond

// Lingering connections discard up to lingerReadBytes per read, and lingerRate bytes a second in total.
const (
	lingerReadBytes = 16 << 10
	lingerRate      = 64 << 20
)

// canInterruptRead reports whether a deadline can interrupt the reader. A deadline would close a WebSocket.
func (s *socket) canInterruptRead() bool {
	_, ok := s.conn.(interface{ CloseWrite() error })
	return ok
}

// interruptRead wakes a reader that waits for input, so that it returns its pooled buffer. It does not block.
func (s *socket) interruptRead() {
	if s.canInterruptRead() {
		_ = s.conn.SetReadDeadline(time.Unix(1, 0))
	}
}
