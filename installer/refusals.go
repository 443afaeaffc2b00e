package installer

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
)

// maxClockDifference, in seconds, is the difference at which the cluster raises an alarm.
const maxClockDifference = 2

// refusals lists the reasons to change nothing.
func (s *survey) refusals() []string {
	// This comes first and alone, because the inspection of an older node has other failures, whose remedies would mislead.
	if cluster := s.cluster(); cluster != nil && s.replacesRunningNodes() {
		if path := alarm.CheckUpgradePath(cluster); !path.OK {
			return []string{path.Found + ": " + path.Remedy}
		}
	}
	if problems := s.unreachedProblems(); len(problems) > 0 {
		return problems
	}
	all := slices.Concat(s.byHost(func(r report) []string { return r.Problems }), s.clockProblems(), s.addressProblems(), s.shareProblems())
	if lockouts := s.lockouts(); len(lockouts) > 0 && !s.AllowLockout {
		all = append(all, "devices would be locked out; correct the variables and files, or accept this with -var allow_lockout=true:\n      "+
			strings.Join(lockouts, "\n      "))
	}
	if problems := s.dataProblems(); len(problems) > 0 {
		return append(all, problems...) // The hosts have no one cluster whose members could be judged.
	}
	if cluster := s.cluster(); cluster != nil {
		return append(all, s.memberProblems(cluster)...)
	}
	// A single node may be one that was just created or restored, and is started. Starting several might split a cluster
	// that is being recovered.
	withData := s.withData()
	if len(withData) > 1 || len(withData) == 1 && (s.reports[withData[0]].Status != nil || len(s.reports[withData[0]].Record.Peers) > 1) {
		all = append(all, fmt.Sprintf("the cluster on %s has no quorum: start its nodes with systemctl start mqcluster, or recover it as the page on disaster recovery describes",
			strings.Join(withData, ", ")))
	}
	return all
}

// replacesRunningNodes reports whether the package would upgrade running nodes one at a time. If all running nodes were
// upgraded together, the plan may start or remove the members that hold the cluster back.
func (s *survey) replacesRunningNodes() bool {
	runsOlder := func(name string) bool { return s.reports[name].Status != nil && s.reports[name].Status.Level < s.level }
	return slices.ContainsFunc(s.withData(), runsOlder)
}

// unreachedProblems lets an apply go on without a host only if that is a member which is down, and if no node stops, joins or leaves.
func (s *survey) unreachedProblems() (all []string) {
	for _, name := range s.unreached() {
		var member *api.Member
		if cluster := s.cluster(); cluster != nil {
			member = findMember(cluster, name)
		}
		problem := fmt.Sprintf("host %s (%s) cannot be reached", name, s.Hosts[name])
		if member == nil || member.Up || member.Address != s.Hosts[name]+":"+meshPort {
			all = append(all, problem+": check its address and ssh_command")
			continue
		}
		for _, one := range s.nodeSteps() {
			if one.action != "start" && (one.action != "update" || s.reports[one.host].NeedsRestart) {
				all = append(all, problem+", and this change would restart, add or remove a node: first repair the host, or replace it in hosts")
				break
			}
		}
	}
	return all
}

// shareProblems checks that giving the backup directory to one host's user does not take it from another's.
func (s *survey) shareProblems() []string {
	for _, name := range s.reached() {
		for _, other := range s.reached() {
			if a, b := s.reports[name].Backup, s.reports[other].Backup; a.NeedsOwner && a.Identity == b.Identity && a.UID != b.UID {
				return []string{fmt.Sprintf("the hosts %s and %s share the backup directory %v, but their users %s have different numbers: %s",
					name, other, lookup(s.Settings, "backup.directory"), nodeUser, sameUIDRemedy)}
			}
		}
	}
	return nil
}

func (s *survey) lockouts() []string { return s.byHost(func(r report) []string { return r.Lockouts }) }

// byHost names each problem once, with all hosts that have it.
func (s *survey) byHost(problems func(report) []string) (all []string) {
	hosts := map[string][]string{}
	for _, name := range s.reached() {
		for _, problem := range problems(s.reports[name]) {
			if hosts[problem] = append(hosts[problem], name); len(hosts[problem]) == 1 {
				all = append(all, problem)
			}
		}
	}
	for i, problem := range all {
		all[i] = "host " + strings.Join(hosts[problem], ", ") + ": " + problem
	}
	return all
}

