package bridge

import (
	"sync"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// maxInflightBytes is the size of unacknowledged messages above which the in-flight window shrinks to one.
const maxInflightBytes = 8 << 20

// inflightMessage is a forwarded message, with its source topic, that awaits PUBACK or PUBREC.
type inflightMessage struct {
	*session.Message
	pos    session.Pos // in the bridge's queue; 0 for an incoming message
	qos    byte        // as it was sent
	resent bool        // It comes from resendRetained, so no session awaits its acknowledgement.
	seq    uint64      // in the order of sending
}

// pendingPubrel counts the forwarded PUBRELs of one packet ID that await PUBCOMP.
type pendingPubrel struct {
	count int
	seq   uint64
}

// inflight tracks the packets that one side has been sent and has not acknowledged, and sizes the sender's
// in-flight window. It keeps the messages in case that side rejects one.
type inflight struct {
	setWindow func(int)  // of the sender; nil if that is the remote broker
	maxBytes  func() int // Bridge.InflightBytes

	mu                sync.Mutex
	messages          map[uint16]inflightMessage
	pubrels           map[uint16]pendingPubrel
	skipPubrels       map[uint16]bool // IDs of QoS 2 messages whose PUBREL must not be sent to this side
	lastSeq           uint64
	bytes             int
	first             *session.Message // the connection's first message, until any is acknowledged
	anyAcked          bool
	maxWindow, window int
	held              int  // rejected messages that still occupy the sender's window
	firstAlone        bool // The first message must be acknowledged before another is sent.
	closed            bool // The sender must start no more messages.
}

// openWindow lets the sender start. Earlier acknowledgements, of resent retained messages, do not count.
func (f *inflight) openWindow(size int, firstAlone bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.maxWindow, f.firstAlone, f.anyAcked = size, firstAlone, false
	f.updateWindowLocked()
}

func (f *inflight) add(id uint16, m inflightMessage) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.messages == nil {
		f.messages = map[uint16]inflightMessage{}
	}
	if f.first == nil && !f.anyAcked {
		f.first = m.Message
	}
	f.lastSeq++
	m.seq = f.lastSeq
	f.messages[id] = m
	f.bytes += m.Size()
	f.updateWindowLocked()
}

// remove removes and returns the message with a packet ID, or returns the zero value if there is none.
func (f *inflight) remove(id uint16) inflightMessage {
	f.mu.Lock()
	defer f.mu.Unlock()
	m, ok := f.messages[id]
	if ok {
		delete(f.messages, id)
		f.bytes, f.first, f.anyAcked = f.bytes-m.Size(), nil, true
		f.updateWindowLocked()
	}
	return m
}

func (f *inflight) updateWindowLocked() {
	window := f.maxWindow
	if f.bytes > maxInflightBytes || f.maxBytes != nil && f.bytes > f.maxBytes() || f.firstAlone && !f.anyAcked {
		window = min(window, 1)
	}
	if window += f.held; f.closed {
		window = 0
	}
	if window != f.window && f.setWindow != nil {
		f.window = window
		f.setWindow(window)
	}
}

// setHeld enlarges the window by n, the number of rejected messages whose acknowledgement is withheld.
func (f *inflight) setHeld(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.held = n
	f.updateWindowLocked()
}

// closeWindow stops the sender, and returns how many of its messages are held and will not be acknowledged.
func (f *inflight) closeWindow() (held int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	f.updateWindowLocked()
	return f.held
}

func (f *inflight) count() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.messages) + len(f.pubrels)
}

func (f *inflight) awaitsPubcomp() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.pubrels) > 0
}

// unackedPacket describes a PUBLISH or PUBREL that has not been acknowledged.
type unackedPacket struct {
	seq   uint64 // 0 if there is no such packet
	topic string // "" for a PUBREL
	qos   byte
}

func (f *inflight) oldest() (h unackedPacket) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range f.messages {
		if h.seq == 0 || m.seq < h.seq {
			h = unackedPacket{m.seq, m.Topic, m.qos}
		}
	}
	for _, rel := range f.pubrels {
		if h.seq == 0 || rel.seq < h.seq {
			h = unackedPacket{seq: rel.seq}
		}
	}
	return h
}

// skipPubrel records that the PUBREL for a packet ID must be answered by the relay and not sent to this side.
func (f *inflight) skipPubrel(id uint16) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.skipPubrels == nil {
		f.skipPubrels = map[uint16]bool{}
	}
	f.skipPubrels[id] = true
}

// addPubrel records a PUBREL for this side, and reports whether to forward it.
func (f *inflight) addPubrel(id uint16) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.skipPubrels[id] {
		delete(f.skipPubrels, id)
		return false
	}
	if f.pubrels == nil {
		f.pubrels = map[uint16]pendingPubrel{}
	}
	f.lastSeq++
	f.pubrels[id] = pendingPubrel{f.pubrels[id].count + 1, f.lastSeq}
	return true
}

// removePubrel records a PUBCOMP, and reports whether it answers a forwarded PUBREL.
func (f *inflight) removePubrel(id uint16) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	rel, ok := f.pubrels[id]
	if rel.count--; rel.count > 0 {
		f.pubrels[id] = rel
	} else {
		delete(f.pubrels, id)
	}
	return ok
}
