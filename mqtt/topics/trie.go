package topics

import (
	"hash/maphash"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// Trie maps topic filters to values, and finds the values of all filters that match a topic. Readers load an
// immutable Snapshot and never wait. Writers take a lock, copy the path that they change (a few hundred
// bytes, however many siblings a level has) and publish it atomically. Create one with NewTrie.
type Trie[V any] struct {
	mu    sync.Mutex // held by the writer
	edits uint64     // transactions begun; guarded by mu
	snap  atomic.Pointer[Snapshot[V]]
}

// Snapshot is the content of a Trie at one time. It is immutable and safe for concurrent use.
type Snapshot[V any] struct {
	root    *node[V]
	n       int
	version uint64
	hash    hasher
}

// Tx is a transaction on a Trie: a set of edits that readers see all at once. It is valid only within
// Trie.Update, on that goroutine.
type Tx[V any] struct {
	snap    Snapshot[V] // as edited so far
	edit    uint64      // marks the nodes this transaction made and may mutate
	changed bool
}

// NewTrie returns an empty Trie.
func NewTrie[V any]() *Trie[V] {
	t := &Trie[V]{}
	t.snap.Store(&Snapshot[V]{root: &node[V]{}, hash: hasher{seed: maphash.MakeSeed(), mask: ^uint64(0)}})
	return t
}

// Load returns the newest snapshot.
func (t *Trie[V]) Load() *Snapshot[V] { return t.snap.Load() }

// Set stores v under a valid filter without a $share prefix. It keeps no reference to the memory of filter.
func (t *Trie[V]) Set(filter string, v V) {
	t.Update(func(tx *Tx[V]) { tx.Set(filter, v) })
}

// Delete removes filter and reports whether it was there.
func (t *Trie[V]) Delete(filter string) (found bool) {
	t.Update(func(tx *Tx[V]) { found = tx.Delete(filter) })
	return found
}

// Update runs f under the writer lock and publishes its edits, if there are any, as one snapshot with a new
// version. If f panics, nothing is published. f must edit the Trie only through tx.
func (t *Trie[V]) Update(f func(tx *Tx[V])) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.edits++
	tx := &Tx[V]{snap: *t.snap.Load(), edit: t.edits}
	f(tx)
	if tx.changed {
		next := tx.snap
		next.version = t.edits
		t.snap.Store(&next)
	}
	*tx = Tx[V]{}
}

// Set stores v under a valid filter without a $share prefix. It keeps no reference to the memory of filter.
func (tx *Tx[V]) Set(filter string, v V) { tx.set(filter, v, false) }

// SetKept is like Set, but does not copy a short filter. It saves memory if the caller keeps the same string
// anyway. The filter must not be a substring of a large buffer.
func (tx *Tx[V]) SetKept(filter string, v V) { tx.set(filter, v, len(filter) <= maxUncopiedFilter) }

// maxUncopiedFilter limits the bytes of a deleted filter that a surviving node can keep in memory.
const maxUncopiedFilter = 128

func (tx *Tx[V]) set(filter string, v V, noCopy bool) {
	tx.mustBeOpen()
	tx.changed = true
	n := tx.copyOnWrite(tx.snap.root)
	tx.snap.root = n
	for rest, more := filter, true; more; {
		whole := rest
		var level string
		level, rest, more = strings.Cut(rest, "/")
		next := n.child(tx.snap.hash, level)
		if next == nil {
			// One compressed node holds all the remaining levels.
			if !noCopy {
				whole = strings.Clone(whole)
			}
			tx.snap.n++
			tx.setChild(n, &node[V]{edit: tx.edit, text: whole, levelLen: uint16(len(level)), hasValue: true, value: v})
			return
		}
		if next.edit != tx.edit {
			next = tx.copyOnWrite(next)
			tx.setChild(n, next)
		}
		n = next
		if tail, ok := n.tail(); ok {
			if more && tail == rest {
				break // the compressed node holds exactly this filter
			}
			tx.splitNode(n)
		}
	}
	if !n.hasValue {
		tx.snap.n++
	}
	n.hasValue, n.value = true, v
}

// Delete removes filter and reports whether it was there.
func (tx *Tx[V]) Delete(filter string) bool {
	tx.mustBeOpen()
	if _, ok := tx.snap.Get(filter); !ok {
		return false
	}
	tx.changed = true
	tx.snap.n--
	tx.snap.root = tx.remove(tx.snap.root, filter, true)
	return true
}

// remove returns n, or a copy, without the filter whose remaining levels are rest; more is false if none
// remain. The caller detaches the result if it is empty. MaxLevels limits the depth of the recursion.
func (tx *Tx[V]) remove(n *node[V], rest string, more bool) *node[V] {
	n = tx.copyOnWrite(n)
	if !more {
		var none V
		n.hasValue, n.value = false, none
		return n
	}
	level, rest, more := strings.Cut(rest, "/")
	old := n.child(tx.snap.hash, level)
	if _, ok := old.tail(); ok {
		tx.removeChild(n, level)
		return n
	}
	next := tx.remove(old, rest, more)
	switch {
	case !next.hasValue && next.children == nil:
		tx.removeChild(n, level)
	case next != old:
		tx.setChild(n, next)
	}
	return n
}

