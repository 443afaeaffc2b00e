package broker

import (
	"cmp"
	"errors"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// publishProposal is a Publish command in flight to the Raft log. It is pooled to avoid allocations.
type publishProposal struct {
	b      *Broker
	item   logpb.Item
	kind   logpb.Item_Publish
	pub    logpb.Publish
	expiry uint32
	done   func(fsm.Result)

	c         *client
	ackSeq    uint64 // from reserveAck; unused at QoS 0
	traced    bool   // the result is reported to a trace
	isDup     bool   // the PUBLISH had the DUP flag
	cost      int64  // charged to the user's in-flight quota
	sampledAt int64  // time of submission, if it is a latency sample
	submitted int64  // the tick of submission
}

func newPublishProposal(b *Broker) *publishProposal {
	s := &publishProposal{b: b}
	s.item.Kind = &s.kind
	s.kind.Publish = &s.pub
	s.done = s.onResult
	return s
}

// proposePublish submits a message to the Raft log, to be acknowledged when it is applied. It may block on
// the user's in-flight quota, and while the node's proposal queue is full. delayed, if not nil, replaces the Publish command.
func (c *client) proposePublish(t *cachedTopic, p *codec.PublishPacket, traced bool, delayed *logpb.Item) {
	c.limiter.releaseCore()
	if c.forwardedTo.Load() != 0 {
		done := c.markReaderBlocked()
		c.flushMesh()
		done()
	}
	s := c.b.proposalPool.Get().(*publishProposal)
	s.c, s.traced, s.isDup = c, traced, p.Dup
	s.cost = c.limiter.acquireQuota(c, len(p.Payload)+len(p.Properties)+len(t.Name)+len(c.id)+c.b.matchCost(t))
	s.pub.Client, s.pub.Epoch, s.pub.Topic = c.id, c.epoch, t.Name
	s.pub.Payload, s.pub.Properties = p.Payload, p.Properties
	s.pub.Qos, s.pub.Retain, s.pub.PacketId = uint32(p.QoS), p.Retain, 0
	s.pub.Expiry = nil
	if p.HasExpiry {
		s.expiry = p.Expiry
		s.pub.Expiry = &s.expiry
	}
	if p.QoS == 2 {
		s.pub.PacketId = uint32(p.PacketID)
	}
	if p.QoS > 0 {
		s.ackSeq = c.reservePublishAck(p.QoS, p.PacketID)
	}
	s.sampledAt, s.submitted = c.b.latency.sample(), c.b.tick.Load()
	c.in.usedLog = true
	c.publishes.Add(1)
	c.proposals.Add(1)
	c.b.deps.Log.SubmitUnless(&c.proposalLost, cmp.Or(delayed, &s.item), s.done)
}

// disconnectAfterLostProposal closes the connection and blocks its later commands, because one of its
// commands may be missing from the Raft log. The client then resends everything in order.
func (c *client) disconnectAfterLostProposal() {
	c.proposalLost.Store(true)
	c.disconnect(c.b.withWillGrace(fsm.ReasonNodeUnavailable))
}

// submit proposes a command of the client and counts it as in flight. It fails if an earlier one was lost.
func (c *client) submit(item *logpb.Item, done func(fsm.Result)) {
	c.proposals.Add(1)
	c.b.deps.Log.SubmitUnless(&c.proposalLost, item, func(r fsm.Result) {
		done(r)
		c.proposalDone()
	})
}

// proposalDone decrements the client's commands in flight, and wakes a blocked reader at zero.
func (c *client) proposalDone() {
	if c.proposals.Add(-1) == 0 && c.readerBlocked.Load() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.cond.Broadcast()
	}
}

// awaitProposals blocks the reader until the client has no command in flight, or the connection closes.
func (c *client) awaitProposals() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.blockReaderUntil(func() bool { return c.proposals.Load() == 0 })
}

// onResult sends PUBACK or PUBREC once the message is applied, or disconnects the publisher if the proposal
// failed. It returns s to the pool.
func (s *publishProposal) onResult(r fsm.Result) {
	c, number, qos, topic, traced := s.c, s.ackSeq, s.pub.Qos, s.pub.Topic, s.traced
	defer c.proposalDone()
	c.limiter.releaseQuota(s.cost)
	c.publishDone(r.Pos.Index())
	if r.Err == nil && !r.Duplicate {
		c.tenant.countCommitted(len(s.pub.Payload))
	}
	if r.Duplicate && !s.isDup { // It may be a new message of a client that has lost its state.
		c.b.m.refusals[problems.QoS2Repeated].Inc()
		c.addToReport(&c.repeatedQoS2, 1)
	}
	s.c, s.pub.Payload, s.pub.Properties, s.pub.Expiry = nil, nil, nil, nil
	s.b.latency.observe(s.b.latency.commit, s.sampledAt)
	if qos > 0 && r.Err == nil {
		s.b.ackDelays.note(s.submitted, s.b.tick.Load())
	}
	s.b.proposalPool.Put(s)
	if traced {
		c.traceCommitResult(topic, byte(qos), r)
	}
	if errors.Is(r.Err, fsm.ErrRefused) { // Apply refuses only delayed messages.
		c.b.m.refusals[refusedDelayLimit].Inc()
		c.addToReport(&c.refusedDelayed, 1)
		if qos > 0 {
			c.refuseDelayed(number, codec.ReasonQuotaExceeded)
		}
		return
	}
	if qos == 0 {
		if r.Err != nil {
			c.countDroppedIn(dropUnproposed)
			c.b.deps.OnUnrecorded(topic, fsm.GapNotCommitted)
		}
		return
	}
	switch {
	case r.Err != nil:
		// Never send a negative acknowledgement, even if the message is certainly not in the Raft log. A
		// client would discard the message then, whereas it resends it after a disconnect.
		c.disconnectAfterLostProposal()
	case c.version == 5 && !r.Matched && !r.Duplicate && !topics.IsDelayed(topic) && c.b.hasNoSubscribers(topic):
		c.completeAck(number, codec.ReasonNoMatchingSubscribers)
	default:
		c.completeAck(number, codec.ReasonSuccess)
	}
}

// hasNoSubscribers reports whether it is certain that no connected client on any node subscribes to topic. It
// runs on the apply goroutine.
func (b *Broker) hasNoSubscribers(topic string) bool {
	m := b.lastDelivered.match // the result of a publish directly follows its delivery
	if m == nil || b.lastDelivered.topic != topic {
		m = new(topicMatch)
	}
	return len(b.matchTopic(m, topic)) == 0 && b.interestedPeers(m, topic) == 0
}
