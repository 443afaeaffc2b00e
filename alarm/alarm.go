// Package alarm is the only judge of a cluster's health. From what the nodes report, it derives the alarms (Evaluate), the
// verdict that the commands and the dashboard show (Judge), and whether a node can be stopped (CheckStop).
// A Recorder writes the alarms' starts and ends to the Raft log, and a Notifier sends those to the webhook.
package alarm

import (
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/units"
)

// Inputs are the inputs, besides the cluster overview, from which alarms are derived.
type Inputs struct {
	Nodes   []NodeStatus // in the same order as the overview's nodes
	Policy  *auth.Policy // has the descriptions of the users; may be nil
	CAUntil time.Time    // when the cluster's CA expires

	Backups []api.BackupJob
	// NeedsHistoryBackup is true if there are recorded messages that only a backup of the
	// segments saves, unless backup.history was turned off.
	NeedsHistoryBackup bool
	// ApplyCopies describes each voter's copy of apply.file, if they have differed for too long.
	ApplyCopies []string
	Split       Split
	// Fleet is nil while no leader reports a count. The alarms about it then come from Records.
	Fleet        *FleetCount
	Records      fsm.Alarms
	Options      *logpb.AlarmOptions
	Histories    *fsm.Catalogue // may be nil
	Audit        fsm.AuditReach
	FullQueues   fsm.FullQueues
	Tenants      []api.Tenant
	ShareRefused map[string]int // the number of refused messages of each share group that has some
	ShareEnded   []string       // the sorted names of the groups that have some, and no members; they are not in ShareRefused
	// ClusterClock is the wall time by which the cluster goes, measured like NodeStatus.Clock.
	ClusterClock time.Duration
	// NoStandbyFor is how long no host has been seen that could take the floating address.
	NoStandbyFor time.Duration
}

// NodeStatus is what a member reports about itself.
type NodeStatus struct {
	// Clock is a lower bound on how far its wall clock is ahead of that of the node that made the overview.
	Clock     time.Duration
	Listeners []Listener
	CRLs      []Listener // listeners whose CRL is overdue
	Rejected  []Listener // listeners that cannot use their changed TLS files
	Troubles  []problems.Trouble
	SelfCheck SelfCheck
	History   api.HistoryFiles
	// SnapshotDamaged is true for a day after one of its snapshots failed verification.
	SnapshotDamaged bool
	// MembersFile says why it cannot follow mesh.members_file, and ConfigFile how its configuration file
	// differs from the running configuration.
	MembersFile, ConfigFile string
	// ApplyFailed says why the node, as the leader, could not apply its apply.file.
	ApplyFailed string
	// Secret is the ID of its bootstrap secret.
	Secret string
	// SourcesDown has the error of each authentication backend that is down, by name.
	SourcesDown map[string]string
	// Webhook is the state of its alarm webhook.
	Webhook WebhookStatus
	// SlowAcksFor is how long its publishers have kept waiting for acknowledgements.
	SlowAcksFor time.Duration
	Elections   int // see Elections
	MaxClients  int // 0 if there is no limit
	LacksCAKey  bool
	// RefusedUsers names the users whose clients it refuses for lack of memory, unless it refuses all. Each name is quoted as in Go.
	RefusedUsers string
	// InvalidCert is zero unless it has failed to renew a certificate of its own.
	InvalidCert InvalidCert
	// Abandoned describes the offline sessions, if they are why its memory is low.
	Abandoned *fsm.SessionSet
	// Since is when it first saw each active alarm, by Key.
	Since map[string]time.Time
}

// Listener is a listener whose certificate or CRL expires at Until, or whose TLS files were rejected.
type Listener struct {
	Name  string    `json:"name"`
	Until time.Time `json:"until"`
	// Problem says why its files were rejected.
	Problem string `json:"problem,omitempty"`
}

const (
	// ListenerCertWarningPeriod is how long before its expiry a listener's certificate raises an alarm. The period of a
	// node's certificate is shorter, because that renews itself long before.
	ListenerCertWarningPeriod = 14 * 24 * time.Hour
	nodeCertWarningPeriod     = 3 * 24 * time.Hour
	// maxStartingLag is how many entries a node that is not ready may have left to apply, before that is the reason.
	maxStartingLag = 10_000
	maxClockSkew   = 2 * time.Second
	// criticalClockSkew is enough for JWTs and new certificates to be refused.
	criticalClockSkew = time.Minute
)

