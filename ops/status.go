package ops

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/ops/histories"
	"github.com/mqcluster/mqcluster/ops/listing"
	"github.com/mqcluster/mqcluster/ops/shares"
	"github.com/mqcluster/mqcluster/ops/trends"
)

// nodeStatus is what a node reports about itself in response to the status RPC.
type nodeStatus struct {
	Applied uint64 `json:"applied"`
	Clients int    `json:"clients"`
	Version string `json:"version"`
	Lease   int64  `json:"lease_ms"`
	Disk    string `json:"disk"`
	Ready   bool   `json:"ready"`
	Now     int64  `json:"now_us"` // wall clock
	// These are for the overview.
	Draining  bool                 `json:"draining"`
	Uptime    int64                `json:"uptime_s"`
	CertUntil time.Time            `json:"cert_until"`
	Counters  api.Counters         `json:"counters"`
	Refusing  string               `json:"refusing,omitempty"`
	Closed    []api.ClosedListener `json:"closed_listeners,omitempty"`
	api.Capacity
	Connectors map[string]connector.Run `json:"connectors,omitempty"`
	// These are for the alarms.
	SelfCheck alarm.SelfCheck      `json:"self_check,omitzero"`
	History   api.HistoryFiles     `json:"history,omitzero"`
	SlowSync  int64                `json:"slow_sync_ms,omitempty"`
	Listeners []alarm.Listener     `json:"listeners,omitempty"`
	CRLs      []alarm.Listener     `json:"crls,omitempty"`
	Rejected  []alarm.Listener     `json:"rejected_files,omitempty"`
	Sources   map[string]string    `json:"sources_down,omitempty"` // the error of each authentication backend that is down
	Troubles  []problems.Trouble   `json:"troubles,omitempty"`
	Alarms    map[string]time.Time `json:"alarms,omitempty"` // when the node first saw each alarm
	Offline   *alarm.FleetCount    `json:"offline,omitempty"`
	Webhook   alarm.WebhookStatus  `json:"alarm_webhook,omitzero"`

	SnapshotDamaged bool   `json:"snapshot_damaged,omitempty"`
	ApplyFailed     string `json:"apply_failed,omitempty"`
	ApplyCopy       string `json:"apply_copy,omitempty"`

	MembersFile string `json:"members_file,omitempty"`
	ConfigFile  string `json:"config_file,omitempty"`
	SecretID    string `json:"secret_id,omitempty"`
	Excluded    string `json:"excluded,omitempty"`
	Late        string `json:"late,omitempty"`
	ReturnsIn   int64  `json:"returns_in_ms,omitempty"`
	HashWorkers int    `json:"hash_workers,omitempty"`

	SlowAcksFor  time.Duration   `json:"slow_acks_for,omitempty"`
	Elections    int             `json:"elections,omitempty"`
	MaxClients   int             `json:"max_clients,omitempty"`
	LacksCAKey   bool            `json:"lacks_ca_key,omitempty"`
	RefusedUsers string          `json:"refused_users,omitempty"`
	Abandoned    *fsm.SessionSet `json:"abandoned,omitempty"`

	InvalidCert alarm.InvalidCert `json:"invalid_cert,omitzero"`

	// Only the leader sends these. They are those of consensus.Status.
	Lagging    []string      `json:"lagging,omitempty"`
	TooOld     []string      `json:"too_old,omitempty"`
	WallOffset time.Duration `json:"wall_offset,omitempty"`

	clockOffset time.Duration // how far its clock is certainly ahead of ours, or behind if negative; not sent
}

