package trace

import (
	"testing"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

type untracedBroker struct{ Broker }

func (untracedBroker) IsTopicTraced(string) bool { return false }

func TestUntracedMessageAllocatesNothing(t *testing.T) {
	s, e := &Service{Broker: untracedBroker{}}, fsm.Event{Message: &session.Message{Topic: "t"}}
	if n := testing.AllocsPerRun(10, func() { s.TraceOfflineSessions(e) }); n != 0 {
		t.Errorf("%v allocations for each message", n)
	}
}

func TestBeginningAgainKeepsTheTrace(t *testing.T) {
	running := new(localTrace)
	s := &Service{traces: map[string]*localTrace{"id": running}}
	if _, err := s.beginLocalTrace(t.Context(), rpcRequest{ID: "id"}); err != nil || s.traces["id"] != running {
		t.Errorf("the running trace was replaced, or the request failed: %v", err)
	}
}
