package membership

import (
	"cmp"
	"context"
	"fmt"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Leave asks the leader to remove a member, and returns the Raft index of the removal.
func (g *Manager) Leave(ctx context.Context, r api.LeaveRequest) (uint64, error) {
	index, err := g.leaveRPC.CallLeader(ctx, r)
	if fault.KindOf(err) == fault.Misdirected {
		return g.leaveViaNewLeader(ctx, r)
	}
	return index, err
}

// leaveViaNewLeader waits until a node other than r.Node is the leader, and repeats the removal request.
func (g *Manager) leaveViaNewLeader(ctx context.Context, r api.LeaveRequest) (uint64, error) {
	within, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	err := cluster.Await(within, pollInterval, func() bool {
		leader, ok := g.cluster.Leader()
		return ok && leader != r.Node
	})
	if err != nil {
		return 0, fault.Errorf(fault.Unavailable, "node %s is the leader and did not transfer leadership: stop its machine, and run this command again", r.Node)
	}
	return g.leaveRPC.CallLeader(ctx, r)
}

// handleLeave checks on the leader that r.Node, or else the caller, can be removed safely, and removes it. If
// the node is compromised, it also revokes the bootstrap secrets and replaces the shared keys.
func (g *Manager) handleLeave(ctx context.Context, r api.LeaveRequest) (uint64, error) {
	caller := cluster.Caller(ctx)
	r.Node = cmp.Or(r.Node, caller)
	r.Force = r.Force || r.Node == caller // the node has drained and requests its own removal
	m := g.cluster.Member(r.Node)
	switch {
	case m == nil:
		return 0, cluster.NotMemberError(r.Node)
	case m.Node == g.cluster.Node() && r.Compromised:
		if err := g.TransferLeadership(ctx); err != nil {
			return 0, err
		}
		return 0, fault.Errorf(fault.Misdirected, "node %s has transferred leadership: send the request to the new leader", m.Node)
	case m.Node == g.cluster.Node():
		return 0, fault.Errorf(fault.Conflict, "node %s is the only node that can be the leader: add nodes first, or stop the cluster", m.Node)
	case m.Incarnation != 0 && !r.Force && !r.Compromised:
		return 0, fault.Errorf(fault.Conflict, "node %s is up: run mqcluster leave on that node, or use --force", m.Node)
	case m.Level < fsm.MinLevel && !r.Force && !r.Compromised && g.isReachable(ctx, m): // It only counts as down.
		return 0, fault.Errorf(fault.Conflict, "node %s is running an old version: upgrade it, or stop it before you remove it", m.Node)
	}
	if !r.Force && !r.Compromised {
		if err := g.checkLostEntries(ctx, m.Node); err != nil {
			return 0, err
		}
	}
	if err := g.CheckHistoryLoss(ctx, r); err != nil {
		return 0, err
	}
	if r.Compromised {
		if err := g.revokeSecrets(ctx, r); err != nil {
			return 0, err
		}
	}
	var by *logpb.By
	if r.Actor != "" {
		by = g.cluster.AuditInfo(r.Actor, "leave", m.Node, fmt.Sprintf("asked of node %s, force %v", r.Via, r.Force))
	}
	g.votersMu.Lock()
	defer g.votersMu.Unlock()
	if r.Compromised {
		if err := g.authority.MarkCompromised(ctx, m); err != nil {
			return 0, err
		}
	}
	index, err := g.removeMember(ctx, m, by)
	if err == nil && r.Compromised {
		err = g.authority.RefreshSecrets()
	}
	return index, err
}

// CheckRemoval returns the error with which the leader would refuse to remove a voter, because others are down.
func CheckRemoval(members []api.Member, node string) error {
	var voters []memberStatus
	for _, m := range members {
		if m.Votes() {
			voters = append(voters, memberStatus{node: m.Node, voter: true, up: m.TakesPart()})
		}
	}
	if rest := without(voters, node); len(rest) == len(voters) || len(rest) == 0 {
		return nil // A sole voter first tries to promote another node.
	}
	return checkQuorumWithout(voters, node)
}

// checkLostEntries fails if node reports that it holds committed Raft entries that the cluster has lost. Such
// a node has no lease and appears to be down, but removing it would lose the only copy.
func (g *Manager) checkLostEntries(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, maxContactAge)
	defer cancel()
	lost, _ := g.lostEntriesRPC.CallNode(ctx, node, cluster.None{}) // a node that does not respond may be removed
	if lost == nil {
		return nil
	}
	return fault.Errorf(fault.Conflict, "node %s may have the only copy of the Raft log entries %d to %d: see the alarm entries_lost, or stop that node to give them up",
		node, lost.First, lost.Last)
}

func (g *Manager) handleLostEntries(context.Context, cluster.None) (*consensus.LostEntries, error) {
	return g.consensus.Status().LostEntries, nil
}

// CheckHistoryLoss fails if removing the node could lose the last copy of a message history segment, unless
// r.LoseHistory accepts that. The removal of a compromised node is never delayed.
func (g *Manager) CheckHistoryLoss(ctx context.Context, r api.LeaveRequest) error {
	if r.LoseHistory || r.Compromised || g.checkRemoval == nil {
		return nil
	}
	return g.checkRemoval(ctx, r.Node)
}

// removeMember removes m from the Raft configuration and then from the state, so that the quorum never counts
// a removed node. It revokes m's certificates and returns the Raft index. The caller holds votersMu.
func (g *Manager) removeMember(ctx context.Context, m *logpb.Member, by *logpb.By) (uint64, error) {
	if err := g.removeFromRaft(ctx, m); err != nil {
		return 0, err
	}
	if err := g.authority.RevokeNode(ctx, m.Node); err != nil {
		return 0, err
	}
	res, err := g.cluster.ProposeResult(ctx, &logpb.Item{Kind: &logpb.Item_MemberRemove{MemberRemove: &logpb.MemberRemove{Node: m.Node, Store: m.Store}}, By: by})
	if err != nil {
		return 0, err
	}
	g.log.Info("a node left", "member", m.Node)
	// Until now the node could still renew its certificate over an existing connection.
	return res.Pos.Index(), g.authority.RevokeNode(ctx, m.Node)
}
