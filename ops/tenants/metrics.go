package tenants

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/internal/metricset"
)

// collector has the metrics that are read from the tenants at each scrape.
type collector struct {
	s                            *Service
	messages, bytes, used, quota *prometheus.Desc
}

func (s *Service) registerMetrics() error {
	const prefix = "mqcluster_tenant_"
	describe := func(name, label, help string) *prometheus.Desc {
		return prometheus.NewDesc(prefix+name, help, []string{"tenant", label}, nil)
	}
	set := metricset.New(s.Registerer, prefix)
	s.refusals = set.CounterVec("refusals_total",
		"Connections and messages that this node refused, delayed or dropped because of a tenant's quota.", "tenant", "quota")
	set.Add(collector{
		s:        s,
		messages: describe("messages_total", "direction", "Messages from a tenant (in) and to its clients (out) on this node."),
		bytes:    describe("bytes_total", "direction", "Payload bytes from a tenant (in) and to its clients (out) on this node."),
		used:     describe("used", "quota", "What a tenant uses of a quota in the whole cluster. Only the leader reports it."),
		quota:    describe("quota", "quota", "A tenant's quota, unless it has no limit. Only the leader reports it."),
	})
	return set.Err()
}

// CountRefusals counts connections or messages that a tenant's quota has refused, delayed or dropped.
func (s *Service) CountRefusals(tenant, quota string, n int) {
	s.refusals.WithLabelValues(tenant, quota).Add(float64(n))
}

// Describe implements prometheus.Collector.
func (c collector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.messages, c.bytes, c.used, c.quota} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	for _, t := range c.s.Store.Tenants().List() {
		send := func(d *prometheus.Desc, kind prometheus.ValueType, label string, n int64) {
			to <- prometheus.MustNewConstMetric(d, kind, float64(n), t.Name, label)
		}
		traffic := c.s.Broker.TenantTraffic(t.Name)
		send(c.messages, prometheus.CounterValue, "in", traffic.MessagesIn)
		send(c.messages, prometheus.CounterValue, "out", traffic.MessagesOut)
		send(c.bytes, prometheus.CounterValue, "in", traffic.BytesIn)
		send(c.bytes, prometheus.CounterValue, "out", traffic.BytesOut)
		if !c.s.Cluster.IsLeader() {
			continue
		}
		for _, q := range c.s.toAPI(t).QuotaUses() {
			if send(c.used, prometheus.GaugeValue, q.Name, q.Used); q.Limit > 0 {
				send(c.quota, prometheus.GaugeValue, q.Name, q.Limit)
			}
		}
	}
}
