package installer

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/api"
)

// report is the inspection of one host. The times are Unix seconds, which apply.sh takes around the inspection.
type report struct {
	Host string `json:"host"`
	// Sent and Received are by the clock of the operator's machine, Started and Ended by the host's.
	Sent     int64 `json:"sent"`
	Started  int64 `json:"started"`
	Ended    int64 `json:"ended"`
	Received int64 `json:"received"`
	facts    `json:"facts"`
}

// step is one action on one host. steps.go has the actions.
type step struct{ host, action, argument string }

func (s step) String() string { return strings.TrimSpace(s.host + " " + s.action + " " + s.argument) }

// survey is a site with the inspections of those of its wanted and former hosts that could be reached. All decisions
// that concern more than one host are functions of it.
type survey struct {
	*site
	reports map[string]report
	// level is the feature level of the wanted package.
	level uint32
}

// reached returns the wanted hosts that were inspected, and unreached the others.
func (s *survey) reached() []string {
	return slices.DeleteFunc(s.names(), func(name string) bool { return !s.isReached(name) })
}

func (s *survey) unreached() []string { return slices.DeleteFunc(s.names(), s.isReached) }

func (s *survey) isReached(name string) bool { return s.reports[name].Host != "" }

// withData returns the wanted hosts that have a node.
func (s *survey) withData() []string {
	return slices.DeleteFunc(s.reached(), func(name string) bool { return s.reports[name].Record == nil })
}

// cluster returns the status of a wanted host's node that has a quorum, preferably the leader's, or nil.
func (s *survey) cluster() (found *api.Status) {
	for _, name := range s.withData() {
		if status := s.reports[name].Status; status != nil && status.Quorum && !status.Removed && (found == nil || status.Leader == name) {
			found = status
		}
	}
	return found
}

// former returns the members that are not among the wanted hosts.
func (s *survey) former() []api.Member {
	cluster := s.cluster()
	if cluster == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(cluster.Members), func(m api.Member) bool { return s.Hosts[m.Node] != "" })
}

// formerHosts returns the addresses of the former members' hosts, by name, unless a wanted host now has that address.
func (s *survey) formerHosts() map[string]string {
	hosts := map[string]string{}
	for _, m := range s.former() {
		address, _, _ := net.SplitHostPort(m.Address)
		if !slices.ContainsFunc(s.names(), func(name string) bool { return s.Hosts[name] == address }) {
			hosts[m.Node] = address
		}
	}
	return hosts
}

// hasFormerNode reports whether a former member's host was reached, and still has that member's data.
func (s *survey) hasFormerNode(name string) bool {
	record := s.reports[name].Record
	return record != nil && record.Node == name && record.ClusterID == s.cluster().ClusterID
}

func findMember(status *api.Status, name string) *api.Member {
	if i := slices.IndexFunc(status.Members, func(m api.Member) bool { return m.Node == name }); i >= 0 {
		return &status.Members[i]
	}
	return nil
}

// isMember reports whether a wanted host has the data of a current member.
func (s *survey) isMember(name string) bool {
	r, cluster := s.reports[name], s.cluster()
	if r.Record == nil || cluster == nil {
		return r.Record != nil
	}
	return findMember(cluster, name) != nil && (r.Status == nil || !r.Status.Removed) && r.Record.Generation == s.reports[cluster.Node].Record.Generation
}

// plan returns the steps that bring the hosts to the wanted state, or every reason to change nothing.
func (s *survey) plan() ([]step, error) {
	if problems := s.refusals(); len(problems) > 0 {
		return nil, errors.New("nothing was changed, because:\n  - " + strings.Join(problems, "\n  - "))
	}
	steps := s.nodeSteps()
	servers := slices.DeleteFunc(s.reached(), func(name string) bool { return name == s.Witness })
	first := servers[0]
	// A node that has started has no clients.
	starts := slices.ContainsFunc(steps, func(one step) bool {
		return one.action == "join" || one.action == "start" || one.action == "update" && s.reports[one.host].NeedsRestart
	})
	// The users must exist before the address leads devices to a new cluster.
	if slices.ContainsFunc(s.reached(), s.changesApplyFile) {
		steps = append(steps, step{first, "check_apply_file", ""})
	}
	steps = append(steps, s.endpointSteps()...)
	if starts && s.cluster() != nil && s.Address != "" {
		steps = append(steps, step{first, "balance", ""})
	}
	for _, name := range servers {
		steps = append(steps, step{name, "connect", strings.Join(s.unreached(), ",")})
	}
	return append(steps, step{first, "check_alarms", strings.Join(s.excusedAlarms(), ",")}), nil
}

