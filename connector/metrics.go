package connector

import (
	"cmp"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api/connector"
)

// collector exports to Prometheus the queue metrics of all connectors, and counters of those that run here.
type collector struct {
	m                                        *Manager
	running, backlog, age, refused, messages *prometheus.Desc
	paused, rejecting, limit, outcomes       *prometheus.Desc
	unreadable, notForwarded                 *prometheus.Desc
}

func newCollector(m *Manager) collector {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("mqcluster_connector_"+name, help, append([]string{"connector"}, labels...), nil)
	}
	return collector{
		m:            m,
		running:      desc("running", "1 while this node runs the connector and its target is healthy."),
		backlog:      desc("backlog_messages", "Messages queued for the connector."),
		age:          desc("backlog_age_seconds", "Age of the oldest message queued for the connector."),
		refused:      desc("refused_messages", "Messages that the connector could not deliver and has kept."),
		paused:       desc("paused", "1 while the connector is paused."),
		rejecting:    desc("rejecting", "1 while this node runs the connector and its target rejects every message."),
		limit:        desc("limit_messages", "Maximum number of messages that can be queued for the connector. +Inf means no limit."),
		outcomes:     desc("outcome_messages", "Connector messages that were delivered, expired or dropped; the value is the same on every node. Filtered messages count as delivered.", "outcome"),
		unreadable:   desc("unreadable_values_total", "Values that the mapping could not read since the connector started on this node."),
		notForwarded: desc("not_forwarded_total", "Messages in either direction that a bridge has filtered out since it started on this node."),
		messages:     desc("messages_total", "Messages delivered out of and into the cluster since the connector started on this node.", "direction"),
	}
}

func (c collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.running, c.backlog, c.age, c.refused, c.messages, c.paused, c.rejecting, c.limit, c.outcomes, c.unreadable, c.notForwarded} {
		ch <- d
	}
}

func (c collector) Collect(ch chan<- prometheus.Metric) {
	all, err := c.m.States(c.m.LocalRuns())
	if err != nil {
		ch <- prometheus.NewInvalidMetric(c.backlog, err)
	}
	for _, s := range all {
		gauges := map[*prometheus.Desc]float64{c.backlog: float64(s.Backlog), c.age: 0, c.refused: float64(s.Refused)}
		gauges[c.limit] = cmp.Or(float64(s.MaxMessages), math.Inf(1))
		for desc, is := range map[*prometheus.Desc]bool{c.running: s.State == connector.Running && s.Problem == "", c.paused: s.State == connector.Paused, c.rejecting: s.Rejecting} {
			if gauges[desc] = 0; is {
				gauges[desc] = 1
			}
		}
		// These are gauges, because a message that is dropped during its write is later recounted as delivered.
		n := cmp.Or(s.Counts, new(connector.Counts))
		for outcome, value := range map[string]int64{"delivered": n.Delivered, "expired": n.Expired, "dropped": n.Dropped, "filtered": n.Filtered} {
			ch <- prometheus.MustNewConstMetric(c.outcomes, prometheus.GaugeValue, float64(value), s.Name, outcome)
		}
		if !s.Oldest.IsZero() {
			gauges[c.age] = max(time.Since(s.Oldest).Seconds(), 0)
		}
		for desc, value := range gauges {
			ch <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, s.Name)
		}
		ch <- prometheus.MustNewConstMetric(c.messages, prometheus.CounterValue, float64(s.Out), s.Name, "out")
		ch <- prometheus.MustNewConstMetric(c.messages, prometheus.CounterValue, float64(s.In), s.Name, "in")
		ch <- prometheus.MustNewConstMetric(c.notForwarded, prometheus.CounterValue, float64(s.NotForwarded), s.Name)
		var unreadable int64
		for _, u := range s.Unreadable {
			unreadable += u.Count
		}
		ch <- prometheus.MustNewConstMetric(c.unreadable, prometheus.CounterValue, float64(unreadable), s.Name)
	}
}