// clockProblems compares the hosts' clocks with each other. A slow connection can hide a difference, but never feigns one.
func (s *survey) clockProblems() []string {
	// These bound how far a host is ahead of the operator's machine. The extra second is for the truncation of the times.
	atLeast := func(name string) int64 { return s.reports[name].Ended - s.reports[name].Received - 1 }
	atMost := func(name string) int64 { return s.reports[name].Started - s.reports[name].Sent + 1 }
	ahead := slices.MaxFunc(s.reached(), func(a, b string) int { return int(atLeast(a) - atLeast(b)) })
	behind := slices.MinFunc(s.reached(), func(a, b string) int { return int(atMost(a) - atMost(b)) })
	if difference := atLeast(ahead) - atMost(behind); difference >= maxClockDifference {
		return []string{fmt.Sprintf("the clock of host %s is at least %d s ahead of that of host %s: synchronise the clocks with NTP", ahead, difference, behind)}
	}
	return nil
}

// addressProblems checks that no machine has the floating address, apart from one of the hosts. The address may move while they
// are inspected, so only a holder that sees a second owner proves that there are two.
func (s *survey) addressProblems() []string {
	hostOf := map[string]string{}
	for name, r := range s.reports {
		for _, mac := range r.MACs {
			hostOf[mac] = name
		}
	}
	for _, name := range s.reached() {
		switch r := s.reports[name]; {
		case r.OtherOwner == "":
		case hostOf[r.OtherOwner] == "":
			return []string{fmt.Sprintf("the address %s is in use by another machine, whose MAC address is %s: free it there, or choose another", s.Address, r.OtherOwner)}
		case !r.EndpointIsCurrent || !s.reports[hostOf[r.OtherOwner]].EndpointIsCurrent: // The plan repairs that endpoint.
		case r.Holds:
			return []string{fmt.Sprintf("the hosts %s and %s both hold %s: allow VRRP (IP protocol 112) between the hosts", name, hostOf[r.OtherOwner], s.Address)}
		}
	}
	return nil
}

// dataProblems checks that the data on the hosts belongs to these nodes, and to one cluster.
func (s *survey) dataProblems() (all []string) {
	clusters := map[string]bool{}
	var owners []string
	for _, name := range s.withData() {
		record := s.reports[name].Record
		if record.Node != name {
			all = append(all, fmt.Sprintf("host %s has the data of node %s: use that name in hosts, or empty %s there", name, record.Node, dataDir))
		}
		clusters[record.ClusterID] = true
		owners = append(owners, fmt.Sprintf("%s has %s (%s)", name, record.ClusterName, record.ClusterID))
	}
	if len(clusters) > 1 {
		all = append(all, "the hosts have the data of different clusters: "+strings.Join(owners, ", ")+"; correct hosts, or stop the wrong node and empty its "+dataDir)
	}
	return all
}

// memberProblems compares the wanted hosts with the members of their cluster.
func (s *survey) memberProblems(cluster *api.Status) (all []string) {
	add := func(format string, args ...any) { all = append(all, fmt.Sprintf(format, args...)) }
	if cluster.ReachedLevel > s.level {
		add("the package is older than the cluster allows: going back needs a restore from a backup")
	}
	var voters, kept int
	for _, m := range cluster.Members {
		wanted, hasData := s.Hosts[m.Node] != "", s.Hosts[m.Node] != "" && s.isMember(m.Node)
		address, _, _ := net.SplitHostPort(m.Address)
		if m.Votes() {
			voters++
			if hasData {
				kept++
			}
		}
		switch {
		case !wanted && m.Up && !s.hasFormerNode(m.Node):
			add("node %s is not in hosts and still runs, but its host %s cannot be reached to stop it", m.Node, address)
		case wanted && m.Up && !hasData:
			add("node %s still runs on %s: give the new host another name", m.Node, address)
		case wanted && m.Witness != (m.Node == s.Witness):
			add("node %s cannot become or stop being a witness: correct the variable witness, or replace the host by one with another name", m.Node)
		case wanted && m.Draining:
			add("node %s is drained: when its maintenance is over, run mqcluster drain --off there", m.Node)
		}
	}
	// This also stops a mistyped address from taking over a foreign cluster and removing its other nodes.
	if 2*kept <= voters {
		add("only %d of the %d voters of cluster %s (%s) are among the hosts: correct hosts, or replace fewer at a time", kept, voters, cluster.ClusterName, cluster.ClusterID)
	}
	for _, name := range s.withData() {
		if r := s.reports[name]; r.Status != nil && r.Status.Quorum && r.Record.Generation != s.reports[cluster.Node].Record.Generation {
			add("the nodes %s and %s serve different copies of the cluster since a recovery: stop the side that is not wanted", name, cluster.Node)
		}
	}
	return all
}
