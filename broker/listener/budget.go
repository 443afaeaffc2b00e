package listener

import (
	"container/list"
	"context"
	"errors"
	"net/netip"
	"sync"
	"time"
)

// The limits on what one unauthenticated connection may send, in bytes on the wire. crypto/tls alone would
// accept 256 KiB of certificates from an unknown sender. After the handshake, any reasonable CONNECT must
// fit.
const (
	maxHandshakeBytes = 64 << 10
	maxConnectBytes   = 256 << 10
)

// maxWaitersPerSlot limits the queue for a Budget to this multiple of its slots.
const maxWaitersPerSlot = 8

var (
	errEvicted     = errors.New("connection was closed to free capacity for other unauthenticated connections")
	errTooMuchData = errors.New("connection sent too much data before authenticating")
	errReleased    = errors.New("connection is closed")
)

// Budget limits the unauthenticated connections of all listeners of a node: their number, and the bytes that
// they have sent, and thereby their memory.
//
// When all slots are taken, new connections wait unread in a queue that serves source addresses round-robin.
// A silent connection, one that has not sent CONNECT, can lose its slot to one that waits; see evict.go.
type Budget struct {
	mu            sync.Mutex
	maxConns      int
	maxBytes      int64
	conns         int
	bytes         int64
	silent        list.List                 // of *slot, oldest first
	sources       map[netip.Addr]*list.List // the same by source
	heavy         map[netip.Addr]*list.List // the sources with more than heavyThreshold silent connections
	queue         fairQueue[*slot]          // empty while a slot is free
	awaitingProxy int                       // connections whose PROXY header has not arrived
	evictionDue   bool                      // evictForWaiters is scheduled
}

// NewBudget returns a Budget for maxConns unauthenticated connections and maxBytes bytes, both above 0.
func NewBudget(maxConns int, maxBytes int64) *Budget {
	b := &Budget{sources: map[netip.Addr]*list.List{}, heavy: map[netip.Addr]*list.List{}}
	b.Resize(maxConns, maxBytes)
	return b
}

// Resize changes the limits. Connections that have a slot keep it.
func (b *Budget) Resize(maxConns int, maxBytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.maxConns, b.maxBytes = max(maxConns, 1), max(maxBytes, 1)
	b.grantFreeSlots()
}

// MaxConns returns the limit on unauthenticated connections.
func (b *Budget) MaxConns() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.maxConns
}

// slot is one unauthenticated connection's share of a Budget.
type slot struct {
	budget  *Budget
	evict   func(error)   // closes the connection; called without the lock, once
	source  netip.Addr    // the zero value if unknown
	granted chan struct{} // closed when the slot is granted; nil if it did not have to wait

	// The fields below are guarded by budget.mu.
	inAll, inSource *list.Element // nil unless the connection is silent
	since           time.Time     // when it was granted, plus the time spent waiting for this node
	blockedAt       time.Time     // start of its wait for this node; zero while it waits for the client
	bytes           int64
	limit           int64
	freedErr        error // why the slot was freed; nil until then
}

// canQueue reports whether a source that already has queued connections waiting may add another. No source
// gets more of the queue than it leaves free for the others. The caller holds mu.
func (b *Budget) canQueue(queued int) bool {
	return (queued+b.queue.n+b.awaitingProxy)/maxWaitersPerSlot < b.maxConns
}

// beginProxyWait counts a load balancer's connection as queued until endProxyWait, while its PROXY header is
// read and its source is unknown. It returns false if the queue is full.
func (b *Budget) beginProxyWait() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.canQueue(0) {
		return false
	}
	b.awaitingProxy++
	return true
}

// endProxyWait undoes beginProxyWait, once reading the PROXY header has ended.
func (b *Budget) endProxyWait() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.awaitingProxy--
}

