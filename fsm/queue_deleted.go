package fsm

import (
	"cmp"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// reportDeletedQueue emits an event of kind if subs, which s is about to lose, have unacknowledged messages.
func reportDeletedQueue(a *applier, kind EventKind, s *sess, subs []*sub) {
	count, err := s.countOwnQueue(a.db, subs)
	if a.err = cmp.Or(a.err, err); count > 0 {
		a.emit(Event{Kind: kind, Client: s.client, Number: uint64(count)})
	}
}

// countOwnQueue counts the unacknowledged messages of subs, including imported ones. As for the queue limits, a message
// counts once for each filter. Share groups report their own.
func (s *sess) countOwnQueue(db pebble.Reader, subs []*sub) (count int, err error) {
	var it *pebble.Iterator
	for _, n := range subs {
		f, from := n.filter, max(n.since, s.cursorPos())
		if n.QoS == 0 || f.group != nil && !isImportSub(n) || s.isRoute(n) || !s.hasBacklogOn(n) {
			continue
		}
		if it == nil {
			if it, err = db.NewIter(nil); err != nil {
				return 0, err
			}
			defer func() { err = errors.Join(err, it.Close()) }()
		}
		count++ // The first message counts even if its batch is not committed yet.
		if it.SetBounds(postingKey(f.id, from+1), postingKey(f.id+1, 0)); it.First() {
			first, _, err := parseTally(it.Value())
			if err != nil {
				return 0, err
			}
			count += int(max(f.posted.Load(), first) - first)
		}
	}
	return count, nil
}
