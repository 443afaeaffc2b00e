package bootstrap

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/cluster/membership"
)

// peerResult is the outcome of asking one address for its Hello during peer discovery.
type peerResult struct {
	address string
	// required is set if no cluster may be created until this address reports that it is empty.
	required bool
	// initial is set if the address is in bootstrap.peers.
	initial bool
	// hello is valid if err is nil.
	hello membership.Hello
	err   error
	// hasCert is set if the peer presented a node certificate, even if it then refused the secret.
	hasCert bool
}

func (r peerResult) hasData() bool { return r.hasCert || r.err == nil && r.hello.Cluster != "" }

// pollRound holds the results of one round of peer discovery by a node without data.
type pollRound struct {
	self      membership.Hello
	advertise string
	results   []peerResult
	// intended are the nodes in mesh.members_file, and listErr why it could not be read.
	intended []string
	listErr  error
}

// decision says whether a node without data joins a cluster, creates one, or waits.
type decision struct {
	// join are the addresses of members to join through.
	join []string
	// roster is the value for this node's membership.Hello.Roster.
	roster map[string]string
	// create has the IDs of the initial nodes if this node is to create their cluster.
	create []string
	// waits has the reasons why the node can neither join nor create a cluster yet.
	waits []string
}

// decide joins a cluster if a peer knows a leader. Otherwise, once all initial nodes are empty and have seen
// the same processes, the first of them creates the cluster. See docs/adr/0016-bootstrap.md.
func decide(s pollRound) decision {
	join, waits := s.joinAddresses()
	if len(join) > 0 {
		return decision{join: join}
	}
	if waits = append(waits, s.checkAllEmpty()...); len(waits) > 0 {
		return decision{waits: waits}
	}
	nodes, waits := s.initialNodes()
	if len(waits) > 0 {
		return decision{waits: waits}
	}
	if waits = s.checkMembersFile(); len(waits) > 0 {
		return decision{waits: waits}
	}
	v := decision{roster: map[string]string{}}
	for address, h := range nodes {
		v.roster[address] = h.Run
	}
	if v.waits = s.checkRosters(nodes, v.roster); len(v.waits) > 0 {
		return v
	}
	first := slices.MinFunc(slices.Collect(maps.Values(nodes)), compareCreators)
	if first.Run != s.self.Run {
		v.waits = []string{fmt.Sprintf("waiting for node %s to create the cluster", first.Node)}
		return v
	}
	for _, h := range nodes {
		v.create = append(v.create, h.Node)
	}
	slices.Sort(v.create)
	return v
}

// compareCreators orders nodes to choose the one that creates the cluster. Nodes with a backup come first, so
// that a backup given to only one node is not ignored. The node ID breaks ties.
func compareCreators(a, b membership.Hello) int {
	switch {
	case a.Restores == b.Restores:
		return cmp.Compare(a.Node, b.Node)
	case a.Restores:
		return -1
	}
	return 1
}

// joinAddresses returns the peers that know a leader, or a reason to wait if they are in different clusters.
func (s pollRound) joinAddresses() (join, waits []string) {
	var clusters, generations []string
	for _, r := range s.results {
		if r.err == nil && r.hello.Led {
			join, clusters = append(join, r.address), append(clusters, r.hello.Cluster)
			generations = append(generations, r.hello.Generation)
		}
	}
	slices.Sort(clusters)
	if clusters = slices.Compact(clusters); len(clusters) > 1 {
		return nil, []string{fmt.Sprintf("the peers belong to different clusters (%s): list the nodes of only one", strings.Join(clusters, ", "))}
	}
	if len(slices.Compact(generations)) > 1 {
		return nil, []string{"the peers are on both sides of a recovery (split brain): stop one side, as mqcluster status on the nodes that were left out explains"}
	}
	return join, nil
}

// checkMembersFile returns a reason to wait unless every node in mesh.members_file has reported being empty.
// The file has no addresses, so a node at no configured address may be running with data.
func (s pollRound) checkMembersFile() (waits []string) {
	if s.listErr != nil {
		return []string{fmt.Sprintf("no cluster is created without a usable mesh.members_file: %v", s.listErr)}
	}
	unknown := slices.DeleteFunc(slices.Clone(s.intended), func(node string) bool {
		return node == s.self.Node || slices.ContainsFunc(s.results, func(r peerResult) bool { return r.err == nil && r.hello.Empty && r.hello.Node == node })
	})
	if len(unknown) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("no cluster is created, because mesh.members_file lists nodes that may have data (%s): start them and add their addresses to mesh.peers or, if they have no data, remove them from the file", strings.Join(unknown, ", "))}
}

