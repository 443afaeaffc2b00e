package listener

import (
	"context"
	"math"
	"net"
	"syscall"
	"time"

	"github.com/mqcluster/mqcluster/internal/problems"
)

// While a node cannot admit more clients, it leaves their connections in the kernel's backlog, where they cost
// nothing. A fleet that was refused instead would retry at once, and take the CPU time that the cluster needs to
// elect a leader or to catch up.
//
// The backlog is served in order. If it is long, every client that gets to its head is about to give up, and none is
// admitted. So a slow backlog is made short. The kernel then drops further SYNs, and the clients' kernels repeat them.
const (
	// slowAcceptRate is how many connections per second and core a struggling node accepts. It does not stop
	// altogether, or one slow member would keep all clients out, and those of an isolated node would not try another.
	slowAcceptRate      = 50
	backlogPollInterval = 10 * time.Millisecond
	// maxBacklogWait is the wait in the backlog from which it is limited to shortBacklog connections. The next
	// connection lifts the limit if the accept loop has not been held back for as long.
	maxBacklogWait = 3 * time.Second
	shortBacklog   = 256
)

// paceAccept blocks until the node has capacity for an accepted connection, and reports whether it has little.
func (a *Admission) paceAccept(ctx context.Context) (held bool) {
	for ; a.turns.isBacklogged() && ctx.Err() == nil; held = true {
		time.Sleep(backlogPollInterval) // polling loses no throughput, because the queued clients keep the cluster busy
	}
	if a.struggling != nil && a.struggling() {
		_ = a.slowAccepts.Wait(ctx) // it fails only when the listener closes
		return true
	}
	return held
}

// backlogState is what an accept loop knows of its backlog. Only that loop uses it.
type backlogState struct {
	heldAt time.Time // when the loop was last held back
	short  bool
}

// awaitCapacity blocks until the node can serve c. It returns false if c's client has given up in the backlog.
func (l *Listener) awaitCapacity(c net.Conn) bool {
	a, b := l.deps.Admission, &l.backlog
	if time.Since(b.heldAt) > maxBacklogWait {
		l.setShortBacklog(false)
	} else if a.inspect != nil {
		if waited, closed := a.inspect(c); waited > maxBacklogWait {
			l.setShortBacklog(true)
			if l.reportWaitForCluster(); closed {
				b.heldAt = time.Now()
				return false
			}
		}
	}
	if a.paceAccept(l.accepting) {
		b.heldAt = time.Now()
	}
	return true
}

// setShortBacklog limits the kernel's backlog to shortBacklog connections, or to the system's maximum again.
func (l *Listener) setShortBacklog(short bool) {
	if l.backlog.short == short {
		return
	}
	length := math.MaxUint16
	if l.backlog.short = short; short {
		length = shortBacklog
	}
	if raw, err := rawSocket(l.ln); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = syscall.Listen(int(fd), length) }) // on failure the length stays
	}
}

// reportWaitForCluster records a long wait for the whole node. An entry for each client of a storm would displace
// all other problems.
func (l *Listener) reportWaitForCluster() {
	l.deps.Problems.Record(problems.Report{Reason: problems.WaitedForCluster, Line: "a client had to wait"})
}
