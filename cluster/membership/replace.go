package membership

import (
	"context"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// replaceAttempt tracks an empty node's repeated requests to join under the name of an existing member. The
// leader keeps it in memory, so a new leader starts the wait again.
type replaceAttempt struct {
	store       string
	since, last time.Time
}

const (
	// otherAddressLeases is for how many lease periods a member must be silent before a node at another address
	// replaces it. That node may be misnamed, and the member may only be restarting.
	otherAddressLeases = 6
	// replaceAttemptTimeout is the gap between join requests after which the wait starts again.
	replaceAttemptTimeout = time.Minute
	probeTimeout          = 2 * time.Second
)

// isReachable reports whether a node with the member's certificate accepts a connection at its address. It
// detects a member that is running but has no lease, for example because its disk is full.
func (g *Manager) isReachable(ctx context.Context, m *logpb.Member) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	conn, err := g.mesh.DialAddr(ctx, m.Address, m.Node, mesh.ProtoControl)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

// checkReplaceable records a request to replace old, and returns nil once old has been silent for long enough
// since the first request. That also protects a new member that is starting. The caller holds votersMu.
func (g *Manager) checkReplaceable(old *logpb.Member, address string, reachable bool) error {
	now, c := time.Now(), g.secret.attempts[old.Node]
	if c.store != old.Store || now.Sub(c.last) > replaceAttemptTimeout {
		c = replaceAttempt{store: old.Store, since: now}
	}
	alive := reachable || g.consensus.HasRecentContact(old.Node, old.Store, now.Sub(c.since))
	if c.last = now; alive {
		c.since = now
	}
	g.secret.attempts[old.Node] = c
	return checkSilence(old, address, alive, now.Sub(c.since), g.cfg().Raft.Lease)
}

// checkSilence returns nil if old has been down long enough for a node at address to replace it.
func checkSilence(old *logpb.Member, address string, alive bool, silent, lease time.Duration) error {
	minSilence := lease
	if address != old.Address {
		minSilence *= otherAddressLeases
	}
	switch {
	case alive:
		return fault.Errorf(fault.Conflict, "a running member at %s is already named %s: give this node another node.id", old.Address, old.Node)
	case old.Incarnation != 0 || silent < minSilence:
		return fault.Errorf(fault.Unavailable, "member %s at %s has another data directory; this node replaces it once it has been silent for %v", old.Node, old.Address, minSilence)
	}
	return nil
}

// replaceMember removes the dead member req.Replace and revokes its certificates, so that the joining node
// can take its place. The same node may repeat the request. The caller holds votersMu.
func (g *Manager) replaceMember(ctx context.Context, req JoinRequest) error {
	old, self := g.cluster.Member(req.Replace), g.cluster.Member(req.Node)
	switch {
	case self != nil && self.Store == req.Store && (old == nil || req.Replace == req.Node):
		return nil // an earlier attempt has replaced it
	case old == nil:
		return cluster.NotMemberError(req.Replace)
	case old.Incarnation != 0:
		return fault.Errorf(fault.Conflict, "node %s is up, or was up within the last %v: only a dead node can be replaced; stop it or wait, then run this command again", req.Replace, (g.cfg().Raft.Lease * 6 / 5).Round(time.Second))
	case self != nil && req.Node != req.Replace && self.Store != req.Store:
		return fault.Errorf(fault.Conflict, "a member named %s already exists: choose another node.id, or replace that member", req.Node)
	case old.Witness && !req.Witness:
		return fault.Errorf(fault.Conflict, "node %s is a witness: add --witness, or remove it first with mqcluster leave %[1]s", req.Replace)
	case req.ServingOnly && !old.ServingOnly:
		return fault.Errorf(fault.Conflict, "node %s is eligible to vote and cannot be replaced by a non-voting node: omit --serving-only, or remove it first with mqcluster leave %s", req.Replace, req.Replace)
	}
	if req.Node != old.Node { // otherwise the old node's data directory has been emptied
		if err := g.checkLostEntries(ctx, old.Node); err != nil {
			return err
		}
	}
	if err := g.removeFromRaft(ctx, old); err != nil {
		return err
	}
	if err := g.authority.RevokeNode(ctx, old.Node); err != nil {
		return err
	}
	g.log.Info("replacing a dead node", "member", old.Node, "by", req.Node)
	if req.Node == old.Node {
		return nil // admitNode overwrites the member's record
	}
	// The new member is added first, so that an attempt that fails between the two commands can be repeated.
	put := req.memberPut()
	if err := g.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: put}}); err != nil {
		return err
	}
	return g.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_MemberRemove{MemberRemove: &logpb.MemberRemove{Node: old.Node, Store: old.Store}}})
}
