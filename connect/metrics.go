package connect

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/admin/connector"
)

// collector has the queues of all connectors, which every node knows, and the counts of those that
// this node runs.
type collector struct {
	m                                        *Manager
	running, backlog, age, refused, messages *prometheus.Desc
}

func newCollector(m *Manager) collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("mqcluster_connector_"+name, help, append([]string{"connector"}, labels...), nil)
	}
	return collector{
		m:        m,
		running:  desc("running", "1 while this node runs the connector and nothing is wrong with its target."),
		backlog:  desc("backlog_messages", "Messages that wait for the connector."),
		age:      desc("backlog_age_seconds", "Age of the oldest of them."),
		refused:  desc("refused_messages", "Messages that the connector could not deliver and that are kept."),
		messages: desc("messages_total", "Messages delivered since this node took the connector, out of the cluster and into it.", "direction"),
	}
}

// Describe implements prometheus.Collector.
func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.running, c.backlog, c.age, c.refused, c.messages} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	all, err := c.m.States(c.m.Runs())
	if err != nil {
		ch <- prometheus.NewInvalidMetric(c.backlog, err)
	}
	for _, s := range all {
		gauges := map[*prometheus.Desc]float64{c.running: 0, c.backlog: float64(s.Backlog), c.age: 0, c.refused: float64(s.Refused)}
		if s.State == connector.Running && s.Problem == "" {
			gauges[c.running] = 1
		}
		if !s.Oldest.IsZero() {
			gauges[c.age] = max(time.Since(s.Oldest).Seconds(), 0)
		}
		for desc, value := range gauges {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, s.Name)
		}
		ch <- prometheus.MustNewConstMetric(c.messages, prometheus.CounterValue, float64(s.Out), s.Name, "out")
		ch <- prometheus.MustNewConstMetric(c.messages, prometheus.CounterValue, float64(s.In), s.Name, "in")
	}
}
