package sink

import (
	"testing"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

func TestBufferKeepsToItsShareOfMemory(t *testing.T) {
	share := 2500
	buf := newReadBuffer(64, func() int { return share })
	m := Message{Message: session.Message{Payload: make([]byte, 1000)}}
	if first, second, third := buf.put(m, nil), buf.put(m, nil), buf.put(m, nil); first || second || !third {
		t.Errorf("full after each message: %v, %v, %v; want only after the third", first, second, third)
	}
	if _, err := buf.takeAll(nil); err != nil {
		t.Fatal(err)
	}
	if share = 0; buf.isFull() {
		t.Error("an empty buffer must take a message however small its share is")
	}
}
