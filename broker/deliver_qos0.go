package broker

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// qos0Batch collects the QoS 0 messages of one socket read, so that each receiver is locked and woken once
// for all of them. The messages alias the read buffer, so the batch must be flushed before the next read.
type qos0Batch struct {
	msgs  []session.Message
	runs  []topicRun
	bytes int
	// index is the Raft index that a peer must have applied before it delivers the messages: that of the client's
	// claim or last logged message. A peer that has applied a later claim of the client ID drops them.
	index uint64
	// outbound[i] is a message for the set of nodes peers[i]. Both are scratch space of forwardToPeers.
	outbound []*session.Message
	peers    []uint64
	// sentTo is the bit set of the peers that were sent any of msgs.
	sentTo uint64
}

// topicRun is a range of consecutive messages in a qos0Batch that have the same topic.
type topicRun struct {
	t        *cachedTopic
	from, to int
	bytes    int
	expiring bool
}

// maxBatchMessages is the number of QoS 0 messages at which a publisher's batch is flushed.
const maxBatchMessages = 512

func (b *qos0Batch) add(c *client, t *cachedTopic, p *codec.PublishPacket) {
	// The slot, which flushBatch left zeroed, is filled in place: a copy would add a tenth to the cost.
	n := len(b.msgs) + 1
	b.msgs = slices.Grow(b.msgs, 1)[:n]
	m := &b.msgs[n-1]
	m.Topic, m.Payload, m.Properties, m.Publisher = t.Name, p.Payload, p.Properties, c.id
	if last := len(b.runs) - 1; last < 0 || b.runs[last].t != t {
		b.runs = append(b.runs, topicRun{t: t, from: n - 1})
	}
	r := &b.runs[len(b.runs)-1]
	r.to = n
	size := len(t.Name) + len(p.Payload) + len(p.Properties) + 16
	r.bytes += size
	b.bytes += size
	if p.HasExpiry {
		m.Stamp = c.b.clock.millis()
		m.ExpiresAt = m.Stamp + int64(p.Expiry)*1000
		r.expiring = true
	}
}

// flushBatch delivers the QoS 0 messages that the reader has collected, updates the counts of received
// messages, and submits the QoS 2 states for the PUBRECs of the same read. It may block.
func (c *client) flushBatch() {
	for q, n := range c.in.counts {
		if n > 0 {
			c.b.n.in[q].Add(n)
			c.totals.messagesIn.Add(n)
		}
	}
	c.in.counts = [3]int64{}
	if c.tenant != nil {
		c.tenant.flushCounts(len(c.in.buf) <= smallBufSize)
	}
	if bt := &c.in.batch; len(bt.msgs) > 0 {
		if c.b.fanOut(c, bt) {
			bt.msgs = nil // Receivers still refer to them.
		}
		if bt.sentTo != 0 {
			c.forwardedTo.Or(bt.sentTo)
			bt.sentTo = 0
		}
		clear(bt.msgs)
		clear(bt.runs)
		bt.msgs, bt.runs, bt.bytes = bt.msgs[:0], bt.runs[:0], 0
		if len(c.in.buf) <= smallBufSize {
			*bt = qos0Batch{index: bt.index} // A quiet client keeps no batch memory.
		}
		if era := c.b.MatchGeneration(); era != c.in.era {
			c.in.topics, c.in.era = topicCache{}, era
		}
	}
	if c.in.qos2Pending {
		c.in.qos2Pending = false
		c.submitQoS2States()
	}
}

// fanOut delivers a QoS 0 batch to local subscribers, to the members that shared subscriptions choose, and to
// peers. It reports whether it copied bt.msgs for receivers to keep, in which case they must not be reused.
func (b *Broker) fanOut(from Sender, bt *qos0Batch) (copied bool) {
	asOf := b.appliedIndex.Load() // It must be read before any client gets a message.
	arenas := frameArenas{left: bt.bytes}
	if b.traces.Load() != nil || b.requests.count.Load() != 0 {
		for i := range bt.msgs {
			b.tracePayload(&bt.msgs[i])
			b.requests.offer(&bt.msgs[i])
		}
	}
	if v := b.lastValues.Load(); v != nil {
		now := time.Now()
		for i := range bt.msgs {
			v.add(&bt.msgs[i], 0, now)
		}
	}
	for i := range bt.runs {
		r := &bt.runs[i]
		targets := b.subscribersOf(r.t)
		if len(targets) > 0 {
			b.fanOutRun(bt, r, &arenas, targets, &copied)
		}
		arenas.left -= r.bytes
		for j := r.from; j < r.to; j++ {
			picks := b.deps.Log.PickMembers(r.t.Name, bt.msgs[j].Publisher, b.reachable)
			if len(picks) == 0 {
				break // No member is connected, which also holds for the rest of the run.
			}
			bt.copyPayloads(&copied)
			b.deliverPicks(from, bt, picks, &bt.msgs[j])
		}
	}
	b.forwardToPeers(from, bt, asOf)
	return copied
}

// copyPayloads copies the messages so that they can outlive the read buffer, unless *copied says it was done.
func (bt *qos0Batch) copyPayloads(copied *bool) {
	if *copied {
		return
	}
	*copied = true
	msgs := append([]session.Message(nil), bt.msgs...)
	own := make([]byte, 0, bt.bytes)
	for i := range msgs {
		m := &msgs[i]
		at := len(own)
		own = append(own, m.Payload...)
		m.Payload = own[at:len(own):len(own)]
		at = len(own)
		own = append(own, m.Properties...)
		m.Properties = own[at:len(own):len(own)]
	}
	bt.msgs = msgs
}

