package fsm

import (
	"maps"
	"slices"
)

// subsEdit is a change of several subscriptions of one session. Other goroutines read the
// session's list without a lock, so a change copies it: once for all, in commit. Until then the
// list is as before, while filters and groups change at once.
type subsEdit struct {
	st *state
	s  *sess
	to map[string]*sub // by filter; nil: removed
}

func (st *state) editSubs(s *sess) *subsEdit {
	return &subsEdit{st: st, s: s, to: map[string]*sub{}}
}

func (e *subsEdit) find(filter string) *sub {
	if n, changed := e.to[filter]; changed {
		return n
	}
	return e.s.find(filter)
}

// attach puts a subscription, new or changed, in all the places where it is looked up.
func (e *subsEdit) attach(n *sub) {
	e.to[n.Filter] = n
	e.st.link(e.s, n)
}

// detach is attach undone.
func (e *subsEdit) detach(n *sub) {
	e.to[n.Filter] = nil
	e.st.unlink(e.s, n)
}

func (e *subsEdit) commit() {
	if len(e.to) == 0 {
		return
	}
	rest := e.s.list()
	l := make([]*sub, 0, len(rest)+len(e.to))
	for _, filter := range slices.Sorted(maps.Keys(e.to)) {
		i, had := searchSub(rest, filter)
		l, rest = append(l, rest[:i]...), rest[i:]
		if had {
			rest = rest[1:]
		}
		if n := e.to[filter]; n != nil {
			l = append(l, n)
		}
	}
	if l = append(l, rest...); len(l) <= cap(l)/2 {
		l = slices.Clone(l)
	}
	e.st.setSubs(e.s, l)
}

// setSubs publishes the list of a session's subscriptions.
func (st *state) setSubs(s *sess, l []*sub) {
	if !s.keeps() {
		st.subscriptions += len(l) - len(s.list())
	}
	s.subs.Store(&l)
}

// attach is an edit of one subscription.
func (st *state) attach(s *sess, n *sub) {
	// Loading comes in the order of the list. No reader looks beyond the length that it has seen.
	if l := s.list(); len(l) == 0 || l[len(l)-1].Filter < n.Filter {
		st.setSubs(s, append(l, n))
		st.link(s, n)
		return
	}
	e := st.editSubs(s)
	e.attach(n)
	e.commit()
}
