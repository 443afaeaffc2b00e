package node

import (
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// oldDataGate holds a node back while its state is below fsm.MinLevel, which all code outside fsm assumes. The state
// reaches that level when the last member has started with this release, or is removed. See ADR 28.
type oldDataGate struct {
	state interface {
		Reached() uint32
		Members() []*logpb.Member
	}
	// startedEmpty is set if the node was opened without a state. It then replays the cluster's log, which may begin
	// below fsm.MinLevel although the cluster has long reached it.
	startedEmpty bool
}

// isOpen reports whether the state has reached fsm.MinLevel. It does not block.
func (g oldDataGate) isOpen() bool { return g.state.Reached() >= fsm.MinLevel }

// sameReleaseOnly implements mesh.Deps.SameReleaseOnly.
func (g oldDataGate) sameReleaseOnly(proto string) bool {
	switch {
	case g.isOpen():
		return false
	case proto == mesh.ProtoJoin || proto == mesh.ProtoControl:
		return false // Status, and the checks of init and recover, must find every node that runs.
	case g.startedEmpty:
		// It may catch up with any leader. Without a lease it never becomes a voter of a cluster that is too old.
		return proto == consensus.ProtoLease || proto == mesh.ProtoPack
	}
	return true
}

// waitReason returns a sentence that names the other members that hold the cluster below fsm.MinLevel, or "".
func (g oldDataGate) waitReason(self string) string {
	if g.isOpen() {
		return ""
	}
	var awaited []string
	for _, m := range g.state.Members() {
		if m.Level < fsm.MinLevel && m.Node != self {
			awaited = append(awaited, m.Node)
		}
	}
	if len(awaited) == 0 {
		return ""
	}
	return fmt.Sprintf("the cluster's data is from before version %s, so it serves clients only once these members have started with "+
		"this version: %s; if they still serve clients, put this node's old version back, because such a cluster has no rolling upgrade; "+
		"otherwise upgrade them too, or remove one that will not return with mqcluster leave NODE", fsm.MinRelease, strings.Join(awaited, ", "))
}
