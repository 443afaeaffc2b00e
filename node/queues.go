package node

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/metricset"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// queueLimiter keeps the sessions' message queues within the cluster's limits. Every node counts what it
// stores, but only the leader decides which messages to drop, and proposes that through the Raft log.
type queueLimiter struct {
	mu    sync.Mutex
	drops []problems.Report // under mu

	n       *Node
	trimmer *fsm.Trimmer // used only by trim
	dropped *prometheus.CounterVec
	total   atomic.Int64 // sum of dropped, for $SYS

	intakesRPC      *cluster.RPC[cluster.None, []fsm.Intake]
	unknownUsersRPC *cluster.RPC[cluster.None, bool]

	stamp     int64     // cluster time of the last Raft log entry that trim saw
	stampSeen time.Time // when trim first saw that value
}

// trimInterval is how often the leader checks the queue limits.
const trimInterval = 2 * wakeup.BaseInterval

// trimReasons maps the reason for a trim to the value of the metric label "reason".
var trimReasons = [...]string{
	fsm.TrimMessages: "messages", fsm.TrimBytes: "bytes", fsm.TrimAge: "age",
	fsm.TrimTotalMessages: "total_messages", fsm.TrimTotalBytes: "total_bytes", fsm.TrimTenantBytes: "tenant_bytes",
}

// droppedAbandoned is that label for the messages of sessions that nobody can resume.
const droppedAbandoned = "abandoned"

// open creates the trimmer and registers the queue metrics.
func (q *queueLimiter) open(context.Context) error {
	q.trimmer = q.n.store.NewTrimmer()
	q.trimmer.OnlyStoredUsers = q.onlyStoredUsers
	set := metricset.New(q.n.reg, "mqcluster_queue_")
	q.dropped = set.CounterVec("dropped_total",
		"Queued messages that this node dropped as leader because a limit was reached, by limit: per session (messages, "+
			"bytes), by age (including expired messages), or cluster-wide (total_messages, total_bytes; each message counted "+
			"once), or per tenant (tenant_bytes). "+
			"abandoned counts those that sessions of removed users lost first at one of the last three. "+
			"share_ended counts those of share groups that were deleted with a subscription or session. "+
			"session_ended and unsubscribed count the unacknowledged messages that were deleted with a session or subscription, "+
			"retained_expired counts retained messages, and will counts wills whose client had lost access. "+
			"purged and delayed_cancelled count the queued and delayed messages that an operator has deleted. "+
			"delayed_late counts delayed messages that expired while overdue, and delayed_denied those whose publisher had lost access.", "reason")
	others := []string{droppedAbandoned, problems.ShareEnded, problems.DelayedLate, problems.DelayedDenied, deniedWill}
	for _, reason := range slices.Concat(trimReasons[fsm.TrimMessages:], others, slices.Collect(maps.Values(deletionReasons))) {
		q.dropped.WithLabelValues(reason)
	}
	set.GaugeFunc("stored_messages", "Messages queued for sessions in this node's store, each counted once.",
		func() float64 { messages, _, _ := q.n.store.Stored(); return float64(messages) })
	set.GaugeFunc("stored_bytes", "Bytes of messages queued for sessions in this node's store, each message counted once.",
		func() float64 { _, bytes, _ := q.n.store.Stored(); return float64(bytes) })
	set.GaugeFunc("refusing", "Connectors and share groups that are full, so that publishes to them are refused.",
		func() float64 { return float64(len(q.n.store.FullQueues())) })
	return set.Err()
}