// checkAllEmpty returns a reason not to create a cluster for each node that has, may have or is getting data.
func (s pollRound) checkAllEmpty() (waits []string) {
	for _, r := range s.results {
		switch {
		case r.err != nil && r.hasCert:
			waits = append(waits, fmt.Sprintf("%s is a member of a cluster but did not admit this node: %v", r.address, r.err))
		case r.err != nil && r.required:
			waits = append(waits, fmt.Sprintf("waiting for %s: %v", r.address, r.err))
		case r.err != nil, r.hello.Led:
		case r.hasData():
			waits = append(waits, fmt.Sprintf("node %s at %s has the data of cluster %s, which has no leader: start the other members, or run mqcluster recover there if a quorum is permanently lost", r.hello.Node, r.address, r.hello.Cluster))
		case !r.hello.Empty && r.hello.Run != s.self.Run:
			waits = append(waits, fmt.Sprintf("waiting for node %s at %s, which is creating or joining a cluster", r.hello.Node, r.address))
		}
	}
	if !s.self.Empty {
		waits = append(waits, "this node was removed from a cluster, so it only joins; to let it create a new cluster, delete the directory named removed in its data directory and restart it")
	}
	return waits
}

// initialNodes returns the nodes of bootstrap.peers, and this one, by address. It also returns reasons to
// wait unless each address leads to a different process with a different node ID.
func (s pollRound) initialNodes() (nodes map[string]membership.Hello, waits []string) {
	nodes = map[string]membership.Hello{}
	listed := false
	for _, r := range s.results {
		if r.initial {
			nodes[r.address], listed = r.hello, listed || r.hello.Run == s.self.Run
		}
	}
	if len(nodes) == 0 {
		return nil, []string{"waiting for a member of the cluster at one of mesh.peers"}
	}
	if other, taken := nodes[s.advertise]; !listed && taken {
		return nil, []string{fmt.Sprintf("this node's address %s leads to another node (%s): correct mesh.advertise or DNS", s.advertise, other.Node)}
	} else if !listed {
		nodes[s.advertise] = s.self
	}
	first := map[string]string{} // address by node ID
	for _, address := range slices.Sorted(maps.Keys(nodes)) {
		h := nodes[address]
		switch before, seen := first[h.Node]; {
		case seen && nodes[before].Run == h.Run:
			waits = append(waits, fmt.Sprintf("%s and %s both lead to node %s: bootstrap.peers must have one direct address for each node", before, address, h.Node))
		case seen:
			waits = append(waits, fmt.Sprintf("the nodes at %s and %s are both named %s: give each its own node.id", before, address, h.Node))
		case len(nodes) == 1 && !s.isOwnAddress(address):
			waits = append(waits, fmt.Sprintf("the only peer, %s, leads to this node: correct DNS, or list mesh.advertise (%s) to create a single-node cluster", address, s.advertise))
		}
		first[h.Node] = address
	}
	return nodes, waits
}

// isOwnAddress reports whether address is an IP address or evidently names this node. A sole node has no peer
// to compare its roster with, so a wrong DNS answer for its only address would otherwise go unnoticed.
func (s pollRound) isOwnAddress(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	label, _, _ := strings.Cut(host, ".")
	_, err := netip.ParseAddr(host)
	return err == nil || address == s.advertise || label == s.self.Node
}

// checkRosters returns a reason to wait for each initial node whose roster (process ID by address) differs
// from this node's. Responses arrive at different times. But if each names all the processes, then all were
// running when the first one responded, and all were still without data then.
func (s pollRound) checkRosters(nodes map[string]membership.Hello, roster map[string]string) (waits []string) {
	own := slices.Sorted(maps.Keys(roster))
	for _, address := range own {
		h := nodes[address]
		switch theirs := slices.Sorted(maps.Keys(h.Roster)); {
		case h.Run == s.self.Run, maps.Equal(h.Roster, roster):
		case h.Roster != nil && !slices.Equal(theirs, own):
			waits = append(waits, fmt.Sprintf("node %s has the initial nodes %s, but this node has %s: unless this node is a later addition, use the same bootstrap.peers on both", h.Node, strings.Join(theirs, ", "), strings.Join(own, ", ")))
		default:
			waits = append(waits, fmt.Sprintf("waiting for node %s at %s to reach all initial nodes", h.Node, address))
		}
	}
	return waits
}
