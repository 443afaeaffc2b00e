package doctor

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cmd/mqcluster/cli"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/sockets"
)

// checkOfAlarm names the check under which doctor reports an alarm, if that is not "alarm".
var checkOfAlarm = map[string]string{
	"no_leader": "quorum", "no_quorum": "quorum", "electing": "quorum", "cut_off": "quorum",
	"node_down": "members", "few_voters": "members", "disk_low": "disk", "disk_full": "disk", "link_broken": "links",
	"zone_critical": "zones", "no_service": "zones", "mixed_versions": "versions", "clock": "clock", "config_changed": "config",
	"listener_certificate": "listener", "certificate_rejected": "listener", "ca_key_missing": "ca", "client_certificates": "clients",
}

// failingWarnings are the warnings for which doctor has always exited with 1, as it does for a critical alarm.
var failingWarnings = []string{"electing", "disk_low", "certificate_rejected", "ca_key_missing"}

// checkCluster reports the node's verdict on the cluster: a finding for each alarm, and one for each check without any.
func (f *findings) checkCluster(s api.Status, advice []api.Advice) {
	if s.Health.Voters == 0 {
		f.fail("members", "this node has not received the cluster's state yet", "wait for it to catch up; if it does not, run mqcluster doctor on another node and check the network between the nodes")
		return
	}
	for _, a := range api.CausesFirst(s.Alarms) {
		report := f.warn
		if a.Level == api.AlarmCritical || slices.Contains(failingWarnings, a.Kind) {
			report = f.fail
		}
		if a.Kind != "config_changed" || a.Node != s.Node { // fetchRunningConfig says more about this node's.
			report(cmp.Or(checkOfAlarm[a.Kind], "alarm"), a.Text, "see mqcluster runbook "+a.Kind)
		}
	}
	if len(s.Alarms) == 0 {
		f.ok("alarm", "no alarm is active")
	}
	for _, a := range advice {
		f.warn(a.Check, a.Found, a.Remedy)
	}
	if s.Health.Quorum == api.QuorumOK {
		f.okUnlessReported("quorum", "node %s is the leader", s.Leader)
	} else if !f.reports("quorum") { // Not every state without a quorum raises an alarm at once.
		f.fail("quorum", "this node has no contact with a leader", "see mqcluster status")
	}
	switch {
	case !s.Ready():
		f.fail("ready", "this node is not serving clients: "+strings.Join(s.Reasons, "; "), "wait for it to catch up; if it is drained, run mqcluster drain --off")
	case isWitness(s):
		f.ok("ready", "this node is a witness, and has caught up")
	default:
		f.ok("ready", "this node is serving clients")
	}
	f.okUnlessReported("members", "%d nodes, %d of them voters", len(s.Members), s.Health.Voters)
	if slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Version == "" }) {
		f.okUnlessReported("versions", "the nodes whose version is known run %s", s.Version)
	} else {
		f.okUnlessReported("versions", "all nodes run %s", s.Version)
	}
	if !slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Zone != "" }) {
		f.okUnlessReported("zones", "not checked, because no zone is known; set node.zone to check for the loss of a room")
	} else if s.Health.Quorum == api.QuorumOK && len(s.CriticalZones) == 0 {
		f.okUnlessReported("zones", "the cluster survives the loss of any one zone")
	}
}

func isWitness(s api.Status) bool {
	return slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Node == s.Node && m.Witness })
}

// isUpWithHostName reports whether a member whose address is a DNS name responds over the mesh. The name
// may still be stale, because the mesh falls back to the member's last IP address.
func isUpWithHostName(m api.Member) bool {
	_, err := netip.ParseAddrPort(m.Address)
	return err != nil && m.Up && m.Disk != ""
}

