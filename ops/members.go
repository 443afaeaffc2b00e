package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// mergeRaftServers returns the state's members, sorted, with the servers and voting rights of the Raft
// configuration merged in. After a start without a quorum, the state can be as old as the last snapshot.
func mergeRaftServers(members []*logpb.Member, servers []consensus.Server) []*logpb.Member {
	out := slices.Clone(members)
	for _, s := range servers {
		i := slices.IndexFunc(out, func(m *logpb.Member) bool { return m.Node == s.Node })
		switch {
		case i < 0:
			out = append(out, &logpb.Member{Node: s.Node, Store: s.Store, Address: s.Address, Voter: s.Voter})
		case out[i].Store == s.Store && out[i].Voter != s.Voter:
			out[i] = proto.CloneOf(out[i])
			out[i].Voter = s.Voter
		}
	}
	slices.SortFunc(out, func(a, b *logpb.Member) int { return strings.Compare(a.Node, b.Node) })
	return out
}

// clusterName returns the name in the replicated state, or else the one from when this node joined.
func (op *Operator) clusterName() string {
	name, _ := op.Store.Setting(cluster.SettingName)
	return cmp.Or(name, op.JoinedName)
}

// queryMember fetches a member's status. If that fails, the member is reported as down with a zero status.
func (op *Operator) queryMember(ctx context.Context, m *logpb.Member, role string) (api.Member, nodeStatus) {
	out := api.Member{Node: m.Node, Address: m.Address, Role: role, ServingOnly: m.ServingOnly, Lease: -1, Version: m.Version, Level: m.Level}
	out.Zone, out.Witness = m.Zone, m.Witness
	start := time.Now()
	s, err := op.fetchStatus(ctx, m.Node)
	if err != nil {
		return out, nodeStatus{InvalidCert: alarm.InvalidCert{Refused: errors.Is(err, mtls.ErrExpired)}}
	}
	if m.Node != op.Cluster.Node() {
		// The measurement can be off by half the round trip, so only the offset beyond that counts.
		half := time.Since(start) / 2
		ahead := time.UnixMicro(s.Now).Sub(start.Add(half))
		s.clockOffset = max(ahead-half, 0) + min(ahead+half, 0)
	}
	out.Up, out.Applied, out.Clients, out.Version, out.Lease = true, s.Applied, s.Clients, s.Version, s.Lease
	out.Disk, out.Closed, out.LostEntries, out.Excluded = s.Disk, s.Closed, s.SelfCheck.LostEntries, s.Excluded
	out.Ready, out.Draining, out.Late, out.ReturnsIn = s.Ready, s.Draining, s.Late, s.ReturnsIn
	out.SlowSync = s.SlowSync
	return out, s
}

// markLeaderFindings fills in what only the leader knows about the members that are up.
func markLeaderFindings(members []api.Member, reports []nodeStatus) {
	for _, r := range reports {
		for i := range members {
			m := &members[i]
			m.Lagging = m.Lagging || m.Up && slices.Contains(r.Lagging, m.Node)
			m.TooOld = m.TooOld || m.Up && slices.Contains(r.TooOld, m.Node)
		}
	}
}

// linkReportAge is how old a member's last check of the others can be.
const linkReportAge = 3 * alarm.PollInterval

// markBrokenLinks fills in Member.Unreachable from the members' own alarms. It skips what this node has just seen for
// itself, and a member that has started since the check.
func markBrokenLinks(s *api.Status, reports []nodeStatus) {
	for i, from := range s.Members {
		for j, to := range s.Members {
			_, down := reports[i].Alarms[alarm.Key(&api.Alarm{Kind: "node_down", Node: to.Node})]
			settled := time.Duration(min(reports[i].Uptime, reports[j].Uptime))*time.Second > linkReportAge
			if down && settled && from.Node != s.Node && to.Node != s.Node {
				s.Members[i].Unreachable = append(s.Members[i].Unreachable, to.Node)
			}
		}
	}
}

// checkQuorumAfterLeaving refuses this node's removal if too many of the other voters are down.
func (op *Operator) checkQuorumAfterLeaving(ctx context.Context) error {
	status, _ := op.queryMembers(ctx)
	return membership.CheckRemoval(status.Members, status.Node)
}

// Leave removes a member from the cluster: this node, which drains first, or another that will not return.
func (op *Operator) Leave(ctx context.Context, r api.LeaveRequest) (_ api.Change, err error) {
	if r.Compromised && (r.Node == "" || r.Node == op.Cluster.Node()) {
		return api.Change{}, fault.Errorf(fault.Invalid, "a node cannot remove itself for cause: run this command on another node")
	}
	r.Node = cmp.Or(r.Node, op.Cluster.Node())
	if r.Node == op.Cluster.Node() {
		// The leader checks these too, but only after the clients have been disconnected.
		if err := cmp.Or(op.Members.CheckHistoryLoss(ctx, r), op.checkQuorumAfterLeaving(ctx)); err != nil {
			return api.Change{}, err
		}
		op.drain(ctx, drainOptions{permanent: true})
		defer func() {
			if err != nil {
				op.undrain() // the node is still a member, so it serves again
			}
		}()
		if op.drains.phase() != api.DrainDrained {
			return api.Change{}, fault.Errorf(fault.Conflict, "the drain was cancelled before all clients were disconnected, so the node is still a member: run mqcluster leave again")
		}
		if op.Cluster.IsLeader() {
			if err := op.Members.TransferLeadership(ctx); err != nil {
				return api.Change{}, err
			}
		}
	}
	asked := api.AskedFrom(ctx)
	if r.Actor, r.Via = "", ""; asked.Actor != "" {
		r.Actor, r.Via = asked.Actor, op.Cluster.Node() // the leader writes the audit record, as this node may be gone
	}
	index, err := op.Members.Leave(ctx, r)
	if err == nil && r.Actor != "" {
		asked.Note()
	}
	if err == nil && r.Node == op.Cluster.Node() {
		// A removed node receives no more Raft log entries, so it would not learn of its removal.
		op.Node.Leave("this node has left the cluster")
	}
	if err == nil && r.Compromised {
		// Every voter must know of the removal first, or it could give the new CA key to the removed node.
		if c, err := op.Changes.AwaitApplied(ctx, index); err != nil || len(c.NotApplied) > 0 {
			return c, err
		}
		return op.rotateCAAfterRemoval(ctx, r.Node, index)
	}
	return api.Change{Index: index, NotApplied: []string{}}, err
}

// rotateCAAfterRemoval starts a CA rotation, because the compromised node removed at index had the CA key.
func (op *Operator) rotateCAAfterRemoval(ctx context.Context, node string, index uint64) (api.Change, error) {
	out, err := op.Authority.RotateCA(ctx, api.CARequest{Force: true, NoCrossSign: true})
	if err != nil {
		return api.Change{Index: index, NotApplied: []string{}}, fmt.Errorf("node %s was removed, but the CA whose key it held was not rotated: run mqcluster ca rotate (%w)", node, err)
	}
	out.Index = cmp.Or(out.Index, index)
	return out.Change, nil
}
