package listener

import (
	"container/list"
	"net/netip"
	"time"
)

// overdue is the wait from which a fairQueue counts as overloaded.
const overdue = 2 * time.Second

// fairQueue is a queue in which sources take turns, so that a source with a thousand
// connections does not keep the others waiting. Its caller locks it.
//
// While it is overloaded, every other call goes to a recent arrival. Clients give up after a
// while, so a long queue in strict order would serve only those that are about to, for ever.
type fairQueue[T any] struct {
	turns  list.List // of *line[T], the next one first
	lines  map[netip.Addr]*line[T]
	n      int
	jumped bool // the last call was out of order
}

// line holds the waiters of one source.
type line[T any] struct {
	source  netip.Addr
	waiters list.List // of *waiter[T], oldest first
	turn    *list.Element
}

type waiter[T any] struct {
	value T
	since time.Time
	line  *line[T] // nil once it has left the queue
	at    *list.Element
}

// join adds a connection of source.
func (q *fairQueue[T]) join(source netip.Addr, value T) *waiter[T] {
	l := q.lines[source]
	if l == nil {
		if q.lines == nil {
			q.lines = map[netip.Addr]*line[T]{}
		}
		l = &line[T]{source: source}
		l.turn, q.lines[source] = q.turns.PushBack(l), l
	}
	w := &waiter[T]{value: value, since: time.Now(), line: l}
	w.at = l.waiters.PushBack(w)
	q.n++
	return w
}

// of returns how many connections of source wait.
func (q *fairQueue[T]) of(source netip.Addr) int {
	if l := q.lines[source]; l != nil {
		return l.waiters.Len()
	}
	return 0
}

// next returns the source whose turn it is; there must be one.
func (q *fairQueue[T]) next() netip.Addr { return q.turns.Front().Value.(*line[T]).source }

// call removes and returns the next one; there must be one.
func (q *fairQueue[T]) call() T {
	next := q.turns.Front().Value.(*line[T])
	if q.jumped = !q.jumped && time.Since(next.oldest().since) > overdue; !q.jumped {
		return q.callFrom(next)
	}
	w := q.turns.Back().Value.(*line[T]).waiters.Back().Value.(*waiter[T])
	q.leave(w)
	return w.value
}

// callIf removes and returns the next one whose source is wanted, if there is one.
func (q *fairQueue[T]) callIf(wanted func(netip.Addr) bool) (value T, ok bool) {
	for e := q.turns.Front(); e != nil; e = e.Next() {
		if l := e.Value.(*line[T]); wanted(l.source) {
			return q.callFrom(l), true
		}
	}
	return value, false
}

func (q *fairQueue[T]) callFrom(l *line[T]) T {
	w := l.oldest()
	q.turns.MoveToBack(l.turn)
	q.leave(w)
	return w.value
}

func (l *line[T]) oldest() *waiter[T] { return l.waiters.Front().Value.(*waiter[T]) }

// leave removes a connection, and reports whether it was still there.
func (q *fairQueue[T]) leave(w *waiter[T]) bool {
	l := w.line
	if l == nil {
		return false
	}
	w.line = nil
	if l.waiters.Remove(w.at); l.waiters.Len() == 0 {
		q.turns.Remove(l.turn)
		delete(q.lines, l.source)
	}
	if q.n--; q.n == 0 {
		q.lines = nil // a map keeps the memory of a storm
	}
	return true
}
