package listener

import (
	"container/list"
	"net/netip"
	"time"
)

// The rules by which a silent connection loses its place in a Budget.
//
// A slow device and an attacker look the same until CONNECT comes, and an evicted device
// returns as a newcomer. If everybody could be evicted, a large fleet would evict itself for
// ever. So each rule spares the oldest connections, which have until their timeout:
//
//   - A crowd, a source with more than crowd silent connections, gives places to sources that
//     have less than half as many. It keeps its crowd oldest ones.
//   - A connection that has been silent for staleAfter gives its place to whoever is next,
//     unless it is in the older half of all places or the next one's source has more of them.
//     That bounds the wait during a flood from many sources, or from the one that the devices
//     share.
//   - When the bytes are used up, the connection that has sent most is closed. The oldest ones,
//     up to a quarter of the bytes, go last.
//
// Time spent waiting for this node does not count as silence.
const (
	crowd      = 16
	crowdAfter = time.Second // of silence, before a crowd's connection is evicted
	staleAfter = 10 * time.Second

	// While connections wait, up to mostEvicted make room every evictTick.
	evictTick   = 100 * time.Millisecond
	mostEvicted = 256
)

// silentFor reports whether the connection has kept this node waiting for d, and still does.
func (s *slot) silentFor(d time.Duration) bool {
	return s.ours.IsZero() && time.Since(s.since) >= d
}

// closeAll closes connections that have lost their share. The caller does not hold the lock.
func closeAll(victims []*slot) {
	for _, v := range victims {
		v.evict(v.gone)
	}
}

// watch schedules makeRoom while connections wait. The caller holds the lock.
func (b *Budget) watch() {
	if !b.watching && b.queue.n > 0 {
		b.watching = true
		time.AfterFunc(evictTick, b.makeRoom)
	}
}

func (b *Budget) makeRoom() {
	b.mu.Lock()
	victims := b.evictStale(b.evictCrowds())
	b.watching = false
	b.watch()
	b.mu.Unlock()
	closeAll(victims)
}

// evictCrowds moves places from crowds to waiting connections of smaller sources. The caller
// holds the lock.
func (b *Budget) evictCrowds() (victims []*slot) {
	for len(victims) < mostEvicted {
		v := b.ofLargestCrowd()
		if v == nil {
			break
		}
		next, ok := b.queue.callIf(func(source netip.Addr) bool { return b.yields(v, source) })
		if !ok {
			break
		}
		v.drop(errEvicted)
		b.seat(next)
		victims = append(victims, v)
	}
	return victims
}

// ofLargestCrowd returns the connection that the largest crowd would give up, or nil. The
// caller holds the lock.
func (b *Budget) ofLargestCrowd() *slot {
	var largest *list.List
	for _, own := range b.crowds {
		if largest == nil || own.Len() > largest.Len() {
			largest = own
		}
	}
	if largest == nil {
		return nil
	}
	// It looks at a few only: if they are all young or wait for this node, the crowd is moving.
	for i, e := 0, largest.Front(); e != nil && i < 4*crowd; i, e = i+1, e.Next() {
		if s := e.Value.(*slot); i >= crowd && s.silentFor(crowdAfter) {
			return s
		}
	}
	return nil
}

// yields reports whether v has to make room for source. The margin keeps sources of about the
// same size from evicting each other. The caller holds the lock.
func (b *Budget) yields(v *slot, source netip.Addr) bool {
	return 2*(b.held(source)+1) <= b.held(v.source)
}

// held returns how many silent connections source has. The caller holds the lock.
func (b *Budget) held(source netip.Addr) int {
	if own := b.sources[source]; own != nil {
		return own.Len()
	}
	return 0
}

// evictStale adds to victims the stale connections whose places others wait for. The caller
// holds the lock.
func (b *Budget) evictStale(victims []*slot) []*slot {
	spared := (b.maxConns + 1) / 2
	for e := b.silent.Front(); e != nil && b.queue.n > 0 && len(victims) < mostEvicted; {
		s := e.Value.(*slot)
		e = e.Next()
		if spared--; spared < 0 && s.silentFor(staleAfter) && b.held(b.queue.next()) <= b.held(s.source) {
			s.drop(errEvicted)
			b.fill()
			victims = append(victims, s)
		}
	}
	return victims
}

// displace closes a connection of a crowd so that one of source fits on a node that has as
// many connections as it may. It reports whether there was one.
func (b *Budget) displace(source netip.Addr) bool {
	b.mu.Lock()
	v := b.ofLargestCrowd()
	if v == nil || !b.yields(v, source) {
		b.mu.Unlock()
		return false
	}
	v.drop(errEvicted)
	b.fill()
	b.mu.Unlock()
	v.evict(errEvicted)
	return true
}

// greediest returns which of reader, which has just read something, and the silent connections
// is closed for want of bytes; nil if none has sent anything. The caller holds the lock.
func (b *Budget) greediest(reader *slot) *slot {
	var most, mostOfYoung *slot
	if reader.gone == nil {
		most = reader
	}
	var older int64
	for e := b.silent.Front(); e != nil; e = e.Next() {
		s := e.Value.(*slot)
		if s.bytes > 0 && (most == nil || s.bytes > most.bytes) {
			most = s
		}
		if older += s.bytes; older > b.maxBytes/4 && (mostOfYoung == nil || s.bytes > mostOfYoung.bytes) {
			mostOfYoung = s
		}
	}
	// One that is within its share is not closed to spare a larger one.
	if mostOfYoung != nil && mostOfYoung.bytes > b.maxBytes/int64(b.maxConns) {
		return mostOfYoung
	}
	return most
}
