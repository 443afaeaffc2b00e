package broker

import (
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// isResumable reports whether a later connection can resume the session. If not, every claim starts a new
// one, even during the grace period of a drain, and DISCONNECT cannot change that.
func (c *client) isResumable() bool { return c.expiry > 0 }

// handlePubrel frees an incoming QoS 2 packet ID in the Raft log and sends PUBCOMP. The client may reuse the
// ID as soon as it has PUBCOMP, so the ID must be freed before the client's next message is proposed.
func (c *client) handlePubrel(id uint16) error {
	if c.tryEarlyPubcomp(id) {
		return nil
	}
	c.flushBatch()
	c.flushCompletedIDs()
	c.mu.Lock()
	c.blockReaderUntil(func() bool { return c.out.acks.len() < 2*c.cfg.ReceiveMaximum })
	c.mu.Unlock()
	number := c.reserveAck(codec.TypePubcomp, id)
	c.submit(c.pubrelCommand(id), func(r fsm.Result) {
		switch {
		case r.Err != nil:
			c.disconnectAfterLostProposal() // without PUBCOMP, the client resends PUBREL
		case len(r.Found) > 0 && !r.Found[0] && c.version == 5:
			c.completeAck(number, codec.ReasonPacketIDNotFound)
		default:
			c.completeAck(number, codec.ReasonSuccess)
		}
	})
	return nil
}

// tryEarlyPubcomp sends PUBCOMP without waiting for the Raft log, and reports whether it did. That is safe if
// the session's next message can only come over this connection. The PUBCOMP may overtake other PUBRECs, but
// never one with its own packet ID, which the client would attribute to its next message.
func (c *client) tryEarlyPubcomp(id uint16) bool {
	if c.isResumable() || !c.b.deps.Log.Leased() {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	if pubrec, ok := o.inboundQoS2[id]; !ok || pubrec >= o.ackBase || o.closing {
		return false
	}
	delete(o.inboundQoS2, id)
	// If the ID were freed now, that would take a commit of its own, and delay the next message.
	if o.completedIDs = append(o.completedIDs, id); len(o.completedIDs) == 1 {
		c.b.progress.add(c)
	}
	c.in.idsToFree = true
	o.control = codec.AppendAck(o.control, c.version, codec.TypePubcomp, id, codec.ReasonSuccess)
	c.wakeWriter()
	return true
}

// flushCompletedIDs returns once the commands that free the packet IDs of tryEarlyPubcomp are submitted, by
// this or another goroutine. The reader calls it before it proposes anything that may reuse such an ID.
func (c *client) flushCompletedIDs() {
	if c.in.idsToFree {
		c.in.idsToFree = false
		c.limiter.releaseCore()
		c.submitQoS2States()
	}
}

// submitCompletedIDs proposes to free incoming QoS 2 packet IDs. The caller holds qos2Mu.
func (c *client) submitCompletedIDs(ids []uint16) {
	for _, id := range ids {
		c.submit(c.pubrelCommand(id), func(r fsm.Result) {
			if r.Err != nil {
				c.disconnectAfterLostProposal() // or a new message with this ID could be taken for a retransmission
			}
		})
	}
}

// pubrelCommand returns the command that frees an incoming QoS 2 packet ID of the session.
func (c *client) pubrelCommand(id uint16) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Rel{Rel: &logpb.Rel{Client: c.id, Epoch: c.epoch, PacketId: uint32(id)}}}
}
