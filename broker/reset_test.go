package broker

import (
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// resetConn is a socket whose writer learns first that the client is gone.
type resetConn struct {
	net.Conn
	reset  atomic.Bool
	failed chan struct{}
}

func (c *resetConn) Write(p []byte) (int, error) {
	if !c.reset.Load() {
		return c.Conn.Write(p)
	}
	close(c.failed)
	return 0, syscall.ECONNRESET
}

func (c *resetConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p[:min(len(p), 1)])
	if c.reset.Load() {
		<-c.failed
		time.Sleep(10 * time.Millisecond) // a reader that waits for a core
	}
	return n, err
}

// TestWillAfterFailedWrite: what the client sent last decides about its will, also when it is
// a write that finds the connection dead.
func TestWillAfterFailedWrite(t *testing.T) { onVirtualTime(t, testWillAfterFailedWrite) }
func testWillAfterFailedWrite(t *testing.T) {
	for _, leaves := range []bool{false, true} {
		c := newCluster(t, 1, Config{})
		n := c.nodes[0]
		watch := connect(t, n, 5, "watch").subscribe(sub("w", 1))
		conn := &resetConn{failed: make(chan struct{})}
		n.wrap.Store(new(func(c net.Conn) net.Conn { conn.Conn = c; return conn }))
		d := connect(t, n, 4, "d", withWill("w", "gone", 1, false)).subscribe(sub("command", 0))
		conn.reset.Store(true)
		if leaves {
			d.write([]byte{0xe0, 0})
		}
		d.conn.Close()
		watch.publish("command", "x", 0, false)
		until(t, func() bool { return n.store.Holder("d").Node == "" }, "the connection does not end")
		if c.settle(); !leaves {
			watch.wantMessages("w", "gone")
		}
		watch.quiet()
	}
}

// muteConn is a socket whose writes fail while its reads go on.
type muteConn struct {
	net.Conn
	mute atomic.Bool
}

func (c *muteConn) Write(p []byte) (int, error) {
	if c.mute.Load() {
		return 0, syscall.EPIPE
	}
	return c.Conn.Write(p)
}

// TestFailedWriteAlone: a connection ends although its reader finds nothing wrong. Its will is
// that of any lost connection, so a node that drains keeps it back.
func TestFailedWriteAlone(t *testing.T) {
	for name, drains := range map[string]bool{"serves": false, "drains": true} {
		runOnVirtualTime(t, name, func(t *testing.T) {
			c := newCluster(t, 2, Config{})
			n := c.nodes[0]
			watch := connect(t, c.nodes[1], 5, "watch").subscribe(sub("w", 1))
			conn := &muteConn{}
			n.wrap.Store(new(func(c net.Conn) net.Conn { conn.Conn = c; return conn }))
			d := connect(t, n, 4, "d", persistent, withWill("w", "gone", 1, false))
			if drains {
				n.broker.AnnounceDrain(false)
			}
			conn.mute.Store(true)
			d.write([]byte{0xc0, 0})
			until(t, func() bool { return n.store.Holder("d").Node == "" }, "the connection does not end")
			if c.settle(); !drains {
				watch.wantMessages("w", "gone")
			}
			watch.quiet()
		})
	}
}
