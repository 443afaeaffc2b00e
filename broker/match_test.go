package broker

import (
	"fmt"
	"runtime"
	"testing"
	"weak"
)

// A service stays, and answers each client once on a topic of its own.
func TestAPublisherForgetsSubscribersThatLeft(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	service := connect(t, n, 5, "service")
	var first weak.Pointer[client]
	for i := range manyGone + 50 {
		id := fmt.Sprint("asks", i)
		s := connect(t, n, 5, id)
		if s.subscribe(sub(id, 0)); i == 0 {
			first = weak.Make(n.broker.find(id))
		}
		service.publish(id, "reply", 0, false)
		s.wantMessages(id, "reply")
		s.disconnect()
	}
	if runtime.GC(); first.Value() != nil {
		t.Error("the first client is still in memory")
	}
}
