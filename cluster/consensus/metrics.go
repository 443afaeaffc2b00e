package consensus

import (
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/internal/metricset"
)

// metrics are the Prometheus metrics of a Consensus. Gauges that mirror its state are read when scraped.
type metrics struct {
	*metricset.Set
	batches       prometheus.Counter
	resent        prometheus.Counter
	batchSize     prometheus.Histogram
	latency       prometheus.Histogram
	store         *syncTimes
	drain         prometheus.Histogram
	apply         prometheus.Histogram
	entries       prometheus.Counter
	leaderChanges prometheus.Counter
	failed        *prometheus.CounterVec
	nodesDown     prometheus.Counter
	exclusions    prometheus.Counter
	gaveWay       prometheus.Counter
	applyClock    stopwatch

	snapshotsDamaged prometheus.Counter
	logDamaged       prometheus.Counter
}

const metricPrefix = "mqcluster_consensus_"

func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	s := metricset.New(reg, metricPrefix)
	times := prometheus.ExponentialBuckets(0.0001, 2, 16) // 0.1 ms to 3.3 s
	return &metrics{
		Set:           s,
		batches:       s.Counter("packs_total", "Batches sent to the leader, excluding retransmissions."),
		resent:        s.Counter("packs_resent_total", "Batches retransmitted to the leader."),
		batchSize:     s.Histogram("pack_items", "Number of commands per batch.", prometheus.ExponentialBuckets(1, 2, 7)),
		latency:       s.Histogram("apply_seconds", "Time from the submission of a batch's first command until its last command is applied on this node.", times),
		store:         &syncTimes{Observer: s.Histogram("store_seconds", "Duration of a synced write to the Raft log store.", times)},
		drain:         s.Histogram("drain_seconds", "Duration of a write of entries from the journal to raft.db.", times),
		apply:         s.Histogram("apply_batch_seconds", "Time to apply a batch of entries and pass their messages to this node's connections (the apply stage).", times),
		entries:       s.Counter("applied_entries_total", "Raft log entries applied on this node."),
		leaderChanges: s.Counter("leader_changes_total", "Leader changes seen by this node."),
		nodesDown:     s.Counter("nodes_down_total", "Node incarnations that this node marked as down while it was the leader."),
		exclusions:    s.Counter("exclusions_total", "Nodes that this node, as the leader, refused a lease because they were much slower than the others."),
		gaveWay:       s.Counter("gave_way_total", "Times that this node gave up leadership because other nodes would probably lead faster."),
		failed:        s.CounterVec("items_failed_total", "Commands that finished without a result, by reason.", "reason"),

		snapshotsDamaged: s.Counter("snapshots_damaged_total", "Snapshots of this node that failed verification."),
		logDamaged:       s.Counter("log_damaged_total", "Damaged parts of this node's Raft log that were dropped because they were no longer needed."),
	}, s.Err()
}

