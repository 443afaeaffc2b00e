package broker

import (
	"slices"
	"sync"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// attachSession registers c as the connection of the session that it has claimed, and restores the session's
// subscriptions and delivery state. It runs on the apply goroutine, so c misses no message after the claim.
func (c *client) attachSession(cl *fsm.Claimed) {
	b := c.b
	c.mu.Lock()
	c.epoch, c.subsInLog, c.dupHorizon, c.prevEndIndex = uint64(cl.Epoch), cl.Logged, cl.Horizon, cl.Left
	c.in.batch.index = cl.Epoch.Index()
	c.restoreOutgoing(cl)
	c.mu.Unlock()
	b.mu.Lock()
	old := b.clients[c.id]
	b.clients[c.id] = c
	b.mu.Unlock()
	now := b.n.connected.Add(1)
	b.recordClientEvent(ClientEvent{Connected: true, Client: c.id, User: c.user, Remote: c.info.Remote})
	for {
		peak := b.n.peak.Load()
		if now <= peak || b.n.peak.CompareAndSwap(peak, now) {
			break
		}
	}
	if old != nil {
		// Normally its EventEnded has already closed it. This covers a Log that omits the event.
		b.detachClient(old)
		old.disconnect(closeInfo{reason: codec.ReasonSessionTakenOver, lost: true, will: true, cause: fsm.ReasonTakenOver})
	}
	if len(cl.Subscriptions) > 0 {
		b.addSubscriptions(c, cl.Subscriptions, true)
	}
	for _, p := range cl.Playbacks {
		c.ensureReplays().put(p, true)
	}
}

// scatterPacketIDs derives the first packet ID from the epoch, so that the connection is unlikely to reuse the
// latest IDs of the previous one. The multiplier spreads neighbouring epochs. The caller holds client.mu.
func (o *outgoing) scatterPacketIDs(epoch uint64) {
	o.lastID = uint16(epoch * 0x9E3779B97F4A7C15 >> 48)
}

// restoreOutgoing restores the session's cursor, in-flight messages and retained scans. The caller holds mu.
func (c *client) restoreOutgoing(cl *fsm.Claimed) {
	o := &c.out
	o.chunkSize = initialChunk
	o.readPos, o.cursor = cl.Cursor, cl.Cursor
	o.behind = cl.Present
	o.qos0Spans = cl.Zero
	c.markSuspect(cl.Suspect, cl.AloneUntil)
	if n := len(cl.Inflight) + len(cl.Outbound); n > 0 {
		o.resumed, o.resumedRetained = map[session.Pos][]session.Out{}, map[session.Pos]session.Out{}
		o.reservedIDs = make(map[uint16]session.Inflight, n)
	}
	for _, f := range cl.Inflight {
		out := session.Out{Pos: f.Pos, Copy: f.Copy, PacketID: f.PacketID}
		if f.PacketID == 0 {
			out.State = session.OutDone
		} else {
			o.reservedIDs[f.PacketID] = f
		}
		o.addResumed(out)
	}
	withOptions := sync.OnceValue(func() []session.Subscription {
		return slices.DeleteFunc(slices.Clone(cl.Subscriptions), func(s session.Subscription) bool { return s.ID == 0 && !s.RetainAsPublished })
	})
	for _, out := range cl.Outbound {
		if out.Skipped && out.State != session.OutDone {
			c.resumeSkipped(out, withOptions())
		} else {
			c.resumeQoS2(out)
		}
	}
	o.retained.resume(cl.Replays)
	// libmosquitto keeps a second copy of a retransmitted QoS 2 message, and would deliver it in place
	// of the next message with that packet ID.
	if cl.Present && c.inProcess == nil && slices.ContainsFunc(cl.Subscriptions, func(s session.Subscription) bool { return s.QoS == 2 }) {
		o.scatterPacketIDs(c.epoch)
	}
	c.resumeReceipts(cl)
}

// addResumed remembers the state of a message that an earlier connection sent, until it is read again.
func (o *outgoing) addResumed(out session.Out) {
	if out.Pos.Retained() {
		o.resumedRetained[out.Pos] = out
	} else {
		others := slices.DeleteFunc(o.resumed[out.Pos], func(r session.Out) bool { return r.Copy == out.Copy })
		o.resumed[out.Pos] = append(others, out)
	}
}

// resumeQoS2 prepares to resend the PUBLISH or PUBREL of an earlier connection's QoS 2 exchange [MQTT-4.4.0-1].
func (c *client) resumeQoS2(out session.Out) {
	o := &c.out
	if out.Message != nil && !out.Pos.Retained() {
		// The stored queue dropped the message while it was in flight, so the QoS 2 state carries it.
		o.reservedIDs[out.PacketID] = session.Inflight{}
		resendQoS2(c, trimmedMessage(out, out.Message, nil))
		return
	}
	retained := out.Pos.Retained()
	o.addResumed(out)
	if retained && out.State != session.OutDone {
		o.markRetainedLogged(out.Pos)
	}
	switch out.State {
	case session.OutReceived:
		o.inflight.put(out.PacketID, inflightMessage{
			pos: out.Pos, copyID: out.Copy, qos: 2, received: true, durable: !retained, qos2Logged: true,
		})
		o.control = codec.AppendAck(o.control, c.version, codec.TypePubrel, out.PacketID, 0)
		if !retained {
			o.unacked.add(out.Pos, out.Copy)
		}
	case session.OutSent:
		o.reservedIDs[out.PacketID] = session.Inflight{}
		if retained {
			// The QoS 2 state carries the message, because the topic may have another retained one by now.
			resendQoS2(c, outMessage{
				m: out.Message, pos: out.Pos, id: out.PacketID, qos: 2, dup: true, retain: true, qos2Logged: true,
			})
		}
	}
}
