package broker

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// The reasons for refusing a delayed message; see refusedReasons.
const (
	refusedDelayInvalid = "delayed_invalid"
	refusedDelayLimit   = "delayed_limit"
)

// handleDelayedPublish checks a PUBLISH to $delayed/SECONDS/TOPIC as one to TOPIC, and proposes it to the Raft log
// at any QoS.
func (c *client) handleDelayedPublish(t *cachedTopic, p *codec.PublishPacket) error {
	seconds, target, ok := topics.SplitDelayed(t.Name)
	if !ok {
		c.rejectDelayed(t.Name, p, refusedDelayInvalid, codec.ReasonTopicNameInvalid)
		return nil
	}
	t.Value.tooDeep = c.hasTooManyLevels(target)
	if t.Value.tooDeep || c.inProcess != nil || auth.Reserved(c.shortName(target)) || !c.permissions().MayPublish(target) {
		c.rejectDeniedPublish(p, t)
		return nil
	}
	deps := &c.b.deps
	if p.QoS == 0 && deps.DiskLow() {
		c.countDroppedIn(dropDiskFull)
		deps.OnUnrecorded(target, fsm.GapStorageFull)
		return nil
	}
	if deps.DiskLow() || p.Retain && c.lacksRetainedRoom(target, p) {
		if refused, err := c.rejectIfStorageFull(t.Name, p); refused {
			return err
		}
	}
	if refused, err := c.b.rejectIfQueueFull(c, target, p); refused {
		return err
	}
	item, err := c.delayedItem(seconds, target, p)
	if err != nil {
		return err
	}
	if n := c.b.counts.Load(); n != nil {
		n.add(c.id, t.Name, len(p.Payload))
	}
	c.flushBatch()
	c.proposePublish(t, p, c.tracePublish(StepAccepted, t.Name, p, ""), item)
	return nil
}

// delayedItem returns the command that stores p, with what is needed to authorize it again when it is due.
func (c *client) delayedItem(seconds uint32, target string, p *codec.PublishPacket) (_ *logpb.Item, err error) {
	d := &logpb.Delayed{
		Topic: target, Payload: p.Payload, Properties: p.Properties, Qos: uint32(p.QoS), Retain: p.Retain, Client: c.id,
	}
	if p.HasExpiry {
		d.Expiry = new(p.Expiry)
	}
	if b, ok := c.permissions().Rights.(Bearer); ok {
		if d.Bearer, err = proto.Marshal(b.Bearer(c.shortName(target))); err != nil {
			return nil, fmt.Errorf("encode the client's permissions: %w", err)
		}
	}
	return &logpb.Item{Kind: &logpb.Item_DelayedPut{DelayedPut: &logpb.DelayedPut{
		Message: d, Seconds: seconds, ReceivedAt: time.Now().UnixMilli(), Epoch: c.epoch, PacketId: uint32(p.PacketID),
	}}}, nil
}

// rejectDelayed reports and refuses a delayed message that is not proposed.
func (c *client) rejectDelayed(topic string, p *codec.PublishPacket, reason string, code byte) {
	c.recordRefusal(reason, "topic", shortenTopic(topic))
	if p.QoS > 0 {
		c.refuseDelayed(c.reservePublishAck(p.QoS, p.PacketID), code)
	}
}

// refuseDelayed completes the reserved acknowledgement of a refused message. MQTT 3 has no negative one. So its
// connection is closed if the message may be accepted later, and otherwise the message is acknowledged like a denied one.
func (c *client) refuseDelayed(seq uint64, code byte) {
	switch {
	case c.version == 5:
		c.completeAck(seq, code)
	case code == codec.ReasonTopicNameInvalid:
		c.completeAck(seq, codec.ReasonSuccess)
	default:
		c.disconnect(closeInfo{will: true, cause: fsm.ReasonLimit, detail: "a delayed message was refused"})
	}
}
