package fsm

import (
	"slices"
	"strings"
)

// subSet holds the subscriptions of a session. It is never changed in place, because other goroutines read it without
// a lock. A change copies only one path of each tree, so it costs about the same however many there are.
type subSet struct {
	all *subTree
	// These are the shared subscriptions, and those with an unfinished retained delivery.
	shared, retaining *subTree
	// count includes the deposits, which the client has not asked for.
	count, deposits int
}

// with returns a copy of the set in which n is the subscription of a filter. If n is nil, that is removed.
func (s subSet) with(filter string, n *sub) subSet {
	old := s.all.find(filter)
	update := func(t *subTree, belongs func(*sub) bool) *subTree {
		switch {
		case n != nil && belongs(n):
			return t.with(filter, n)
		case old != nil && belongs(old):
			return t.with(filter, nil)
		}
		return t
	}
	s.all = update(s.all, func(*sub) bool { return true })
	s.shared = update(s.shared, (*sub).isShared)
	s.retaining = update(s.retaining, func(n *sub) bool { return n.retained != nil })
	added := 0
	if old != nil {
		added--
	}
	if n != nil {
		added++
	}
	if s.count += added; IsDeposit(filter) {
		s.deposits += added
	}
	return s
}

// subTree is an immutable B-tree of subscriptions, sorted by filter. A node has either subs or children, and is never
// empty. Nodes are not merged when they shrink. The empty tree is nil.
type subTree struct {
	subs     []*sub
	children []*subTree
}

// maxTreeNode is the most subscriptions or children that a node of a subTree has.
const maxTreeNode = 64

func searchSub(l []*sub, filter string) (int, bool) {
	return slices.BinarySearchFunc(l, filter, func(s *sub, f string) int { return strings.Compare(s.Filter, f) })
}

// childFor returns the index of the child in which a filter is, or belongs.
func (t *subTree) childFor(filter string) int {
	i, found := slices.BinarySearchFunc(t.children, filter, func(c *subTree, f string) int {
		for c.children != nil {
			c = c.children[0]
		}
		return strings.Compare(c.subs[0].Filter, f)
	})
	if found {
		return i
	}
	return max(i-1, 0)
}

func (t *subTree) find(filter string) *sub {
	if t == nil {
		return nil
	}
	for t.children != nil {
		t = t.children[t.childFor(filter)]
	}
	if i, found := searchSub(t.subs, filter); found {
		return t.subs[i]
	}
	return nil
}

// with is like subSet.with.
func (t *subTree) with(filter string, n *sub) *subTree {
	if t == nil {
		t = new(subTree)
	}
	switch nodes := t.replace(filter, n); len(nodes) {
	case 0:
		return nil
	case 1:
		return nodes[0]
	default:
		return &subTree{children: nodes}
	}
}

// replace returns the nodes that take the place of t after a change: none if it is empty, and two if it is too large.
func (t *subTree) replace(filter string, n *sub) (nodes []*subTree) {
	if t.children != nil {
		i := t.childFor(filter)
		for _, part := range splitNode(slices.Concat(t.children[:i], t.children[i].replace(filter, n), t.children[i+1:])) {
			nodes = append(nodes, &subTree{children: part})
		}
		return nodes
	}
	i, found := searchSub(t.subs, filter)
	added, rest := []*sub{n}, t.subs[i:]
	if n == nil {
		added = nil
	}
	if found {
		rest = rest[1:]
	}
	for _, part := range splitNode(slices.Concat(t.subs[:i], added, rest)) {
		nodes = append(nodes, &subTree{subs: part})
	}
	return nodes
}

func splitNode[T any](l []T) [][]T {
	switch {
	case len(l) == 0:
		return nil
	case len(l) <= maxTreeNode:
		return [][]T{l}
	}
	return [][]T{slices.Clone(l[:len(l)/2]), slices.Clone(l[len(l)/2:])}
}

// list returns the subscriptions in order. The result is read-only. It is a new slice only for a large tree.
func (t *subTree) list() []*sub {
	switch {
	case t == nil:
		return nil
	case t.children == nil:
		return t.subs
	}
	return t.appendTo(nil)
}

func (t *subTree) appendTo(l []*sub) []*sub {
	for _, c := range t.children {
		l = c.appendTo(l)
	}
	return append(l, t.subs...)
}

func (s *sess) subSet() subSet {
	if p := s.subs.Load(); p != nil {
		return *p
	}
	return subSet{}
}

// subList returns all subscriptions of s, by filter. Apply must not call it for each message or SUBSCRIBE, because a
// session can have tens of thousands.
func (s *sess) subList() []*sub { return s.subSet().all.list() }

// sharedSubs returns the subscriptions of s for which isShared is true, by filter.
func (s *sess) sharedSubs() []*sub { return s.subSet().shared.list() }

func (s *sess) findSub(filter string) *sub { return s.subSet().all.find(filter) }

// subsEdit changes several subscriptions of one session. Other goroutines see the session's changes together, after
// commit. Filters and groups change immediately.
type subsEdit struct {
	st      *state
	s       *sess
	changes map[string]*sub // by filter text; nil for a removal
}

func (st *state) editSubs(s *sess) *subsEdit {
	return &subsEdit{st: st, s: s, changes: map[string]*sub{}}
}

func (e *subsEdit) find(filter string) *sub {
	if n, changed := e.changes[filter]; changed {
		return n
	}
	return e.s.findSub(filter)
}

func (e *subsEdit) put(n *sub) {
	e.changes[n.Filter] = n
	e.st.indexSub(e.s, n)
}

func (e *subsEdit) remove(n *sub) {
	e.changes[n.Filter] = nil
	e.st.unindexSub(e.s, n)
}

func (e *subsEdit) commit() {
	if len(e.changes) == 0 {
		return
	}
	set := e.s.subSet()
	for filter, n := range e.changes { // The order affects only the shape of the trees.
		set = set.with(filter, n)
	}
	e.st.setSubs(e.s, set)
}

// setSubs replaces the subscriptions of s, and updates the total count.
func (st *state) setSubs(s *sess, set subSet) {
	if !s.isPlaceholder() {
		st.subscriptions += set.count - s.subSet().count
	}
	st.countOfflineSubs(s, -1)
	s.subs.Store(&set)
	st.countOfflineSubs(s, 1)
	st.watch.markDue(s)
	s.isLoadKnown = false
}

func (st *state) countOfflineSubs(s *sess, sign int) {
	if set := s.subSet(); s.rec.Owner == "" && !s.isPlaceholder() {
		st.offlineSubscriptions += sign * (set.count - set.deposits)
	}
}

// attachSub adds or replaces one subscription in memory, in the session's set and in the index for matching.
func (st *state) attachSub(s *sess, n *sub) {
	st.setSubs(s, s.subSet().with(n.Filter, n))
	st.indexSub(s, n)
}