// Key identifies an alarm over time, independently of its level and text.
func Key(a *api.Alarm) string { return a.Kind + " " + a.Node + " " + a.Reason + a.About }

// Evaluate returns the alarms whose conditions hold in a cluster overview, the most severe first.
func Evaluate(o *api.Overview, f Inputs) []api.Alarm {
	if o.Removed {
		return []api.Alarm{newAlarm(api.AlarmCritical, "removed", o.Node, "",
			say("Node %s is no longer a member of the cluster: %s.", o.Node, removedRemedy(o.Readiness)))}
	}
	all := []api.Alarm{}
	addAbout := func(about string) addFunc {
		return func(level, kind, node, format string, args ...any) {
			all = append(all, newAlarm(level, kind, node, about, say(format, args...)))
		}
	}
	add := addAbout("")
	health := Judge(&o.Status)
	checkQuorum(add, o, health)
	if o.Refusing {
		add(api.AlarmCritical, "refusing_publishes", "", "Durable publishes are refused because disks are nearly full: free disk space on the nodes that report low space.")
	}
	for _, r := range o.Nodes {
		if !checkSplit(add, o, &r, f.Split) {
			checkNode(add, o, &r)
		}
		checkClosedListeners(addAbout, &r)
	}
	checkNodeCerts(add, o, f.Nodes)
	for i, n := range f.Nodes {
		checkNodeResources(add, &o.Nodes[i], &n)
		checkListenerCerts(addAbout, o.At, o.Nodes[i].Node, &n)
		if node := o.Nodes[i].Node; n.ApplyFailed != "" {
			add(api.AlarmWarning, "apply_failed", node, "Node %s cannot apply its apply.file, so users, ACLs, settings and connectors may not match it: %s. It tries again automatically.", node, verbatim(n.ApplyFailed))
		}
	}
	if len(f.ApplyCopies) > 0 {
		add(api.AlarmWarning, "apply_differs", "", "The voters have different copies of apply.file (%s), so a change of leader can delay or undo changes: give every voter the same file.", listOf(f.ApplyCopies))
	}
	checkSecrets(add, o, f.Nodes)
	checkClocks(add, o, f.Nodes, f.ClusterClock)
	checkLinks(addAbout, o)
	checkReplicas(add, o, f.Nodes)
	checkHistoryFiles(add, o, f.Nodes)
	checkHistoryReach(addAbout, o.At, f.Histories)
	if f.Audit.Wanted != 0 {
		add(api.AlarmWarning, "audit_short", "", "The audit log is full and reaches back only %s instead of %s, so new records displace recent ones: find their source (mqcluster audit list), and set audit.max_age or audit.syslog.",
			roughDuration(f.Audit.Actual), exactDuration(f.Audit.Wanted))
	}
	checkTenantQuotas(addAbout, f.Tenants)
	checkTenantFloods(addAbout, f.Tenants)
	all = append(all, refusingAlarms(f.FullQueues)...)
	checkShareGroups(addAbout, f.ShareRefused, f.ShareEnded)
	checkVotersAndVersions(add, o, health)
	checkZones(add, o)
	checkEndpoint(add, o, f.NoStandbyFor)
	checkAcks(add, o, f.Nodes)
	checkElections(add, f.Nodes)
	checkCAKey(add, o, f.Nodes)
	checkCAExpiry(add, o.At, f.CAUntil)
	all = append(all, slices.Concat(clientAlarms(f.Nodes, f.Policy), connectorAlarms(o), authBackendAlarms(o, f.Nodes),
		backupAlarms(o, f.Backups, f.NeedsHistoryBackup), fleetAlarms(f, o.At))...)
	for i := range all {
		setFirstSeen(&all[i], f.Nodes)
		all[i].Silenced = isSilenced(&all[i], f.Options, o.At)
	}
	sortAndGroup(all)
	return all
}

// removedRemedy says why a removed node cannot rejoin automatically, or else how to make it rejoin.
func removedRemedy(r api.Readiness) phrase {
	if len(r.Reasons) > 1 {
		return verbatim(r.Reasons[1])
	}
	return say("stop it, empty its data directory and join it again")
}

