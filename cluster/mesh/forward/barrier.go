package forward

import (
	"math/bits"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A barrier is a numbered frame that a peer acknowledges when it has delivered every message before it. Only
// then may a client's next message go through the Raft log, where it could otherwise overtake them.

// flushTimeout is how long Flush waits. It is short enough for a session takeover between nodes, which waits
// for a Flush and gives up after a second.
const flushTimeout = 500 * time.Millisecond

// barrierState tracks the flush barriers that are exchanged with one peer, and their acknowledgements.
type barrierState struct {
	// ackToSend is the newest barrier from the peer that this node still has to acknowledge, or 0.
	ackToSend atomic.Uint64

	mu        sync.Mutex
	requested uint64
	acked     uint64
	late      bool          // the peer missed a deadline and has not caught up, so Flush skips it
	change    chan struct{} // closed when acked or late changes; nil if there is no waiter
}

// init picks a random first barrier number, so that acknowledgements for an earlier process match nothing.
func (b *barrierState) init() {
	b.requested = rand.Uint64N(1<<62) + 1
	b.acked = b.requested
}

// request returns the number of a new barrier that follows all queued messages, or 0 if the peer is late.
func (b *barrierState) request() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.late {
		return 0
	}
	b.requested++
	return b.requested
}

// unacked returns the number of the newest barrier if the peer has not acknowledged it, and otherwise 0.
func (b *barrierState) unacked() uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.acked == b.requested {
		return 0
	}
	return b.requested
}

// waitChan returns a channel that the next change closes, or nil if n is acknowledged or the peer is late.
func (b *barrierState) waitChan(n uint64) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.late || b.acked >= n {
		return nil
	}
	if b.change == nil {
		b.change = make(chan struct{})
	}
	return b.change
}

// recordAck records that the peer acknowledged barrier n. If n is the newest, the peer is no longer late.
func (b *barrierState) recordAck(n uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if n > b.acked && n <= b.requested {
		b.acked, b.late = n, b.late && n < b.requested
		b.wakeWaiters()
	}
}

// markLate releases all waiters, and makes Flush skip the peer until it has caught up. It does nothing and
// returns false if the peer is already late or has acknowledged every barrier.
func (b *barrierState) markLate() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.late || b.acked == b.requested {
		return false
	}
	b.late = true
	b.wakeWaiters()
	return true
}

func (b *barrierState) wakeWaiters() {
	if b.change != nil {
		close(b.change)
		b.change = nil
	}
}

// Flush waits until the given peers have delivered everything that was forwarded to them before
// the call. It waits for flushTimeout at most, and not at all for a peer that has no stream or
// is still behind since an earlier timeout.
func (f *Forwarder) Flush(peers uint64) {
	type wait struct {
		p *peer
		n uint64
	}
	waits := make([]wait, 0, bits.OnesCount64(peers))
	for slots := f.slots.Load(); peers != 0; peers &= peers - 1 {
		if p := slots[slotOf(peers&-peers)]; p != nil && p.out.isUp() {
			waits = append(waits, wait{p, p.barriers.request()})
			p.wakeWriter()
		}
	}
	deadline := time.Now().Add(flushTimeout)
	for _, w := range waits {
		if !w.p.awaitBarrier(w.n, deadline) && w.p.barriers.markLate() {
			f.metrics.flushTimeouts.Inc()
			w.p.updateLatePeers()
		}
	}
}

// awaitBarrier blocks until the peer acknowledges barrier n or is late. It returns false at the deadline.
func (p *peer) awaitBarrier(n uint64, deadline time.Time) bool {
	for change := p.barriers.waitChan(n); change != nil; change = p.barriers.waitChan(n) {
		select {
		case <-change:
		case <-time.After(time.Until(deadline)):
			return false
		}
	}
	return true
}

// AwaitApplied waits until the peers have applied the Raft log up to index, for syncTimeout at most.
// Like Flush, it skips a peer that is late. It sends each peer a message for no client, which the peer holds until
// it has applied index, and then a barrier. A peer that the stream does not reach confirms through gossip.
func (f *Forwarder) AwaitApplied(index uint64) {
	f.routes.requireApplied(index)
	synced := f.Synced()
	const nobody = "\x00" // No client has this ID [MQTT-1.5.4-2].
	probe := appendTargeted(nil, &session.Message{Topic: nobody, Publisher: nobody}, nobody, session.Subscription{})
	barriers := map[*peer]uint64{}
	for p := range f.eachPeer {
		if p.isStreamWorking() {
			p.out.put(probe, []record{{0, len(probe), p.in.routes.bit}}, p.in.routes.bit, raftIndexes{index: index})
			barriers[p] = p.barriers.request()
			p.wakeWriter()
		}
	}
	deadline := time.Now().Add(syncTimeout)
	for p, n := range barriers {
		if !p.awaitBarrier(n, deadline) {
			f.metrics.syncTimeouts.Inc()
			return
		}
	}
	<-synced
}

// HasLatePeer reports whether a connected peer is so far behind that Flush does not wait for it.
func (f *Forwarder) HasLatePeer() bool { return f.latePeers.Load() != 0 }

// updateLatePeers sets the peer's bit in latePeers if it is connected and late, and otherwise clears it.
func (p *peer) updateLatePeers() {
	b := &p.barriers
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.late && p.out.isUp() {
		p.f.latePeers.Or(p.in.routes.bit)
	} else {
		p.f.latePeers.And(^p.in.routes.bit)
	}
}

// queueBarrierAck makes the outgoing stream acknowledge the peer's barrier n. The reply does not use the
// incoming connection, because the code that releases held messages must not block on a write.
func (p *peer) queueBarrierAck(n uint64) {
	p.barriers.ackToSend.Store(n)
	p.wakeWriter()
}
