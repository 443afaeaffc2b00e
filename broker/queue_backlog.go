package broker

import (
	"cmp"
	"sync"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	// backlogAllowance is how many bytes may wait for any client without counting towards the backlog.
	backlogAllowance = 64 << 10
	// defaultQueueBytes stands in for an unset Config.MaxQueuedBytes. It limits only the messages that
	// can be read from the store again, and QoS 0 messages beyond qos0Allowance.
	defaultQueueBytes = 4 << 20
	// qos0Allowance is how many QoS 0 messages are exempt from defaultQueueBytes. Mosquitto queues as many.
	qos0Allowance = 1000
	// entryOverhead is the approximate memory of a queue entry beyond its message's Size, in bytes.
	entryOverhead = 192
	// prefetchEighths is how many eighths of the backlog may be used by messages that are also in the store.
	prefetchEighths = 4
	// minSharedPayload is the size in bytes from which a payload is counted once for all its receivers.
	minSharedPayload = 1 << 10
)

// maxControlBytes is how many bytes of control packets may wait before the broker stops reading the client.
const maxControlBytes = 64 << 10

// backlog accounts for the memory of the messages that wait for slow clients on this node. All clients
// share Config.MaxBacklog, and queue_eviction.go frees memory when it is nearly used up.
type backlog struct {
	bytes      atomic.Int64
	nearlyFull chan struct{} // wakes evictionLoop

	mu       sync.Mutex // is taken after client.mu
	payloads map[*byte]*sharedPayload
}

// sharedPayload is a payload that waits for several clients and is counted once, such as a firmware image.
type sharedPayload struct {
	data    []byte
	clients atomic.Int32 // written under backlog.mu
}

// backlogCharge is what one client has added to the node's backlog. It is guarded by client.mu.
type backlogCharge struct {
	backlog     *backlog
	ownBytes    int                  // bytes charged that are not shared payloads
	sharedBytes int                  // total size of uses, counting every use
	uses        map[*byte]payloadUse // shared payloads, by their first byte
	since       int64                // tick at which the client exceeded backlogAllowance; 0 while it is below
	largest     int                  // size of the largest shared payload since then
}

// payloadUse counts how many times a shared payload is queued for one client.
type payloadUse struct {
	*sharedPayload
	n int
}

// heldBytes returns the memory that waits to be written to the client, with shared payloads in full. It leaves out
// what the readBudget accounts for.
func (o *outgoing) heldBytes() int {
	all := o.qos0Bytes + o.queueBytes + len(o.sending) + (o.qos0.len()+o.queue.len())*entryOverhead + o.replays.heldBytes()
	return max(all-o.reads.queuedBytes(), 0)
}

// canQueue reports whether one of the client's send queues may grow to bytes. A client may hold twice the
// free part of the backlog, so the largest holders are refused first and no single client can fill it. A
// user who holds much memory while the node is low on it gets only backlogAllowance. The caller holds mu.
func (c *client) canQueue(bytes int) bool {
	if limit := c.cfg.MaxQueuedBytes; limit > 0 && bytes > limit {
		return false
	}
	return bytes <= backlogAllowance ||
		max(bytes, c.out.heldBytes())/2 <= c.cfg.MaxBacklog-int(c.b.backlog.bytes.Load()) && !c.b.deps.NoMemoryFor(c.shareName())
}

// canPrefetch is canQueue for messages that could also be read from the store later. They may use only half
// of the backlog, which leaves the rest for messages that would otherwise be lost.
func (c *client) canPrefetch(bytes int) bool {
	return bytes <= cmp.Or(c.cfg.MaxQueuedBytes, defaultQueueBytes) &&
		(bytes <= backlogAllowance || bytes <= c.cfg.MaxBacklog/8*prefetchEighths-int(c.b.backlog.bytes.Load()) && !c.b.deps.NoMemoryFor(c.shareName()))
}

// canQueueQoS0 reports whether n more QoS 0 messages, of size bytes in total, fit into the send queue.
func (c *client) canQueueQoS0(n, size int) bool {
	n, size = n+c.out.qos0Count, size+c.out.qos0Bytes
	return n <= c.cfg.MaxQueuedMessages &&
		(c.out.qos0Count == 0 || (n <= qos0Allowance || size <= cmp.Or(c.cfg.MaxQueuedBytes, defaultQueueBytes)) && c.canQueue(size))
}

