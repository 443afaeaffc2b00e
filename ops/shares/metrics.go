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
	hasEnded, left := c.names(), maxMeasuredFilters
	all := slices.Sorted(maps.Keys(hasEnded))
	ended := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return !hasEnded[name] })
	for _, name := range append(slices.DeleteFunc(all, func(name string) bool { return hasEnded[name] }), ended...) {
		if left == 0 {
			return
		}
		filters := c.Store.ShareFiltersOf(name)
		cost := max(len(filters), 1)
		if cost > left || Kind.CheckName(name) != nil {
			continue
		}
		left -= cost
		g, err := c.describe(context.Background(), name, filters)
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
