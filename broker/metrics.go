package broker

import (
	"strconv"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/metricset"
)

// The reasons for dropping a message, as they appear in the reason label of dropped_messages_total.
const (
	dropQueueFull     = "queue_full"
	dropExpired       = "expired"
	dropDenied        = "receive_denied"
	dropPublishDenied = "publish_denied"
	dropTooLarge      = "too_large"
	dropUnproposed    = "not_proposed"
	dropDiskFull      = "disk_full"
	dropMoved         = "client_moved"
	dropOvertaken     = "overtaken"
	dropDisconnected  = "disconnected"
)

type metrics struct {
	*metricset.Set
	drops          atomic.Int64
	dropsBy        map[string]prometheus.Counter
	refusals       map[string]prometheus.Counter
	protocolErrors prometheus.Counter
	panics         prometheus.Counter
	authFailed     prometheus.Counter
	stalled        prometheus.Counter
	timedOut       prometheus.Counter
	historySent    prometheus.Counter
	historyGaps    prometheus.Counter
	outcomes       [fsm.Outcomes]prometheus.Counter
	outcomesLost   prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, b *Broker, more ...prometheus.Collector) (*metrics, error) {
	s := metricset.New(reg, "mqcluster_broker_")
	s.Add(more...)
	m := &metrics{
		Set: s, dropsBy: map[string]prometheus.Counter{}, refusals: map[string]prometheus.Counter{},
		protocolErrors: s.Counter("protocol_errors_total", "Connections closed because of a protocol error by the client."),
		panics:         s.Counter("panics_total", "Connections closed because their goroutine panicked."),
		authFailed:     s.Counter("refused_credentials_total", "CONNECT packets rejected because of invalid credentials or missing permissions."),
		stalled:        s.Counter("stalled_total", "Connections closed before their keep alive expired, because their client accepted no data."),
		timedOut:       s.Counter("keepalive_timeouts_total", "Connections closed because of a keep alive timeout."),
		historySent:    s.Counter("history_sent_total", "Recorded messages sent to subscribers of $history."),
		historyGaps:    s.Counter("history_gaps_total", "Recorded messages that were sent with -gap, because earlier ones may be missing."),
	}
	drops := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "mqcluster_broker_dropped_messages_total", Help: "Messages that were not delivered, by reason.",
	}, []string{"reason"})
	s.Add(drops)
	for _, r := range []string{
		dropQueueFull, dropExpired, dropDenied, dropPublishDenied, dropTooLarge, dropUnproposed, dropDiskFull, dropMoved, dropOvertaken, dropDisconnected,
	} {
		m.dropsBy[r] = drops.WithLabelValues(r)
	}
	refusals := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "mqcluster_broker_refusals_total", Help: "Client requests that were refused, by reason. Messages delayed by message_rate, byte_rate and tenant_flood are not lost.",
	}, []string{"reason"})
	s.Add(refusals)
	for _, r := range refusedReasons() {
		m.refusals[r] = refusals.WithLabelValues(r)
	}
	outcomes := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "mqcluster_broker_receipt_outcomes_total", Help: "Delivery outcomes recorded for receipts, by outcome.",
	}, []string{"outcome"})
	s.Add(outcomes)
	for o := fsm.OutcomeAcknowledged; o < fsm.Outcomes; o++ {
		m.outcomes[o] = outcomes.WithLabelValues(o.String())
	}
	m.outcomesLost = s.Counter("receipt_outcomes_discarded_total", "Delivery outcomes discarded because too many were waiting for the Raft log. Their receipts are unknown.")
	m.GaugeFunc("receipt_outcomes_pending", "Delivery outcomes waiting for the Raft log.", func() float64 { return float64(b.n.outcomes.Load()) })
	m.registerBrokerCounters(b)
	return m, s.Err()
}

// registerBrokerCounters exports the broker's own counters and queue sizes as metrics, read at each scrape.
func (m *metrics) registerBrokerCounters(b *Broker) {
	value := func(name, help string, v *atomic.Int64, labels prometheus.Labels) {
		m.Add(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "mqcluster_broker_" + name, Help: help, ConstLabels: labels,
		}, func() float64 { return float64(v.Load()) }))
	}
	n := &b.n
	value("retained_sent_total", "Retained messages queued for new subscriptions.", &n.retained, nil)
	value("retained_updates_total", "Messages that set, replaced or cleared the retained message of a topic. Every node counts those of the whole cluster.", &n.retainedUpdates, nil)
	value("connects_total", "Accepted CONNECTs.", &n.connects, nil)
	value("refused_connects_total", "CONNECTs that were refused.", &n.refused, nil)
	value("takeovers_total", "Connections taken over by a newer connection with the same client ID.", &n.takenOver, nil)
	value("kicked_total", "Connections closed by an operator.", &n.kicked, nil)
	value("received_bytes_total", "Bytes read from clients.", &n.bytesIn, nil)
	value("sent_bytes_total", "Bytes written to clients.", &n.bytesOut, nil)
	value("read_waits_total", "Reads of queued, retained or recorded messages that had to wait for memory.", &b.reads.waits, nil)
	for q := range 3 {
		l := prometheus.Labels{"qos": strconv.Itoa(q)}
		value("received_messages_total", "PUBLISH packets from clients.", &n.in[q], l)
		value("sent_messages_total", "PUBLISH packets to clients.", &n.out[q], l)
	}
	m.GaugeFunc("connections", "Connected clients.", func() float64 { return float64(n.connected.Load()) })
	m.GaugeFunc("subscriptions", "Subscriptions of connected clients.", func() float64 { return float64(n.subscriptions.Load()) })
	m.GaugeFunc("history_subscriptions", "Subscriptions of connected clients to $history.", func() float64 { return float64(b.historySubs.count.Load()) })
	m.GaugeFunc("read_bytes", "Memory reserved for messages that were read from disk and are not yet sent.", func() float64 { return float64(b.reads.reservedBytes()) })
	m.GaugeFunc("reads_waiting", "Reads of queued, retained or recorded messages that are waiting for memory.", func() float64 { return float64(b.reads.waiting.Load()) })
	m.GaugeFunc("queued_messages", "Messages in memory for connected clients.", func() float64 { q, _ := b.totalQueued(); return float64(q) })
	m.GaugeFunc("queued_bytes", "Bytes in memory for connected clients.", func() float64 { _, n := b.totalQueued(); return float64(n) })
}

// totalQueued returns the messages and bytes that are queued in memory for all connected clients. It visits
// only those that have had any since the last call. Removing them here keeps that cost off the path of a message.
func (b *Broker) totalQueued() (messages, bytes int) {
	for key := range b.hasQueued.Range {
		c := key.(*client)
		b.n.visits.Add(1)
		c.mu.Lock()
		messages += c.out.qos0Count + c.out.queuedCount()
		bytes += c.out.qos0Bytes + c.out.queueBytes
		if c.out.inHasQueued = c.out.heldBytes()+c.out.reads.queuedBytes() > 0; !c.out.inHasQueued {
			b.hasQueued.Delete(c)
		}
		c.mu.Unlock()
	}
	return messages, bytes
}

func (m *metrics) countDropped(reason string, n int) {
	m.drops.Add(int64(n))
	m.dropsBy[reason].Add(float64(n))
}