// canQueueDurable reports whether m, which is also in the session's stored queue, fits into the send queue.
func (c *client) canQueueDurable(m *session.Message) bool {
	n := c.out.queuedCount()
	if n == 0 {
		return m.Size() <= smallRead || !c.b.isBacklogAbove(prefetchEighths)
	}
	return n < c.cfg.MaxQueuedMessages && c.canPrefetch(c.out.queueBytes+m.Size())
}

// canQueueTransient reports whether m, a QoS 1 or 2 message that is not stored for the session, fits into
// the send queue. The connection ends otherwise, so only memory limits these unless Config.MaxQueuedBytes is set.
func (c *client) canQueueTransient(m *session.Message) bool {
	n := c.out.queuedCount()
	return n == 0 || (n < c.cfg.MaxQueuedMessages || c.cfg.MaxQueuedBytes == 0) && c.canQueue(c.out.queueBytes+m.Size())
}

// updateBacklog charges the node's backlog for what the client holds, in coarse steps. The caller holds mu.
func (c *client) updateBacklog() {
	o := &c.out
	held := o.heldBytes()
	if held+o.reads.queuedBytes() > 0 && !o.inHasQueued && !o.closing {
		o.inHasQueued = true
		c.b.hasQueued.Store(c, nil)
	}
	if held <= backlogAllowance {
		if o.charge.backlog != nil {
			o.charge.releaseAll()
		}
		return
	}
	h := o.charge.start(c.b)
	if d := held - h.sharedBytes - h.ownBytes; d >= backlogAllowance/4 || d < 0 {
		h.ownBytes += d
		h.backlog.bytes.Add(int64(d))
	}
	c.b.evictIfNeeded()
}

// start begins the charge if the client was within its allowance, and returns h.
func (h *backlogCharge) start(b *Broker) *backlogCharge {
	if h.backlog == nil {
		h.backlog, h.since = &b.backlog, b.tick.Load()
	}
	return h
}

// chargeShared counts data, which heldBytes already includes, once for all the clients that it waits for.
// It does nothing and returns false for a small payload or a client within backlogAllowance, so that
// clients that keep up never take the backlog's lock. The caller holds mu.
func (c *client) chargeShared(data []byte) bool {
	if len(data) < minSharedPayload || c.out.heldBytes() <= backlogAllowance {
		return false
	}
	h := c.out.charge.start(c.b)
	u := h.uses[&data[0]]
	if u.n++; u.n == 1 {
		u.sharedPayload = h.backlog.acquirePayload(data)
	}
	if h.uses == nil {
		h.uses = map[*byte]payloadUse{}
	}
	h.uses[&data[0]] = u
	h.sharedBytes += len(u.data)
	h.largest = max(h.largest, len(u.data))
	return true
}

// releaseShared undoes one chargeShared of data. It does nothing if data was not counted.
func (h *backlogCharge) releaseShared(data []byte) {
	if len(h.uses) == 0 || len(data) < minSharedPayload {
		return
	}
	u, ok := h.uses[&data[0]]
	if !ok {
		return
	}
	h.sharedBytes -= len(u.data)
	if u.n--; u.n > 0 {
		h.uses[&data[0]] = u
		return
	}
	delete(h.uses, &data[0])
	h.backlog.releasePayload(u.sharedPayload)
}

// releaseAll subtracts the client's whole charge from the backlog.
func (h *backlogCharge) releaseAll() {
	for _, u := range h.uses {
		h.backlog.releasePayload(u.sharedPayload)
	}
	if h.ownBytes != 0 {
		h.backlog.bytes.Add(-int64(h.ownBytes))
	}
	*h = backlogCharge{}
}

// apportionedBytes is heldBytes with each shared payload divided among the clients that it waits for.
func (o *outgoing) apportionedBytes() int {
	n := o.heldBytes() - o.charge.sharedBytes
	for _, u := range o.charge.uses {
		n += len(u.data) / int(u.clients.Load())
	}
	return n
}

// acquirePayload adds a client's reference to data. The first reference adds its size to the backlog.
func (l *backlog) acquirePayload(data []byte) *sharedPayload {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.payloads[&data[0]]
	if p == nil {
		if l.payloads == nil {
			l.payloads = map[*byte]*sharedPayload{}
		}
		p = &sharedPayload{data: data}
		l.payloads[&data[0]] = p
		l.bytes.Add(int64(len(data)))
	}
	p.clients.Add(1)
	return p
}

// releasePayload drops a client's reference to p. The last one subtracts its size from the backlog.
func (l *backlog) releasePayload(p *sharedPayload) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p.clients.Add(-1) > 0 {
		return
	}
	delete(l.payloads, &p.data[0])
	l.bytes.Add(-int64(len(p.data)))
}