// setFirstSeen sets a.Since, if it is zero, to the earliest time at which any node saw the alarm.
func setFirstSeen(a *api.Alarm, nodes []NodeStatus) {
	if !a.Since.IsZero() {
		return
	}
	key := Key(a)
	for _, n := range nodes {
		if at := n.Since[key]; !at.IsZero() && (a.Since.IsZero() || at.Before(a.Since)) {
			a.Since = at
		}
	}
}

// addFunc raises an alarm. The check functions call it for each condition that holds.
type addFunc func(level, kind, node, format string, args ...any)

func checkNode(add addFunc, o *api.Overview, r *api.NodeReport) {
	if !r.Up && r.Version == "" && o.Quorum {
		add(api.AlarmCritical, nodeDown, r.Node, "Node %s has joined but has never started: start it. If the join failed, run it again, or remove the node with mqcluster leave %[1]s.", r.Node)
		return
	}
	if !r.Up {
		add(api.AlarmCritical, nodeDown, r.Node, "Node %s is unreachable: check that its machine and its process are running. If they are, see its server log: it may be waiting to be rebuilt.", r.Node)
		return
	}
	switch r.Disk {
	case "", "ok":
	case "low":
		add(api.AlarmWarning, "disk_low", r.Node, "The disk of %s is nearly full: free some disk space.", r.Node)
	default:
		add(api.AlarmCritical, "disk_full", r.Node, "The disk of %s is full, and the node cannot serve clients: free some disk space.", r.Node)
	}
	switch {
	case r.LostEntries != nil: // that alarm explains the rest
	case r.TooOld:
		add(api.AlarmCritical, "version_too_old", r.Node, "Node %s runs version %s, which is too old for the cluster, so it serves no clients: install the version of the other nodes.", r.Node, r.Version)
	case r.Draining:
		add(api.AlarmNotice, "draining", r.Node, "Node %s is drained: new clients connect to other nodes until it is returned to service.", r.Node)
	case r.Excluded != "":
		add(api.AlarmWarning, "lagging", r.Node, "Node %s is much slower than the others, so its clients were sent to them: check %s. It serves again when it keeps up.", r.Node, slowPart(r.Excluded))
	case r.Lagging && r.Disk != "full":
		add(api.AlarmWarning, "lagging", r.Node, "Node %s does not store what the leader sends in time, so the cluster cannot rely on it: check its disk, and the bandwidth, packet loss and MTU of its link.", r.Node)
	case !r.Ready && r.Lag > maxStartingLag:
		add(api.AlarmWarning, "lagging", r.Node, "Node %s has %d Raft log entries left to apply: it accepts no clients until it has caught up.", r.Node, r.Lag)
	case r.Lease == 0:
		add(api.AlarmWarning, "no_lease", r.Node, "Node %s has no lease and cannot acknowledge messages: check that it can reach the leader.", r.Node)
	case !r.Ready:
		add(api.AlarmWarning, "not_ready", r.Node, "Node %s is not ready: unless it is still starting, check its server log.", r.Node)
	}
}

// slowPart names what to check on a node that is excluded for the given cause.
func slowPart(cause string) phrase {
	switch cause {
	case "disk":
		return say("its disk")
	case "cpu":
		return say("its CPU")
	}
	return say("the bandwidth, packet loss and MTU of its link")
}

// checkLinks raises one alarm for each pair of running nodes of which one cannot reach the other.
func checkLinks(addAbout func(string) addFunc, o *api.Overview) {
	var pairs [][2]string
	for _, r := range o.Nodes {
		for _, other := range r.Unreachable {
			if pair := [2]string{min(r.Node, other), max(r.Node, other)}; !slices.Contains(pairs, pair) {
				pairs = append(pairs, pair)
				add := addAbout(pair[0] + ", " + pair[1])
				add(api.AlarmWarning, "link_broken", "",
					"Nodes %s and %s are running, but cannot reach each other, so QoS 0 messages between them go through the Raft log, and one more failure may stop the cluster: check the network between them.", pair[0], pair[1])
			}
		}
	}
}