func (op *Operator) handleStatus(context.Context, cluster.None) (nodeStatus, error) {
	st := op.Consensus.Status()
	s := nodeStatus{
		Applied: st.AppliedIndex, Clients: int(op.Broker.Stats().Connected),
		Version: op.Version, Lease: max(0, st.LeaseLeft.Milliseconds()),
		Disk: st.Disk.String(), Ready: op.Ready().Ready(), Now: time.Now().UnixMicro(),
		Draining: op.drains.phase() != "", Uptime: int64(time.Since(op.Started).Seconds()),
		CertUntil: op.Identity.NotAfter(), Counters: op.Stats.Counters(),
		Refusing: op.Node.Refusing(), Closed: op.Node.Closed(), SlowSync: st.SlowSync.Milliseconds(),
		Connectors: op.Connectors.LocalRuns(), Sources: op.Auth.DownBackends(),
		SnapshotDamaged: st.SnapshotDamage != nil, SelfCheck: op.selfCheckStatus(&st), History: op.History.Status(),
		MembersFile: op.Members.MembersFileProblem(), ConfigFile: op.Node.ConfigProblem(), SecretID: op.Members.SecretID(),
	}
	s.Troubles = op.ProblemLog.Troubles(alarm.DeviceName, alarm.SilencedDevices(op.Store.AlarmOptions(), time.Now())...)
	s.Excluded, s.Lagging, s.TooOld, s.WallOffset = string(st.Excluded), st.Lagging, st.TooOld, st.WallOffset
	s.Late, s.ReturnsIn = string(st.Late), st.ReturnsIn.Milliseconds()
	s.Listeners, s.CRLs, s.Rejected = op.checkListenerFiles()
	s.HashWorkers, s.InvalidCert = op.Auth.HashWorkers(), op.invalidCert()
	s.DiskFree, s.DiskSize = op.Disk.Space()
	s.MemoryUsed, s.MemoryLimit = op.Node.Memory()
	s.ApplyFailed, s.ApplyCopy = op.Apply.FileStatus()
	s.SlowAcksFor, s.MaxClients, s.RefusedUsers = op.Broker.SlowAcksFor(), op.Config().Limits.MaxConnections, op.Node.RefusedUsers()
	s.Abandoned = op.Node.Abandoned()
	own := op.Alarms.Status()
	s.Alarms, s.Offline, s.Webhook, s.Elections, s.LacksCAKey = own.FirstSeen, own.Fleet, own.Webhook, own.Elections, own.LacksCAKey
	s.Webhook.Dashboard = op.dashboardURL(s.Closed)
	for _, t := range own.Unresolved {
		s.Troubles = problems.MergeTrouble(s.Troubles, t)
	}
	return s, nil
}

// dashboardURL returns the address of this node's dashboard for chat messages, or "" if it is unknown or closed.
func (op *Operator) dashboardURL(closed []api.ClosedListener) string {
	c := op.Config()
	if slices.ContainsFunc(closed, func(l api.ClosedListener) bool { return l.Address == c.API.Listen }) {
		return ""
	}
	d := alarm.DashboardConfig{
		Node: op.Cluster.Node(), Listen: c.API.Listen, Advertise: c.Mesh.Advertise, RedirectURL: c.API.Login.OIDC.RedirectURL, ServerNames: c.ServerNames,
	}
	d.Floating, _ = op.Node.Endpoint()
	for _, l := range op.Node.Listeners() {
		if l.Address == c.API.Listen {
			d.Cert = l.Leaf()
		}
	}
	return d.URL()
}

func (op *Operator) fetchStatus(ctx context.Context, member string) (nodeStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, listing.NodeTimeout)
	defer cancel()
	return op.statusRPC.CallNode(ctx, member, cluster.None{})
}

// Status returns this node's view of the cluster, combined with what the other members report.
func (op *Operator) Status(ctx context.Context) (api.Status, error) {
	o, err := op.Overview(ctx)
	return o.Status, err
}

// queryMembers returns the cluster status without alarms, and each member's report in the order of Members.
func (op *Operator) queryMembers(ctx context.Context) (api.Status, []nodeStatus) {
	st := op.Consensus.Status()
	out := api.Status{
		ClusterID: op.Identity.ClusterID(), ClusterName: op.clusterName(), Node: op.Cluster.Node(), Version: op.Version,
		Leader: st.Leader, Readiness: op.Ready(), DrainPhase: op.drains.phase(),
		Term: st.Term, CommitIndex: st.CommitIndex, AppliedIndex: st.AppliedIndex,
		Level: fsm.Level, ReachedLevel: op.Store.Reached(), Refusing: st.QuorumDiskLow,
	}
	out.LastTerm, out.LastIndex = op.Consensus.LastEntry()
	out.Draining = out.DrainPhase != ""
	members := mergeRaftServers(op.Store.Members(), st.Servers)
	out.Members = make([]api.Member, len(members))
	reports := make([]nodeStatus, len(members))
	roles := op.Members.Roles(members, st.Leader)
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() { out.Members[i], reports[i] = op.queryMember(ctx, m, roles[m.Node]) })
	}
	wg.Wait()
	if ctx.Err() == nil {
		op.othersValid.Store(hasOtherValidNode(out.Node, members, reports))
	}
	markLeaderFindings(out.Members, reports)
	out.Quorum = alarm.Judge(&out).Quorum == api.QuorumOK
	markBrokenLinks(&out, reports)
	out.CriticalZones = out.FindCriticalZones()
	return out, reports
}

