package broker

import (
	"errors"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// handlePublish checks a PUBLISH against limits and permissions. It then adds a plain QoS 0 message to the
// batch for direct delivery, and proposes any other message to the Raft log.
func (c *client) handlePublish(frame []byte) error {
	var p codec.PublishPacket
	if err := codec.ParsePublish(frame, c.version, &p); err != nil {
		return err
	}
	c.in.counts[p.QoS]++
	r := c.permissions()
	if c.disconnectIfAccessEnded() || !c.limiter.waitForRateLimit(c, r, len(frame)) {
		return errDone
	}
	if p.QoS > 0 {
		c.flushBatch()
		if err := c.enforceReceiveMax(&p); err != nil {
			return err
		}
		c.flushCompletedIDs()
	}
	fits := c.tenant == nil || c.tenant.translatePublish(c.namespace, &p, len(c.in.batch.msgs) == 0)
	t, err := c.resolveTopic(&p)
	if err != nil {
		return err
	}
	if !fits {
		c.rejectDeniedPublish(&p, &cachedTopic{Name: t.Name, Value: topicMatch{tooDeep: true}})
		return nil
	}
	if topics.IsDelayed(t.Name) {
		return c.handleDelayedPublish(t, &p)
	}
	m := &t.Value
	if m.permissions != r {
		m.permissions, m.tooDeep = r, c.hasTooManyLevels(t.Name)
		m.canPublish = !m.tooDeep && c.canPublish(r, t.Name)
	}
	if !m.canPublish || t.Name[0] == '$' && auth.Reserved(c.shortName(t.Name)) && !isBridgeStatePayload(p.Payload, p.Properties) {
		c.rejectDeniedPublish(&p, t)
		return nil
	}
	if n := c.b.counts.Load(); n != nil {
		n.add(c.id, t.Name, len(p.Payload))
	}
	if (p.QoS > 0 || p.Retain) && c.b.deps.DiskLow() || p.Retain && c.lacksRetainedRoom(t.Name, &p) {
		if refused, err := c.rejectIfStorageFull(t.Name, &p); refused {
			return err
		}
	}
	if refused, err := c.b.rejectIfQueueFull(c, t.Name, &p); refused {
		return err
	}
	traced := c.b.traces.Load() != nil && c.tracePublish(StepAccepted, t.Name, &p, "")
	wantsLog := p.QoS > 0 || p.Retain || c.b.deps.Log.Queues(t.Name) || c.takesDetour(t)
	if p.QoS > 0 || p.Retain || wantsLog && !c.b.deps.DiskLow() {
		c.in.mixesPaths, c.in.loggedAt = true, c.b.tick.Load()
	} else if !c.mustFollowLog() {
		if wantsLog {
			c.b.deps.OnUnrecorded(t.Name, fsm.GapStorageFull)
		}
		c.tenant.countPublished(p.Payload)
		c.in.batch.add(c, t, &p)
		c.observeReceiveLatency()
		if len(c.in.batch.msgs) >= maxBatchMessages {
			c.flushBatch()
		}
		return nil
	}
	c.flushBatch()
	c.proposePublish(t, &p, traced, nil)
	c.observeReceiveLatency()
	return nil
}

// observeReceiveLatency records the time since the last socket read, if that read was sampled.
func (c *client) observeReceiveLatency() {
	if c.in.sampledAt != 0 {
		c.b.latency.observe(c.b.latency.receive, c.in.sampledAt)
		c.in.sampledAt = 0
	}
}

// maxAliasBytes limits the average length of a client's aliased topics. A single topic may be longer.
const maxAliasBytes = 1 << 10

// These are the texts of the protocol errors that are reported as problems.TopicAlias.
const aliasOutOfRange, aliasNotSet = "the topic alias is out of range", "the topic alias is not set"

// resolveTopic returns the validated topic of p, and sets or looks up its topic alias [MQTT-3.3.2-8..12].
func (c *client) resolveTopic(p *codec.PublishPacket) (*cachedTopic, error) {
	in := &c.in
	if !p.HasAlias {
		return c.validateTopic(in.topics.GetBytes(p.Topic))
	}
	if p.Alias == 0 || int(p.Alias) > c.maxAliasesIn {
		return nil, &codec.Error{Reason: codec.ReasonTopicAliasInvalid, Text: aliasOutOfRange}
	}
	if len(p.Topic) == 0 {
		topic, ok := in.aliases[p.Alias]
		if !ok {
			return nil, &codec.Error{Reason: codec.ReasonProtocolError, Text: aliasNotSet}
		}
		return in.topics.Get(topic), nil
	}
	t, err := c.validateTopic(in.topics.GetBytes(p.Topic))
	if err != nil {
		return nil, err
	}
	if in.aliases == nil {
		in.aliases = map[uint16]string{}
	}
	in.aliasBytes += len(t.Name) - len(in.aliases[p.Alias])
	if in.aliasBytes > max(c.maxAliasesIn*maxAliasBytes, topics.MaxLength) {
		return nil, &codec.Error{Reason: codec.ReasonQuotaExceeded, Text: "the total length of the aliased topics exceeds the limit"}
	}
	in.aliases[p.Alias] = t.Name
	return t, nil
}

// validateTopic returns t, or a protocol error if it is not a valid topic name. Success is cached in t.
func (c *client) validateTopic(t *cachedTopic) (*cachedTopic, error) {
	if !t.Value.valid {
		// A topic with too many levels is denied later, without closing the connection.
		if err := topics.ValidTopic(c.shortName(t.Name)); err != nil && !errors.Is(err, topics.ErrTooDeep) {
			return nil, &codec.Error{Reason: codec.ReasonTopicNameInvalid, Text: "the topic is not valid"}
		}
		t.Value.valid = true
	}
	return t, nil
}

// enforceReceiveMax applies our Receive Maximum to a QoS 1 or 2 message [MQTT-3.3.4-7]. Some libraries ignore
// the limit, so the reader just blocks until acknowledgements have been sent. That cannot work for QoS 2,
// where the PUBREL that frees a slot comes behind the burst, so an MQTT 5 client is disconnected, as the
// conformance suite requires. Connectors are exempt, because a bridged Mosquitto exceeds it when it resumes.
func (c *client) enforceReceiveMax(p *codec.PublishPacket) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	o := &c.out
	if p.QoS == 2 {
		if _, again := o.inboundQoS2[p.PacketID]; !again && len(o.inboundQoS2) >= c.receiveMax && c.version == 5 && c.inProcess == nil {
			c.recordRefusal(refusedInflight)
			return &codec.Error{Reason: codec.ReasonReceiveMaximumExceeded, Text: "more QoS 2 messages are in flight than the Receive Maximum allows"}
		}
		if o.inboundQoS2 == nil {
			o.inboundQoS2 = map[uint16]uint64{}
		}
		o.inboundQoS2[p.PacketID] = o.ackBase + uint64(o.acks.len())
	}
	c.blockReaderUntil(func() bool { return o.acks.len() < c.receiveMax })
	return nil
}

