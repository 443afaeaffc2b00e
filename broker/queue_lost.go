package broker

import "iter"

// isTransient reports whether m ends with its connection, because no stored session state refers to it.
func (m *outMessage) isTransient() bool {
	return !m.durable && !m.qos2Logged && !m.skipped && m.retained == nil && m.replayed == nil
}

// queuedTransient yields the transient QoS 1 and 2 messages that are not in flight yet.
func (o *outgoing) queuedTransient() iter.Seq[*outMessage] {
	return func(yield func(*outMessage) bool) {
		queues := []*fifo[outMessage]{&o.queue}
		for _, f := range o.retained.deliveries {
			queues = append(queues, &f.deferred)
		}
		for _, q := range queues {
			for i := range q.len() {
				if m := q.at(i); m.isTransient() && m.id == 0 && !yield(m) {
					return
				}
			}
		}
	}
}

// countLostMessages counts and reports the queued messages that a client loses because it reads too slowly. The caller holds mu.
func countLostMessages(c *client) {
	c.out.queueCounted = true
	for m := range c.out.queuedTransient() {
		c.countDrop(dropQueueFull, m.m, 0)
		c.addToReport(&c.droppedFull, 1)
	}
}

// countUnsent adds the queued messages that end with the connection to unsent, unless they have been counted.
func (o *outgoing) countUnsent() {
	if o.queueCounted {
		return
	}
	o.queueCounted = true
	for range o.queuedTransient() {
		o.unsent++
	}
}

// lostAtClose returns how many transient messages a closed connection has not sent, or has got no acknowledgement for.
func (o *outgoing) lostAtClose() int {
	lost := int(o.unsent)
	for _, f := range o.inflight.all() {
		if !f.received && !f.durable && !f.qos2Logged && !f.skipped && f.retained == nil && f.replayed == nil {
			lost++
		}
	}
	return lost
}
