package sockets

import (
	"net"
	"slices"
	"sync"
	"time"
)

// sendState is how far the kernel has come with the data that was written to a TCP socket. The counts only grow.
type sendState struct {
	written, sent, acked uint64
	unanswered           bool // the kernel has repeated its last transmission, and has had no answer since
}

// HasUnsent reports whether data that was written to conn still waits for the peer or the network to take it.
func HasUnsent(conn net.Conn) bool {
	s, _ := sendStateOf(conn)
	return s.sent < s.written
}

// withdrawInterval is how often a Withdrawer looks at its socket while data with a deadline is unacknowledged.
const withdrawInterval = 50 * time.Millisecond

// Withdrawer keeps data from arriving long after its deadline. The kernel delivers what was written to a socket whenever
// a broken link returns, even after Close or the end of the process. Only resetting the connection prevents that.
// A Withdrawer does nothing on a system that does not show the state of a socket.
type Withdrawer struct {
	Conn net.Conn
	// Unsent also withdraws data that is late because the link or the peer is slow. Otherwise the link must be down.
	Unsent bool
	// OnReset is called just before Conn is reset.
	OnReset func()

	mu      sync.Mutex
	pending []expiringData
}

type expiringData struct {
	end      uint64 // as in sendState
	deadline time.Time
}

// Watch gives a deadline to the next size bytes that will be written. Until the peer has acknowledged them, closing the
// socket in any way resets it.
func (w *Withdrawer) Watch(size int, deadline time.Time) {
	s, known := sendStateOf(w.Conn)
	if !known {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pending = append(w.pending, expiringData{s.written + uint64(size), deadline}); len(w.pending) == 1 {
		setResetOnClose(w.Conn, true)
		time.AfterFunc(min(withdrawInterval, time.Until(deadline)), w.check)
	}
}

func (w *Withdrawer) check() {
	if w.isLate() {
		w.OnReset()
		_ = Underlying(w.Conn).Close() // It may be closed already.
	}
}

// isLate reports whether data must be withdrawn now, and otherwise schedules the next check if one is needed. The checks go
// on after a deadline, because the kernel may not have noticed yet that the link is down.
func (w *Withdrawer) isLate() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	s, open := sendStateOf(w.Conn)
	w.pending = slices.DeleteFunc(w.pending, func(d expiringData) bool { return !open || d.end <= s.acked })
	if len(w.pending) == 0 {
		w.pending = nil
		setResetOnClose(w.Conn, false)
		return false
	}
	next := withdrawInterval
	for _, d := range w.pending {
		if left := time.Until(d.deadline); left > 0 {
			next = min(next, left)
		} else if s.unanswered || w.Unsent && s.sent < min(d.end, s.written) {
			return true
		}
	}
	time.AfterFunc(next, w.check)
	return false
}