// rejectDeniedPublish drops and reports a message that the client may not publish, and acknowledges it with
// an error code if the protocol has one.
func (c *client) rejectDeniedPublish(p *codec.PublishPacket, t *cachedTopic) {
	c.countDroppedIn(dropPublishDenied)
	c.tracePublish(StepDropped, t.Name, p, dropPublishDenied)
	switch {
	case t.Value.tooDeep:
		c.recordRefusal(refusedLevels, "topic", shortenTopic(t.Name))
	case auth.Reserved(c.shortName(t.Name)):
		c.reportRefusal(problems.Report{Reason: refusedPublish, Cause: problems.ReservedTopic, User: c.user, Detail: []any{"topic", shortenTopic(t.Name)}})
	default:
		c.reportRefusal(problems.Report{Reason: refusedPublish, User: c.user, Topic: t.Name, Detail: []any{"topic", shortenTopic(t.Name)}})
	}
	if p.QoS == 0 {
		return
	}
	reason := codec.ReasonNotAuthorized
	if t.Value.tooDeep {
		reason = codec.ReasonTopicNameInvalid
	}
	if c.version < 5 {
		// MQTT 3 has no negative acknowledgement, so the dropped message is acknowledged.
		reason = codec.ReasonSuccess
	}
	c.completeAck(c.reservePublishAck(p.QoS, p.PacketID), reason)
}

// rejectIfStorageFull handles a message that needs storing while the disks or the retained store are full,
// and reports whether it refused it. It lets three kinds pass: the deletion of a retained message, which
// frees space; QoS 0, which loses its retain flag; and a QoS 2 retransmission, whose original may be stored.
func (c *client) rejectIfStorageFull(topic string, p *codec.PublishPacket) (refused bool, err error) {
	switch {
	case p.Retain && len(p.Payload) == 0, p.QoS == 2 && p.Dup:
		return false, nil
	case p.QoS == 0:
		p.Retain = false
		return false, nil
	}
	c.countDroppedIn(dropDiskFull)
	c.tracePublish(StepDropped, topic, p, dropDiskFull)
	if c.version < 5 {
		// MQTT 3 can refuse a message only by closing the connection without an acknowledgement.
		return true, errStorageFull
	}
	c.completeAck(c.reservePublishAck(p.QoS, p.PacketID), codec.ReasonQuotaExceeded)
	return true, nil
}

var errStorageFull = errors.New("the message was not stored: the cluster's disks are nearly full, or retained messages have reached their limit (retained.max_bytes, or the tenant's quota)")

// hasRetained reports whether topic has a retained message. It reads the store.
func (b *Broker) hasRetained(topic string) (is bool) {
	v := b.deps.Log.View()
	err := v.Retained(topic, nil, v.Pos(), func(session.Pos, *session.Message) bool {
		is = true
		return false
	})
	return errors.Join(err, v.Close()) == nil && is
}
