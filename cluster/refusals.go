package cluster

import (
	"errors"
	"sync/atomic"
	"syscall"
	"time"
)

// Refusals remembers an incarnation whose port was closed a moment ago. The log takes seconds to
// call a killed node down, and it would be dialled for each of its clients meanwhile.
type Refusals struct{ last atomic.Pointer[refusal] }

type refusal struct {
	incarnation uint64
	at          time.Time
}

const refusalLasts = 250 * time.Millisecond

// Note takes the outcome of a question to an incarnation.
func (r *Refusals) Note(incarnation uint64, err error) {
	if errors.Is(err, syscall.ECONNREFUSED) {
		r.last.Store(&refusal{incarnation, time.Now()})
	}
}

// Lately returns the incarnation that need not be asked now, or 0.
func (r *Refusals) Lately() uint64 {
	if l := r.last.Load(); l != nil && time.Since(l.at) < refusalLasts {
		return l.incarnation
	}
	return 0
}