// Get returns the value of filter, edits of this transaction included.
func (tx *Tx[V]) Get(filter string) (V, bool) {
	tx.mustBeOpen()
	return tx.snap.Get(filter)
}

func (tx *Tx[V]) mustBeOpen() {
	if tx.snap.root == nil {
		panic("routing: Tx used after the end of Update")
	}
}

// Len returns the number of filters.
func (s *Snapshot[V]) Len() int { return s.n }

// Version returns a number that increases with each published change of the Trie.
func (s *Snapshot[V]) Version() uint64 { return s.version }

// Get returns the value stored under exactly this filter, without wildcard matching.
func (s *Snapshot[V]) Get(filter string) (v V, ok bool) {
	n := s.root
	for rest, more := filter, true; more; {
		var level string
		level, rest, more = strings.Cut(rest, "/")
		if n = n.child(s.hash, level); n == nil {
			return v, false
		}
		if tail, ok := n.tail(); ok {
			if more && tail == rest {
				return n.value, true
			}
			return v, false
		}
	}
	return n.value, n.hasValue
}

// Match appends to dst the values of all filters that match the valid topic. Their order depends only on the
// filters and the topic. It allocates only to grow dst.
func (s *Snapshot[V]) Match(dst []V, topic string) []V {
	k := s.root.children
	if k == nil || topic == "" {
		return dst
	}
	if topic[0] != '$' {
		return k.match(s.hash, dst, topic)
	}
	// Wildcards must not match a first level that begins with $ [MQTT-4.7.2-1].
	level, rest, more := strings.Cut(topic, "/")
	if n := k.findLiteral(s.hash, level); n != nil {
		dst = n.match(s.hash, dst, rest, more)
	}
	return dst
}

// match appends the values at and below n that match rest, the topic's remaining levels (none unless more).
func (n *node[V]) match(h hasher, dst []V, rest string, more bool) []V {
	if tail, ok := n.tail(); ok {
		if more && matchLevels(tail, rest) || !more && tail == "#" { // "a/#" matches "a"
			dst = append(dst, n.value)
		}
		return dst
	}
	if more {
		if n.children == nil {
			return dst
		}
		return n.children.match(h, dst, rest)
	}
	if n.hasValue {
		dst = append(dst, n.value)
	}
	if n.children != nil && n.children.multi != nil {
		dst = append(dst, n.children.multi.value) // "a/#" matches "a"
	}
	return dst
}

// match appends the values of the filters in and below k that match topic, the remaining levels.
func (k *childSet[V]) match(h hasher, dst []V, topic string) []V {
	if k.multi != nil {
		dst = append(dst, k.multi.value)
	}
	if k.plus == nil && k.count == 0 {
		return dst
	}
	level, rest, more := strings.Cut(topic, "/")
	if n := k.findLiteral(h, level); n != nil {
		dst = n.match(h, dst, rest, more)
	}
	if k.plus != nil {
		dst = k.plus.match(h, dst, rest, more)
	}
	return dst
}

// Steps estimates the cost of Match as the number of nodes that it visits for topic. That is usually a few,
// but can approach the number of filters if they have wildcards at many levels.
func (s *Snapshot[V]) Steps(topic string) int {
	if s.root.children == nil || topic == "" {
		return 0
	}
	return s.root.children.countSteps(s.hash, topic)
}

func (k *childSet[V]) countSteps(h hasher, topic string) (sum int) {
	level, rest, more := strings.Cut(topic, "/")
	for _, n := range [...]*node[V]{k.findLiteral(h, level), k.plus} {
		if n == nil {
			continue
		}
		sum++
		if more && n.children != nil {
			sum += n.children.countSteps(h, rest)
		}
	}
	return sum
}

// All yields every filter with its value, sorted level by level. It sorts as it
// goes, so it is for listings and not for hot paths.
func (s *Snapshot[V]) All() iter.Seq2[string, V] {
	return func(yield func(string, V) bool) {
		if s.root.children != nil {
			s.root.children.yieldAll(nil, yield)
		}
	}
}

// yieldAll yields the filters below k in order, each after prefix. It returns false if yield has stopped it.
func (k *childSet[V]) yieldAll(prefix []byte, yield func(string, V) bool) bool {
	nodes := k.appendTo(nil)
	slices.SortFunc(nodes, compareLevels)
	for _, n := range nodes {
		path := append(prefix, n.text...)
		if n.hasValue && !yield(string(path), n.value) {
			return false
		}
		if n.children != nil && !n.children.yieldAll(append(path, '/'), yield) {
			return false
		}
	}
	return true
}
