package broker

// pendingQueue holds outgoing messages that have a packet ID but are not written yet: QoS 2 messages that
// wait for their state to be applied, and all behind them, because a session receives in Raft log order at
// any QoS.
type pendingQueue struct {
	q     fifo[pendingMessage]
	first uint64 // sequence number of the head of q
}

// pendingMessage is an element of a pendingQueue. ready is false while it waits for the Raft log, and dropped
// is set if the session's queue has discarded it meanwhile.
type pendingMessage struct {
	outMessage
	ready, dropped bool
	isReplaced     bool // apply no longer has this retained message, so its QoS 2 state must carry it
}

// push appends m and returns its sequence number.
func (p *pendingQueue) push(m *outMessage, ready bool) uint64 {
	p.q.push(pendingMessage{outMessage: *m, ready: ready})
	return p.first + uint64(p.q.len()) - 1
}

// at returns the message with sequence number n, which must still be queued.
func (p *pendingQueue) at(n uint64) *pendingMessage { return p.q.at(int(n - p.first)) }

// canPop reports whether the first message is ready to be written.
func (p *pendingQueue) canPop() bool { return p.q.len() > 0 && p.q.at(0).ready }

func (p *pendingQueue) pop() pendingMessage {
	p.first++
	return p.q.pop()
}

// dropPending empties the pendingQueue. QoS 1 messages that were never sent stop counting as in flight, so
// the next connection sends them as new. The same holds for QoS 2 messages of a share group.
func (o *outgoing) dropPending() {
	for i := range o.pending.q.len() {
		switch m := o.pending.q.at(i); {
		case m.dup:
		case m.qos == 1:
			o.inflight.remove(m.id)
			if m.isTransient() {
				o.unsent++
			}
		case m.qos == 2 && m.shared && o.member != nil:
			o.member.unsent = append(o.member.unsent, uint64(m.pos))
		}
	}
	o.pending = pendingQueue{}
	o.unloggedSends = nil
}
