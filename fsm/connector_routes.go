package fsm

import (
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// From levelQueues on, a connector's subscriptions are routes, which only select messages. Each message is
// queued once, on a private queue filter that no edit of the connector removes. So the backlog survives a
// change of filters, and its length is exact however many filters overlap.

// sinceRouted is the start position of a connector's route. It is so high that nothing is queued on the route.
const sinceRouted = session.Pos(1<<63 - 1)

// qos2Suffix ends the name of the private queue filter for the messages that a bridge sends at QoS 2.
const qos2Suffix = "/2"

// isQueueSub reports whether n subscribes to one of the private filters that hold the queue of connector s.
func (s *sess) isQueueSub(n *sub) bool {
	rest, ok := strings.CutPrefix(n.Filter, s.client)
	return ok && (rest == "" || rest == qos2Suffix)
}

// isRoute reports whether s is a connector's session and n only selects messages for its queue.
func (s *sess) isRoute(n *sub) bool {
	return s.rec.User == ConnectorUser && n.QoS > 0 && !s.isQueueSub(n) && strings.Count(s.client, "/") == 1
}

func newQueueSub(filter string, qos uint32) *logpb.Subscription {
	return &logpb.Subscription{Filter: filter, Qos: qos, RetainAsPublished: true, RetainHandling: 2}
}

// connectorQueueSubs returns the subscriptions to a connector's private queue filters, which an edit must keep.
func (ct *connectorTable) connectorQueueSubs(client string) []*logpb.Subscription {
	subs := []*logpb.Subscription{newQueueSub(client, 1)}
	if s := ct.sessions[client]; s != nil && s.ledger != nil && s.findSub(client+qos2Suffix) != nil {
		subs = append(subs, newQueueSub(client+qos2Suffix, 2))
	}
	return subs
}

// updateRoutes creates a connector's QoS 2 queue filter if it is needed, and stops queueing on its other
// filters once they hold no messages from before levelQueues. It does nothing below that level.
func (ct *connectorTable) updateRoutes(s *sess) {
	if s.ledger == nil {
		return
	}
	for _, n := range s.subList() {
		if s.isQueueSub(n) {
			continue
		}
		if n.QoS == 2 && s.findSub(s.client+qos2Suffix) == nil {
			ct.subs.addSubscriptions(s, []*logpb.Subscription{newQueueSub(s.client+qos2Suffix, 2)}, &Result{Pos: session.At(ct.index, ct.posOffset) - 1})
		}
		if n.hasQueue() && s.ledger.Legacy == 0 {
			m := *n
			m.since, m.queuesQoS0 = sinceRouted, false
			ct.subs.attachSub(s, &m)
			ct.subs.putSubscription(s, &m)
			ct.batch.touched = append(ct.batch.touched, n.filter)
		}
	}
}

// routeTarget is a connector that a message must be queued for, and the QoS of the delivery.
type routeTarget struct {
	sess *sess
	qos  byte
}

// appendRouteTargets appends the connectors that receive m through f, each once and at its highest QoS.
func appendRouteTargets(to []routeTarget, f *filter, m *session.Message) []routeTarget {
	for _, r := range f.connectorSubs {
		if r.sess.ledger == nil || r.sub.NoLocal && m.Publisher == r.sess.client {
			continue
		}
		qos := min(m.QoS, r.sub.QoS)
		if i := slices.IndexFunc(to, func(d routeTarget) bool { return d.sess == r.sess }); i >= 0 {
			to[i].qos = max(to[i].qos, qos)
		} else {
			to = append(to, routeTarget{r.sess, qos})
		}
	}
	return to
}

// appendRoutedQueues appends the queue filter of each connector in ct.routed, and empties that list.
func (ct *connectorTable) appendRoutedQueues(filters []*filter) []*filter {
	for _, d := range ct.routed {
		if f := ct.selectConnectorQueue(d); !slices.Contains(filters, f) {
			filters = append(filters, f)
		}
	}
	clear(ct.routed)
	ct.routed = ct.routed[:0]
	return filters
}

// selectConnectorQueue counts a message as queued for a connector, and returns the filter to queue it on.
func (ct *connectorTable) selectConnectorQueue(d routeTarget) *filter {
	ct.editLedger(d.sess.ledger).Queued++
	if d.qos == 2 {
		if n := d.sess.findSub(d.sess.client + qos2Suffix); n != nil {
			return n.filter
		}
	}
	return d.sess.findSub(d.sess.client).filter
}

// EditLoses reports whether applying put would drop messages from the connector's queue. That happens only to
// messages that were queued below levelQueues, on a filter that put removes. It does not block.
func (s *Store) EditLoses(put *logpb.ConnectorPut) bool {
	o := s.visible.Load().session(ConnectorClient(put.Name))
	return o != nil && slices.ContainsFunc(o.subList(), func(n *sub) bool {
		kept := o.isQueueSub(n) || slices.ContainsFunc(put.Subscriptions, func(want *logpb.Subscription) bool {
			return want.Filter == n.Filter && (want.Qos > 0 || n.QoS == 0)
		})
		return !kept && o.hasBacklogOn(n)
	})
}
