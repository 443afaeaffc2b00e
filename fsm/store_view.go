package fsm

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// view implements View with a Pebble snapshot. Queue uses the session's current subscriptions: a removed one
// has no queued messages any more, and a newer one has none in the snapshot.
type view struct {
	gen      *generation
	snap     *pebble.Snapshot
	payloads *payloadSet // those to which snap refers
	visible  *visibleState
	pos      session.Pos
	now      int64
	postings []queuedPosting
	keep     Keeper
	// isListing makes Queue omit the jobs that belong to a share group.
	isListing bool
}

// View returns a snapshot of the queued and retained messages without blocking. The caller must close it.
func (s *Store) View() View {
	v, err := s.view()
	if err != nil {
		return closedView{session.At(s.applied.Load()+1, 0) - 1}
	}
	return v
}

func (s *Store) view() (*view, error) {
	// The index is read before the snapshot is taken, so that pos is never beyond what the snapshot holds.
	at, stamp, table := s.applied.Load(), s.clusterTime.Load(), s.visible.Load()
	gen, err := s.acquireGeneration()
	if err != nil {
		return nil, err
	}
	snap, payloads := gen.payloads.newSnapshot()
	return &view{gen: gen, snap: snap, payloads: payloads, visible: table, pos: session.At(at+1, 0) - 1, now: stamp, keep: keepAll}, nil
}

func (v *view) Pos() session.Pos { return v.pos }

func (v *view) SetKeeper(keep Keeper) { v.keep = keep }

// Keeper decides whether a read takes the message at a position, and whether it goes on after it. m.Payload belongs to the
// store and is valid only during the call, so a Keeper that takes m must replace it with a copy.
type Keeper func(pos session.Pos, m *session.Message) (take, more bool)

func keepAll(_ session.Pos, m *session.Message) (take, more bool) {
	m.Payload = bytes.Clone(m.Payload)
	return true, true
}

// Close releases the snapshot. It must be called only once.
func (v *view) Close() error {
	err := v.snap.Close()
	v.gen.release()
	return err
}

type queuedPosting struct {
	pos session.Pos
	sub *sub
}

// QueueReadBytes is the total size of messages after which one call of View.Queue stops reading.
const QueueReadBytes = 4 << 20

// Queue returns a client's unacknowledged messages (see View), at one seek for each filter that has any.
func (v *view) Queue(dst []Queued, client string, after session.Pos, limit int) ([]Queued, error) {
	s := v.visible.session(client)
	if s == nil {
		return dst, nil
	}
	return v.readQueue(dst, s, max(after, s.cursorPos()), limit)
}

// readQueue is Queue without regard to the session's cursor.
func (v *view) readQueue(dst []Queued, s *sess, after session.Pos, limit int) ([]Queued, error) {
	v.postings = v.postings[:0]
	var qos0 []*sub // these may match a message without having a posting for it
	for _, n := range s.subList() {
		from := max(after, n.since)
		if n.QoS == 0 && n.filter.group == nil {
			qos0 = append(qos0, n)
		}
		if !n.hasQueue() || session.Pos(n.filter.lastPos.Load()) <= from || v.isListing && v.belongsToGroup(s, n) {
			continue
		}
		count := 0
		err := eachPosting(v.snap, n.filter.id, from, func(p session.Pos, _ []byte) (bool, error) {
			v.postings = append(v.postings, queuedPosting{p, n})
			count++
			// No filter can contribute more than limit messages.
			return count < limit, nil
		})
		if err != nil {
			return dst, err
		}
	}
	slices.SortStableFunc(v.postings, func(a, b queuedPosting) int { return cmp.Compare(a.pos, b.pos) })
	have := len(dst)
	dst, err := v.readMessages(dst, limit)
	for i := have; len(qos0) > 0 && i < len(dst); i++ {
		// One copy names all subscriptions that match [MQTT-3.3.4-3].
		for _, n := range qos0 {
			if n.since < dst[i].Pos && !dst[i].hasFilter(n.Filter) && topics.Match(n.Filter, dst[i].Message.Topic) {
				dst[i].Subscriptions = append(dst[i].Subscriptions, n.Subscription)
			}
		}
	}
	return dst, err
}

func (q *Queued) hasFilter(filter string) bool {
	return slices.ContainsFunc(q.Subscriptions, func(s session.Subscription) bool { return s.Filter == filter })
}

