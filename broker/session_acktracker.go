package broker

import (
	"cmp"
	"slices"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// ackTracker holds the sorted Raft log positions of the messages being delivered to a session. A position is
// settled once it is acknowledged or dropped. It is kept until all earlier ones are, to detect duplicates.
type ackTracker struct {
	items []trackedPos
	head  int
}

// trackedPos is a copy of the message at a Raft log position, and whether it has been acknowledged or dropped.
type trackedPos struct {
	pos     session.Pos
	copyID  session.Copy
	settled bool
}

// search returns the index in items at which a copy is, or would be inserted, and whether it is present.
func (l *ackTracker) search(pos session.Pos, copyID session.Copy) (int, bool) {
	// Usually the first position is being settled, or a new last one is being added.
	if l.head < len(l.items) {
		if first := l.items[l.head]; first.pos == pos && first.copyID == copyID {
			return l.head, true
		}
		if l.items[len(l.items)-1].pos < pos {
			return len(l.items), false
		}
	}
	i, ok := slices.BinarySearchFunc(l.items[l.head:], pos, func(o trackedPos, p session.Pos) int {
		return cmp.Or(cmp.Compare(o.pos, p), cmp.Compare(o.copyID, copyID))
	})
	return i + l.head, ok
}

// has reports whether any copy of the message at pos is tracked.
func (l *ackTracker) has(pos session.Pos) bool {
	i, _ := l.search(pos, 0)
	return i < len(l.items) && l.items[i].pos == pos
}

func (l *ackTracker) add(pos session.Pos, copyID session.Copy) {
	if i, ok := l.search(pos, copyID); !ok {
		l.items = slices.Insert(l.items, i, trackedPos{pos: pos, copyID: copyID})
	}
}

// settle marks a copy as acknowledged or dropped, and discards the positions at the front whose copies all are.
func (l *ackTracker) settle(pos session.Pos, copyID session.Copy) {
	i, ok := l.search(pos, copyID)
	if !ok {
		return
	}
	l.items[i].settled = true
	for j := l.head; j < len(l.items) && l.items[j].settled; j++ {
		if j+1 == len(l.items) || l.items[j+1].pos != l.items[j].pos {
			l.head = j + 1
		}
	}
	switch {
	case l.head == len(l.items):
		if cap(l.items) > maxIdleCap {
			l.items = nil
		}
		l.items, l.head = l.items[:0], 0
	case l.head >= 1024 && l.head*2 >= len(l.items):
		l.items = slices.Delete(l.items, 0, l.head)
		l.head = 0
	}
}

// len returns the number of positions from the first unsettled one on.
func (l *ackTracker) len() int { return len(l.items) - l.head }

// firstUnsettled returns the lowest position that still awaits its acknowledgement, if there is one.
func (l *ackTracker) firstUnsettled() (session.Pos, bool) {
	if l.head == len(l.items) {
		return 0, false
	}
	return l.items[l.head].pos, true
}
