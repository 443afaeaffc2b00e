package broker

import (
	"net"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

const (
	// slowLogin is how long a login must take before its client may have given up. It is below the timeouts of common clients.
	slowLogin = time.Second
	// crossingTime is for how long after CONNACK a close can arrive that the client sent before it.
	crossingTime = time.Second
)

// loginStart is when a CONNECT was read, and which Raft index the node had applied then. The claim of any later attempt
// of the same device has a higher index.
type loginStart struct {
	at      time.Time
	applied uint64
}

// doubtfulLogin describes a login with a will whose client may have left before CONNACK. The socket does not always show
// that: the close may be on its way, or behind other input.
type doubtfulLogin struct {
	applied      uint64 // as in loginStart
	slow         bool
	socket       tcpState // just before CONNACK
	sentEarly    bool     // the client may have sent more than CONNECT without waiting
	connackAt    time.Time
	connectBytes int64 // the bytes that the handshake has consumed
}

// doubtLogin is called just before CONNACK is queued. It returns nil if the client is surely still waiting.
func doubtLogin(c *client, start loginStart) *doubtfulLogin {
	socket, _ := tcpStateOf(c.sock.conn)
	slow := time.Since(start.at) > slowLogin
	if !slow && !socket.peerClosed {
		return nil
	}
	unread, known := hasUnreadData(c.sock.conn)
	return &doubtfulLogin{
		applied: start.applied, slow: slow, socket: socket, sentEarly: unread || !known || c.in.w > c.in.r,
		connackAt: time.Now(), connectBytes: c.totals.bytesIn.Load() - int64(c.in.w-c.in.r),
	}
}

// mayHaveMissedConnack reports whether a connection that is ending shows no sign that its CONNACK has arrived. It is a sign
// that the client has answered, or that its side has acknowledged the bytes and stayed open.
func (d *doubtfulLogin) mayHaveMissedConnack(conn net.Conn, silent bool) bool {
	if now, known := tcpStateOf(conn); known && now.acked == d.socket.acked {
		return true
	}
	return (silent || d.sentEarly) && time.Since(d.connackAt) < crossingTime
}

// markIfUnconfirmed tells the state machine if the connection that rel ends may be an abandoned login, whose will must
// not follow the device's next connection. The caller holds mu.
func markIfUnconfirmed(c *client, rel *logpb.Release) {
	d := c.doubt
	silent := d != nil && c.totals.bytesIn.Load() == d.connectBytes
	switch {
	case !rel.Will:
	case !c.out.open, d != nil && d.socket.peerClosed && (d.slow || silent):
		// The client has had no CONNACK. Its CONNECT may itself have been late, so any other connection counts.
		rel.UnconfirmedSince = new(uint64(0))
	case d != nil && d.slow && d.mayHaveMissedConnack(c.sock.conn, silent):
		rel.UnconfirmedSince = new(d.applied)
	}
}
