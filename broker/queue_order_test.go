package broker

import "testing"

// A busy QoS 2 subscriber always has a message that waits for a commit, so its queues do not empty after an outage.
func TestQoS0StopsOvertakingWhenTheBacklogIsSent(t *testing.T) {
	c := &client{b: new(Broker)}
	c.b.tick.Store(1)
	o := &c.out
	addPair := func() {
		o.appendMessage(&o.queue, outMessage{})
		o.appendQoS0(&o.qos0, qos0Entry{})
	}
	if addPair(); c.out.canSendQoS0(c.b.tick.Load()) {
		t.Fatal("QoS 0 overtakes without waiting")
	}
	c.b.tick.Add(int64(qos0OrderTimeout))
	for range 2 {
		if !c.out.canSendQoS0(c.b.tick.Load()) {
			t.Fatal("QoS 0 waits again for a message that is overdue")
		}
		o.qos0.pop()
		addPair()
	}
	if o.queue.pop(); c.out.canSendQoS0(c.b.tick.Load()) {
		t.Error("QoS 0 overtakes a message that has just been queued")
	}
}
