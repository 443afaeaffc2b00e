package fsm

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// The queues of connectors and share groups are protected: no limit on many queues together drops their messages. When
// they have no more room, the leader marks the largest as full, and nodes refuse what would join those (ADR 29).

// settingFullQueues is the record that holds the FullQueues as JSON, from LevelV070. Only the leader writes it.
const settingFullQueues = "queue.full"

// FullQueues has the queues that take no new messages. A key is the ConnectorClient of a connector or the filter of a
// share group, and its value is the tenant that owns the queue, or "" for the park. If a queue of the park is full for
// one tenant only, the key is its name in the form of a client ID of that tenant, and the value is that tenant.
type FullQueues map[string]string

// Refuses reports whether a queue is full for the publishers of a tenant, or of the park.
func (full FullQueues) Refuses(queue, tenant string) bool {
	owner, isFull := full[queue]
	if !isFull {
		owner, isFull = full[tenancy.ClientID(tenant, queue)]
	}
	return isFull && (owner == "" || owner == tenant)
}

// FullQueues returns the queues that take no new messages. The result is read-only. It does not block.
func (s *Store) FullQueues() FullQueues { return s.visible.Load().fullQueues }

func fullQueuesIn(settings map[string]string) (full FullQueues) {
	if json.Unmarshal([]byte(settings[settingFullQueues]), &full) != nil {
		return nil
	}
	return full
}

// command returns the command that stores full.
func (full FullQueues) command() *logpb.SettingPut {
	put := &logpb.SettingPut{Key: settingFullQueues}
	if len(full) > 0 {
		text, _ := json.Marshal(full) // A map of strings always has an encoding.
		put.Value = string(text)
	}
	return put
}

// queueName returns the key of g in FullQueues. Clients choose filters, and must not be able to make that record huge. So
// groups whose filters differ only after this many bytes count as one queue.
func (g *group) queueName() string {
	const maxLength = 256
	return strings.ToValidUTF8(g.text[:min(len(g.text), maxLength)], "")
}

// FullQueueFor returns the name of a full queue for which a QoS 1 or 2 message must be refused, or "". tenant is that of
// the publisher. A tenant's queue refuses only that tenant, and a tenant does not learn the names of the park's queues.
// It does not block, and costs one atomic load while no queue is full.
func (s *Store) FullQueueFor(topic, publisher, tenant string) string {
	t := s.visible.Load()
	if len(t.fullQueues) == 0 {
		return ""
	}
	name := t.findFullQueue(topic, publisher, tenant)
	if name != "" && t.fullQueues[name] != tenant {
		return "(the park's)"
	}
	return name
}

func (t *visibleState) findFullQueue(topic, publisher, tenant string) string {
	for _, groups := range t.shared.Load().Match(nil, topic) {
		for _, g := range groups {
			queues := func(m groupMember) bool { return m.isSubscribed() && m.sub.QoS > 0 }
			if t.fullQueues.Refuses(g.queueName(), tenant) && slices.ContainsFunc(g.memberList(), queues) {
				return g.queueName()
			}
		}
	}
	for name, c := range t.connectors {
		client := ConnectorClient(name)
		if t.fullQueues.Refuses(client, tenant) && slices.ContainsFunc(c.Put.Subscriptions, func(n *logpb.Subscription) bool {
			return n.Qos > 0 && (!n.NoLocal || publisher != client) && topics.Match(n.Filter, topic)
		}) {
			return client
		}
	}
	return ""
}

// HasReceived reports whether a client's QoS 2 message with this packet ID is stored, and awaits its PUBREL. Its
// retransmission must not be refused. It takes the apply lock.
func (s *Store) HasReceived(client string, packetID uint16) (is bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if found := s.state.sessions[client]; found != nil {
		_, is = found.received[packetID]
	}
	return is
}

// dropIfFull counts a QoS 0 message as dropped by the connector of s if its queue is full, and reports whether it is.
// Such a message cannot be refused. Dropping it here lets it reach all its other receivers.
func (ct *connectorTable) dropIfFull(s *sess, publisher string, from publisherInfo) bool {
	if len(ct.visible.fullQueues) == 0 || from.will || ct.reached < LevelV070 {
		return false
	}
	if tenant, _ := tenancy.SplitClientID(publisher); !ct.visible.fullQueues.Refuses(s.client, cmp.Or(tenant, from.apiTenant)) {
		return false
	}
	l := ct.editLedger(s.ledger)
	l.Queued++
	l.Undelivered++
	l.Dropped++
	l.DroppedAt = ct.now
	return true
}