// registerGauges adds the gauges that read c's state, so c must be fully constructed.
func (m *metrics) registerGauges(c *Consensus) error {
	m.GaugeFunc("leader", "1 if this node is the leader.", func() float64 { return metricset.Bool(c.IsLeader()) })
	m.GaugeFunc("term", "Raft term.", func() float64 { return float64(c.raft.CurrentTerm()) })
	m.GaugeFunc("commit_index", "Raft commit index.", func() float64 { return float64(c.raft.CommitIndex()) })
	m.GaugeFunc("applied_index", "Index of the last entry applied.", func() float64 { return float64(c.deps.State.AppliedIndex()) })
	m.GaugeFunc("last_index", "Index of the newest entry in this node's Raft log.", func() float64 { return float64(c.raft.LastIndex()) })
	m.GaugeFunc("snapshot_index", "Index of the last entry in this node's newest snapshot, or 0 if it has none.", func() float64 {
		return float64(c.snapshotIndex())
	})
	m.GaugeFunc("log_bytes", "Size of the entries in this node's Raft log.", func() float64 { return float64(c.compactor.log.bytesFrom(0)) })
	m.GaugeFunc("log_file_bytes", "Size of raft.db, including its free pages, and of the segment files that hold large entries.", func() float64 { return float64(c.compactor.fileBytes()) })
	m.GaugeFunc("voters", "Number of voting nodes.", func() float64 {
		n := 0
		for _, s := range c.Servers() {
			if s.Voter {
				n++
			}
		}
		return float64(n)
	})
	m.GaugeFunc("leader_known", "1 if this node knows the current leader.", func() float64 {
		_, ok := c.Leader()
		return metricset.Bool(ok)
	})
	m.GaugeFunc("entries_lost", "1 if this node has stopped because it has committed entries that the cluster has lost.", func() float64 {
		return metricset.Bool(c.lost.Load() != nil)
	})
	m.GaugeFunc("snapshot_failing", "1 while this node repeatedly fails to take a snapshot or to truncate its Raft log.", func() float64 {
		return metricset.Bool(c.compactor.persistentFailure() != nil)
	})
	m.Add(newMemberCollector(c))
	for _, cause := range []Cause{CauseDisk, CauseCPU, CauseNetwork} {
		add := func(name, help string, of func(Standing) Cause) {
			opts := prometheus.GaugeOpts{Name: metricPrefix + name, Help: help, ConstLabels: prometheus.Labels{"cause": string(cause)}}
			m.Add(prometheus.NewGaugeFunc(opts, func() float64 { return metricset.Bool(of(c.Standing()) == cause) }))
		}
		add("late", "1 while this node takes no new clients because it is much slower than the others, by cause.", func(s Standing) Cause { return s.Late })
		add("excluded", "1 while this node gets no lease because it is much slower than the others, by cause.", func(s Standing) Cause { return s.Excluded })
	}
	m.GaugeFunc("exclusion_remaining_seconds", "Time after which this excluded node serves again if it keeps up from now on.", func() float64 {
		return c.Standing().ReturnsIn.Seconds()
	})
	m.GaugeFunc("overloaded", "1 while a quorum of the voters is busy, so that the leader gives slow nodes more time.", func() float64 {
		return metricset.Bool(c.Standing().Overloaded)
	})
	m.GaugeFunc("lease_remaining_seconds", "Time remaining on this node's lease.", func() float64 { return c.leaseLeft().Seconds() })
	m.GaugeFunc("gather_seconds", "Maximum time that a message waits to be batched into a write: raft.gather, or longer while the machine is busy.", func() float64 {
		return c.proposer.linger.maxDelay().Seconds()
	})
	m.GaugeFunc("packs_in_flight", "Batches sent but not yet applied on this node.", func() float64 { return float64(c.proposer.stats().InFlight) })
	m.GaugeFunc("items_queued", "Commands not yet sent to the leader.", func() float64 { return float64(c.proposer.stats().Items) })
	m.GaugeFunc("queued_bytes", "Size of the commands not yet sent to the leader.", func() float64 { return float64(c.proposer.stats().Bytes) })
	return m.Err()
}

// timedFSM measures how long each ApplyBatch takes, including passing messages to local connections.
type timedFSM struct {
	raft.FSM
	batches  raft.BatchingFSM
	before   func() // Storage.BeforeApply
	clock    *stopwatch
	duration prometheus.Observer
	entries  prometheus.Counter
}

// timeFSM wraps fsm in a timedFSM, unless it is not a raft.BatchingFSM.
func (m *metrics) timeFSM(fsm raft.FSM, before func()) raft.FSM {
	batches, ok := fsm.(raft.BatchingFSM)
	if !ok {
		return fsm
	}
	return &timedFSM{FSM: fsm, batches: batches, before: before, clock: &m.applyClock, duration: m.apply, entries: m.entries}
}

// ApplyBatch implements raft.BatchingFSM.
func (t *timedFSM) ApplyBatch(logs []*raft.Log) []any {
	if t.clock.start(); t.before != nil {
		t.before()
	}
	out := t.batches.ApplyBatch(logs)
	t.duration.Observe(t.clock.stop().Seconds())
	t.entries.Add(float64(len(logs)))
	return out
}

var _ raft.BatchingFSM = (*timedFSM)(nil)
