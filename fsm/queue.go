package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"google.golang.org/protobuf/proto"
)

// applyProgress records how far a client has acknowledged its queue, retained messages and history replays.
func (a *applier) applyProgress(p *logpb.SessionProgress) {
	var r Result
	s := a.sessionAtEpoch(p.Client, p.Epoch, &r)
	a.receipts.recordProgressReceipts(s, p)
	if s == nil {
		a.recordCutMarker(p.Client)
		return
	}
	a.connectors.countExpired(s, p.Expired, session.Pos(p.Cursor))
	a.acknowledgeUpTo(s, session.Pos(p.Cursor))
	a.applyMemberProgress(s, p)
	a.advanceRetained(s, p.Replayed)
	a.advanceHistoryReplays(s, p.Playbacks)
}

// acknowledgeUpTo advances the cursor of s, and deletes the outbound QoS 2 states of the messages that it passes.
func (a *applier) acknowledgeUpTo(s *sess, to session.Pos) {
	was := s.cursorPos()
	if to <= was {
		return
	}
	for p, o := range s.outbound {
		// The keys of retained messages lie beyond every cursor. A state before the old cursor belongs to a
		// message that was trimmed in flight, and is deleted when its exchange completes.
		if p > was && p <= to && !isSkipped(o) {
			a.deleteOutState(s, p)
		}
	}
	a.moveCursor(s, to)
}

// moveCursor stores the position up to which the queue of s is done, so that older messages can be collected.
func (a *applier) moveCursor(s *sess, to session.Pos) {
	s.cursor.Store(uint64(to))
	a.set(namedKey(keyCursor, s.rec.Client), uint64Value(uint64(to)))
	a.moved = append(a.moved, s)
	if l := s.ledger; l != nil && s == l.queue && l.Legacy != 0 && uint64(to) >= l.Legacy {
		a.connectors.editLedger(l).Legacy = 0
		a.connectors.updateRoutes(s)
	}
}

// hasBacklogOn reports whether unacknowledged messages are queued for s through its subscription n.
func (s *sess) hasBacklogOn(n *sub) bool {
	return n.hasQueue() && session.Pos(n.filter.lastPos.Load()) > max(s.cursorPos(), n.since)
}

func (t *visibleState) session(client string) *sess {
	if found, ok := t.sessions.Load(client); ok {
		return found.(*sess)
	}
	return nil
}

// Cursor returns the position up to which a client's messages are acknowledged or dropped. It does not block.
func (s *Store) Cursor(client string) session.Pos {
	if o := s.visible.Load().session(client); o != nil {
		return o.cursorPos()
	}
	return 0
}

// hasBacklog reports whether s has unacknowledged messages. All nodes agree, whatever they have collected.
func (s *sess) hasBacklog() bool { return slices.ContainsFunc(s.subList(), s.hasBacklogOn) }

// hasQueue reports whether messages that match n are queued on its filter, and not only delivered live.
func (n *sub) hasQueue() bool { return (n.QoS > 0 || n.queuesQoS0) && n.since != sinceRouted }

// posting is the key of a queue index entry: the message at pos is queued for the sessions of one filter.
type posting struct {
	filter uint64
	pos    session.Pos
}

// enqueue stores m once, and a posting (queue index entry) for each filter. It sorts filters in place and does
// not retain the slice.
func (a *applier) enqueue(p session.Pos, m *session.Message, filters []*filter) {
	a.enqueueFailed(p, m, filters, nil)
}

// enqueueFailed is enqueue for a message of a share group, which keeps the record of its failures if it has one.
func (a *applier) enqueueFailed(p session.Pos, m *session.Message, filters []*filter, failure *logpb.Failure) {
	// The order of a trie's matches differs between nodes.
	slices.SortFunc(filters, func(a, b *filter) int { return cmp.Compare(a.id, b.id) })
	size, alone := uint64(m.Size()), uint64(0)
	if len(filters) == 1 {
		alone = size
	}
	for _, f := range filters {
		n, sum := f.posted.Load()+1, f.bytes.Load()+size
		a.writePosting(f.id, p, n, sum, alone)
		f.posted.Store(n)
		f.bytes.Store(sum)
		f.lastPos.Store(uint64(p))
		a.trackPosting(f, n, sum)
	}
	var tail []byte
	if failure != nil {
		var err error
		tail, err = proto.MarshalOptions{Deterministic: true}.Marshal(&logpb.Message{Failure: failure})
		a.err = cmp.Or(a.err, err)
	}
	stored, head := *m, []byte(nil)
	if ref, ok := a.referToPayload(p, m.Payload, filters); ok {
		stored.Payload, head = nil, ref.append(make([]byte, 0, referenceBytes))
	}
	a.writeMessage(p, len(head)+sizeMessage(&stored, filters)+len(tail), func(dst []byte) []byte {
		return append(appendMessage(append(dst, head...), &stored, filters), tail...)
	})
	a.state.stored.addMessage(size)
	a.posted = append(a.posted, newRecentMessage(p, size, filters))
	a.cacheSharedMessage(uncommittedMessage{p, m, failure, len(filters) == 1}, filters)
}

// eachPosting calls f with the position and value of each posting (queue index entry) of a filter after the
// given position, in order, until f returns false.
func eachPosting(db pebble.Reader, filter uint64, after session.Pos, f func(p session.Pos, tally []byte) (bool, error)) error {
	return eachInRange(db, postingKey(filter, after+1), postingKey(filter+1, 0), func(k, v []byte) (bool, error) {
		_, p, err := parsePostingKey(k)
		if err != nil {
			return false, err
		}
		return f(p, v)
	})
}

var errNoMessage = errors.New("a posting has no message")

func missingMessageError(p session.Pos) error {
	return fmt.Errorf("%w (%d.%d)", errNoMessage, p.Index(), p.Item())
}

// readMessageRecord passes the record of the queued message at p to decode, which must not keep it.
func readMessageRecord[T any](db pebble.Reader, p session.Pos, decode func(record []byte) (T, error)) (none T, _ error) {
	record, closer, err := db.Get(messageKey(p))
	if errors.Is(err, pebble.ErrNotFound) {
		return none, missingMessageError(p)
	}
	if err != nil {
		return none, err
	}
	defer closer.Close()
	return decode(record)
}

// readMessage reads the queued message at p, with its payload.
func (a *applier) readMessage(p session.Pos) (*logpb.Message, error) {
	payloads := a.gen.payloads.current.Load()
	return readMessageRecord(a.db, p, func(record []byte) (*logpb.Message, error) { return payloads.decodeMessage(p, record) })
}