// endpointSteps begins with a holder, which may have kept the address without keepalived. New hosts come last, because their
// keepalived would take the address unless the holder already advertises to it.
func (s *survey) endpointSteps() []step {
	var holders, standbys, added []step
	for _, name := range s.reached() {
		switch r, one := s.reports[name], (step{name, "endpoint", ""}); {
		case r.EndpointIsCurrent:
		case r.Holds:
			holders = append(holders, one)
		case r.HasEndpoint:
			standbys = append(standbys, one)
		default:
			added = append(added, one)
		}
	}
	return slices.Concat(holders, standbys, added)
}

// changesApplyFile reports whether a host's new copy of apply.file makes the leader apply it. The copy of a host that joins or
// returns does not, and the cluster may have been changed by hand since the leader applied the file.
func (s *survey) changesApplyFile(name string) bool {
	cluster := s.cluster()
	return s.reports[name].AwaitsApplyFile && (cluster == nil || cluster.Leader == name)
}

// nodeSteps orders the work so that the cluster is as strong as it can be before a working node is stopped.
func (s *survey) nodeSteps() (steps []step) {
	cluster := s.cluster()
	var contact string // This member admits and removes the others.
	switch withData := s.withData(); {
	case cluster != nil:
		contact = cluster.Node
		if !slices.ContainsFunc(withData, func(name string) bool { return s.reports[name].RunsPackage }) {
			steps = append(steps, step{contact, "backup", ""})
		}
	case len(withData) == 1:
		contact = withData[0]
	default:
		contact = s.servers()[0].name
		steps = append(steps, step{contact, "create", ""})
	}
	var joins, updates []step
	for _, name := range s.reached() {
		r := s.reports[name]
		switch {
		case !s.isMember(name):
			if name != contact {
				joins = append(joins, step{name, "join", contact})
			}
		case cluster == nil || r.Status == nil || !findMember(cluster, name).Up:
			steps = append(steps, step{name, "start", ""})
		case r.NodeIsCurrent:
		case r.Status.Ready():
			updates = append(updates, step{name, "update", ""})
		default:
			updates = slices.Insert(updates, 0, step{name, "update", ""})
		}
	}
	steps = append(steps, joins...)
	// Members that are down are removed first, so that the quorum does not depend on those that leave after them.
	for _, up := range []bool{false, true} {
		for _, m := range s.former() {
			if m.Up != up {
				continue
			}
			if s.hasFormerNode(m.Node) {
				steps = append(steps, step{m.Node, "retire", ""})
			}
			steps = append(steps, step{contact, "forget", m.Node})
		}
	}
	return append(steps, updates...)
}

// verify returns an error unless the hosts are as wanted. Otherwise it returns the host that holds the address, if there is one.
func (s *survey) verify() (holder string, err error) {
	var problems []error
	var holders []string
	cluster := s.cluster()
	for _, name := range s.reached() {
		r := s.reports[name]
		if r.Holds {
			holders = append(holders, name)
		}
		switch {
		case len(r.Problems) > 0:
			problems = append(problems, fmt.Errorf("host %s: %s", name, strings.Join(r.Problems, "; ")))
		case cluster == nil || !s.isMember(name) || r.Status == nil || !r.Status.Ready():
			problems = append(problems, fmt.Errorf("node %s is not ready: see mqcluster status on that host", name))
		case !r.RunsPackage:
			problems = append(problems, fmt.Errorf("node %s does not run the program of the package", name))
		case !r.NodeIsCurrent || !r.EndpointIsCurrent:
			problems = append(problems, fmt.Errorf("host %s does not use the wanted configuration", name))
		}
	}
	for _, m := range s.former() {
		problems = append(problems, fmt.Errorf("node %s is still a member", m.Node))
	}
	if s.Address != "" && len(holders) != 1 {
		problems = append(problems, fmt.Errorf("%d hosts hold %s, and not one: see journalctl -u keepalived", len(holders), s.Address))
	}
	for _, problem := range s.addressProblems() {
		problems = append(problems, errors.New(problem))
	}
	return strings.Join(holders, ""), errors.Join(problems...)
}