// checkPorts dials this node's listeners and health port, and the mesh ports of the other members.
func (f *findings) checkPorts(ctx context.Context, config *config.Loaded, s api.Status) {
	bad, n := 0, 0
	dial := func(report func(check, found, remedy string), what, address, remedy string) {
		n++
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		conn, err := sockets.Dial(ctx, "tcp", address)
		if err != nil {
			bad++
			report("ports", fmt.Sprintf("%s at %s is not reachable: %v", what, address, err), remedy)
			return
		}
		_ = conn.Close()
	}
	for _, l := range config.Listeners {
		if isWitness(s) {
			break
		}
		dial(f.fail, "listener "+l.Name, localAddr(l.Address), "mqcluster status shows why a listener failed to open; mqcluster config apply retries it immediately")
	}
	if config.Health.Listen != "" {
		dial(f.fail, "health", localAddr(config.Health.Listen), "restart the node if health.listen has changed since it started")
	}
	for _, m := range s.Members {
		if own := config.Mesh.Advertise; m.Node == s.Node && m.Address != own {
			f.warn("address", fmt.Sprintf("the cluster knows this node as %s, but mesh.advertise is %s", m.Address, own), "restart the node if mesh.advertise has changed since it started; otherwise the other nodes cannot reach it at that address: open the port, or correct the key")
		}
		switch {
		case m.Node == s.Node:
		case isUpWithHostName(m):
			dial(f.warn, "the mesh port of node "+m.Node, m.Address, "the node itself is responding, so its name may still resolve to an old IP address: wait for DNS caches to expire, then check the DNS record and the firewalls")
		default:
			dial(f.fail, "the mesh port of node "+m.Node, m.Address, "allow the port in the firewalls between the nodes, start the node, or correct its mesh.advertise")
		}
	}
	if bad == 0 {
		f.ok("ports", "%d ports are reachable", n)
	}
}

// localAddr replaces a wildcard host in a listen address with localhost, so that it can be dialled.
func localAddr(address string) string {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return address
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = "localhost"
	}
	return net.JoinHostPort(host, port)
}

// checkDiagnostics reports what the node says about its open files and password hashes, and what is in order of its history
// segments, the clocks and its listeners' certificates. The faults of those are alarms.
func (f *findings) checkDiagnostics(k api.Checkup) {
	switch {
	case k.FilesWanted > k.FilesLimit:
		f.warn("files", fmt.Sprintf("the node's open file limit is %d, but limits.max_connections requires %d", k.FilesLimit, k.FilesWanted), "raise LimitNOFILE in the systemd unit (or ulimit -n), or lower limits.max_connections")
	case k.FilesOpen > k.FilesLimit/5*4:
		f.fail("files", fmt.Sprintf("the node is using %d of %d file descriptors", k.FilesOpen, k.FilesLimit), "raise LimitNOFILE in the systemd unit (or ulimit -n)")
	case k.FilesLimit < 4096:
		f.warn("files", fmt.Sprintf("the node's open file limit is only %d, and each client needs one file descriptor", k.FilesLimit), "raise LimitNOFILE in the systemd unit (or ulimit -n)")
	default:
		f.ok("files", "%d of %d file descriptors in use", k.FilesOpen, k.FilesLimit)
	}
	f.checkLoginTime(k.SlowHashes, k.HashingTime)
	if h := k.History; h.Segments > 0 && h.Missing+h.NoSpace == 0 { // the other cases are alarms
		f.ok("history", "this node has all %d sealed segments (%d MiB)", h.Segments, h.Bytes>>20)
	}
	for _, p := range k.Clocks {
		if p.Error == "" {
			f.okUnlessReported("clock", "the clock of node %s differs from this node's by %v", p.Node, p.Ahead.Round(time.Millisecond))
		}
	}
	for _, l := range k.Listeners {
		f.okUnlessReported("listener", "the certificate of %s is valid until %s", l.Name, cli.UTCText(l.NotAfter))
	}
}

// checkBackups reports the schedules whose last backup is complete. The others have an alarm.
func (f *findings) checkBackups(ctx context.Context, c *api.Client, alarms []api.Alarm) {
	list, err := c.ListBackupJobs(ctx)
	if err != nil {
		f.warn("backup", "cannot read the backup schedules: "+err.Error(), "try again")
	}
	for _, j := range list.Jobs {
		incomplete := slices.ContainsFunc(alarms, func(a api.Alarm) bool { return a.Kind == "backup_incomplete" && a.Node+a.About == j.Name })
		switch {
		case incomplete || j.Error != "" || j.NoCAKey != "" || !j.UpToDate(time.Now()):
		case j.History == api.HistoryCopying:
			f.ok("backup", "%s saved the state at %s, and is still copying the history segments", j.Owner(), cli.UTCText(j.LastSuccess))
		case j.History == api.HistoryOmitted:
			f.ok("backup", "%s completed its last backup at %s, without history segments", j.Owner(), cli.UTCText(j.LastSuccess))
		default:
			f.ok("backup", "%s completed its last backup at %s", j.Owner(), cli.UTCText(j.LastSuccess))
		}
	}
}