// freeSpace returns each reachable node's free disk space above storage.low, assuming this node's value of it.
func (op *Operator) freeSpace(ctx context.Context) (all []histories.NodeSpace) {
	low, _ := op.Disk.Thresholds()
	for _, resp := range op.statusRPC.CallAllWithin(ctx, time.Second, cluster.None{}) {
		if resp.Err == nil && resp.Out.DiskSize > 0 {
			free := resp.Out.DiskFree
			all = append(all, histories.NodeSpace{Node: resp.Node, Bytes: free - min(low, free)})
		}
	}
	return all
}

func (op *Operator) leaderAppliedIndex(ctx context.Context) (uint64, error) {
	leader, err := op.statusRPC.CallLeader(ctx, cluster.None{})
	return leader.Applied, err
}

// connectorRuns queries all members for the status of the connectors that they run, by connector name.
func (op *Operator) connectorRuns(ctx context.Context) map[string]connector.Run {
	_, reports := op.queryMembers(ctx)
	return mergeConnectorRuns(reports)
}

func mergeConnectorRuns(reports []nodeStatus) map[string]connector.Run {
	runs := map[string]connector.Run{}
	for _, t := range reports {
		maps.Copy(runs, t.Connectors)
	}
	return runs
}

// fetchCounters returns the cluster status, and the traffic counters of each member that is up.
func (op *Operator) fetchCounters(ctx context.Context) (api.Status, map[string]trends.Reading) {
	status, reports := op.queryMembers(ctx)
	readings := map[string]trends.Reading{}
	for i, m := range status.Members {
		if c := reports[i].Counters; m.Up {
			readings[m.Node] = trends.Reading{Uptime: time.Duration(reports[i].Uptime) * time.Second, Counts: trends.Counts{
				In: c.In, Out: c.Out, BytesIn: c.BytesIn, BytesOut: c.BytesOut,
				Dropped: c.Dropped, Connects: c.Connects, Refused: c.Refused,
			}}
		}
	}
	return status, readings
}

func (op *Operator) earliestCAExpiry() (first time.Time) {
	for _, ca := range op.Identity.CAs() {
		if first.IsZero() || ca.NotAfter.Before(first) {
			first = ca.NotAfter
		}
	}
	return first
}

// checkListenerFiles returns the listeners whose certificate file an operator must renew soon, those with an overdue CRL,
// and those that cannot use their changed TLS files.
func (op *Operator) checkListenerFiles() (expiring, overdue, rejected []alarm.Listener) {
	for _, l := range op.Node.Listeners() {
		if leaf := l.Leaf(); l.FromFile() && leaf != nil && time.Until(leaf.NotAfter) < alarm.ListenerCertWarningPeriod {
			expiring = append(expiring, alarm.Listener{Name: l.Name, Until: leaf.NotAfter})
		}
		if until, isOverdue := l.CRLOverdue(time.Now()); isOverdue {
			overdue = append(overdue, alarm.Listener{Name: l.Name, Until: until})
		}
		if why := l.Rejected(); why != "" {
			rejected = append(rejected, alarm.Listener{Name: l.Name, Problem: why})
		}
	}
	return expiring, overdue, rejected
}

// Overview queries every member, and returns the cluster's nodes, counters, connectors and active alarms.
func (op *Operator) Overview(ctx context.Context) (api.Overview, error) {
	o, _, err := op.overview(ctx)
	return o, err
}

