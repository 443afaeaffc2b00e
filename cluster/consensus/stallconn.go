package consensus

import (
	"errors"
	"io"
	"math"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/sockets"
)

// A fixed deadline is too short for a large transfer over a thin link, which would then be repeated for ever. One in
// proportion to the size is too long for a transfer that hangs: raft allows 17 hours for a snapshot of 3 GB, and
// gives its receiver none. So transfers time out when no bytes move.
const (
	transferStallTimeout = 2 * rpcTimeout
	// restoreTimeout is how long the sender of a snapshot waits for the response after the last byte.
	restoreTimeout = 10 * time.Minute
	// stallPollInterval is how often a wait for a response checks whether the request is still moving.
	stallPollInterval = time.Second
	// writeChunkBytes is how much must be written within one timeout.
	writeChunkBytes = 32 << 10
	// minTransferBytes is the size from which a request can be slow because of its size.
	minTransferBytes = 4 << 10
)

// stallConn is a connection on which a deadline limits the time in which no bytes move. A wait for a response does
// not count the time in which the request leaves the kernel's send buffer. One goroutine may read while one writes.
type stallConn struct {
	net.Conn
	readTimeout, writeTimeout atomic.Int64 // 0 for none
	written                   atomic.Int64
	answered                  int64 // written, at the last successful Read
}

// timeoutUntil returns the time left until a deadline, or 0 for none.
func timeoutUntil(t time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return max(time.Until(t), 1)
}

// SetDeadline implements net.Conn. A deadline beyond rpcTimeout shows that raft is about to send a snapshot.
func (c *stallConn) SetDeadline(t time.Time) error {
	if timeoutUntil(t) > rpcTimeout {
		c.readTimeout.Store(int64(restoreTimeout))
		c.writeTimeout.Store(int64(transferStallTimeout))
		return nil
	}
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn, for the reads that begin later.
func (c *stallConn) SetReadDeadline(t time.Time) error {
	if c.readTimeout.Store(int64(timeoutUntil(t))); t.IsZero() {
		return c.Conn.SetReadDeadline(t)
	}
	return nil
}

// SetWriteDeadline implements net.Conn, for the writes that begin later.
func (c *stallConn) SetWriteDeadline(t time.Time) error {
	if c.writeTimeout.Store(int64(timeoutUntil(t))); t.IsZero() {
		return c.Conn.SetWriteDeadline(t)
	}
	return nil
}

// Write implements net.Conn.
func (c *stallConn) Write(p []byte) (total int, err error) {
	for timeout := time.Duration(c.writeTimeout.Load()); total < len(p) && err == nil; {
		if timeout != 0 {
			_ = c.Conn.SetWriteDeadline(time.Now().Add(timeout)) // If this fails, so does the write.
		}
		var n int
		n, err = c.Conn.Write(p[total:min(total+writeChunkBytes, len(p))])
		total += n
		c.written.Add(int64(n))
	}
	return total, err
}

// Read implements net.Conn.
func (c *stallConn) Read(p []byte) (int, error) {
	timeout := time.Duration(c.readTimeout.Load())
	if timeout == 0 {
		return c.Conn.Read(p)
	}
	queued := 0
	if c.written.Load()-c.answered >= minTransferBytes {
		queued = math.MaxInt
	}
	for movedAt := time.Now(); ; {
		limit, wait := timeout, timeout
		if queued > 0 {
			limit, wait = min(timeout, transferStallTimeout), stallPollInterval
		}
		_ = c.Conn.SetReadDeadline(time.Now().Add(wait)) // If this fails, so does the read.
		n, err := c.Conn.Read(p)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			c.answered = c.written.Load()
			return n, err
		}
		if left := sockets.Unacknowledged(c.Conn); queued > 0 && left < queued {
			queued, movedAt = left, time.Now()
		} else if time.Since(movedAt) >= limit {
			return 0, err
		}
	}
}

// delivered returns how many of the written bytes have reached the peer's machine.
func (c *stallConn) delivered() int64 {
	return c.written.Load() - int64(sockets.Unacknowledged(c.Conn))
}

// withStallTimeout wraps r to call onStall, which must abort the read, after transferStallTimeout.
func withStallTimeout(r io.Reader, onStall func()) io.Reader {
	return readerFunc(func(p []byte) (int, error) {
		defer time.AfterFunc(transferStallTimeout, onStall).Stop()
		return r.Read(p)
	})
}