// readMessages appends the messages to which the sorted v.postings refer. It uses one iterator, which keeps
// its current block. Separate lookups would search that block again, and reread it if the cache is small.
func (v *view) readMessages(dst []Queued, limit int) (_ []Queued, err error) {
	if len(v.postings) == 0 {
		return dst, nil
	}
	last := v.postings[len(v.postings)-1].pos
	it, err := v.snap.NewIter(&pebble.IterOptions{LowerBound: messageKey(v.postings[0].pos), UpperBound: messageKey(last + 1)})
	if err != nil {
		return dst, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for i, size := 0, 0; i < len(v.postings) && limit > 0 && size < QueueReadBytes; {
		q := Queued{Pos: v.postings[i].pos}
		for ; i < len(v.postings) && v.postings[i].pos == q.Pos; i++ {
			q.Subscriptions = append(q.Subscriptions, v.postings[i].sub.Subscription)
		}
		if k := messageKey(q.Pos); !it.SeekGE(k) || !bytes.Equal(it.Key(), k) {
			if err := it.Error(); err != nil {
				return dst, err
			}
			continue // the cursor has passed it since, and it was deleted
		}
		m, err := v.payloads.borrowMessage(q.Pos, it.Value())
		if err != nil {
			return dst, err
		}
		q.Message, q.Failure = messageOf(m), m.Failure
		take, more := v.keep(q.Pos, q.Message)
		if take {
			dst = append(dst, q)
		}
		if !more {
			break
		}
		limit--
		size += q.Message.Size()
	}
	return dst, nil
}

// Retained yields the retained messages that match filter (see View), and seeks past keys that cannot match.
func (v *view) Retained(filter string, after []byte, upTo session.Pos, yield func(session.Pos, *session.Message) bool) error {
	if !strings.ContainsAny(filter, "+#") {
		return v.retainedForTopic(filter, after, upTo, yield)
	}
	it, err := v.snap.NewIter(&pebble.IterOptions{LowerBound: []byte{keyRetained}, UpperBound: []byte{keyRetained + 1}})
	if err != nil {
		return err
	}
	scan := topics.NewTopicScan(filter)
	seek := append([]byte{keyRetained}, scan.Start()...)
	if len(after) > 0 && bytes.Compare(after, seek[1:]) >= 0 {
		seek = append(append(seek[:1], after...), 0) // the next possible key
	}
	for ok := it.SeekGE(seek); ok; {
		match, next, done := scan.Next(it.Key()[1:])
		if match {
			more, err := v.yieldRetained(it.Value(), upTo, yield)
			if err != nil {
				return errors.Join(err, it.Close())
			}
			if !more {
				break
			}
		}
		if done {
			break
		}
		if next == nil {
			ok = it.Next()
		} else {
			seek = append(append(seek[:0], keyRetained), next...)
			ok = it.SeekGE(seek)
		}
	}
	return it.Close()
}

// retainedForTopic is Retained for the common case of a filter without wildcards, which needs one lookup.
func (v *view) retainedForTopic(topic string, after []byte, upTo session.Pos, yield func(session.Pos, *session.Message) bool) error {
	k := retainedKey(topic)
	if len(after) > 0 && bytes.Compare(after, k[1:]) >= 0 {
		return nil
	}
	it, err := v.snap.NewIter(&pebble.IterOptions{UseL6Filters: true}) // Get would not use the last level's Bloom filters
	if err != nil {
		return err
	}
	if it.SeekPrefixGE(k) {
		_, err = v.yieldRetained(it.Value(), upTo, yield)
	}
	return errors.Join(err, it.Close())
}

// yieldRetained decodes a retained message and passes it to yield, unless it has expired or is newer than
// upTo. more is false if yield asks to stop.
func (v *view) yieldRetained(value []byte, upTo session.Pos, yield func(session.Pos, *session.Message) bool) (more bool, err error) {
	p, m, err := borrowRetained(value)
	if err != nil {
		return false, err
	}
	if expired := m.ExpiresAt != 0 && m.ExpiresAt <= v.now; expired || p > upTo {
		return true, nil
	}
	take, more := v.keep(p, m)
	return (!take || yield(p, m)) && more, nil
}

func parseRetained(v []byte) (session.Pos, *session.Message, error) {
	p, m, err := borrowRetained(v)
	if err == nil {
		m.Payload = bytes.Clone(m.Payload)
	}
	return p, m, err
}

// borrowRetained decodes a retained message without copying its payload.
func borrowRetained(v []byte) (session.Pos, *session.Message, error) {
	if len(v) < 8 {
		return 0, nil, errors.New("a retained message is truncated")
	}
	p, err := parseUint64(v[:8])
	if err != nil {
		return 0, nil, err
	}
	rec, err := unmarshalBorrowing(v[8:])
	if err != nil {
		return 0, nil, err
	}
	return session.Pos(p), messageOf(rec), nil
}

// Queued is an unacknowledged message in a session's queue.
type Queued struct {
	Pos     session.Pos
	Message *session.Message
	// Subscriptions are the session's one or more subscriptions that match the message, also those of QoS 0.
	Subscriptions []session.Subscription
	Failure       *logpb.Failure // nil unless members of a share group have failed on it
}

// View is a read-only snapshot of the queued and retained messages. It is not safe for concurrent use, and it
// pins disk space until it is closed.
type View interface {
	// Pos returns a position up to which the view contains everything that was applied.
	Pos() session.Pos
	// Queue appends to dst up to limit of the client's unacknowledged messages after the given position, in
	// order and each once. The caller must skip those at QoS 0 that are outside the spans of Claimed.Zero.
	// It stops early after QueueReadBytes, and may block on the disk.
	Queue(dst []Queued, client string, after session.Pos, limit int) ([]Queued, error)
	// Deliveries is Queue for a connection that has read up to a position. If a trim has moved the cursor beyond that, it
	// begins with the dropped QoS 2 messages that await PUBREC. Those have no Subscriptions.
	Deliveries(client string, after session.Pos, limit int) ([]Queued, error)
	// Retained calls yield for each unexpired retained message that matches filter and was published at or
	// before upTo, until yield returns false. It goes in the order of topics.AppendTopicKey, and begins with
	// the first key that is greater than after.
	Retained(filter string, after []byte, upTo session.Pos, yield func(session.Pos, *session.Message) bool) error
	// Sent returns the message of an outbound QoS 2 state for which IsTopicOnly is true, or nil if the Keeper does not take it.
	Sent(pos session.Pos, topic string) (*session.Message, error)
	// SetKeeper has later reads pass each message to keep before its payload is copied.
	SetKeeper(keep Keeper)
	Close() error
}