// deliverPicks sends a QoS 0 message to the members that shared subscriptions chose, here or on other nodes.
func (b *Broker) deliverPicks(from Sender, bt *qos0Batch, picks []fsm.Pick, m *session.Message) {
	for _, p := range picks {
		if p.Node == b.deps.NodeID {
			b.DeliverRemoteTo(p.Client, m, p.Subscription)
		} else if p.Node != "" {
			bt.sentTo |= b.deps.Routes.ForwardTo(from, p.Node, p.Client, m, p.Subscription, bt.index)
		}
	}
}

// forwardToPeers sends each message of the batch to the nodes that have subscribers for its topic.
func (b *Broker) forwardToPeers(from Sender, bt *qos0Batch, asOf uint64) {
	for i := range bt.runs {
		r := &bt.runs[i]
		peers := b.interestedPeers(&r.t.Value, r.t.Name)
		if peers == 0 {
			continue
		}
		bt.sentTo |= peers
		for j := r.from; j < r.to; j++ {
			bt.outbound, bt.peers = append(bt.outbound, &bt.msgs[j]), append(bt.peers, peers)
		}
	}
	if len(bt.outbound) > 0 {
		for _, m := range bt.outbound {
			if b.isTraced(m.Publisher, m.Publisher, m.Topic) {
				b.TraceStep(Step{Kind: StepForwarded, Client: m.Publisher, Publisher: m.Publisher, Topic: m.Topic})
			}
		}
		b.deps.Routes.Forward(from, bt.outbound, bt.peers, bt.index, asOf)
		clear(bt.outbound)
		bt.outbound, bt.peers = bt.outbound[:0], bt.peers[:0]
	}
}

// Blocked implements Sender. It suspends the client's keep-alive check while its reader waits for a slow peer.
func (c *client) Blocked() (resume func()) { return c.markReaderBlocked() }

// Dropped implements Sender. It counts the client's QoS 0 messages that could not be forwarded to a peer.
func (c *client) Dropped(messages int) { c.addToReport(&c.droppedForward, messages) }

// encodedRun is the PUBLISH packets of a topicRun in one encoding, and the size of the largest.
type encodedRun struct {
	bytes   []byte
	largest int
}

// frameArenas holds the buffers into which all the runs of a QoS 0 batch are encoded. One buffer per run
// would mean one allocation per message when the topics vary.
type frameArenas struct {
	byEncoding [encodingCount][]byte
	left       int // approximate size of the runs that are still to be encoded
}

// fanOutRun queues a run of QoS 0 messages for its local subscribers, who share one encoding where possible.
func (b *Broker) fanOutRun(bt *qos0Batch, r *topicRun, arenas *frameArenas, targets []subscriber, copied *bool) {
	var all [encodingCount]encodedRun // indexed like arenas.byEncoding
	publisher := bt.msgs[r.from].Publisher
	for i := range targets {
		t := &targets[i]
		mg := t.subsFor(publisher)
		if !mg.matched {
			continue
		}
		c := t.c
		if r.expiring || b.isTraced(c.id, publisher, r.t.Name) || (c.version == 5 && (len(mg.subIDs()) > 0 || c.ownEncoding)) {
			bt.copyPayloads(copied)
			c.offerEach(bt.msgs[r.from:r.to], mg)
			continue
		}
		if mg.denied {
			c.countDroppedOut(dropDenied, r.to-r.from)
			continue
		}
		kind := c.encoding()
		f := &all[kind]
		if f.bytes == nil {
			arena := &arenas.byEncoding[kind]
			if *arena == nil {
				*arena = make([]byte, 0, arenas.left)
			}
			*arena = f.encode(*arena, &c.encoder, bt.msgs[r.from:r.to])
		}
		if c.maxPacketOut != 0 && f.largest > c.maxPacketOut {
			bt.copyPayloads(copied)
			c.offerEach(bt.msgs[r.from:r.to], mg)
			continue
		}
		c.offerFrames(f.bytes, r.to-r.from)
	}
}

// encode appends the PUBLISH packets of msgs to arena, points f at them, and returns the extended arena.
func (f *encodedRun) encode(arena []byte, to *encoder, msgs []session.Message) []byte {
	from := len(arena)
	for i := range msgs {
		at := len(arena)
		arena = to.encodePublish(arena, &msgs[i], codec.PublishOptions{})
		f.largest = max(f.largest, len(arena)-at)
	}
	f.bytes = arena[from:] // The capacity is kept, so that tryExtend can merge the next run.
	return arena
}

// offerFrames queues n encoded QoS 0 messages of one topic. The caller has checked permissions and sizes.
func (c *client) offerFrames(frames []byte, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.out.closing || c.out.closed {
		return
	}
	c.pushQoS0(qos0Entry{frames: frames, n: n})
	c.wakeWriter()
}

// offerEach queues QoS 0 messages of one topic one by one, for a client that cannot use the shared encoding.
func (c *client) offerEach(msgs []session.Message, mg *mergedSubs) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.out.closing || c.out.closed {
		return
	}
	var buf [2]mergedSubs
	copies := c.appendCopies(buf[:0], mg)
	for i := range msgs {
		for j := range copies {
			if c.checkDeliverable(&msgs[i], 0, &copies[j]) {
				c.pushQoS0(qos0Entry{m: &msgs[i], n: 1, ids: copies[j].subIDs()})
			}
		}
	}
	c.wakeWriter()
}
