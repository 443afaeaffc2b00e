package node

import (
	"context"
	"errors"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/cluster/gossip"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/login"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/ops/samples"
	"github.com/mqcluster/mqcluster/ops/selfcheck"
	"github.com/mqcluster/mqcluster/ops/tenants"
	"github.com/mqcluster/mqcluster/ops/trends"
)

// startPeriodicTasks runs each of the node's periodic tasks on its own goroutine until Close.
func (n *Node) startPeriodicTasks(context.Context) error {
	for _, task := range []struct {
		every time.Duration
		do    func(context.Context)
	}{
		{wakeup.BaseInterval, n.pollLease},
		{wakeup.BaseInterval, n.checkLinks},
		{time.Second, n.gossipRouteDigest},
		{time.Second, n.reportClients},
		{time.Second, n.logDiskStateChange},
		{time.Second, n.runLeaderTasks},
		{time.Second, n.rebuild.saveMembers},
		{time.Second, n.operator.Apply.WatchApplyFile},
		{time.Second, n.reportTrafficToGC},
		{cpuPollInterval, n.cpuMonitorTask()},
		{minListenDelay, n.listeners.retry},
		{time.Second, n.members.ContactPeers},
		{time.Second, n.members.RecordZone},
		{time.Second, n.recordEndpoint},
		{time.Second, n.endpoint.Poll},
		{time.Second, n.members.ApplyMembersFile},
		{configPollInterval, n.reload.checkFile},
		{2 * time.Second, n.access.Backends.ProbeDue},
		{5 * time.Second, n.access.Backends.ReviewOutages},
		{time.Second, n.access.DisconnectExpired},
		{time.Second, n.access.Backends.RecheckUsers},
		{login.ReviewInterval, n.operator.Logins.ReviewLogins},
		{selfcheck.PollInterval, n.operator.Checker.CheckEntries},
		{selfcheck.PollInterval, n.operator.Checker.CheckState},
		{trends.Interval, n.operator.Stats.RecordTrends},
		{samples.Interval, n.operator.Stats.SampleRates},
		{alarm.PollInterval, n.operator.Alarms.WatchAlarms},
		{alarm.PollInterval, n.operator.Alarms.NotifyAlarms},
		{5 * time.Second, n.publishSys},
		{10 * time.Second, n.orphans.release},
		{time.Second, n.clearTopicCaches},
		{tenants.ReportInterval, n.operator.Tenants.ReportUsage},
		{5 * time.Second, n.operator.Tenants.FinishRemovals},
		{trimInterval, n.queues.trim},
		{retainedPollInterval, n.retained.update},
	} {
		n.wg.Go(func() { wakeup.Every(n.ctx, task.every, task.do) })
	}
	// After a crash, the state can be too old to list the members that the first split-brain check must call.
	for _, s := range n.consensus.Servers() {
		n.addresses.addHint(s.Node, s.Address)
	}
	n.wg.Go(func() {
		n.members.CheckSplit(n.ctx) // the node accepts no clients before this first check
		wakeup.Every(n.ctx, membership.SplitCheckInterval, n.members.CheckSplit)
	})
	n.wg.Go(func() { n.authority.Run(n.ctx) })
	return nil
}

// pollLease calls updateAdmission. If the node cannot accept clients, it repeats that at twice the usual
// rate, and blocks until the node can.
func (n *Node) pollLease(ctx context.Context) {
	if n.updateAdmission(); n.admitting.Load() {
		return
	}
	for range wakeup.Ticks(ctx, wakeup.BaseInterval/2) {
		if n.updateAdmission(); n.admitting.Load() {
			return
		}
	}
}

