package gossip

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/internal/metricset"
)

type metrics struct {
	*metricset.Set
	sent, received, dropped, refused prometheus.Counter
	malformedRecords                 prometheus.Counter
	sentBytes, rejoins               prometheus.Counter
}

func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	s := metricset.New(reg, "mqcluster_gossip_")
	return &metrics{
		Set:              s,
		sent:             s.Counter("sent_packets_total", "Packets sent."),
		sentBytes:        s.Counter("sent_bytes_total", "Bytes sent in packets and streams, before TLS encryption."),
		received:         s.Counter("received_packets_total", "Packets received."),
		dropped:          s.Counter("dropped_packets_total", "Packets dropped because the queue was full or there was no connection."),
		refused:          s.Counter("refused_total", "Packets, connections and claims rejected because the node is not a member or its identity does not match."),
		malformedRecords: s.Counter("malformed_records_total", "Records of other nodes' filters that were dropped because they could not be decoded."),
		rejoins:          s.Counter("contacts_total", "Attempts to contact a member that is not alive."),
	}, s.Err()
}

func (m *metrics) addMemberlistGauges(g *Gossip) error {
	m.GaugeFunc("alive_peers", "Other nodes that gossip considers alive.", func() float64 { return float64(len(g.alivePeers())) })
	m.GaugeFunc("health_score", "Gossip health score: 0 if this node sends and receives responses in time; higher is worse.",
		func() float64 { return float64(g.list.GetHealthScore()) })
	return m.Err()
}
