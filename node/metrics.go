package node

import (
	"context"
	"crypto/x509"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/metricset"
)

// registerMetrics registers the metrics of the whole node and of the cluster, so all components must be
// open. None has a label per client or topic: a scrape must cost the same with ten clients and with 100,000.
func (n *Node) registerMetrics(context.Context) error {
	set := metricset.New(n.reg, "")
	set.Add(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "mqcluster_node_info", Help: "Always 1; the labels identify the running version and, in mqcluster, the cluster.",
		ConstLabels: prometheus.Labels{"node": n.Config().Node.ID, "version": n.deps.Version, "feature_level": strconv.Itoa(fsm.Level), "mqcluster": n.clusterLabel()},
	}, func() float64 { return 1 }))
	set.Add(&certExpiryCollector{n: n, days: prometheus.NewDesc("mqcluster_tls_certificate_days_left",
		"Days until a certificate expires, for the node, the CA, each listener and api.cert_file.", []string{"certificate"}, nil)})
	for _, g := range slices.Concat(n.gauges(), n.selfCheckGauges(), n.deviceGauges(), n.endpointGauges()) {
		set.Add(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "mqcluster_" + g.name, Help: g.help, ConstLabels: g.labels}, g.value))
	}
	for what, visits := range map[string]func() uint64{
		"connections": func() uint64 { return n.broker.ConnectionVisits() + n.access.ConnectionVisits() },
		"sessions":    n.store.SessionVisits,
	} {
		set.Add(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "mqcluster_node_scanned_total", ConstLabels: prometheus.Labels{"what": what},
			Help: "Connections and sessions that periodic tasks and scans have visited. Idle clients add almost nothing.",
		}, func() float64 { return float64(visits()) }))
	}
	return set.Err()
}

// clusterLabel returns a metric label that is the same on all members, and distinguishes clusters.
// A cluster that was restored from this one's backup has the same ID, but another generation.
func (n *Node) clusterLabel() string {
	return strings.Trim(n.record.ClusterName+"-"+n.identity.ClusterID()+"-"+n.record.Generation, "-")
}

type gauge struct {
	name, help string
	labels     prometheus.Labels
	value      func() float64
}

func (n *Node) gauges() []gauge {
	counts := func(of func(*fsm.Counts) int) func() float64 {
		return func() float64 {
			c := n.store.Counts()
			return float64(of(&c))
		}
	}
	members := func(is func(up, voter bool) bool) func() float64 {
		return func() float64 {
			k := 0
			for _, m := range n.store.Members() {
				if is(m.Incarnation != 0, m.Voter) {
					k++
				}
			}
			return float64(k)
		}
	}
	limit := func(of func(fsm.Limits) uint64) func() float64 {
		return func() float64 {
			if limit := of(n.store.Limits()); limit != fsm.NoLimit {
				return float64(limit)
			}
			return math.Inf(1)
		}
	}
	const quota = "Queue limits from the cluster settings: max_messages and max_bytes per session, total_messages and total_bytes for the whole cluster. +Inf means no limit."
	const membersHelp = "Cluster members, by whether the Raft log records them as up and by whether they are voters."
	out := []gauge{
		{"node_ready", "1 if this node is serving clients, as reported by /readyz.", nil, func() float64 { return metricset.Bool(n.Ready().Ready()) }},
		{"node_draining", "1 while this node is drained.", nil, func() float64 { return metricset.Bool(n.operator.Draining()) }},
		{"node_max_connections", "The value of limits.max_connections; 0 means unlimited.", nil, func() float64 { return float64(n.Config().Limits.MaxConnections) }},
		{"cluster_sessions", "Sessions in the replicated state, updated every few seconds.", nil, counts(func(c *fsm.Counts) int { return c.Sessions })},
		{"cluster_connected_sessions", "Sessions with a connection on any node, updated every few seconds.", nil, counts(func(c *fsm.Counts) int { return c.Connected })},
		{"cluster_subscriptions", "Subscriptions in the replicated state, updated every few seconds.", nil, counts(func(c *fsm.Counts) int { return c.Subscriptions })},
		{"cluster_filters", "Distinct topic filters in the replicated state, updated every few seconds.", nil, counts(func(c *fsm.Counts) int { return c.Filters })},
		{"cluster_shared_groups", "Shared subscription groups, updated every few seconds.", nil, counts(func(c *fsm.Counts) int { return c.Groups })},
		{"node_retained_bytes", "Approximate disk space used by retained messages.", nil, func() float64 { return float64(n.retained.bytes.Load()) }},
		{"queue_limit", quota, prometheus.Labels{"limit": "max_messages"}, limit(func(l fsm.Limits) uint64 { return l.MaxMessages })},
		{"queue_limit", quota, prometheus.Labels{"limit": "max_bytes"}, limit(func(l fsm.Limits) uint64 { return l.MaxBytes })},
		{"queue_limit", quota, prometheus.Labels{"limit": "total_messages"}, limit(func(l fsm.Limits) uint64 { return l.TotalMessages })},
		{"queue_limit", quota, prometheus.Labels{"limit": "total_bytes"}, limit(func(l fsm.Limits) uint64 { return l.TotalBytes })},
	}
	for _, up := range []bool{true, false} {
		for _, votes := range []bool{true, false} {
			state, votesText := "down", strconv.FormatBool(votes)
			if up {
				state = "up"
			}
			out = append(out, gauge{"cluster_members", membersHelp, prometheus.Labels{"state": state, "voter": votesText},
				members(func(isUp, isVoter bool) bool { return isUp == up && isVoter == votes })})
		}
	}
	return out
}