// checkClosedListeners raises an alarm for each listener that is closed or still uses an old configuration.
func checkClosedListeners(addAbout func(string) addFunc, r *api.NodeReport) {
	for _, l := range r.Closed {
		add, does := addAbout(l.Name), say("is closed")
		if l.Open {
			does = say("is still using its previous configuration")
		}
		add(api.AlarmCritical, "listener_closed", r.Node, "Listener %s of %s at %s %s since %s: %s. The node retries automatically.",
			l.Name, r.Node, l.Address, does, l.Since.UTC().Format(time.RFC3339), verbatim(l.Problem))
	}
}

// checkNodeResources raises the alarms about a node's memory, connections, disk, snapshots, configuration files and webhook.
func checkNodeResources(add addFunc, r *api.NodeReport, n *NodeStatus) {
	node := r.Node
	if r.Refusing != "" {
		refused := say("new clients are refused")
		if n.RefusedUsers != "" {
			refused = say("new clients and subscriptions are refused for the users that hold the most memory: %s", refusedUsers(n.RefusedUsers))
		}
		if set := n.Abandoned; set != nil {
			add(api.AlarmWarning, "memory_short", node, "Node %s is low on memory: %s. On every node, %s is taken by %s. %s Otherwise add memory, or raise limits.memory.",
				node, refused, units.Size(set.Size).Rounded(), describeSessions(set, false, nil), remedyForSessions(set))
		} else {
			add(api.AlarmWarning, "memory_short", node, "Node %s is low on memory: %s. Add memory to the node, or raise limits.memory.", node, refused)
		}
	}
	if n.MaxClients > 0 && r.Clients > n.MaxClients-n.MaxClients/10 {
		add(api.AlarmWarning, "connections_near_limit", node, "Node %s has %d of at most %d clients, so it cannot take over those of a node that fails: raise limits.max_connections, or add a node.", node, r.Clients, n.MaxClients)
	}
	if r.SlowSync > 0 {
		add(api.AlarmWarning, "disk_slow", node, "The disk of %s takes %d ms per synced write, which delays acknowledgements: check what else is using the disk, or give the node a faster one.", node, r.SlowSync)
	}
	if n.SnapshotDamaged {
		add(api.AlarmWarning, "snapshot_damaged", node, "A snapshot of %s was damaged: the node replaces it automatically, but check its server log and its disk.", node)
	}
	if n.MembersFile != "" {
		add(api.AlarmWarning, "members_file", node, "Node %s cannot follow mesh.members_file: %s.", node, verbatim(n.MembersFile))
	}
	if n.ConfigFile != "" {
		add(api.AlarmNotice, "config_changed", node, "The configuration file of %s has changed: %s.", node, verbatim(n.ConfigFile))
	}
	if n.Webhook.Error != "" {
		add(api.AlarmWarning, webhookFailed, node, "Node %s cannot call the alarm webhook: %s. Fix the cause, then send a test alarm (mqcluster alarm test).", node, explain(n.Webhook.Error, n.Webhook.Code))
	}
}

var quotedName = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// refusedUsers lists the names in NodeStatus.RefusedUsers.
func refusedUsers(reported string) phrase {
	var names []phrase
	for _, quoted := range quotedName.FindAllString(reported, -1) {
		name, _ := strconv.Unquote(quoted) // A node has quoted it.
		names = append(names, named(name))
	}
	return someOf(names, len(names))
}

// checkClocks raises an alarm for each node whose clock is more than maxClockSkew from the median. The local
// clock is no reference, because it may be the wrong one. Between two middle clocks, the cluster's own decides.
func checkClocks(add addFunc, o *api.Overview, nodes []NodeStatus, cluster time.Duration) {
	var all []time.Duration
	for i, n := range nodes {
		if o.Nodes[i].Up {
			all = append(all, n.Clock)
		}
	}
	if len(all) < 2 {
		return
	}
	slices.Sort(all)
	median := min(max(cluster, all[(len(all)-1)/2]), all[len(all)/2])
	for i, n := range nodes {
		if off := n.Clock - median; o.Nodes[i].Up && off.Abs() > maxClockSkew {
			level, word := api.AlarmWarning, say("ahead of")
			if off.Abs() > criticalClockSkew {
				level = api.AlarmCritical
			}
			if off < 0 {
				word = say("behind")
			}
			add(level, "clock", o.Nodes[i].Node, "The clock of %s is %v %s the other nodes: enable time synchronisation on it, because certificates and JWTs are validated against that clock.", o.Nodes[i].Node, both(prose.Duration(off.Abs())), word)
		}
	}
}
