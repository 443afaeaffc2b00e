package doctor

import (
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
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/sockets"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// CutOffText describes a node for which api.Status.IsCutOffFromLeader holds.
const CutOffText = "this node has no contact with the leader, but other nodes have"

// checkCluster checks the quorum, this node's readiness, and the members' liveness, disks and versions.
func (f *findings) checkCluster(s api.Status) {
	if !slices.ContainsFunc(s.Members, func(m api.Member) bool { return m.Votes() }) {
		f.fail("members", "this node has not received the cluster's state yet", "wait for it to catch up; if it does not, run mqcluster doctor on another node and check the network between the nodes")
		return
	}
	if s.IsCutOffFromLeader() {
		f.fail("quorum", CutOffText, "check the network between this node and those that it reports as down; do not run mqcluster recover")
	} else if back := MissingVoters(s); back != "" {
		f.fail("quorum", "too few voters are up: the cluster cannot accept writes", "bring back "+back+"; if quorum is permanently lost, run mqcluster recover on the most up-to-date survivor")
	} else if !s.Quorum {
		f.fail("quorum", "there is no leader: the cluster cannot accept writes", "wait for the election; if it does not finish, check the network between the nodes")
	} else {
		f.ok("quorum", "node %s is the leader", s.Leader)
	}
	switch {
	case !s.Ready():
		f.fail("ready", "this node is not serving clients: "+strings.Join(s.Reasons, "; "), "wait for it to catch up; if it is drained, run mqcluster drain --off")
	case isWitness(s):
		f.ok("ready", "this node is a witness, and has caught up")
	default:
		f.ok("ready", "this node is serving clients")
	}
	for _, m := range s.Members {
		switch {
		case isInOtherCluster(s, m.Node): // checkAlarms reports it
		case hasNeverStarted(s, m):
			f.fail("members", "node "+m.Node+" has joined but has never started", "start it; if the join failed, run it again, or remove the node with mqcluster leave "+m.Node)
		case !m.Up:
			f.fail("members", "node "+m.Node+" is not responding", "start it; if it is permanently lost, run mqcluster leave "+m.Node+", or join --replace on a new machine")
		case m.Disk != "" && m.Disk != "ok":
			f.fail("disk", "the disk of node "+m.Node+" is "+m.Disk, "free up disk space: durable publishes are rejected when the cluster depends on that node")
		}
	}
	f.checkVoterCount(s)
	for _, link := range s.BrokenLinks() {
		f.warn("links", link, "check the network between them")
	}
	f.checkZones(s)
	f.checkVersions(s)
}

// checkVersions compares the members whose version is known. That of a member that is down may not be.
func (f *findings) checkVersions(s api.Status) {
	known := slices.DeleteFunc(slices.Clone(s.Members), func(m api.Member) bool { return m.Version == "" })
	switch {
	case slices.ContainsFunc(known, func(m api.Member) bool { return m.Version != known[0].Version || m.Level != known[0].Level }):
		f.warn("versions", "the nodes run different versions", "finish the upgrade: mqcluster status shows the version of each node")
	case len(known) < len(s.Members):
		f.ok("versions", "the nodes whose version is known run %s", s.Release())
	default:
		f.ok("versions", "all nodes run %s", s.Release())
	}
}

// checkAlarms adds a finding for each active alarm, except those that other checks report in more detail.
func (f *findings) checkAlarms(all []api.Alarm) {
	n := 0
	for _, a := range all {
		switch a.Kind {
		case "no_leader", "no_quorum", "electing", "node_down", "disk_full", "few_voters", "mixed_versions", "client_certificates", "config_changed":
			continue
		}
		n++
		found, remedy, hasLabel := strings.Cut(a.Text, ". Remedy: ")
		if !hasLabel {
			found, remedy, _ = strings.Cut(a.Text, ": ")
		}
		if a.Level == api.AlarmCritical {
			f.fail("alarm", found, remedy)
		} else {
			f.warn("alarm", found, remedy)
		}
	}
	if n == 0 {
		f.ok("alarm", "no clients are being rejected repeatedly or losing messages")
	}
}

func (f *findings) checkVoterCount(s api.Status) {
	voters := 0
	for _, m := range s.Members {
		if m.Votes() {
			voters++
		}
	}
	found := fmt.Sprintf("%d of %d nodes are voters", voters, len(s.Members))
	switch {
	case voters > 2:
		f.ok("members", "%d nodes, %d of them voters", len(s.Members), voters)
	case voters == 2:
		f.warn("members", found+": acknowledged data is on both disks, but the cluster cannot tolerate a node failure", "add nodes until there are three voters")
	default:
		for _, note := range s.Notes {
			if strings.HasPrefix(note, "acknowledged data") || strings.HasPrefix(note, "what is acknowledged") /* from older nodes */ {
				found += "; " + note
			}
		}
		f.warn("members", found+": the cluster cannot tolerate a node failure", "add nodes until there are three voters")
	}
}

// MissingVoters returns a phrase, such as "1 of the nodes a, b", that names the voters that must come back
// up to restore the quorum. It returns "" if a majority is up.
func MissingVoters(s api.Status) string {
	up, down := 0, []string{}
	for _, m := range s.Members {
		switch {
		case !m.Votes():
		case m.Up:
			up++
		default:
			down = append(down, m.Node)
		}
	}
	names := strings.Join(down, ", ")
	switch need := (up+len(down))/2 + 1 - up; {
	case need <= 0, len(down) == 0: // a node that is joining knows no voters
		return ""
	case len(down) == 1:
		return "node " + names
	case need < len(down):
		return fmt.Sprintf("%d of the nodes %s", need, names)
	}
	return "nodes " + names
}

// isInOtherCluster reports whether the member's address leads to another cluster, or to a recovered one.
func isInOtherCluster(s api.Status, node string) bool {
	return slices.ContainsFunc(s.Alarms, func(a api.Alarm) bool {
		return a.Node == node && (a.Kind == "other_cluster" || a.Kind == "split_brain")
	})
}

func hasNeverStarted(s api.Status, m api.Member) bool { return s.Quorum && !m.Up && m.Version == "" }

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

// checkDiagnostics checks what the node reports of its open files, history segments, clock skew and
// listener certificates.
func (f *findings) checkDiagnostics(ctx context.Context, c *api.Client, s api.Status) {
	k, err := c.Checkup(ctx)
	if err != nil {
		f.fail("node", "cannot get diagnostics from the node: "+err.Error(), "use an mqcluster binary of the same version as the node")
		return
	}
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
		ahead := max(p.Ahead.Abs()-p.Uncertain, 0)
		found := fmt.Sprintf("the clock of node %s differs from this node's by %v", p.Node, p.Ahead.Round(time.Millisecond))
		switch {
		case isInOtherCluster(s, p.Node):
		case p.Error != "":
			f.warn("clock", "node "+p.Node+" did not report its clock: "+p.Error, "check that the node is up")
		case ahead > clockFailure:
			f.fail("clock", found, "run NTP on both machines: the validity of certificates and tokens depends on the clock")
		case ahead > clockWarning:
			f.warn("clock", found, "run NTP on both machines")
		default:
			f.ok("clock", "%s", found)
		}
	}
	for _, l := range k.Listeners {
		switch {
		case l.Problem != "":
			f.fail("listener", "the new certificate files of listener "+l.Name+" cannot be loaded, so the previous ones are still in use: "+l.Problem, "correct the files; they are reloaded automatically")
		case time.Until(l.NotAfter) < certNotice:
			f.warn("listener", fmt.Sprintf("the certificate of listener %s expires on %s", l.Name, cli.UTCText(l.NotAfter)), "replace the certificate file, which is reloaded automatically; the cluster renews the node's own certificate")
		default:
			f.ok("listener", "the certificate of %s is valid until %s", l.Name, cli.UTCText(l.NotAfter))
		}
	}
}

