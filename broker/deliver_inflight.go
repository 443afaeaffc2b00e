package broker

import (
	"iter"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// inflightMessage is an outbound QoS 1 or 2 message that has a packet ID and is not yet acknowledged.
type inflightMessage struct {
	pos         session.Pos
	copyID      session.Copy
	qos         byte
	received    bool // PUBREC has arrived
	pubrelWaits bool // PUBREL waits until the Raft log has recorded the PUBREC
	durable     bool
	qos2Logged  bool
	isJob       bool // as in outMessage
	skipped     bool // its state is stored because the client has skipped it, or is about to be
	size        int32
	sentAt      int64             // a tick
	retained    *retainedAck      // nil unless it is a retained message whose progress is stored
	replayed    *replayAck        // nil unless it comes from a history
	tracking    *deliveryTracking // nil for nearly all
}

// deliveryTracking is the extra state of an in-flight message for traces, latency samples and receipts.
type deliveryTracking struct {
	m      *session.Message // nil if it is not traced
	sentAt int64            // 0 if it is not sampled

	receipt   receiptKey
	writtenAt int64 // Unix time in ms; 0 until it is written
	recorded  bool  // its receipt outcome has been recorded
}

// inflightTable holds a client's in-flight messages by packet ID. Most clients have one at a time, which is
// stored inline because the map would cost each message several cache misses.
type inflightTable struct {
	inlineID uint16 // 0 if inline is unused
	moreLen  int32  // len(more), so that an empty map is never touched
	inline   inflightMessage
	more     map[uint16]inflightMessage
}

func (s *inflightTable) len() int {
	if s.inlineID == 0 {
		return int(s.moreLen)
	}
	return int(s.moreLen) + 1
}

func (s *inflightTable) get(id uint16) (f inflightMessage, ok bool) {
	if id == s.inlineID {
		return s.inline, id != 0
	}
	if s.moreLen > 0 {
		f, ok = s.more[id]
	}
	return f, ok
}

// put adds or replaces the message with a packet ID, which must not be 0.
func (s *inflightTable) put(id uint16, f inflightMessage) {
	if id == s.inlineID || s.len() == 0 {
		s.inlineID, s.inline = id, f
		return
	}
	if s.more == nil {
		s.more = map[uint16]inflightMessage{}
	}
	s.more[id] = f
	s.moreLen = int32(len(s.more))
}

func (s *inflightTable) remove(id uint16) {
	if id == s.inlineID {
		s.inlineID, s.inline = 0, inflightMessage{}
		return
	}
	delete(s.more, id)
	s.moreLen = int32(len(s.more))
}

func (s *inflightTable) all() iter.Seq2[uint16, inflightMessage] {
	return func(yield func(uint16, inflightMessage) bool) {
		if s.inlineID != 0 && !yield(s.inlineID, s.inline) {
			return
		}
		for id, f := range s.more {
			if !yield(id, f) {
				return
			}
		}
	}
}
