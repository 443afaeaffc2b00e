package shares

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// maxMeasuredFilters limits the series and the cost of a scrape, because any subscriber can create groups.
const maxMeasuredFilters = 200

var (
	backlogDesc = prometheus.NewDesc("mqcluster_share_backlog_messages",
		"Unacknowledged messages of the share group, including those that its members hold.", []string{"group"}, nil)
	ageDesc = prometheus.NewDesc("mqcluster_share_backlog_age_seconds",
		"Age of the oldest unacknowledged message of the share group.", []string{"group"}, nil)
	refusedDesc = prometheus.NewDesc("mqcluster_share_refused_messages",
		"Messages that the share group has set aside, and that wait for an operator.", []string{"group"}, nil)
)

// collector exports the backlogs of the first groups by name. Those that have ended come last, because they can be many.
type collector struct{ *Service }

// Describe implements prometheus.Collector.
func (collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- backlogDesc
	ch <- ageDesc
	ch <- refusedDesc
}

// Collect implements prometheus.Collector. It omits a group that it cannot measure completely.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	all, left := c.filtersByName(), maxMeasuredFilters
	ended := endedGroups(c.Store)
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool { return ended[name] })
	for _, name := range append(others, slices.Sorted(maps.Keys(ended))...) {
		cost := max(len(all[name]), 1)
		if cost > left || Kind.CheckName(name) != nil {
			continue
		}
		left -= cost
		g, err := c.describe(context.Background(), name, all[name])
		if err != nil {
			ch <- prometheus.NewInvalidMetric(backlogDesc, err)
			return
		}
		age := 0.0
		if !g.Oldest.IsZero() {
			age = max(time.Since(g.Oldest).Seconds(), 0)
		}
		ch <- prometheus.MustNewConstMetric(backlogDesc, prometheus.GaugeValue, float64(g.Backlog), name)
		ch <- prometheus.MustNewConstMetric(ageDesc, prometheus.GaugeValue, age, name)
		ch <- prometheus.MustNewConstMetric(refusedDesc, prometheus.GaugeValue, float64(g.Refused), name)
	}
}
