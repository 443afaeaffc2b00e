// Package metricset registers the Prometheus metrics of one component: either all of them, or none.
package metricset

import "github.com/prometheus/client_golang/prometheus"

// Set holds the metrics of one component. It is not safe for concurrent use.
type Set struct {
	prefix     string
	reg        prometheus.Registerer
	registered []prometheus.Collector
	err        error
}

// New returns an empty Set, which puts prefix before the name of each metric that it creates. If reg is nil,
// the metrics work but are not exported.
func New(reg prometheus.Registerer, prefix string) *Set { return &Set{reg: reg, prefix: prefix} }

// Add registers collectors. After a registration has failed it does nothing, and Err returns the failure.
func (s *Set) Add(all ...prometheus.Collector) {
	for _, c := range all {
		if s.reg == nil || s.err != nil {
			return
		}
		if s.err = s.reg.Register(c); s.err == nil {
			s.registered = append(s.registered, c)
		}
	}
}

// Counter creates and registers a counter.
func (s *Set) Counter(name, help string) prometheus.Counter {
	c := prometheus.NewCounter(prometheus.CounterOpts{Name: s.prefix + name, Help: help})
	s.Add(c)
	return c
}

// Gauge creates and registers a gauge.
func (s *Set) Gauge(name, help string) prometheus.Gauge {
	g := prometheus.NewGauge(prometheus.GaugeOpts{Name: s.prefix + name, Help: help})
	s.Add(g)
	return g
}

// CounterVec creates and registers a counter with labels.
func (s *Set) CounterVec(name, help string, labels ...string) *prometheus.CounterVec {
	c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: s.prefix + name, Help: help}, labels)
	s.Add(c)
	return c
}

// Histogram creates and registers a histogram.
func (s *Set) Histogram(name, help string, buckets []float64) prometheus.Histogram {
	h := prometheus.NewHistogram(prometheus.HistogramOpts{Name: s.prefix + name, Help: help, Buckets: buckets})
	s.Add(h)
	return h
}

// GaugeFunc registers a gauge that calls value on each scrape.
func (s *Set) GaugeFunc(name, help string, value func() float64) {
	s.Add(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: s.prefix + name, Help: help}, value))
}

// Err returns the first registration error. If there is one, it also unregisters all metrics of the Set.
func (s *Set) Err() error {
	if s.err != nil {
		s.Unregister()
	}
	return s.err
}

// Unregister removes the metrics from the registry, so that another Set can register the same names.
func (s *Set) Unregister() {
	for _, c := range s.registered {
		s.reg.Unregister(c)
	}
	s.registered = nil
}

// Bool returns the value of a gauge that is 1 for true and 0 for false.
func Bool(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
