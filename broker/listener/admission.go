package listener

import (
	"net"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// Admission protects existing connections from new ones, across all listeners of a node. It limits the number
// of connections, and paces TLS handshakes and the claims of sessions. It refuses a connection right after
// accept, before it has cost a handshake, so the client gets no MQTT response.
type Admission struct {
	maxOpen        atomic.Int64 // 0: no limit
	memoryLow      func() bool
	struggling     func() bool
	inspect        func(net.Conn) (time.Duration, bool)
	slowAccepts    *rate.Limiter
	limitedByFiles func() bool
	open           atomic.Int64
	waiting        atomic.Int64
	cores          coreSemaphore
	turns          turnSemaphore
	handshakePacer *pacer
	closePacer     *pacer
}

// AdmissionConfig holds the limits of an Admission. The zero value limits only concurrent handshakes.
type AdmissionConfig struct {
	// MaxConnections is how many connections may be open at once. 0 means no limit.
	MaxConnections int
	// LimitedByFiles reports whether the open file limit, not the configuration, sets that number. It may be nil.
	LimitedByFiles func() bool
	// Handshakes is how many TLS handshakes may compute at once, not counting those that wait for their
	// client. 0 means half of the cores, and at least one.
	Handshakes int
	// MemoryLow reports whether memory is so low that new connections are refused. It is called for every
	// connection, and may be nil.
	MemoryLow func() bool
	// Messages returns a running count of MQTT messages. While it grows, handshakes are paced so that they do
	// not delay that traffic. nil turns pacing off.
	Messages func() int64
	// MemberDown reports whether a cluster member is down, so that its clients are admitted faster. It may be
	// nil.
	MemberDown func() bool
	// Struggling reports whether the node has no lease, or some node of the cluster has fallen behind the Raft log.
	// It is called for every connection, and may be nil.
	Struggling func() bool
	// Inspect reports, without reading, for how long a socket has received nothing and whether its client has closed
	// it. It may be nil.
	Inspect func(net.Conn) (idle time.Duration, closed bool)
}

// NewAdmission returns an Admission without connections.
func NewAdmission(c AdmissionConfig) *Admission {
	n := c.Handshakes
	if n <= 0 {
		n = max(1, runtime.GOMAXPROCS(0)/2)
	}
	slowRate := slowAcceptRate * runtime.GOMAXPROCS(0)
	a := &Admission{
		memoryLow: c.MemoryLow, limitedByFiles: c.LimitedByFiles, cores: coreSemaphore{free: n},
		struggling: c.Struggling, inspect: c.Inspect, slowAccepts: rate.NewLimiter(rate.Limit(slowRate), 2*slowRate),
		handshakePacer: newPacer(c.Messages, 1), closePacer: newPacer(c.Messages, closesPerHandshake),
	}
	a.handshakePacer.urgent, a.handshakePacer.backlogged = c.MemberDown, a.turns.isBacklogged
	a.SetMaxConnections(c.MaxConnections)
	return a
}

// SetMaxConnections changes the node's connection limit; 0 means none. Connections above it stay open.
func (a *Admission) SetMaxConnections(n int) { a.maxOpen.Store(int64(n)) }

// MaxConnections returns the node's connection limit, or 0 if there is none.
func (a *Admission) MaxConnections() int { return int(a.maxOpen.Load()) }

// Waiting returns the number of TLS handshakes that are waiting for the pacer or for a core.
func (a *Admission) Waiting() int { return int(a.waiting.Load()) }

// addConn counts a new connection, or returns the reason to refuse it. With replacing it may exceed the
// limit, because an evicted connection is still counted.
func (a *Admission) addConn(replacing bool) (reason string) {
	limit := a.maxOpen.Load()
	switch {
	case a.memoryLow != nil && a.memoryLow():
		return reasonMemory
	case a.open.Add(1) > limit && limit > 0 && !replacing:
		a.open.Add(-1)
		return reasonNodeMax
	}
	return ""
}

func (a *Admission) removeConn() { a.open.Add(-1) }