// certExpiryCollector exports to Prometheus the days until the node, CA and listener certificates expire.
type certExpiryCollector struct {
	n    *Node
	days *prometheus.Desc
}

func (c *certExpiryCollector) Describe(ch chan<- *prometheus.Desc) { ch <- c.days }

func (c *certExpiryCollector) Collect(ch chan<- prometheus.Metric) {
	now := time.Now()
	report := func(name string, until time.Time) {
		ch <- prometheus.MustNewConstMetric(c.days, prometheus.GaugeValue, until.Sub(now).Hours()/24, name)
	}
	report("node", c.n.identity.NotAfter())
	if cas := c.n.identity.CAs(); len(cas) > 0 {
		report("ca", slices.MinFunc(cas, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }).NotAfter)
	}
	for _, t := range c.n.tls.list() {
		if leaf := t.Leaf(); leaf != nil {
			report("listener:"+t.Name, leaf.NotAfter)
		}
	}
}

// deviceScanInterval is how long the gauges that need a scan of all device records keep their values.
const deviceScanInterval = time.Minute

func (n *Node) deviceGauges() []gauge {
	const help = "Devices with a record in the replicated state, by whether they are online."
	return []gauge{
		{"cluster_devices", help, prometheus.Labels{"state": "online"}, func() float64 { online, _ := n.store.DeviceCounts(); return float64(online) }},
		{"cluster_devices", help, prometheus.Labels{"state": "offline"}, func() float64 { _, offline := n.store.DeviceCounts(); return float64(offline) }},
		{"cluster_devices_flapping", "Devices with at least 5 reconnects in the last hour whose last connection did not end with a normal DISCONNECT, updated once a minute.", nil,
			func() float64 { return float64(n.scannedDevices().Flapping) }},
		{"cluster_users_never_connected", "Users that have not connected since the cluster began to record devices, updated once a minute.", nil,
			func() float64 { return float64(n.scannedDevices().NeverConnected) }},
	}
}

// scannedDevices returns the cached counts of flapping devices and of users that have never connected. If
// the scan fails, it logs that and returns the previous counts.
func (n *Node) scannedDevices() api.DeviceCounts {
	counts, err := n.operator.Devices.ScannedDevices(deviceScanInterval)
	if err != nil {
		n.log.Warn("failed to count the devices", "err", err)
	}
	return counts
}

// selfCheckGauges returns the metrics for rebuilds and for the comparison of this replica with the others.
func (n *Node) selfCheckGauges() []gauge {
	status := n.operator.Checker.Status
	return []gauge{
		{"node_rebuilt", "1 from the start of this node's rebuild until its quarantine directory is deleted.", nil,
			func() float64 { return metricset.Bool(n.rebuild.status() != nil) }},
		{"node_replicas_differ", "1 while this node's data differs from another's and no quorum agrees.", nil,
			func() float64 { return metricset.Bool(status().Disputed) }},
		{"node_entries_checked_index", "Raft log index up to which a quorum has applied the same entries as this node.", nil,
			func() float64 { return float64(status().EntriesChecked) }},
		{"node_state_checked_timestamp_seconds", "When a quorum last had the same state as this node; 0: never.", nil,
			func() float64 { return float64(max(0, status().StateChecked.Unix())) }},
	}
}
