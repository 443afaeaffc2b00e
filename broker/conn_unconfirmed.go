package broker

import (
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// slowLogin is how long a login must take before its client may have given up. It is below the timeouts of common clients.
const slowLogin = time.Second

// loginStart is when a CONNECT was read, and which Raft index the node had applied then. The claim of any later attempt
// of the same device has a higher index.
type loginStart struct {
	at      time.Time
	applied uint64
}

// doubtfulLogin describes a login with a will whose client may have left before CONNACK. The socket does not always show
// that: a proxy or a WebSocket can report the close later, and the client may have sent more packets without waiting.
type doubtfulLogin struct {
	applied      uint64 // as in loginStart
	slow         bool
	closed       bool // the client had closed its socket before CONNACK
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
	return &doubtfulLogin{
		applied: start.applied, slow: slow, closed: socket.peerClosed,
		connackAt: time.Now(), connectBytes: c.totals.bytesIn.Load() - int64(c.in.w-c.in.r),
	}
}

// markIfUnconfirmed tells the state machine if the connection that rel ends may be an abandoned login, whose will must
// not follow the device's next connection. The caller holds mu.
func markIfUnconfirmed(c *client, rel *logpb.Release) {
	d := c.doubt
	silent := d != nil && c.totals.bytesIn.Load() == d.connectBytes
	switch {
	case !rel.Will:
	case !c.out.open, d != nil && d.closed && (d.slow || silent):
		// The client has had no CONNACK. Its CONNECT may itself have been late, so any other connection counts.
		rel.UnconfirmedSince = new(uint64(0))
	case d != nil && d.slow && (silent || time.Since(d.connackAt) < staleClaimTimeout):
		rel.UnconfirmedSince = new(d.applied)
	}
}
