package auth

import (
	"container/list"
	"time"
)

// maxTallies bounds a Tally, and half of a recent.
const maxTallies = 32_768

// recent is a map that holds the last maxTallies keys that were put, and at most twice as
// many. The zero value is empty.
type recent[V any] struct{ young, old map[uint64]V }

func (r *recent[V]) get(key uint64) V {
	if v, ok := r.young[key]; ok {
		return v
	}
	return r.old[key]
}

func (r *recent[V]) put(key uint64, v V) {
	if r.young == nil || len(r.young) >= maxTallies {
		r.old, r.young = r.young, map[uint64]V{}
	}
	r.young[key] = v
	delete(r.old, key)
}

// Tally counts what happened of late, by key, for a bounded number of keys. It is not
// safe for concurrent use.
type Tally[K comparable] struct {
	limit  float64 // 0: nothing is counted
	drain  float64 // a second
	counts map[K]*list.Element
	byUse  *list.List // of *tallied[K], the newest first
}

type tallied[K comparable] struct {
	key   K
	level float64
	at    time.Time
}

// NewTally returns a Tally that is full at limit, of which all is forgotten again
// within window; a limit of 0 is never reached.
func NewTally[K comparable](limit int, window time.Duration) *Tally[K] {
	return &Tally[K]{limit: float64(limit), drain: float64(limit) / window.Seconds(), counts: map[K]*list.Element{}, byUse: list.New()}
}

// Add counts one, and reports whether that made it full.
func (t *Tally[K]) Add(key K, now time.Time) (reached bool) {
	if t.limit == 0 {
		return false
	}
	e := t.counts[key]
	if e == nil {
		if t.byUse.Len() >= maxTallies {
			last := t.byUse.Back()
			delete(t.counts, last.Value.(*tallied[K]).key)
			t.byUse.Remove(last)
		}
		e = t.byUse.PushFront(&tallied[K]{key: key, at: now})
		t.counts[key] = e
	}
	c := e.Value.(*tallied[K])
	before := t.level(c, now)
	c.level, c.at = min(before+1, t.limit), now
	t.byUse.MoveToFront(e)
	return before < t.limit && before+1 >= t.limit
}

// level is what is left of a count.
func (t *Tally[K]) level(c *tallied[K], now time.Time) float64 {
	return max(0, c.level-now.Sub(c.at).Seconds()*t.drain)
}

// Take counts one unless that is too many, and reports whether it did.
func (t *Tally[K]) Take(key K, now time.Time) bool {
	if e := t.counts[key]; e != nil && t.level(e.Value.(*tallied[K]), now) > t.limit-1 {
		return false
	}
	t.Add(key, now)
	return true
}
