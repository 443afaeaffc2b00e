package bridge

import (
	"testing"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

func TestWindowKeepsToItsShareOfMemory(t *testing.T) {
	window := 0
	f := inflight{setWindow: func(n int) { window = n }, maxBytes: func() int { return 1500 }}
	f.openWindow(20, false)
	m := inflightMessage{Message: &session.Message{Payload: make([]byte, 1000)}}
	f.add(1, m)
	if f.add(2, m); window != 1 {
		t.Errorf("the window is %d beyond the share, want 1", window)
	}
	if f.remove(1); window != 20 {
		t.Errorf("the window is %d within the share, want 20", window)
	}
}
