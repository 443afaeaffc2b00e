package loadgen

import (
	"sync"

	"github.com/mqcluster/mqcluster/internal/seqcheck"
)

// shareGroup tracks the messages that all members of a shared subscription have received together. Each
// message must reach exactly one member, and each member must receive a publisher's messages in order.
type shareGroup struct {
	mu    sync.Mutex
	flows []seqcheck.Flow // by publisher
}

// tally counts the messages that one subscriber has received. Only that subscriber's goroutine updates it.
type tally struct {
	firstPublisher uint32 // flows[i] tracks publisher firstPublisher+i
	flows          []seqcheck.Flow
	group          *shareGroup // set for a member of a shared subscription; flows then only check the order
	misrouted      uint64      // messages from unexpected publishers, or without our header
	latency        histogram
}

// record counts a received message and its latency, and reports whether this is its first delivery.
func (t *tally) record(h payloadHeader, now int64) bool {
	i := h.publisher - t.firstPublisher
	if i >= uint32(len(t.flows)) {
		t.misrouted++
		return false
	}
	t.latency.add(now - h.sentAt)
	if t.group == nil {
		return t.flows[i].Record(h.seq)
	}
	f := &t.flows[i]
	if h.seq < f.Next {
		f.Disorder++
	} else {
		f.Next = h.seq + 1
	}
	t.group.mu.Lock()
	defer t.group.mu.Unlock()
	return t.group.flows[i].Record(h.seq)
}
