package broker

import (
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// submitQoS2States proposes the pending states of outgoing QoS 2 messages: the packet ID before the first
// PUBLISH, PUBREC before PUBREL, and PUBCOMP at any time. The waiting packets are sent when that is applied.
// It also frees the completed incoming packet IDs. It may block while the node's proposal queue is full.
func (c *client) submitQoS2States() {
	// The lock keeps the states in order, because several goroutines submit them.
	c.qos2Mu.Lock()
	defer c.qos2Mu.Unlock()
	c.mu.Lock()
	o := &c.out
	states, rels, sending, completed := o.qos2States, o.pubrels, o.unloggedSends, o.completedIDs
	o.qos2States, o.pubrels, o.unloggedSends, o.completedIDs = nil, nil, nil, nil
	for _, n := range sending {
		m := o.pending.at(n)
		state := &logpb.Out{Pos: uint64(m.pos), Copy: uint32(m.copyID), PacketId: uint32(m.id), State: uint32(session.OutSent)}
		if m.isReplaced {
			state.Message = fsm.MessageRecord(m.m)
		} else if !m.durable {
			state.Message = fsm.SentRecord(m.m, c.b.deps.Log.Reached())
		}
		states = append(states, state)
	}
	c.mu.Unlock()
	c.submitCompletedIDs(completed)
	if len(states) == 0 {
		return
	}
	item := &logpb.Item{Kind: &logpb.Item_Outbound{Outbound: &logpb.Outbound{Client: c.id, Epoch: c.epoch, Marks: states}}}
	c.submit(item, func(r fsm.Result) { c.onQoS2StatesApplied(r, states, rels, sending) })
}

// onQoS2StatesApplied sends the PUBRELs and PUBLISHes that waited for their state to be in the Raft log. rels
// holds packet IDs, and sending holds sequence numbers in the pendingQueue.
func (c *client) onQoS2StatesApplied(r fsm.Result, states []*logpb.Out, rels []uint16, sending []uint64) {
	if r.Err != nil {
		// This connection cannot continue. The next one resumes from the stored state.
		c.disconnect(closeInfo{reason: c.b.redirectCode(), will: true, cause: fsm.ReasonNodeUnavailable})
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	if o.closing || o.closed {
		return
	}
	c.settleSkipped(states)
	for _, id := range rels {
		if f, ok := o.inflight.get(id); ok {
			f.pubrelWaits = false
			o.inflight.put(id, f)
		}
		o.control = codec.AppendAck(o.control, c.version, codec.TypePubrel, id, 0)
	}
	stored := r.Found[len(r.Found)-len(sending):]
	for i, n := range sending {
		m := o.pending.at(n)
		if !stored[i] && m.pos.Retained() {
			m.isReplaced, o.unloggedSends = true, append(o.unloggedSends, n)
			continue
		}
		m.ready = true
		if !stored[i] {
			// The session's queue exceeded its limit and has dropped the message meanwhile.
			m.dropped = true
			c.traceMessage(StepDropped, &m.outMessage, "dropped from the session's queue")
			o.inflight.remove(m.id)
			c.settle(m.pos, m.copyID)
			continue
		}
		if m.retained != nil {
			o.retained.settle(m.retained) // from now on its QoS 2 state holds the retained message
		}
	}
	c.wakeWriter()
}

// handlePubrec advances an outgoing QoS 2 message. For a resumable session, PUBREL waits for the Raft log.
func (c *client) handlePubrec(id uint16, reason byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	if o.ignoresInput() {
		return
	}
	f, ok := o.inflight.get(id)
	_, resent := o.reservedIDs[id]
	switch {
	case resent && !ok:
		// Mosquitto repeats PUBREC when it resumes a session. The PUBLISH is about to be sent
		// again, and after a PUBREL the client would take it for a new message.
	case !ok || f.qos != 2:
		if reason < 0x80 {
			o.control = codec.AppendAck(o.control, c.version, codec.TypePubrel, id, codec.ReasonPacketIDNotFound)
			c.wakeWriter()
		}
	case f.isAckPremature():
	case reason >= 0x80:
		o.receipts.recordAck(&f, reason)
		if f.isJob {
			c.addToReport(&c.discardedJobs, 1)
		}
		// The client refuses it: there is no PUBREL [MQTT-4.3.3-4].
		c.traceAck(id, &f, reason)
		c.endQoS2(id, f)
	case f.pubrelWaits: // a repeated PUBREC gets no PUBREL before the state is applied
	case f.qos2Logged && !f.received && c.isResumable():
		o.queuePubrel(id, f)
		c.in.qos2Pending = true
	default:
		f.received = true
		o.inflight.put(id, f)
		o.control = codec.AppendAck(o.control, c.version, codec.TypePubrel, id, 0)
		c.wakeWriter()
	}
}

// queuePubrel puts an outgoing QoS 2 message into the state "received". PUBREL follows once submitQoS2States has stored that.
func (o *outgoing) queuePubrel(id uint16, f inflightMessage) {
	f.received, f.pubrelWaits = true, true
	o.inflight.put(id, f)
	o.qos2States = append(o.qos2States, f.qos2State(id, session.OutReceived))
	o.pubrels = append(o.pubrels, id)
}

// handlePubcomp completes an outgoing QoS 2 message and records its delivery receipt.
func (c *client) handlePubcomp(id uint16, reason byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f, ok := c.out.inflight.get(id); ok && f.qos == 2 && !c.out.ignoresInput() && !f.isAckPremature() {
		// A message that was resumed after its PUBREC stays unconfirmed, because a restarted client also
		// answers PUBREL for messages that it has lost.
		if f.received && reason < 0x80 {
			c.out.receipts.recordAck(&f, reason)
		} else {
			c.out.receipts.recordUnconfirmed(&f)
		}
		c.traceAck(id, &f, codec.ReasonSuccess)
		c.endQoS2(id, f)
	}
}

// endQoS2 frees the packet ID of an outgoing QoS 2 message and schedules its final state for the Raft log.
// The caller holds mu.
func (c *client) endQoS2(id uint16, f inflightMessage) {
	o := &c.out
	o.inflight.remove(id)
	c.noteAck(&f)
	if f.qos2Logged {
		c.endOutState(id, &f)
	}
	if f.durable {
		c.settle(f.pos, f.copyID)
	}
	c.wakeIfSendable()
}

// endOutState schedules the final state of a QoS 2 or skipped message for the Raft log. The caller holds mu.
func (c *client) endOutState(id uint16, f *inflightMessage) {
	c.out.qos2States = append(c.out.qos2States, f.qos2State(id, session.OutDone))
	c.b.progress.add(c)
	delete(c.out.loggedRetained, f.pos)
}

// qos2State returns the Raft log record that puts this outgoing QoS 2 message into state s.
func (f *inflightMessage) qos2State(id uint16, s session.OutState) *logpb.Out {
	return &logpb.Out{Pos: uint64(f.pos), Copy: uint32(f.copyID), PacketId: uint32(id), State: uint32(s), Skipped: f.skipped, Qos1: f.qos == 1}
}
