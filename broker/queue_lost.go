package broker

// isTransient reports whether m ends with its connection, because no stored session state refers to it.
func (m *outMessage) isTransient() bool {
	return !m.durable && !m.qos2Logged && !m.skipped && m.retained == nil && m.replayed == nil
}

// countQueued calls count for the transient QoS 1 and 2 messages that are not in flight yet. Only its first call does so,
// because the deferred queues are never emptied.
func (o *outgoing) countQueued(count func(*outMessage)) {
	if o.queueCounted {
		return
	}
	o.queueCounted = true
	queues := []*fifo[outMessage]{&o.queue}
	for _, f := range o.retained.deliveries {
		queues = append(queues, &f.deferred)
	}
	for _, q := range queues {
		for i := range q.len() {
			if m := q.at(i); m.isTransient() && m.id == 0 {
				count(m)
			}
		}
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
