package broker

import (
	"net"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// socketProgress distinguishes a slow client from one that has stopped. A completed write says little,
// because the kernel buffers megabytes and wakes a writer only when a third of them has been sent. So the
// sweeper polls the socket for how much the peer has acknowledged. It needs no lock.
type socketProgress struct {
	stallTimeout int64         // Config.StallTimeout, in ns
	neverStalls  bool          // the client is a connector
	lastRead     atomic.Int64  // tick of the last read
	writeSince   atomic.Int64  // tick at which the running write began; 0 if there is none
	written      atomic.Int64  // bytes since the socket was last seen to have sent everything
	polledAt     atomic.Int64  // tick of the last poll
	acked        atomic.Uint64 // 1 + bytes acknowledged at that poll if more was waiting, or else 0
	movedAt      atomic.Int64  // tick at which waiting data was last seen to move
	partial      atomic.Bool   // the reader waits for the rest of a packet
}

// tcpState is the part of the kernel's TCP_INFO that shows whether a connection makes progress.
type tcpState struct {
	acked      uint64        // bytes that the peer has acknowledged
	unsent     bool          // data waits for the peer or the network to take it
	idle       time.Duration // time since data was last received
	peerClosed bool          // the peer has closed or reset the connection
	unread     bool          // it has done so after sending data that is still unread
}

// InspectSocket reports for how long a TCP connection has received no data, and whether its peer has closed it.
// Where the system does not tell, the results are 0 and false.
func InspectSocket(conn net.Conn) (idle time.Duration, closed bool) {
	s, _ := tcpStateOf(conn)
	return s.idle, s.peerClosed
}

const (
	// minPollBytes is how many bytes must be written before the socket is polled for progress.
	minPollBytes = 4 << 10
	// pollsPerTimeout is how often it is polled within the shorter of StallTimeout and the keep alive.
	pollsPerTimeout = 16
	// defaultTCPTimeout is about how long Linux retransmits by default before it gives up.
	defaultTCPTimeout = 15 * time.Minute
)

// extendTCPTimeout raises TCP_USER_TIMEOUT to a long keep alive, so that the kernel does not drop a sleeping
// device first.
func (s *socket) extendTCPTimeout(keepAlive int64) {
	if d := time.Duration(keepAlive); d > defaultTCPTimeout {
		setUserTimeout(s.conn, d)
	}
}

// keepAliveInForce returns keepAlive, or 0 before CONNACK. Writing CONNACK requests the sweep that schedules it.
func (c *client) keepAliveInForce() int64 {
	if c.accepted.Load() {
		return c.keepAlive
	}
	return 0
}

// nextAliveCheck returns the tick before which checkAlive has nothing to do, unless a write or a large packet begins.
func (f *socketProgress) nextAliveCheck(keepAlive int64, hasLargePacket bool) int64 {
	if f.writeSince.Load() != 0 || hasLargePacket {
		return 0
	}
	if keepAlive == 0 {
		return f.nextPoll(0)
	}
	return min(f.nextPoll(keepAlive), max(f.lastRead.Load(), f.movedAt.Load())+keepAlive)
}

// nextPoll returns the tick at which the socket must be polled for write progress, or noSweep.
func (f *socketProgress) nextPoll(keepAlive int64) int64 {
	if f.writeSince.Load() == 0 && f.written.Load() < minPollBytes && f.acked.Load() == 0 {
		return noSweep
	}
	timeout := f.stallTimeout
	if keepAlive != 0 {
		timeout = min(timeout, keepAlive)
	}
	return f.polledAt.Load() + timeout/pollsPerTimeout
}

// checkAlive disconnects a client whose keep alive has expired or that has accepted no data for StallTimeout,
// if it has no keep alive or holds up others. now is a tick.
func (c *client) checkAlive(now int64) {
	keepAlive := c.keepAliveInForce()
	c.flow.pollWriteProgress(c.sock.conn, now, keepAlive)
	if c.largeBufSize.Load() > 0 {
		c.flow.refreshLastRead(c.sock.conn, now) // a large packet that makes no progress may lose its memory to others
	}
	stalled := c.flow.isStalled(now)
	switch {
	case keepAlive == 0 && stalled:
		c.b.m.stalled.Inc()
		c.evict(problems.Stalled, "the client has stopped accepting data and has no keep alive", "timeout", c.cfg.StallTimeout)
	case stalled && holdsUpOthers(c):
		c.b.m.stalled.Inc()
		c.evict(problems.Stalled, "the client has stopped accepting data while others wait for the memory of its message", "timeout", c.cfg.StallTimeout)
	case keepAlive == 0, !c.flow.isInactiveFor(c.sock.conn, now, keepAlive):
	case stalled || !c.readerBlocked.Load(): // a reader that is blocked on a stalled writer is waiting for the client
		c.b.m.timedOut.Inc()
		s := closeInfo{reason: codec.ReasonKeepAliveTimeout, will: true, cause: fsm.ReasonKeepAlive}
		if c.flow.writeSince.Load() != 0 || c.flow.acked.Load() != 0 {
			s.detail = "the client has stopped accepting data and its keep alive has expired"
			c.reportSlowClient(problems.Stalled, s.detail)
		}
		c.disconnect(s) // [MQTT-3.1.2-24]
	}
}

// pollWriteProgress polls the socket, and records whether the client has accepted data that was waiting for
// it. Data that never waited proves nothing, because a proxy or the kernel of a hung device also acknowledges
// it.
func (f *socketProgress) pollWriteProgress(conn net.Conn, now, keepAlive int64) {
	written := f.written.Load()
	if now < f.nextPoll(keepAlive) {
		return
	}
	f.polledAt.Store(now)
	s, known := tcpStateOf(conn)
	if before := f.acked.Load(); known && before != 0 && s.acked >= before {
		f.movedAt.Store(now)
	}
	if s.unsent {
		f.acked.Store(s.acked + 1)
		return
	}
	f.acked.Store(0)
	f.written.Add(-written)
}

// excusePause postpones the keep alive and the stall timeout by a pause of this process that has ended at now.
func (f *socketProgress) excusePause(pause, now int64) {
	f.movedAt.Store(min(max(f.lastRead.Load(), f.movedAt.Load())+pause, now))
}

// isStalled reports whether the socket is full and the client has accepted nothing for StallTimeout. A
// connector never counts as stalled.
func (f *socketProgress) isStalled(now int64) bool {
	since := f.writeSince.Load()
	return since != 0 && !f.neverStalls && now-max(since, f.movedAt.Load()) > f.stallTimeout
}

// isWriteBlocked reports whether the running socket write has lasted longer than sweepInterval.
func (f *socketProgress) isWriteBlocked(now int64) bool {
	since := f.writeSince.Load()
	return since != 0 && now-since > int64(sweepInterval)
}

// isInactiveFor reports whether the client has neither sent data nor accepted waiting data for d nanoseconds.
// Partial progress counts, because a device that is transferring a large message cannot send a PINGREQ.
func (f *socketProgress) isInactiveFor(conn net.Conn, now, d int64) bool {
	if now-max(f.lastRead.Load(), f.movedAt.Load()) <= d {
		return false
	}
	f.refreshLastRead(conn, now)
	return now-f.lastRead.Load() > d
}

// refreshLastRead updates lastRead from the kernel while a packet is incomplete. TLS and WebSocket return no
// data until a record or their buffer is complete.
func (f *socketProgress) refreshLastRead(conn net.Conn, now int64) {
	last := f.lastRead.Load()
	if !f.partial.Load() || now-last <= int64(sweepInterval) {
		return
	}
	if s, known := tcpStateOf(conn); known {
		f.lastRead.CompareAndSwap(last, max(last, now-int64(s.idle)))
	}
}

// evict disconnects a slow consumer, and reports that to the operator with a reason from package problems.
func (c *client) evict(reason, why string, detail ...any) {
	c.reportSlowClient(reason, why, detail...)
	writing := c.flow.writeSince.Load() != 0
	cause := fsm.ReasonLimit
	if reason == problems.Stalled || reason == problems.WindowStuck || c.flow.isStalled(c.b.tick.Load()) {
		cause = fsm.ReasonStalled
	}
	c.disconnect(closeInfo{reason: codec.ReasonQuotaExceeded, tooSlow: true, will: true, cause: cause, text: why})
	if writing {
		c.closeSocketAsync() // DISCONNECT would not get through, and the writer holds memory
	}
}

// reportSlowClient logs why a slow consumer is disconnected, on a new goroutine, because logging may block.
func (who *identity) reportSlowClient(reason, why string, detail ...any) {
	r := problems.Report{
		Reason: reason, User: who.user, Detail: append([]any{"err", why}, detail...),
		Line: "disconnecting a client that is not reading its messages",
	}
	who.b.wg.Go(func() { who.reportProblem(r) })
}

// quietTime returns for how long nothing has been read from the client.
func (f *socketProgress) quietTime(now int64) time.Duration {
	return time.Duration(max(0, now-f.lastRead.Load()))
}
