package broker

import (
	"time"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A client has two send queues, because its Receive Maximum holds back only QoS 1 and 2. Entries of both
// are numbered in one sequence, and the writer takes them in that order.

// qos0OrderTimeout is how long QoS 0 messages wait for earlier messages that cannot be sent yet. After it
// they overtake, so that a client that does not acknowledge, or is far behind, still gets them.
const qos0OrderTimeout = 2 * time.Second

// isSeqBefore compares two sequence numbers, allowing for wrap-around.
func isSeqBefore(a, b uint32) bool { return int32(a-b) < 0 }

// appendQoS0 gives p the next sequence number and appends it to q, which is o.qos0 or a deferred queue.
func (o *outgoing) appendQoS0(q *fifo[qos0Entry], p qos0Entry) {
	o.seq++
	p.seq = o.seq
	q.push(p)
}

// appendMessage gives m the next sequence number and appends it to q, which is o.queue or a deferred queue.
func (o *outgoing) appendMessage(q *fifo[outMessage], m outMessage) {
	o.seq++
	m.seq = o.seq
	q.push(m)
}

// appendDeferred moves the messages that waited for a retained delivery to the send queues, in order.
func (o *outgoing) appendDeferred(qos0 *fifo[qos0Entry], queue *fifo[outMessage]) {
	o.checks.perms = nil // Their new numbers do not show under which permissions they were queued.
	for qos0.len() > 0 || queue.len() > 0 {
		if queue.len() == 0 || qos0.len() > 0 && isSeqBefore(qos0.at(0).seq, queue.at(0).seq) {
			o.appendQoS0(&o.qos0, qos0.pop())
		} else {
			o.appendMessage(&o.queue, queue.pop())
		}
	}
}

// lastUnreadPos returns the position up to which a connection that is behind must still read its stored
// queue, or 0 if it is not behind. The caller holds client.mu.
func (o *outgoing) lastUnreadPos(epoch uint64) session.Pos {
	if !o.behind {
		return 0
	}
	return max(o.lastUnread, session.Pos(epoch))
}

// qos0Place is where a QoS 0 entry stands among a client's other messages. See the fields of qos0Entry.
type qos0Place struct {
	seq   uint32
	after session.Pos
}

// isNext reports whether no unsent message of the main or the stored queue precedes a place.
func (o *outgoing) isNext(p qos0Place) bool {
	if o.behind && o.readPos < p.after {
		return false
	}
	var m *outMessage
	switch {
	case o.pending.q.len() > 0:
		m = &o.pending.q.at(0).outMessage
	case o.queue.len() > 0:
		m = o.queue.at(0)
	default:
		return true
	}
	// A message that is read from the store is numbered late, so its position is compared too.
	return isSeqBefore(p.seq, m.seq) && (!m.durable || m.pos > p.after)
}

// canSendQoS0 reports whether the first QoS 0 entry may be written now: it is next in order, or has waited
// for qos0OrderTimeout. It starts and resets that timeout. The caller holds client.mu.
func (o *outgoing) canSendQoS0(now int64) bool {
	// Overtaking ends with the messages that caused it. The queues of a busy client may never be empty.
	if o.qos0Since != 0 && o.isNext(o.qos0WaitsAt) {
		o.qos0Since = 0
	}
	if o.qos0.len() == 0 {
		return false
	}
	first := qos0Place{o.qos0.at(0).seq, o.qos0.at(0).after}
	if o.isNext(first) {
		return true
	}
	if o.qos0Since == 0 {
		o.qos0Since, o.qos0WaitsAt = now, first
	}
	return now-o.qos0Since >= int64(qos0OrderTimeout)
}
