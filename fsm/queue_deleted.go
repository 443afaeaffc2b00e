package fsm

import (
	"cmp"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/mqtt/session"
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
	for _, n := range subs {
		f := n.filter
		if n.QoS == 0 || f.group != nil && !isImportSub(n) || s.isRoute(n) || !s.hasBacklogOn(n) {
			continue
		}
		count++ // The first message counts even if its batch is not committed yet.
		err = cmp.Or(err, eachPosting(db, f.id, max(n.since, s.cursorPos()), func(_ session.Pos, tally []byte) (more bool, _ error) {
			first, _, err := parseTally(tally)
			count += int(max(f.posted.Load(), first) - first)
			return false, err
		}))
	}
	return count, err
}
