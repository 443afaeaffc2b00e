package broker

import (
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"weak"
)

// A service stays, and answers each client once on a topic of its own.
func TestAPublisherForgetsSubscribersThatLeft(t *testing.T) {
	onVirtualTime(t, testAPublisherForgetsSubscribersThatLeft)
}
func testAPublisherForgetsSubscribersThatLeft(t *testing.T) {
	n := newCluster(t, 1, Config{}).nodes[0]
	service := connect(t, n, 5, "service")
	var first weak.Pointer[client]
	for i := range detachesPerGeneration + 50 {
		id := fmt.Sprint("asks", i)
		s := connect(t, n, 5, id)
		if s.subscribe(sub(id, 0)); i == 0 {
			first = weak.Make(n.broker.findClient(id))
		}
		service.publish(id, "reply", 0, false)
		s.wantMessages(id, "reply")
		s.disconnect()
	}
	if runtime.GC(); first.Value() != nil {
		t.Error("the first client is still in memory")
	}
}

// A storm on one node must not have the others match every topic anew.
func TestSubscribersElsewhereLeaveAMatchAlone(t *testing.T) {
	onVirtualTime(t, testSubscribersElsewhereLeaveAMatchAlone)
}
func testSubscribersElsewhereLeaveAMatchAlone(t *testing.T) {
	c := newCluster(t, 2, Config{})
	here, there := c.nodes[0], c.nodes[1]
	var matches atomic.Int32
	count := func(publish bool, topic string) bool {
		if !publish && topic == "a/b" {
			matches.Add(1)
		}
		return false
	}
	here.denied.Store(&count)
	near, p := connect(t, here, 5, "near"), connect(t, here, 5, "p")
	near.subscribe(sub("a/#", 1))
	for qos := range byte(2) {
		p.publish("a/b", "first", qos, false)
		near.wantMessages("a/b", "first")
	}
	before := matches.Load()
	far := connect(t, there, 5, "far").subscribe(sub("a/+", 1))
	for qos := range byte(2) {
		p.publish("a/b", "second", qos, false)
		near.wantMessages("a/b", "second")
		far.wantMessages("a/b", "second")
	}
	if after := matches.Load(); before == 0 || after != before {
		t.Errorf("the topic was matched %d times before the far client came, and %d times after", before, after-before)
	}
}
