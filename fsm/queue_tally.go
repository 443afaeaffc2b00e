package fsm

import (
	"encoding/binary"
	"errors"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"google.golang.org/protobuf/encoding/protowire"
)

// appendTally appends the value of a posting (queue index entry), its tally: the running count of the
// filter's postings and the running sum of their message sizes, including this one. A backlog is thus the
// difference of two tallies. They can differ between nodes, because they restart at 0 if a filter has no
// postings left. exclusiveSize is the message's size if it was queued for no other filter, or else 0. Such a
// message can be deleted with its posting, without being read.
func appendTally(dst []byte, number, bytes, exclusiveSize uint64) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(binary.AppendUvarint(dst, number), bytes), exclusiveSize)
}

// parseExclusiveSize returns the message size from a posting's value if no other filter has that message. 0
// means that the message must be read to find its other filters.
func parseExclusiveSize(v []byte) (size uint64) {
	for range 3 {
		var n int
		if size, n = binary.Uvarint(v); n <= 0 {
			return 0
		}
		v = v[n:]
	}
	return size
}

// parseTally returns the running message count and byte sum from the value of a posting (queue index entry).
func parseTally(v []byte) (number, bytes uint64, err error) {
	number, n := binary.Uvarint(v)
	if n <= 0 {
		return 0, 0, errors.New("a posting's tally is truncated")
	}
	bytes, m := binary.Uvarint(v[n:])
	if m <= 0 {
		return 0, 0, errors.New("a posting's tally is truncated")
	}
	return number, bytes, nil
}

// messageSize returns the size that counts towards queue limits. It equals session.Message.Size.
func messageSize(m *logpb.Message) uint64 {
	return uint64(len(m.Topic) + len(m.Payload) + len(m.Properties) + 64)
}

// messageSummary holds the fields of a stored message that the queue limits need.
type messageSummary struct {
	size             uint64
	stamp, expiresAt int64
}

// parseMessageSummary reads the record of a message without allocating, because a scan reads millions.
func parseMessageSummary(record []byte) (messageSummary, error) {
	ref, v, _ := cutReference(record)
	o := messageSummary{size: 64 + uint64(ref.size)}
	for len(v) > 0 {
		field, kind, n := protowire.ConsumeTag(v)
		if n < 0 {
			return o, protowire.ParseError(n)
		}
		v = v[n:]
		n = protowire.ConsumeFieldValue(field, kind, v)
		if n < 0 {
			return o, protowire.ParseError(n)
		}
		switch field {
		case fieldTopic, fieldPayload, fieldProperties:
			b, _ := protowire.ConsumeBytes(v)
			o.size += uint64(len(b))
		case fieldStamp:
			x, _ := protowire.ConsumeVarint(v)
			o.stamp = int64(x)
		case fieldExpiresAt:
			x, _ := protowire.ConsumeVarint(v)
			o.expiresAt = int64(x)
		}
		v = v[n:]
	}
	return o, nil
}

// queueTotals counts the queued messages in this node's store, each once. The garbage collector counts those
// that were there at start-up in the background, and sets known when it is done.
type queueTotals struct {
	messages, bytes atomic.Int64
	known           atomic.Bool
	// trimIndex is the Raft index of the last Trim for the cluster-wide limits, and collectedIndex is how far
	// the collector has come. While the first is ahead, messages and bytes are too high.
	trimIndex, collectedIndex atomic.Uint64
	// rooms is what the Trimmer has last measured.
	rooms atomic.Pointer[[]ProtectedRoom]
}

func (c *queueTotals) addMessage(size uint64) {
	c.messages.Add(1)
	c.bytes.Add(int64(size))
}

func (c *queueTotals) removeMessage(size uint64) {
	c.messages.Add(-1)
	c.bytes.Add(-int64(size))
}

// Stored returns the number and size of the queued messages in this node's store, each counted once for all
// its sessions. ok is false until those from before start-up have been counted. It does not block.
func (s *Store) Stored() (messages, bytes int64, ok bool) {
	c := s.visible.Load().stored
	return c.messages.Load(), c.bytes.Load(), c.known.Load()
}

// Waiting counts, up to limit, the unacknowledged messages of a session and their bytes. Unlike Backlogs, it counts a
// message once, however many filters it matches. It may block on the disk.
func (s *Store) Waiting(client string, limit int) (messages int, bytes int64, err error) {
	v, err := s.view()
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	q := backlogCounter{view: v, limit: limit, seen: map[session.Pos]bool{}}
	v.eachBackloggedFilter(client, func(_ *sess, f *filter, from session.Pos) {
		if err == nil && q.messages < limit {
			err = q.addFilter(f, from)
		}
	})
	return q.messages, int64(q.bytes), err
}

// backlogCounter counts queued messages up to a limit. It reads postings, and only rarely a message.
type backlogCounter struct {
	*view
	limit    int
	messages int
	bytes    uint64
	seen     map[session.Pos]bool
}

// addFilter counts the messages that are queued on f after a position.
func (q *backlogCounter) addFilter(f *filter, from session.Pos) error {
	var number, sum uint64 // of the previous posting
	return eachPosting(q.snap, f.id, from, func(p session.Pos, tally []byte) (bool, error) {
		lastNumber, lastSum := number, sum
		var err error
		if number, sum, err = parseTally(tally); err != nil || q.seen[p] {
			return true, err
		}
		size := parseExclusiveSize(tally)
		if size == 0 && lastNumber > 0 && number == lastNumber+1 {
			size = sum - lastSum
		}
		err = q.addMessage(p, size)
		return q.messages < q.limit, err
	})
}

// addMessage counts the message at p. If size is 0, it reads the message to find the size.
func (q *backlogCounter) addMessage(p session.Pos, size uint64) error {
	if size == 0 {
		m, err := readMessageRecord(q.snap, p, parseMessageSummary)
		if errors.Is(err, errNoMessage) {
			return nil // the cursor has passed it, and it was collected
		}
		if err != nil {
			return err
		}
		size = m.size
	}
	q.seen[p] = true
	q.messages++
	q.bytes += size
	return nil
}
