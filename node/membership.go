package node

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster/membership"
)

// formationGate keeps clients and additional nodes out of an automatically created cluster until enough of
// the initial nodes are voters. It is active only on the node that created the cluster. Until then, losing
// that node's disk would silently create another cluster, so nothing may depend on this one.
type formationGate struct {
	n       *Node
	mu      sync.Mutex
	initial []string // nil once the cluster has formed
}

// votersToForm returns how many voters a new cluster needs before it serves: a majority of the initial
// nodes, but no more than the lowest value of the setting cluster.voters, which a backup may contain.
func votersToForm(initial int) int { return min(initial/2+1, 3) }

// initialNodes returns the initial nodes while the cluster is forming. Once enough of them are voters, it
// records that in the data directory and returns nil.
func (f *formationGate) initialNodes() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.initial == nil {
		return nil
	}
	voters := 0
	for _, m := range f.n.store.Members() {
		if m.Voter {
			voters++
		}
	}
	// Removing bootstrap.peers is the operator's way to carry on without the other nodes.
	if voters < votersToForm(len(f.initial)) && len(f.n.Config().Bootstrap.Peers) > 0 {
		return f.initial
	}
	f.initial = nil
	m, err := f.n.dir.ReadRecord()
	if err == nil {
		m.Forming = nil
		err = f.n.dir.WriteRecord(m)
	}
	if err != nil {
		f.n.log.Warn("failed to record that the cluster has formed", "err", err)
	}
	return nil
}

// waitReason returns a sentence that says which voters the new cluster waits for, or "" once it has formed.
func (f *formationGate) waitReason() string {
	initial := f.initialNodes()
	if initial == nil {
		return ""
	}
	return fmt.Sprintf("the new cluster accepts clients once %d of its initial nodes (%s) are voters", votersToForm(len(initial)), strings.Join(initial, ", "))
}

// awaitedMembers returns a sentence that says which members the cluster waits for before it accepts clients, or "".
func (n *Node) awaitedMembers() string {
	return cmp.Or(n.oldData.waitReason(n.Config().Node.ID), n.forming.waitReason())
}

// markLeft logs why the node is no longer a member and closes the Left channel. Later calls do nothing.
func (n *Node) markLeft(why string) {
	n.leaveOnce.Do(func() {
		n.log.Warn(why + ": empty its data directory before it joins again")
		close(n.left)
	})
}

func (n *Node) hasLeft() bool {
	select {
	case <-n.left:
		return true
	default:
		return false
	}
}

// checkRemoved calls markLeft if the replicated state listed this node as a member and no longer does. It
// compares store IDs, because a node that has rejoined replays the removal of its earlier self: a member
// with the same name but another data directory.
func (n *Node) checkRemoved() {
	members := n.store.Members()
	if len(members) == 0 {
		return
	}
	if m := n.cluster.Member(n.Config().Node.ID); m != nil && m.Store == n.record.Store {
		n.wasMember.Store(true)
	} else if n.wasMember.Load() {
		n.markLeft("this node was removed from the cluster")
	}
}

// CannotRejoin records why the node cannot use the bootstrap secret to check whether it was removed, so that
// its readiness report can show the reason. A nil error clears it.
func (n *Node) CannotRejoin(why error) { n.operator.CannotRejoin(why) }

// LeftOut reports whether the node has stopped serving because the cluster was recovered without it.
func (n *Node) LeftOut() bool { return n.members.SplitStatus().Yields }

// HasServed reports whether the node has been able to accept clients at any time since it was opened.
func (n *Node) HasServed() bool { return n.served.Load() }

// Ready returns whether the node can serve clients, and if not, why. /readyz responds with it.
func (n *Node) Ready() api.Readiness { return n.operator.Ready() }

func (n *Node) openMembership(context.Context) error {
	n.members = membership.Open(n.ctx, membership.Deps{
		Config: n.Config, Cluster: n.cluster, Consensus: n.consensus, Store: n.store, Authority: n.authority, Mesh: n.mesh,
		OnAddress: n.addresses.addVerified, InitialNodes: n.forming.initialNodes, Record: n.record, Logger: n.log, CheckRemoval: n.history.CheckRemoval,
	})
	return nil
}
