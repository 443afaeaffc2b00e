package fsm

import (
	"cmp"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

func (a *applier) applyPublish(c *logpb.Publish, topic *topics.Topic[topicMatch], r *Result) {
	s := a.sessionAtEpoch(c.Client, c.Epoch, r)
	if s == nil {
		return
	}
	if c.Qos == 2 && planted != skipReceived && !a.recordInboundQoS2(s, uint16(c.PacketId), c.Topic, c.Payload) {
		r.Duplicate = true
		return
	}
	m := &session.Message{
		Topic: c.Topic, Payload: c.Payload, Properties: c.Properties,
		QoS: byte(c.Qos), Retain: c.Retain, Publisher: c.Client, Stamp: a.now, ExpiresAt: a.expiryTime(c.Expiry),
	}
	if topic == nil {
		topic = a.topicCache.Get(m.Topic)
	}
	r.Matched = a.publishMessage(topic, r.Pos, m, publisherInfo{user: s.rec.User})
}

// publishInternal is publishMessage for a message that the cluster generates itself.
func (a *applier) publishInternal(p session.Pos, m *session.Message) bool {
	return a.publishMessage(a.topicCache.Get(m.Topic), p, m, publisherInfo{})
}

// publishMessage publishes m at position p: it retains it, queues it for the matching subscriptions, records it
// in its history and emits an event for the broker. It reports whether a replicated subscription matched.
func (a *applier) publishMessage(topic *topics.Topic[topicMatch], p session.Pos, m *session.Message, from publisherInfo) bool {
	if len(a.visible.receipts) > 0 {
		if h := a.histories.historyForMessage(topic, m, from); h != nil && h.ReceiptsSince != 0 {
			m.Receipt = p
		}
	}
	if m.Retain {
		a.putRetained(p, m)
	}
	a.connectors.storeIfBirth(p, m)
	plain, shared := a.matchTopic(topic)
	filters := a.postTo[:0]
	atQoS0 := false
	bridged := len(a.visible.connectors) > 0 && strings.HasPrefix(m.Publisher, ConnectorUser)
	for _, f := range plain {
		if len(f.connectorSubs) > 0 && m.QoS > 0 {
			a.connectors.routed = appendRouteTargets(a.connectors.routed, f, m)
		}
		if bridged && a.connectors.isBridgeEcho(f, m.Publisher) {
			continue
		}
		if m.QoS > 0 && f.reliableSubs > 0 || a.limits.QueueQoS0 && f.offlineSubs.Load() > 0 {
			filters = append(filters, f)
			atQoS0 = atQoS0 || m.QoS == 0 || f.qos0Subs > 0
		}
	}
	var picks []Pick
	switch {
	case len(shared) == 0:
	case a.hasShareWindows():
		picks, filters = a.pickMembers(shared, p, m, plain, filters)
	default:
		picks, filters = a.legacyPickMembers(shared, p, m, filters)
	}
	e := Event{Kind: EventMessage, Pos: p, Message: m, Picks: picks, Zero: atQoS0, Aside: &topic.Value.observerSlot}
	if len(a.histories.list) > 0 {
		a.histories.recordMessage(topic, &e, from)
	}
	if m.QoS == 0 && a.visible.connectorQoS0 != nil {
		filters, e.Picks = a.connectors.addQoS0Connectors(m, from, filters, picks)
	}
	if len(a.connectors.routed) > 0 {
		filters = a.connectors.appendRoutedQueues(filters)
	}
	a.postTo = filters
	if len(filters) > 0 {
		a.enqueue(p, m, filters)
	}
	if a.tenants.Any() && !from.wasDelayed {
		if t := cmp.Or(a.tenants.OfClient(m.Publisher), a.tenants.Get(from.apiTenant)); t != nil {
			a.tenants.countIntake(t, p, Volume{Messages: 1, Bytes: uint64(m.Size()), Payload: uint64(len(m.Payload))}, filters, e.Recorded)
		} else if from.isRejected {
			a.tenants.countMoved(from.rejectedOf, p, m, filters...)
		}
	}
	a.emit(e)
	if certificate := a.visible.certificateTopic(m.Topic); certificate != "" && !from.will {
		a.publishCertificate(certificate, m, from)
	}
	return len(plain)+len(e.Picks) > 0
}
