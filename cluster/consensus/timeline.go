package consensus

import (
	"slices"
	"time"
)

// timeline remembers when a growing Raft index reached its values, so that a lag in entries becomes one in time.
type timeline []timedIndex

type timedIndex struct {
	index uint64
	at    time.Duration
}

// add records the index at the time now, and forgets the details of the time before since.
func (t *timeline) add(index uint64, now, since time.Duration) {
	if n := len(*t); n == 0 || index > (*t)[n-1].index {
		*t = append(*t, timedIndex{index, now})
	}
	for len(*t) > 1 && (*t)[1].at < since {
		*t = (*t)[1:]
	}
}

// lag returns for how long the index has been above the given one, or 0 if it is not.
func (t timeline) lag(index uint64, now time.Duration) time.Duration {
	i, _ := slices.BinarySearchFunc(t, index, func(p timedIndex, index uint64) int {
		if p.index <= index {
			return -1
		}
		return 1
	})
	if i == len(t) {
		return 0
	}
	return now - t[i].at
}