// updateAdmission lets the broker accept clients only if the node has a lease, its authentication caches
// are ready and the cluster has formed. It also starts and stops connectors.
func (n *Node) updateAdmission() {
	admit := n.hasLease() && n.access.CachesReady() && n.forming.initialNodes() == nil
	if admit {
		n.rebuild.finish()
		n.served.Store(true)
	}
	if admit && !n.admitting.Load() {
		n.checkLinks(n.ctx) // A link may have been broken since before the start, and the first message needs the detour.
	}
	// A draining node keeps its lease, and disconnects its clients at its own pace.
	n.broker.SetServing(admit)
	if n.admitting.Store(admit); !admit && n.consensus.ShouldEvacuate() {
		n.broker.Evacuate()
	}
	if !n.members.IsWitness() {
		n.connectors.Reconcile()
	}
}

// reportClients tells the leader whether this node has clients, and whether it could take those of another.
func (n *Node) reportClients(context.Context) {
	n.consensus.SetClients(n.broker.Stats().Connected > 0, n.operator.AcceptsClients())
}

// checkLinks gossips this node's routes, sends QoS 0 messages through the Raft log to running peers that this node cannot
// reach, and reports those that were lost before.
func (n *Node) checkLinks(context.Context) {
	n.routes.CheckLinks(func(node string, messages int) {
		n.problems.Record(problems.Report{
			Reason: problems.ForwardBroken, Count: messages, Detail: []any{"to", node}, More: []any{"messages", messages},
			Line: "QoS 0 messages were lost, or may have been, when the link to another node broke",
		})
	})
}

// orphanedSessions finds sessions that the replicated state lists as connected to this node, but that have
// no connection. That happens if a connection closes while the outcome of its claim (the command that
// acquires the session) is unknown, and the claim is applied anyway.
type orphanedSessions struct {
	n    *Node
	seen map[string]session.Pos // the epochs that the previous scan found, by client ID
}

// release proposes a disconnect record for each session that two consecutive calls find without a connection.
func (o *orphanedSessions) release(context.Context) {
	if o.n.store.Counts().Here == int(o.n.broker.Stats().Connected) {
		return // a scan of all sessions would delay apply
	}
	found := map[string]session.Pos{}
	for client, epoch := range o.n.store.Owned(o.n.Config().Node.ID) {
		if !o.n.broker.HasConnection(client, epoch) {
			found[client] = epoch
		}
	}
	for client, epoch := range found {
		if o.seen[client] != epoch || !o.n.consensus.HasLease() {
			continue
		}
		o.n.log.Info("released a session that had no connection", "client", client)
		release := &logpb.Release{
			Client: client, Epoch: uint64(epoch), Will: true, Reason: uint32(fsm.ReasonNodeUnavailable), UnconfirmedSince: new(uint64(0)),
		}
		err := o.n.cluster.Propose(o.n.ctx, &logpb.Item{Kind: &logpb.Item_Release{Release: release}})
		if err != nil && !errors.Is(err, fsm.ErrStale) {
			o.n.log.Debug("failed to release a session; retrying", "client", client, "err", err)
		}
	}
	o.seen = found
}

// clearTopicCaches drops the cached topic matches after many disconnects, because they keep the former
// subscribers in memory.
func (n *Node) clearTopicCaches(context.Context) {
	if generation := n.broker.MatchGeneration(); generation != n.matchGeneration {
		n.matchGeneration = generation
		n.store.ForgetTopics()
		n.routes.ForgetTopics()
	}
}

// gossipRouteDigest publishes a hash of this node's routes, with which peers verify their copies.
func (n *Node) gossipRouteDigest(context.Context) {
	logID, version, hash := n.routes.Digest()
	n.gossip.SetDigest(gossip.Digest{LogID: logID, Version: version, Hash: hash})
}

// runLeaderTasks creates missing cluster secrets and promotes or demotes voters, if this node is the leader.
func (n *Node) runLeaderTasks(ctx context.Context) {
	if !n.cluster.IsLeader() {
		return
	}
	n.access.EnsureScramSecret(ctx)
	n.members.AdjustVoters()
}

// hasLease reports whether the node holds a lease, the split-brain check and the level of its state let it serve,
// and its current run (its incarnation) is recorded in the Raft log.
func (n *Node) hasLease() bool {
	return brokerLog{n: n}.Leased() && n.consensus.Incarnation() != 0 && n.oldData.isOpen()
}
