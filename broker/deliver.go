package broker

import (
	"slices"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// packetCache holds the PUBLISH packets of one message, so that each variant is encoded once for all receivers.
type packetCache struct {
	m      *session.Message
	frames [encodingCount][3][2][]byte // by encoder.encoding, QoS and retain flag
	// oneReceiver is set if only one client gets the message, so that no packet is worth sharing.
	oneReceiver bool
	slab        *packetSlab // where packets are allocated; nil allocates each separately
}

// frame returns the shared PUBLISH packet of a variant, with 1 as a placeholder for the packet ID.
func (e *packetCache) frame(to *encoder, qos byte, retain bool) []byte {
	r := 0
	if retain {
		r = 1
	}
	f := &e.frames[to.encoding()][qos][r]
	if *f == nil {
		o := codec.PublishOptions{QoS: qos, Retain: retain, PacketID: 1}
		*f = e.slab.encode(to, e.m, o)
	}
	return *f
}

// deliver queues a message from the Raft log for the subscribers on this node, including the members that
// shared subscriptions chose. It runs on the apply goroutine and does not block.
func (b *Broker) deliver(ev *fsm.Event) {
	pos, m, picks := ev.Pos, ev.Message, ev.Picks
	b.tracePayload(m)
	b.requests.offer(m)
	b.recordLastValue(m, pos)
	match := cachedMatch(ev.Aside)
	b.lastDelivered.topic, b.lastDelivered.match = m.Topic, match
	ts := b.matchTopic(match, m.Topic)
	if len(ts)+len(picks) == 0 {
		return
	}
	ev.Keep()
	m = ev.Message
	b.progress.countLargePayload(m)
	b.lastLogged.record(m.Publisher, pos.Index())
	enc := packetCache{m: m, oneReceiver: len(ts)+len(picks) == 1}
	for i := range ts {
		mg := *ts[i].subsFor(m.Publisher)
		if len(picks) > 0 {
			// This comes before skipStored, which would otherwise pass a message that a share group has queued.
			ts[i].c.offerPicks(pos, picks, &mg, &enc)
			picks = withoutClient(picks, ts[i].c.id)
		}
		if mg.matched {
			ts[i].c.offer(pos, &mg, &enc)
			if ev.Zero && mg.durable > 0 && mg.deliveryQoS(m) == 0 {
				ts[i].c.skipStored(pos)
			}
		} else if ts[i].all.durable > 0 {
			ts[i].c.skipStored(pos) // No Local excluded it, and it would stay stored until the next message.
		}
	}
	for len(picks) > 0 {
		p := picks[0]
		if p.Node != b.deps.NodeID {
			picks = picks[1:]
			continue
		}
		c := b.findClient(p.Client)
		if c == nil {
			picks = picks[1:]
			continue
		}
		mg := mergedSubs{denied: !c.permissions().MayReceive(m.Topic)}
		if c.offerPicks(pos, picks, &mg, &enc); mg.matched {
			c.offer(pos, &mg, &enc)
		}
		picks = withoutClient(picks, c.id)
	}
}

// cachedMatch returns the match in a topic's cache slot, and stores an empty one if the slot has none.
func cachedMatch(slot *any) *topicMatch {
	m, ok := (*slot).(*topicMatch)
	if !ok {
		m = new(topicMatch)
		*slot = m
	}
	return m
}

// offerPicks offers c one copy of the message for each shared subscription that chose it [MQTT-4.8.2]. plain
// combines c's other subscriptions, and the caller offers that copy afterwards.
//
// Apply gives a client at most one durable copy at a position. A connector always gets a single copy.
func (c *client) offerPicks(pos session.Pos, picks []fsm.Pick, plain *mergedSubs, enc *packetCache) {
	stored := &mergedSubs{denied: plain.denied}
	if c.inProcess != nil {
		stored = plain
	}
	for i := range picks {
		switch p := &picks[i]; {
		case p.Client != c.id || p.Node != c.b.deps.NodeID:
		case c.inProcess != nil || enc.m.QoS > 0 && p.Subscription.QoS > 0:
			stored.add(p.Subscription, true)
			stored.forceQoS1, stored.busy = c.acksQoS0(&p.Subscription), p.Busy
		default:
			own := mergedSubs{denied: plain.denied}
			own.add(p.Subscription, false)
			c.offer(pos, &own, enc)
		}
	}
	if stored != plain && stored.matched {
		c.offer(pos, stored, enc)
	}
}

// withoutClient returns the picks of other clients. It does not modify picks, which belongs to the event.
func withoutClient(picks []fsm.Pick, client string) []fsm.Pick {
	isClient := func(p fsm.Pick) bool { return p.Client == client }
	if !slices.ContainsFunc(picks, isClient) {
		return picks
	}
	return slices.DeleteFunc(slices.Clone(picks), isClient)
}

// offer adds the message at pos in the Raft log to c's send queue. If c cannot take it now, a durable message
// stays in the stored queue, and any other is lost. mg combines c's matching subscriptions.
func (c *client) offer(pos session.Pos, mg *mergedSubs, enc *packetCache) {
	m := enc.m
	if mg.shared {
		c.enforceGroupRules()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.Receipt != 0 {
		c.out.receipts.wasUsed = true
	}
	if c.out.closing || c.out.closed {
		return
	}
	durable := mg.durable > 1 && mg.deliveryQoS(m) > 0
	if durable && mg.shared {
		c.markMember(pos, mg.busy)
	}
	inStore := durable && c.leaveInStore(pos, mg, m)
	var buf [2]mergedSubs
	copies, extra := c.appendCopies(buf[:0], mg), inStore
	for i := range copies {
		one := &copies[i]
		qos := one.deliveryQoS(m)
		if qos > 0 && inStore {
			continue
		}
		if extra {
			c.out.receipts.record(m, fsm.OutcomeExtraCopy)
		}
		extra = true
		switch {
		case c.out.closing: // An earlier copy did not fit.
		case qos > 0 && durable:
			c.offerDurable(pos, one, enc)
		case qos > 0:
			c.offerTransient(one, enc)
		case c.checkDeliverable(m, 0, one):
			c.pushQoS0(c.newQoS0Entry(m, one, enc))
		}
	}
	c.wakeWriter()
}

// leaveInStore reports whether the durable message at pos is read from the stored queue instead of being queued
// now, and marks the connection as behind if necessary. The caller holds mu.
func (c *client) leaveInStore(pos session.Pos, mg *mergedSubs, m *session.Message) bool {
	switch o := &c.out; {
	case o.behind:
		o.lastUnread = max(o.lastUnread, pos)
	case pos <= o.readPos:
		return true // The writer has already read it from the store.
	case !c.canQueueDurable(m):
		o.behind, o.lastUnread = true, pos
	default:
		return false
	}
	c.traceLeftInStore(pos, mg, m)
	return true
}

// offerDurable queues a copy of a message that is also in the session's stored queue. The caller holds mu.
func (c *client) offerDurable(pos session.Pos, mg *mergedSubs, enc *packetCache) {
	c.out.trackUnacked(pos, mg.copyID())
	misdirected := mg.shared && c.b.isMisdirected(enc.m, mg, &c.encoder)
	if !misdirected && !c.checkDeliverable(enc.m, 1, mg) {
		c.recordIfExpired(enc.m, pos)
		c.settle(pos, mg.copyID())
		return
	}
	msg := c.newOutMessage(mg, enc)
	msg.pos, msg.copyID, msg.durable, msg.isJob = pos, mg.copyID(), true, mg.shared
	msg.qos2Logged, msg.misdirected = msg.qos == 2, misdirected
	c.pushMessage(msg)
}

// offerTransient queues a QoS 1 or 2 message that is not stored for the session, or ends the connection if the queue is full.
func (c *client) offerTransient(mg *mergedSubs, enc *packetCache) {
	if !c.checkDeliverable(enc.m, 1, mg) {
		return
	}
	if !c.canQueueTransient(enc.m) {
		c.countDrop(dropQueueFull, enc.m, 0)
		c.addToReport(&c.droppedFull, 1)
		disconnectSlowReader(c, "the client reads too slowly, and would have missed a message")
		return
	}
	c.pushMessage(c.newOutMessage(mg, enc))
}

// checkDeliverable reports whether m may be sent to the client. If m is expired, denied or too large, or
// reaches a bridge by another route, it records that and returns false. The caller holds mu.
func (c *client) checkDeliverable(m *session.Message, qos byte, mg *mergedSubs) bool {
	if c.b.isExpired(m) {
		c.countDrop(dropExpired, m, 0)
		return false
	}
	if mg.denied {
		c.countDrop(dropDenied, m, 0)
		return false
	}
	if !c.fitsMaxPacket(m, qos, mg.subIDs()) {
		c.countDrop(dropTooLarge, m, 0)
		return false
	}
	if c.hasAlready != nil && c.hasAlready(m) {
		c.out.receipts.record(m, fsm.OutcomeOtherRoute)
		return false
	}
	return true
}

// newQoS0Entry builds the send queue entry for m at QoS 0, already encoded if possible. The caller holds mu.
func (c *client) newQoS0Entry(m *session.Message, mg *mergedSubs, enc *packetCache) qos0Entry {
	retain := m.Retain && mg.keepRetain
	if c.canSharePacket(m, mg.subIDs()) && m.ExpiresAt == 0 && m.Receipt == 0 && !c.b.isTraced(c.id, m.Publisher, m.Topic) {
		if enc.oneReceiver {
			buf := c.out.privateBuffer(len(m.Topic) + len(m.Payload) + len(m.Properties) + 16)
			return qos0Entry{frames: c.encodePublish(buf, m, codec.PublishOptions{Retain: retain}), n: 1, private: true}
		}
		return qos0Entry{frames: enc.frame(&c.encoder, 0, retain), n: 1}
	}
	return qos0Entry{m: m, n: 1, ids: mg.subIDs(), retain: retain}
}

// newOutMessage builds the send queue entry for enc's message at QoS 1 or 2.
func (c *client) newOutMessage(mg *mergedSubs, enc *packetCache) outMessage {
	m := enc.m
	msg := outMessage{m: m, qos: mg.deliveryQoS(m), retain: m.Retain && mg.keepRetain, ids: mg.subIDs(), shared: mg.shared}
	// A shared packet would be one more copy of a large payload, and is no faster to write.
	if !enc.oneReceiver && len(m.Payload) < fsm.LargePayload && c.canSharePacket(m, mg.subIDs()) {
		msg.frame = enc.frame(&c.encoder, msg.qos, msg.retain)
	}
	return msg
}

// RemoteOrder relates a QoS 0 message from another node to the Raft log, to detect duplicates and reordering.
type RemoteOrder struct {
	// AsOf is the Raft index that the sending node had applied when it sent the message.
	AsOf uint64
	// Index is the Raft index of the publisher's last entry before the message.
	Index uint64
	// isSet is false for a message that is not ordered against the Raft log: a local one, or one of a shared subscription.
	isSet bool
}

// DeliverRemote queues a QoS 0 message from another node for local subscribers, without blocking. It skips a
// client whose previous connection ended after the message was sent, and so may have received it. slot is a
// cache for the topic's subscribers, which the caller keeps per topic and must not use concurrently.
func (b *Broker) DeliverRemote(m *session.Message, sent RemoteOrder, slot *any) {
	m, sent.isSet = b.rebaseExpiry(m), true
	b.traceArrival(m)
	b.tracePayload(m)
	b.requests.offer(m)
	ts := b.matchTopic(cachedMatch(slot), m.Topic)
	enc := packetCache{m: m, oneReceiver: len(ts) == 1}
	if len(ts) >= minSlabClients {
		enc.slab = &b.encodeBuf
	}
	for i := range ts {
		mg := ts[i].subsFor(m.Publisher)
		switch {
		case !mg.matched:
		case ts[i].c.prevEndIndex > sent.AsOf:
			ts[i].c.countDrop(dropMoved, m, 0)
		default:
			ts[i].c.offerQoS0(mg, &enc, sent)
		}
	}
}

// DeliverRemoteTo queues a QoS 0 message for the client that a shared subscription chose, if it is connected
// to this node. The publisher may be on any node.
func (b *Broker) DeliverRemoteTo(client string, m *session.Message, sub session.Subscription) {
	if c := b.findClient(client); c != nil {
		b.traceArrival(m)
		mg := mergedSubs{denied: !c.permissions().MayReceive(m.Topic)}
		mg.add(sub, false)
		enc := packetCache{m: b.rebaseExpiry(m)}
		c.offerQoS0(&mg, &enc, RemoteOrder{})
	}
}

// rebaseExpiry returns m with its expiry translated from the sending node's clock to this node's.
func (b *Broker) rebaseExpiry(m *session.Message) *session.Message {
	if m.ExpiresAt == 0 {
		return m
	}
	n := *m
	n.Stamp = b.clock.millis()
	n.ExpiresAt = n.Stamp + m.ExpiresAt - m.Stamp
	return &n
}

func (b *Broker) deliverQoS0(ts []subscriber, m *session.Message) {
	enc := packetCache{m: m}
	for i := range ts {
		if mg := ts[i].subsFor(m.Publisher); mg.matched {
			ts[i].c.offerQoS0(mg, &enc, RemoteOrder{})
		}
	}
}

// offerQoS0 queues a QoS 0 message that bypassed the Raft log, unless a later one of its publisher overtook it.
func (c *client) offerQoS0(mg *mergedSubs, enc *packetCache, sent RemoteOrder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.out.closing || c.out.closed:
	case sent.isSet && c.b.lastLogged.hasNewer(enc.m.Publisher, max(sent.AsOf, sent.Index)):
		// This is checked under the lock, because the later message may be about to be queued.
		c.countDrop(dropOvertaken, enc.m, 0)
		c.addToReport(&c.droppedOvertaken, 1)
	default:
		var buf [2]mergedSubs
		copies := c.appendCopies(buf[:0], mg)
		for i := range copies {
			if c.checkDeliverable(enc.m, 0, &copies[i]) {
				c.pushQoS0(c.newQoS0Entry(enc.m, &copies[i], enc))
			}
		}
		c.wakeWriter()
	}
}

// countDrop records in metrics, receipts and traces that m is not delivered to c.
func (c *client) countDrop(reason string, m *session.Message, pos session.Pos) {
	c.countDroppedOut(reason, 1)
	c.out.receipts.recordDrop(reason, m)
	if c.b.isTraced(c.id, m.Publisher, m.Topic) {
		c.b.TraceStep(Step{Kind: StepDropped, Client: c.id, Publisher: m.Publisher, Topic: m.Topic, QoS: m.QoS, Pos: pos, Why: reason})
	}
}
