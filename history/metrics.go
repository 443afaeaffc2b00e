package history

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/metricset"
)

const metricPrefix = "mqcluster_history_"

type metrics struct {
	*metricset.Set
	written, writeFailures, fetched, fetchedBytes prometheus.Counter
	checked, damaged, evicted, waits, readBytes   prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, s *Service) (*metrics, error) {
	set := metricset.New(reg, metricPrefix)
	m := &metrics{
		Set:           set,
		written:       set.Counter("segments_written_total", "Segment files that this node wrote from its own state."),
		writeFailures: set.Counter("write_failures_total", "Failed attempts to write a segment file."),
		fetched:       set.Counter("segments_fetched_total", "Segment files that this node fetched from other nodes."),
		fetchedBytes:  set.Counter("fetched_bytes_total", "Bytes of segment files received from other nodes."),
		checked:       set.Counter("segments_checked_total", "Segment files that a scrub, a verification or a backup found intact."),
		damaged:       set.Counter("segments_damaged_total", "Segment files that were found to be damaged."),
		evicted:       set.Counter("segments_evicted_total", "Segment files that this node deleted to free disk space."),
		waits:         set.Counter("reader_waits_total", "Reads that stopped at a segment which this node had to fetch."),
		readBytes:     set.Counter("read_bytes_total", "Bytes that queries and replays read from segment files."),
	}
	set.GaugeFunc("segments", "Sealed segments of which this node has an intact file.", func() float64 { return float64(s.Status().Segments) })
	set.GaugeFunc("file_bytes", "Size of this node's segment files.", func() float64 { return float64(s.Status().Bytes) })
	set.GaugeFunc("segments_missing", "Sealed segments that this node still has to fetch.", func() float64 { return float64(s.Status().Missing) })
	set.GaugeFunc("segments_no_space", "Sealed segments that this node does not keep because its disk is too small.", func() float64 { return float64(s.Status().NoSpace) })
	set.GaugeFunc("unsealed_bytes", "Size of the records that are in the replicated state and not yet in a sealed segment.", func() float64 { return float64(s.store.Catalogue().UnsealedBytes()) })
	set.GaugeFunc("index_bytes", "Estimated memory of the topic indexes of unsealed segments.", func() float64 { return float64(s.store.Catalogue().IndexBytes()) })
	set.Add(newStreamCollector(s.store))
	return m, set.Err()
}

// streamCollector exports Prometheus metrics for each stream of the catalogue, the same on every node.
type streamCollector struct {
	store   State
	metrics []streamMetric
}

type streamMetric struct {
	desc  *prometheus.Desc
	kind  prometheus.ValueType
	value func(*fsm.Stream) uint64
}

func newStreamCollector(store State) streamCollector {
	metric := func(name, help string, kind prometheus.ValueType, value func(*fsm.Stream) uint64) streamMetric {
		return streamMetric{prometheus.NewDesc(metricPrefix+name, help, []string{"history", "kind"}, nil), kind, value}
	}
	return streamCollector{store, []streamMetric{
		metric("records", "Records that are kept, by history and kind: messages, receipts or devices.", prometheus.GaugeValue, func(s *fsm.Stream) uint64 { return s.Count }),
		metric("bytes", "Size of the records that are kept, as it counts towards the limit.", prometheus.GaugeValue, func(s *fsm.Stream) uint64 { return s.Bytes }),
		metric("limit_bytes", "Size limit of a history, which its messages and receipts share.", prometheus.GaugeValue, func(s *fsm.Stream) uint64 { return s.MaxBytes }),
		metric("appended_total", "Records appended since the history was created.", prometheus.CounterValue, func(s *fsm.Stream) uint64 { return s.Appended }),
		metric("lost_total", "Records that were lost and replaced by a gap since the history was created.", prometheus.CounterValue, func(s *fsm.Stream) uint64 { return s.Lost }),
	}}
}

// Describe implements prometheus.Collector.
func (c streamCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, f := range c.metrics {
		ch <- f.desc
	}
}

// Collect implements prometheus.Collector.
func (c streamCollector) Collect(ch chan<- prometheus.Metric) {
	for _, s := range c.store.Catalogue().Streams {
		for _, f := range c.metrics {
			ch <- prometheus.MustNewConstMetric(f.desc, f.kind, float64(f.value(s)), s.History, s.ID.Kind().String())
		}
	}
}
