package forward

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/internal/metricset"
)

type metrics struct {
	*metricset.Set
	sent, full, down           prometheus.Counter
	received, holdExpired      prometheus.Counter
	resyncs, snapshots         prometheus.Counter
	byStream, byGossip         prometheus.Counter
	truncatedRecords           prometheus.Counter
	syncTimeouts               prometheus.Counter
	flushTimeouts              prometheus.Counter
	held, local, remote, peers prometheus.Gauge
	detoured                   prometheus.Gauge
	wait                       prometheus.Histogram
}

func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	s := metricset.New(reg, "mqcluster_forward_")
	dropped := s.CounterVec("dropped_messages_total", "QoS 0 messages that were not forwarded, by reason.", "reason")
	filters := s.CounterVec("received_filters_total", "Filters that peers added or removed, by the path on which they arrived first: `stream` or `gossip`.", "path")
	return &metrics{
		byStream: filters.WithLabelValues("stream"), byGossip: filters.WithLabelValues("gossip"),
		truncatedRecords: s.Counter("truncated_records_total", "Gossip records that had no room for all changes of this node's filters that a peer had not confirmed."),
		Set:              s, full: dropped.WithLabelValues(reasonFull), down: dropped.WithLabelValues(reasonDown),
		wait: s.Histogram("wait_seconds", "Time from queueing to the end of the write for the oldest message in each write to a peer (the forward stage of QoS 0 messages for other nodes).",
			prometheus.ExponentialBuckets(0.00005, 4, 10)),
		sent:          s.Counter("sent_messages_total", "QoS 0 messages queued for peers."),
		received:      s.Counter("received_messages_total", "QoS 0 messages received from peers."),
		holdExpired:   s.Counter("hold_expired_total", "Messages delivered before this node reached the Raft log index that they were waiting for."),
		resyncs:       s.Counter("resyncs_total", "Route snapshots requested by peers."),
		snapshots:     s.Counter("snapshots_total", "Route snapshots sent."),
		syncTimeouts:  s.Counter("sync_timeouts_total", "Times that a subscriber timed out waiting for peers to learn its filter."),
		flushTimeouts: s.Counter("flush_timeouts_total", "Times that a peer did not confirm delivery of QoS 0 messages in time, so that later messages from the same clients were sent without waiting."),
		held:          s.Gauge("held_messages", "Messages held until this node catches up with the Raft log."),
		local:         s.Gauge("local_routes", "Distinct filters that this node subscribes to."),
		remote:        s.Gauge("remote_routes", "Distinct filters that peers subscribe to."),
		detoured:      s.Gauge("detoured_peers", "Running peers whose QoS 0 messages go through the Raft log, or wait for a probe of the link."),
		peers:         s.Gauge("connected_peers", "Peers to which this node has an open stream."),
	}, s.Err()
}

// countMessages counts messages that were queued, dropped at a full queue, or dropped for lack of a stream.
func (m *metrics) countMessages(sent, full, down int) {
	if sent > 0 {
		m.sent.Add(float64(sent))
	}
	if full > 0 {
		m.full.Add(float64(full))
	}
	if down > 0 {
		m.down.Add(float64(down))
	}
}
