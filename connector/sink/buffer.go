package sink

import (
	"context"
	"sync"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

const maxBufferBytes = 4 << 20

// readBuffer holds the messages that arrive while a batch is being written.
type readBuffer struct {
	limit int
	// share returns how many bytes the node has for this buffer. It may be nil.
	share func() int
	// filled is signalled when there may be messages or an error, and emptied when there may be free space.
	filled, emptied chan struct{}

	mu       sync.Mutex
	messages []Message
	bytes    int
	err      error
}

func newReadBuffer(limit int, share func() int) *readBuffer {
	return &readBuffer{limit: limit, share: share, filled: make(chan struct{}, 1), emptied: make(chan struct{}, 1)}
}

// fill adds messages from read, pausing while the buffer is full, until read fails or ctx ends.
func (t *readBuffer) fill(ctx context.Context, read func() (Message, error)) {
	for {
		m, err := read()
		for full := t.put(m, err); full; full = t.isFull() {
			select {
			case <-ctx.Done():
				return
			case <-t.emptied:
			}
		}
		if err != nil {
			return
		}
	}
}

func (t *readBuffer) put(m Message, err error) (full bool) {
	t.mu.Lock()
	if t.err = err; err == nil {
		t.messages, t.bytes = append(t.messages, m), t.bytes+m.Size()
	}
	t.mu.Unlock()
	wakeup.Signal(t.filled)
	return t.isFull()
}

func (t *readBuffer) isFull() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.messages) >= t.limit || t.bytes >= maxBufferBytes || t.share != nil && t.bytes > t.share()
}

// takeAll empties the buffer, appending its messages to to. It also returns the error that ended fill.
func (t *readBuffer) takeAll(to []Message) ([]Message, error) {
	defer wakeup.Signal(t.emptied)
	t.mu.Lock()
	defer t.mu.Unlock()
	to = append(to, t.messages...)
	clear(t.messages)
	t.messages, t.bytes = t.messages[:0], 0
	return to, t.err
}
