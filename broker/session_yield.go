package broker

import (
	"context"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// yieldSession ends the connection for a session takeover, but only after the reader has handled everything
// that the client has sent so far. It may block until ctx ends.
func (c *client) yieldSession(ctx context.Context) {
	if !c.takeoverPending.CompareAndSwap(false, true) {
		return
	}
	if c.sock.canInterruptRead() {
		_ = c.sock.conn.SetReadDeadline(time.Unix(1, 0)) // An error means that the socket is already closed.
		return
	}
	// A WebSocket does not survive a read deadline, so poll until its reader is idle and no data arrives.
	web, ok := c.sock.conn.(webSocket)
	if ok {
		web.Hasten()
	}
	for quiet := 0; quiet < 2 && ctx.Err() == nil; quiet++ {
		time.Sleep(time.Millisecond)
		if c.shouldStopReading() {
			return // The client has already disconnected.
		}
		if more, _ := hasUnreadData(c.sock.conn); more || ok && !web.Waits() {
			quiet = 0
		}
	}
	c.disconnectTakenOver()
}

// webSocket is implemented by the listener's WebSocket connections, for use during a session takeover.
type webSocket interface {
	// Hasten makes the reader notice without delay that the client has closed the connection.
	Hasten()
	// Waits reports whether the reader has returned all its buffered data and is blocked waiting for more.
	Waits() bool
}

// disconnectTakenOver submits the disconnect record and sends DISCONNECT with the reason Session taken over.
func (c *client) disconnectTakenOver() {
	c.b.n.takenOver.Add(1)
	c.releaseAndDisconnect(closeInfo{reason: codec.ReasonSessionTakenOver, will: true, cause: fsm.ReasonTakenOver})
}

// finalReadTimeout is how long the reader of a connection that is being taken over waits for the rest of the
// data that has begun to arrive, or for any data if the operating system cannot report whether some has.
const finalReadTimeout = 2 * time.Millisecond

// setFinalReadDeadline makes the next read of a connection that is being taken over return what has already
// arrived, without waiting for more. TLS may have buffered data even when the socket has none.
func (c *client) setFinalReadDeadline() {
	more, known := hasUnreadData(c.sock.conn)
	by := time.Unix(1, 0)
	if more || !known {
		by = time.Now().Add(finalReadTimeout)
	}
	c.in.drained = !more
	_ = c.sock.conn.SetReadDeadline(by) // An error means that the socket is closed, which Read reports.
}