// overview implements Overview. It also returns each node's alarm webhook status, in the order of the nodes.
func (op *Operator) overview(ctx context.Context) (api.Overview, []alarm.WebhookStatus, error) {
	status, reports := op.queryMembers(ctx)
	internal := op.clients.InternalSessions()
	o := api.Overview{Status: status, At: time.Now(), Nodes: make([]api.NodeReport, len(reports))}
	o.Counts = op.clients.Counts(internal)
	o.Counts.Stored, o.Counts.StoredBytes, _ = op.Store.Stored()
	maxApplied := uint64(0)
	for _, m := range status.Members {
		maxApplied = max(maxApplied, m.Applied)
	}
	for i, m := range status.Members {
		t := reports[i]
		r := api.NodeReport{
			Member: m, Uptime: t.Uptime, CertUntil: t.CertUntil, Counters: t.Counters,
			Refusing: t.Refusing, Capacity: t.Capacity, Connectors: countConnectorsOn(m.Node, internal),
		}
		if m.Up {
			r.Lag = maxApplied - m.Applied
		}
		o.Nodes[i] = r
	}
	var err error
	o.Connectors, err = op.Connectors.States(mergeConnectorRuns(reports))
	inputs := op.alarmInputs(reports)
	o.Endpoint, inputs.NoStandbyFor = op.Node.Endpoint()
	o.Tenants = len(inputs.Tenants)
	hooks, copies := make([]alarm.WebhookStatus, len(reports)), make([]string, len(reports))
	inputs.Records, inputs.Options, inputs.Histories = op.Store.Alarms(), op.Store.AlarmOptions(), op.Store.Catalogue()
	for i, t := range reports {
		hooks[i], copies[i] = t.Webhook, t.ApplyCopy
		if o.Nodes[i].Node == o.Leader {
			inputs.Fleet, inputs.ClusterClock = t.Offline, t.clockOffset+t.WallOffset
		}
	}
	inputs.ApplyCopies = op.Apply.DifferingCopies(status.Members, copies, o.At)
	o.Alarms = alarm.Evaluate(&o, inputs)
	alarm.AttachRecords(o.Alarms, inputs.Records)
	o.Health = alarm.Judge(&o.Status)
	return o, hooks, err
}

// alarmInputs collects what alarm.Evaluate needs in addition to the overview.
func (op *Operator) alarmInputs(reports []nodeStatus) alarm.Inputs {
	f := alarm.Inputs{Backups: op.backups.Jobs(), CAUntil: op.earliestCAExpiry(), Policy: op.Store.Policy()}
	f.Nodes = make([]alarm.NodeStatus, len(reports))
	f.FullQueues = op.Store.FullQueues()
	f.Audit = op.Store.AuditReach()
	f.ShareRefused, f.ShareEnded = shares.RefusedCounts(op.Store)
	f.Tenants, _ = op.Tenants.ListTenants(op.ctx) // It never fails.
	f.NeedsHistoryBackup = len(f.Backups) > 0 && op.backups.NeedsHistoryBackup()
	split := op.Members.SplitStatus()
	f.Split = alarm.Split{Survivor: split.Survivor, Yields: split.Yields, Foreign: split.Foreign}
	for i, t := range reports {
		f.Nodes[i] = alarm.NodeStatus{
			SelfCheck: t.SelfCheck, History: t.History, Listeners: t.Listeners, CRLs: t.CRLs,
			Clock: t.clockOffset, InvalidCert: t.InvalidCert,
			Rejected: t.Rejected, Troubles: t.Troubles, Since: t.Alarms, SourcesDown: t.Sources,
			SnapshotDamaged: t.SnapshotDamaged, MembersFile: t.MembersFile, ConfigFile: t.ConfigFile,
			ApplyFailed: t.ApplyFailed, Secret: t.SecretID, Webhook: t.Webhook, RefusedUsers: t.RefusedUsers, Abandoned: t.Abandoned,
			SlowAcksFor: t.SlowAcksFor, Elections: t.Elections, MaxClients: t.MaxClients, LacksCAKey: t.LacksCAKey,
		}
	}
	return f
}

func countConnectorsOn(node string, internal []fsm.SessionBrief) (n int) {
	for _, s := range internal {
		if s.Node == node && s.User == fsm.ConnectorUser {
			n++
		}
	}
	return n
}
