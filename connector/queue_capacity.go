package connector

import (
	"cmp"
	"fmt"
	"math"
	"strings"

	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A queue above its limit loses its oldest messages, so no operator command may push it over the limit.

// limitUsage is one queue limit, in messages or bytes, and how much of it is used.
type limitUsage struct {
	used, limit uint64
	inBytes     bool
	headroom    uint64 // is kept free unless the queue is empty
	fullText    string // is shown to the operator if a message does not fit
}

// capacity lists the limits that a message must fit under when it is moved into a queue.
type capacity []limitUsage

// queueCapacity returns the limits for a connector's main or rejected queue, whose session is client. Below
// LevelV070, the cluster-wide limits count too, because the leader may drop the connector's messages at those.
func (m *Manager) queueCapacity(rec *logpb.Connector, client string) (capacity, error) {
	has, err := m.Store.Backlogs([]string{client})
	if err != nil {
		return nil, err
	}
	own := func(used, limit uint64, key string, inBytes bool) limitUsage {
		g := limitUsage{used: used, limit: cmp.Or(limit, math.MaxInt64), inBytes: inBytes}
		if client == fsm.RefusedClient(rec.Put.Name) {
			g.fullText = fmt.Sprintf("the rejected messages would exceed queue.%s (%d): raise it, or retry or clear them", key, limit)
			return g
		}
		g.headroom = limit / 10 // Otherwise the next published message would drop the oldest.
		g.fullText = fmt.Sprintf("a retry fills the queue to at most 90%% of queue.%s (%d): retry again after the connector has delivered some messages, or raise the limit", key, limit)
		return g
	}
	all := capacity{own(has[0].Messages, rec.Put.MaxMessages, "max_messages", false), own(has[0].Bytes, rec.Put.MaxBytes, "max_bytes", true)}
	if m.Store.Reached() >= fsm.LevelV070 {
		return all, nil // A skip or a retry may be the only way to empty a full queue.
	}
	const total = "the cluster is too close to its queue.total_%s limit (%d): repeat the command in a moment, or raise the setting"
	limits := m.Store.Limits()
	messages, bytes, _ := m.Store.Stored() // Nothing is trimmed while the totals are unknown.
	return append(all, capacity{
		{used: uint64(max(messages, 0)), limit: limits.TotalMessages, fullText: fmt.Sprintf(total, "messages", limits.TotalMessages)},
		{used: uint64(max(bytes, 0)), limit: limits.TotalBytes, inBytes: true, fullText: fmt.Sprintf(total, "bytes", limits.TotalBytes)},
	}...), nil
}

// reserve counts a message against each limit. It returns "", or the text of the first that it would exceed.
func (r capacity) reserve(topic string, payload, properties []byte) (full string) {
	size := uint64((&session.Message{Topic: topic, Payload: payload, Properties: properties}).Size())
	for i := range r {
		g, need := &r[i], uint64(1)
		if g.inBytes {
			need = size
		}
		if g.used+need > g.limit || g.used > 0 && g.used+need > g.limit-g.headroom {
			return g.fullText
		}
		g.used += need
	}
	return ""
}

// describeEditLoss describes the queued messages that replacing a connector with s would lose, or returns "".
func (m *Manager) describeEditLoss(s *spec.Spec) (_ string, err error) {
	old, put := m.Store.Connectors()[s.Name].GetPut(), &logpb.ConnectorPut{Name: s.Name, Qos0: s.QoS0}
	if put.MaxMessages, put.MaxBytes, err = s.Queue.Limits(); err != nil || old == nil {
		return "", err
	}
	for _, sub := range s.Subscriptions() {
		put.Subscriptions = append(put.Subscriptions, fsm.SubscriptionRecord(sub))
	}
	var losses []string
	if m.Store.EditLoses(put) {
		losses = append(losses, "messages from before all nodes were upgraded are still queued for a filter that this file removes: keep the filter until connector "+s.Name+" has delivered them")
	}
	queues, err := m.Store.Backlogs([]string{fsm.ConnectorClient(s.Name), fsm.RefusedClient(s.Name)})
	if err != nil {
		return "", err
	}
	lowered := func(from, to, used uint64) bool { return to != 0 && (from == 0 || to < from) && used > to }
	for i, which := range []string{"waiting", "rejected"} {
		if q := queues[i]; lowered(old.MaxMessages, put.MaxMessages, q.Messages) {
			losses = append(losses, fmt.Sprintf("queue.max_messages of %d would drop the oldest of %d %s messages: keep the limit until there are fewer", put.MaxMessages, q.Messages, which))
		} else if lowered(old.MaxBytes, put.MaxBytes, q.Bytes) {
			losses = append(losses, fmt.Sprintf("queue.max_bytes of %d would drop the oldest of %d bytes of %s messages: keep the limit until there are fewer", put.MaxBytes, q.Bytes, which))
		}
	}
	return strings.Join(losses, "; "), nil
}