// checkCAs reports an unfinished CA rotation, a CA key that no node holds, and expiring client certificates.
func (f *findings) checkCAs(ctx context.Context, c *api.Client) {
	s, err := c.CAStatus(ctx)
	if err != nil {
		f.warn("ca", "cannot get the CA status of the nodes: "+err.Error(), "try again when there is a leader")
		return
	}
	if s.Stage != api.CASettled {
		f.warn("ca", fmt.Sprintf("a CA rotation is in stage %s, and %d client certificates were issued by the old CA", s.Stage, len(s.OldClients)), "renew those certificates, then run mqcluster ca retire; see mqcluster ca status")
	}
	holders := 0
	for _, n := range s.Nodes {
		if len(n.Holds) > 0 {
			holders++
		}
	}
	if holders == 0 {
		f.fail("ca", "no reachable node has the CA key: certificates cannot be issued or renewed", "bring a voter back, or restore the key from a backup that includes it")
	}
	certs, err := c.ListCerts(ctx)
	if err != nil {
		return
	}
	ending := 0
	now := time.Now()
	for _, one := range certs {
		if one.Kind == "client" && !one.Revoked && now.Before(one.NotAfter) && one.NotAfter.Sub(now) < mtls.WarningPeriod(one.NotBefore, one.NotAfter, certNotice) && !isRenewed(certs, one) {
			ending++
		}
	}
	if ending > 0 {
		f.warn("clients", fmt.Sprintf("%d client certificates expire within %d days", ending, int(certNotice.Hours()/24)), "renew them with mqcluster cert renew; mqcluster cert list shows them")
	}
}

// isRenewed reports whether c's subject has an unrevoked certificate that expires later.
func isRenewed(all []api.Cert, c api.Cert) bool {
	return slices.ContainsFunc(all, func(o api.Cert) bool {
		return o.Subject == c.Subject && o.Kind == c.Kind && !o.Revoked && o.NotAfter.After(c.NotAfter)
	})
}

// checkBackups reports whether scheduled backups would restore a working cluster. It leaves failed, stale
// and incomplete backups to checkAlarms.
func (f *findings) checkBackups(ctx context.Context, c *api.Client, alarms []api.Alarm) {
	var list api.BackupJobs
	setting, err := c.ListSettings(ctx, "backup.ca_key")
	if err == nil {
		list, err = c.ListBackupJobs(ctx)
	}
	if err != nil {
		if fault.KindOf(err) != fault.NotFound { // a node of an older version
			f.warn("backup", "cannot read the backup schedules: "+err.Error(), "try again")
		}
		return
	}
	if len(setting) == 1 && setting[0].Value != "on" {
		f.warn("backup", "scheduled backups do not include the CA key: a restore would lock out devices and lose connector secrets",
			"once every node is upgraded, run mqcluster setting set backup.ca_key on; anyone who can decrypt a backup can then issue certificates")
	}
	if len(list.Jobs) == 0 {
		f.ok("backup", "no backup schedule is configured; set backup.directory and backup.recipient to create one")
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