// trim proposes, on the leader, which queues are full, and to drop the oldest messages of those that exceed a limit. On
// every node, it calls reviewFloods.
func (q *queueLimiter) trim(ctx context.Context) {
	q.reportDrops()
	// Extrapolate cluster time, because messages also age while the Raft log is idle.
	if s := q.n.store.Stamp(); s != q.stamp || q.stampSeen.IsZero() {
		q.stamp, q.stampSeen = s, time.Now()
	}
	now := q.stamp + time.Since(q.stampSeen).Milliseconds()
	q.reviewFloods(ctx, now)
	if !q.n.cluster.IsLeader() || !q.n.consensus.HasLease() {
		return
	}
	trims, err := q.trimmer.Plan(now)
	if err != nil {
		q.n.log.Warn("failed to check the queue limits; retrying", "err", err)
		return
	}
	propose := func(item *logpb.Item) error { return q.n.cluster.Propose(ctx, item) }
	if err := q.trimmer.Propose(trims, propose, q.countTrim); err != nil {
		q.n.log.Debug("failed to enforce the queue limits; retrying", "err", err)
	}
}

// countTrim counts and reports the messages that a trim of the last plan drops.
func (q *queueLimiter) countTrim(t *logpb.Trim) {
	q.n.broker.TraceTrim(t, "limit of the queue: "+trimReasons[t.Reason])
	q.total.Add(int64(t.Dropped))
	label := trimReasons[t.Reason]
	if len(t.Sessions) > 0 && q.trimmer.IsAbandoned(t.Sessions[0].Client) {
		label = droppedAbandoned
	}
	q.dropped.WithLabelValues(label).Add(float64(t.Dropped))
	q.recordTrim(t)
}

// onlyStoredUsers reports whether every member confirms that it admits no user that the cluster does not store.
func (q *queueLimiter) onlyStoredUsers() bool {
	ctx, cancel := context.WithTimeout(q.n.ctx, trimInterval)
	defer cancel()
	for _, a := range q.unknownUsersRPC.CallAll(ctx, cluster.None{}) {
		if a.Err != nil || a.Out {
			return false
		}
	}
	return true
}

// serve registers the RPC of onlyStoredUsers, and the one by which a node that has started learns what tenants have added
// to the park's queues.
func (q *queueLimiter) serve(context.Context) error {
	q.unknownUsersRPC = cluster.Serve(q.n.cluster, "/v1/unknown-users", func(context.Context, cluster.None) (bool, error) {
		return q.n.access.AdmitsUnknownUsers(), nil
	})
	q.intakesRPC = cluster.Serve(q.n.cluster, "/v1/intakes", func(context.Context, cluster.None) ([]fsm.Intake, error) {
		return q.n.store.Intakes(), nil
	})
	return nil
}

// reviewFloods ends the throttling of tenants whose flood is over. Once after a start, it asks which floods go on.
func (q *queueLimiter) reviewFloods(ctx context.Context, now int64) {
	if q.n.store.LacksIntakes() && q.n.consensus.HasLease() { // With a lease, it has caught up and reaches the leader.
		var all []fsm.Intake
		for _, node := range q.intakesRPC.CallAllUp(ctx, cluster.None{}) {
			all = append(all, node.Out...) // Any node that answers has them all.
		}
		q.n.store.AdoptIntakes(all)
	}
	q.n.store.ReviewFloods(now)
}

// recordTrim reports to the problem registry which queues were full, and what queue.max_age has deleted. Without that
// setting, messages that expired are not reported.
func (q *queueLimiter) recordTrim(t *logpb.Trim) {
	const line = "a queue is full; dropping its oldest messages"
	var limit []any
	if t.Reason == fsm.TrimTenantBytes {
		tenant := q.n.store.TenantOfQueue(t.Sessions[0].Client)
		limit = []any{"limit", "the quota queue_bytes of tenant " + tenant}
		q.n.operator.Tenants.CountRefusals(tenant, fsm.QuotaQueueBytes, int(t.Dropped))
	} else {
		limit = []any{"limit", "queue." + trimSettings[t.Reason]}
	}
	if t.Reason == fsm.TrimAge && q.n.store.Limits().MaxAge > 0 {
		q.n.problems.Record(problems.Report{
			Reason: problems.QueueAged, Count: int(t.Dropped), Detail: limit, Line: "dropping queued messages that are too old",
		})
	}
	for _, s := range t.Sessions {
		dropped := int(q.trimmer.Dropped(s.Client))
		reason, key, name := trimProblem(t.Reason), "client", s.Client
		if filter := q.n.store.ShareFilterOf(s.Client); filter != "" {
			reason, key, name = problems.ShareFull, "group", filter
		} else if q.trimmer.IsAbandoned(s.Client) {
			reason = problems.QueueAbandoned
		}
		q.n.problems.Record(problems.Report{
			Reason: reason, Client: name, User: q.n.store.Session(s.Client).GetUser(), Count: dropped, Detail: limit,
			More: []any{key, name, "messages", dropped}, Line: line,
		})
	}
}

