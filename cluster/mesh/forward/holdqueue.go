package forward

import (
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// holdQueue delays a peer's messages until this node has applied their publisher's previous message from the
// Raft log. A QoS 0 message therefore cannot overtake a retained or QoS 1 message from the same publisher.
type holdQueue struct {
	// mu is held while Deps.Deliver runs, so that the stream and releaseLoop never deliver concurrently.
	mu       sync.Mutex
	items    []heldMessage // in order of arrival
	pubs     map[string]*heldPublisher
	minIndex uint64 // smallest index in items
	closed   bool   // the peer was removed, so nothing more is delivered
}

// heldMessage is a received message that waits until the Raft log is applied up to index, or until deadline.
type heldMessage struct {
	Delivery
	index    uint64 // at least that of the publisher's earlier held messages
	deadline time.Time
	barrier  uint64 // the newest barrier between this message and the next, or 0
}

// heldPublisher is the highest Raft index that a publisher's held messages wait for, and their number.
type heldPublisher struct {
	index uint64
	n     int
}

// deliverOrHold passes the batch to Deps.Deliver, except for messages that must wait for the Raft log.
func (h *holdQueue) deliverOrHold(p *peer, batch []Delivery) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return
	}
	applied, least := p.f.applied(), uint64(0)
	if p.f.deps.MustHold() {
		least = applied + 1
	}
	if len(h.items) > 0 || least > 0 || hasUnappliedIndex(batch, applied) {
		batch = h.holdUnapplied(p.f, batch, applied, least)
	}
	if len(batch) > 0 {
		p.f.deps.Deliver(p.id, batch)
	}
	// An index that was applied during this call has not woken releaseLoop for the messages just added.
	if len(h.items) > 0 {
		wakeup.Signal(p.f.checkHeld)
	}
}

// overflowTimeout is the longest that reading from a stream pauses because its hold queue is full.
const overflowTimeout = time.Second

// awaitCapacity blocks the stream while more than Config.MaxHeld messages are held. A fast publisher can
// cause that in the few milliseconds by which this node lags the publisher's node. After overflowTimeout it
// delivers them all, because QoS 0 must not depend on the Raft log's progress, unless Deps.MustHold forbids that.
func (h *holdQueue) awaitCapacity(p *peer) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for waited := time.Duration(0); len(h.items) > p.f.cfg.MaxHeld; waited += time.Millisecond {
		if p.f.ctx.Err() != nil {
			return
		}
		if waited >= overflowTimeout && !p.f.deps.MustHold() {
			p.f.metrics.holdExpired.Add(float64(len(h.items)))
			h.releaseLocked(p, ^uint64(0), time.Time{})
			return
		}
		h.mu.Unlock()
		time.Sleep(time.Millisecond)
		h.mu.Lock()
	}
}

// addBarrier acknowledges the peer's barrier n as soon as all messages that are now held have been delivered.
func (h *holdQueue) addBarrier(p *peer, n uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.items) == 0 {
		p.queueBarrierAck(n)
		return
	}
	h.items[len(h.items)-1].barrier = n
}

func hasUnappliedIndex(batch []Delivery, applied uint64) bool {
	for i := range batch {
		if batch[i].Index > applied {
			return true
		}
	}
	return false
}

// holdUnapplied queues the messages whose Raft index exceeds applied, or whose publisher already has held
// messages. A lower index counts as least. It returns the others, reusing the memory of batch. h.mu is held.
func (h *holdQueue) holdUnapplied(f *Forwarder, batch []Delivery, applied, least uint64) []Delivery {
	if h.pubs == nil {
		h.pubs = map[string]*heldPublisher{}
	}
	deadline := time.Now().Add(holdTimeout)
	pass := batch[:0]
	n := 0
	for _, d := range batch {
		pub := h.pubs[d.Message.Publisher]
		if pub == nil {
			if max(d.Index, least) <= applied {
				pass = append(pass, d)
				continue
			}
			pub = &heldPublisher{}
			h.pubs[d.Message.Publisher] = pub
		}
		pub.n++
		pub.index = max(pub.index, d.Index, least)
		if len(h.items) == 0 || pub.index < h.minIndex {
			h.minIndex = pub.index
		}
		h.items = append(h.items, heldMessage{Delivery: d, index: pub.index, deadline: deadline})
		n++
	}
	f.countHeld(n)
	return pass
}

// releaseDue delivers the held messages whose Raft index has been applied or whose deadline has passed. It
// returns the next deadline, or zero if no message is held any more.
func (h *holdQueue) releaseDue(p *peer) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.items) > 0 && p.f.deps.MustHold() {
		return time.Now().Add(wakeup.BaseInterval)
	}
	return h.releaseLocked(p, p.f.applied(), time.Now())
}

// releaseLocked is releaseDue for a given applied Raft index and time. h.mu is held.
func (h *holdQueue) releaseLocked(p *peer, applied uint64, now time.Time) time.Time {
	if len(h.items) == 0 {
		return time.Time{}
	}
	if h.minIndex > applied && now.Before(h.items[0].deadline) {
		return h.items[0].deadline
	}
	var out []Delivery
	keep := h.items[:0]
	h.minIndex = ^uint64(0)
	late, reached := 0, uint64(0)
	for _, it := range h.items {
		ready := it.index <= applied
		if !ready && now.Before(it.deadline) {
			h.minIndex = min(h.minIndex, it.index)
			keep = append(keep, it)
			continue
		}
		if !ready {
			late++
		}
		pub := h.pubs[it.Message.Publisher]
		if pub.n--; pub.n == 0 {
			delete(h.pubs, it.Message.Publisher)
		}
		out = append(out, it.Delivery)
		switch {
		case it.barrier == 0:
		case len(keep) == 0:
			reached = it.barrier
		default:
			keep[len(keep)-1].barrier = it.barrier
		}
	}
	clear(h.items[len(keep):])
	h.items = keep
	p.f.countHeld(-len(out))
	p.f.metrics.holdExpired.Add(float64(late))
	if len(out) > 0 {
		p.f.deps.Deliver(p.id, out)
	}
	if reached != 0 {
		p.queueBarrierAck(reached)
	}
	if len(keep) == 0 {
		h.items = nil
		return time.Time{}
	}
	return keep[0].deadline
}

// close drops the held messages of a removed peer, and all that arrive later.
func (h *holdQueue) close(f *Forwarder) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f.countHeld(-len(h.items))
	h.items, h.pubs, h.closed = nil, nil, true
}
