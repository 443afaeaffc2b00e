package bridge

import (
	"sync"

	"github.com/mqcluster/mqcluster/session"
)

// flightBytes is how much may be unacknowledged before the engine is to send no more.
const flightBytes = 8 << 20

// flights are the messages that a side was sent and has not answered. They are kept for the case
// that it refuses one.
type flights struct {
	setWindow func(int) // of the sender; nil where that is the other broker

	mu           sync.Mutex
	messages     map[uint16]*session.Message
	rels         map[uint16]int // PUBRELs that were passed on and not answered
	bytes        int
	first        *session.Message // of the connection, until any is answered
	answered     bool
	most, window int
	held         int  // rejected messages that the sender still counts
	alone        bool // the first message has to be answered before another is sent
}

// open lets the sender begin.
func (f *flights) open(most int, alone bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.most, f.alone = most, alone
	f.adjust()
}

func (f *flights) add(id uint16, m *session.Message) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.messages == nil {
		f.messages, f.first = map[uint16]*session.Message{}, m
	}
	f.messages[id] = m
	f.bytes += m.Size()
	f.adjust()
}

// remove returns nil for an id that no message has.
func (f *flights) remove(id uint16) *session.Message {
	f.mu.Lock()
	defer f.mu.Unlock()
	m := f.messages[id]
	if m != nil {
		delete(f.messages, id)
		f.bytes, f.first, f.answered = f.bytes-m.Size(), nil, true
		f.adjust()
	}
	return m
}

func (f *flights) adjust() {
	window := f.most
	if f.bytes > flightBytes || f.alone && !f.answered {
		window = min(window, 1)
	}
	if window += f.held; window != f.window && f.setWindow != nil {
		f.window = window
		f.setWindow(window)
	}
}

func (f *flights) hold(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.held = n
	f.adjust()
}

// pending counts the messages that take up the sender's window.
func (f *flights) pending() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.messages) + len(f.rels)
}

// releasing notes a PUBREL, and released reports whether a PUBCOMP answers one.
func (f *flights) releasing(id uint16) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.rels == nil {
		f.rels = map[uint16]int{}
	}
	f.rels[id]++
}

func (f *flights) released(id uint16) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.rels[id]
	if n > 1 {
		f.rels[id]--
	} else {
		delete(f.rels, id)
	}
	return n > 0
}