// trimProblem returns the problem of a session that a trim has shortened. Each limit has its own remedy.
func trimProblem(reason uint32) string {
	switch reason {
	case fsm.TrimTotalMessages, fsm.TrimTotalBytes:
		return problems.QueuesFull
	case fsm.TrimTenantBytes:
		return problems.TenantFull
	}
	return problems.QueueFull
}

// trimSettings maps the reason for a trim to the name of its cluster setting, without the prefix "queue.".
var trimSettings = [...]string{
	fsm.TrimMessages: "max_messages", fsm.TrimBytes: "max_bytes", fsm.TrimAge: "max_age",
	fsm.TrimTotalMessages: "total_messages", fsm.TrimTotalBytes: "total_bytes",
}

// volumePollInterval is how often the leader requests the sizes of the voters' volumes.
const volumePollInterval = 5 * time.Second

// volumeResponse holds the size of a node's data volume minus storage.low, in bytes.
type volumeResponse struct {
	Usable uint64 `json:"usable"`
}

// startFitToVolumes registers the RPC for this node's volume size, and runs fitToVolumes periodically.
func (q *queueLimiter) startFitToVolumes(context.Context) error {
	rpc := cluster.Serve(q.n.cluster, "/v1/volume", q.handleVolumeRequest)
	q.n.wg.Go(func() {
		wakeup.Every(q.n.ctx, volumePollInterval, func(ctx context.Context) { q.fitToVolumes(ctx, rpc) })
	})
	return nil
}

func (q *queueLimiter) handleVolumeRequest(context.Context, cluster.None) (volumeResponse, error) {
	_, total := q.n.disk.Space()
	if total == 0 {
		return volumeResponse{math.MaxInt64}, nil // an unknown size limits nothing
	}
	low, _ := q.n.disk.Thresholds()
	return volumeResponse{total - min(low, total)}, nil
}

// fitToVolumes adapts the default of queue.total_bytes and the size of open history segments to the sizes of
// the voters' disks. It acts only on the leader, and only if every voter responds.
func (q *queueLimiter) fitToVolumes(ctx context.Context, rpc *cluster.RPC[cluster.None, volumeResponse]) {
	if !q.n.cluster.IsLeader() || !q.n.hasLease() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, volumePollInterval)
	defer cancel()
	var usable []uint64
	for _, s := range q.n.consensus.Servers() {
		if !s.Voter {
			continue
		}
		v, err := rpc.CallMember(ctx, s.Node, cluster.None{})
		if err != nil {
			return // the limit stays as it is while a voter is down
		}
		usable = append(usable, v.Usable)
	}
	if put := q.n.store.FitHeads(usable); put != nil {
		if err := q.n.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: put}}); err != nil {
			q.n.log.Debug("failed to fit the size of history segments to the volumes; retrying", "err", err)
		}
	}
	put := q.n.store.FitQueues(usable)
	if put == nil {
		return
	}
	if err := q.n.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: put}}); err != nil {
		q.n.log.Debug("failed to update the default of queue.total_bytes; retrying", "err", err)
		return
	}
	q.n.log.Info("the default of queue.total_bytes changed; it follows the size of the volumes unless it is set",
		"limit", config.Size(q.n.store.Limits().TotalBytes))
}
