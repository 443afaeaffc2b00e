package topics

import (
	"cmp"
	"hash/maphash"
	"strings"
	"unsafe"
)

// Topics is a bounded cache from recently used topic names to values, such as the result of matching them.
// The zero value is ready to use. It is not safe for concurrent use.
//
// It is an open-addressing hash table with 16-byte slots, at most three quarters full. All other data of a
// topic is in one allocation, so a lookup that misses the CPU cache costs two memory accesses instead of six,
// and only one if the topics recur in the same order.
type Topics[V any] struct {
	// Places is the maximum number of slots: a power of two of at least 8, or 0 for DefaultSlots. It also
	// limits the names to nameBytesPerSlot for each slot. Set it before the first use.
	Places int

	last *Topic[V]
	// cyclic is set if the last topic was the one that its predecessor's next field predicted.
	cyclic bool
	slots  []topicSlot[V] // nil until there are two topics
	n      int
	bytes  int // the total length of the cached names
	round  uint8
}

// DefaultSlots is the maximum number of slots of a Topics cache whose Places is 0.
const DefaultSlots = 1 << 11

type topicSlot[V any] struct {
	hash uint64
	t    *Topic[V] // nil: empty
}

// Topic is an entry of the Topics cache: a topic name and its cached value.
type Topic[V any] struct {
	Name string
	// short stores the bytes of Name if they fit, so that a lookup reads only the start of the struct.
	short [maxInlineName]byte
	round uint8     // the eviction round of the last hit; a new entry has the previous round
	kept  bool      // the entry has survived an eviction
	next  *Topic[V] // the entry that was last looked up after this one
	Value V
}

const (
	maxInlineName = 30
	// A longer name is cached only as the last topic, because a hostile client could otherwise fill the
	// memory.
	maxCachedName = 1 << 10
	// nameBytesPerSlot exceeds most topics. It limits the memory that many clients with long topics can use.
	nameBytesPerSlot = 128
)

var topicSeed = maphash.MakeSeed()

// GetBytes is Get for a topic in a byte slice. It keeps no reference to the slice.
func (k *Topics[V]) GetBytes(topic []byte) *Topic[V] {
	return k.Get(unsafe.String(unsafe.SliceData(topic), len(topic)))
}

// Get returns the cache entry for topic, and creates one with a zero Value on a miss. It keeps no reference
// to the memory of topic. Topics in use stay cached, and an entry remains valid after its eviction.
func (k *Topics[V]) Get(topic string) *Topic[V] {
	if k.last != nil && k.last.Name == topic {
		return k.last
	}
	if k.last == nil { // most clients have one topic and need no table
		k.last = newTopic[V](topic)
		return k.last
	}
	if k.slots == nil {
		k.slots = make([]topicSlot[V], 8)
		k.add(maphash.String(topicSeed, k.last.Name), k.last)
	}
	// Clients with many topics often cycle through them, so try the previous successor first. While the order
	// is not cyclic, recordHit only compares that pointer, which avoids a memory access.
	if next := k.last.next; k.cyclic && next != nil && next.Name == topic {
		return k.recordHit(next)
	}
	h := maphash.String(topicSeed, topic)
	mask := uint64(len(k.slots) - 1)
	for i := h & mask; k.slots[i].t != nil; i = (i + 1) & mask {
		if s := &k.slots[i]; s.hash == h && s.t.Name == topic {
			return k.recordHit(s.t)
		}
	}
	t := newTopic[V](topic)
	k.add(h, t)
	k.last, k.cyclic = t, false
	return t
}

// recordHit marks t as used in this eviction round and as the successor of the last topic, and returns it.
func (k *Topics[V]) recordHit(t *Topic[V]) *Topic[V] {
	if t.round != k.round {
		t.round = k.round
	}
	if k.cyclic = k.last.next == t; !k.cyclic {
		k.last.next = t
	}
	k.last = t
	return t
}

func newTopic[V any](name string) *Topic[V] {
	t := &Topic[V]{}
	if len(name) > len(t.short) {
		t.Name = strings.Clone(name)
		return t
	}
	n := copy(t.short[:], name)
	t.Name = unsafe.String(&t.short[0], n) // safe, because short is never modified again
	return t
}

// add inserts a new entry with hash h, after growing or evicting if necessary. It skips very long names.
func (k *Topics[V]) add(h uint64, t *Topic[V]) {
	if len(t.Name) > maxCachedName {
		return
	}
	switch {
	case k.bytes+len(t.Name) > k.maxSlots()*nameBytesPerSlot:
		k.evictHalf()
	case (k.n+1)*4 > len(k.slots)*3:
		k.growOrEvict()
	}
	t.round, t.kept = k.round-1, false
	k.insertAndCount(topicSlot[V]{h, t})
}

func (k *Topics[V]) maxSlots() int {
	return cmp.Or(k.Places, DefaultSlots)
}

func (k *Topics[V]) insertAndCount(s topicSlot[V]) {
	k.n++
	k.bytes += len(s.t.Name)
	k.insertSlot(s)
}

func (k *Topics[V]) insertSlot(s topicSlot[V]) {
	mask := uint64(len(k.slots) - 1)
	i := s.hash & mask
	for k.slots[i].t != nil {
		i = (i + 1) & mask
	}
	k.slots[i] = s
}

// growOrEvict doubles the table or, if it has reached its maximum size, evicts entries.
func (k *Topics[V]) growOrEvict() {
	old := k.slots
	if 2*len(old) > k.maxSlots() {
		k.evictHalf()
		return
	}
	k.slots = make([]topicSlot[V], 2*len(old))
	for _, s := range old {
		if s.t != nil {
			k.insertSlot(s)
		}
	}
}

// evictHalf keeps the best-ranked entries, up to half of their number and about half of the byte limit.
func (k *Topics[V]) evictHalf() {
	old, n, bytes := k.slots, k.n/2, k.maxSlots()*nameBytesPerSlot/2
	for _, s := range old {
		if s.t != nil {
			s.t.next = nil // an evicted entry that a caller still holds must not keep others alive
		}
	}
	k.slots, k.n, k.bytes = make([]topicSlot[V], len(old)), 0, 0
	mask := len(old) - 1
	for rank := range keptRanks {
		for i := range old {
			// In table order, the survivors would crowd into one half and cause long probe sequences.
			s := old[uint(i)*evictStride&uint(mask)]
			if s.t != nil && k.n < n && k.bytes < bytes && s.t.evictionRank(k.round) == rank {
				k.insertAndCount(s)
			}
		}
	}
	for _, s := range k.slots {
		if s.t != nil {
			s.t.kept = true
		}
	}
	k.round++
}

// Only entries with a rank below keptRanks can survive an eviction. An entry that has been unused for more
// than maxIdleRounds evictions cannot.
const (
	keptRanks     = 3
	maxIdleRounds = 3
	// evictStride is odd, so that it visits every slot, and large, so that successive slots are far apart.
	evictStride = 0x9e3779b1
)

// evictionRank returns the priority for staying cached: 0 (best) if t was used since the last eviction, 1 if
// it survived that, 2 if it is new, and keptRanks if it has been idle too long. Preferring survivors to new
// entries gives some hits on a cycle of topics that exceeds the cache, where LRU would give none.
func (t *Topic[V]) evictionRank(round uint8) int {
	switch age := round - t.round; {
	case age == 0:
		return 0
	case !t.kept:
		return 2
	case age <= maxIdleRounds:
		return 1
	}
	return keptRanks
}