// acquire takes a slot for a connection from source, and waits if none is free. It returns errEvicted if the
// queue is full, or ctx's error. evict must close the connection without blocking, and may be called at any
// time until release.
func (b *Budget) acquire(ctx context.Context, source netip.Addr, evict func(error)) (*slot, error) {
	s := &slot{budget: b, evict: evict, source: source, limit: maxHandshakeBytes}
	b.mu.Lock()
	if b.conns < b.maxConns {
		b.grant(s)
		b.mu.Unlock()
		return s, nil
	}
	if !b.canQueue(b.queue.lenOf(source)) {
		b.mu.Unlock()
		return nil, errEvicted
	}
	s.granted = make(chan struct{})
	w := b.queue.push(source, s)
	b.scheduleEviction()
	b.mu.Unlock()
	select {
	case <-s.granted:
		return s, nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.queue.remove(w) {
		s.free(errReleased) // the slot was granted just now
		b.grantFreeSlots()
	}
	return nil, ctx.Err()
}

// grantFreeSlots gives the free slots to waiting connections. The caller holds mu.
func (b *Budget) grantFreeSlots() {
	for b.conns < b.maxConns && b.queue.n > 0 {
		b.grant(b.queue.pop())
	}
}

// grant counts s as a silent connection that holds a slot, and wakes it if it is waiting. The caller holds
// mu.
func (b *Budget) grant(s *slot) {
	s.since = time.Now()
	s.addToSilent()
	b.conns++
	if s.granted != nil {
		close(s.granted)
	}
}

// addToSilent puts s in the lists of connections that have not sent CONNECT. The caller holds the lock.
func (s *slot) addToSilent() {
	b := s.budget
	own := b.sources[s.source]
	if own == nil {
		own = list.New()
		b.sources[s.source] = own
	}
	s.inAll, s.inSource = b.silent.PushBack(s), own.PushBack(s)
	if own.Len() > heavyThreshold {
		b.heavy[s.source] = own
	}
}

// setSource counts a proxy's connection as one of source, once the HTTP request has named the client.
func (s *slot) setSource(source netip.Addr) {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	if s.freedErr == nil {
		s.removeFromSilent()
		s.source = source
		s.addToSilent()
	}
}

// removeFromSilent takes s out of the lists of connections that have not sent CONNECT. The caller holds the
// lock.
func (s *slot) removeFromSilent() {
	if s.inAll == nil {
		return
	}
	b := s.budget
	own := b.sources[s.source]
	b.silent.Remove(s.inAll)
	own.Remove(s.inSource)
	s.inAll, s.inSource = nil, nil
	if own.Len() == heavyThreshold {
		delete(b.heavy, s.source)
	}
	if own.Len() == 0 {
		delete(b.sources, s.source)
	}
}

// free returns the slot and its bytes to the Budget. The caller holds the lock, and grants the slot again.
func (s *slot) free(why error) {
	if s.freedErr != nil {
		return
	}
	s.freedErr = why
	s.removeFromSilent()
	s.budget.conns--
	s.budget.bytes -= s.bytes
}

// release frees the slot and grants it to the next waiting connection. It may be called more than once.
func (s *slot) release() {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	s.free(errReleased)
	s.budget.grantFreeSlots()
}

// markConnectReceived protects the connection from being evicted for silence.
func (s *slot) markConnectReceived() {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	s.removeFromSilent()
}

// setWaitingForNode starts or ends a wait for this node, which does not count as the client's silence.
func (s *slot) setWaitingForNode(waiting bool) {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	if waiting {
		s.blockedAt = time.Now()
		return
	}
	s.since, s.blockedAt = s.since.Add(time.Since(s.blockedAt)), time.Time{}
}

// markHandshakeDone raises the connection's byte limit to maxConnectBytes, so that CONNECT fits.
func (s *slot) markHandshakeDone() {
	s.budget.mu.Lock()
	defer s.budget.mu.Unlock()
	s.limit = maxConnectBytes
}

// chargeBytes counts n bytes read, and evicts connections while the Budget's byte limit is exceeded. An error
// means that this connection must close.
func (s *slot) chargeBytes(n int) error {
	b := s.budget
	b.mu.Lock()
	if s.freedErr != nil {
		defer b.mu.Unlock()
		if errors.Is(s.freedErr, errReleased) {
			return nil
		}
		return s.freedErr
	}
	s.bytes += int64(n)
	b.bytes += int64(n)
	var victims []*slot
	if s.bytes > s.limit {
		s.free(errTooMuchData)
		victims = append(victims, s)
	}
	for b.bytes > b.maxBytes {
		v := b.victimForBytes(s)
		if v == nil {
			break
		}
		v.free(errEvicted)
		victims = append(victims, v)
	}
	err := s.freedErr
	b.grantFreeSlots()
	b.mu.Unlock()
	closeAll(victims)
	return err
}
