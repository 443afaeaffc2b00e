package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// Nodes are dialled at the address in the Raft log, so a node whose address has changed is unreachable. It
// therefore dials the others and announces its new address. The receiver verifies the node's certificate
// there, and the leader records the address. If all addresses have changed, mesh.peers provides them.

// nodeAddress announces the mesh address at which a member can now be dialled.
type nodeAddress struct {
	Node    string `json:"node"`
	Store   string `json:"store"`
	Address string `json:"address"`
}

const (
	// A node without a lease, or with an unrecorded address, contacts its peers on the second consecutive poll
	// and on every fifth after it. It skips the first, because an election ends by itself.
	firstContactPoll, pollsPerContact = 2, 5
	contactTimeout                    = 3 * time.Second
	warnInterval                      = time.Minute
)

// contactState is the state of ContactPeers between calls. Nothing else uses it, so it has no lock.
type contactState struct {
	failedPolls int // consecutive polls without a lease or a recorded address
	// These are the times of the last warnings. Each is logged at most once per warnInterval.
	warnedRefused, warnedUnreachable time.Time
	peerIPsOnce                      sync.Once
}

// ContactPeers is the periodic task with which a node dials the other members if it has no lease or its
// address has changed. It announces a changed address, so that the leader records it.
func (g *Manager) ContactPeers(ctx context.Context) {
	own, self := g.cluster.Member(g.cluster.Node()), nodeAddress{g.cluster.Node(), g.storeID, g.cfg().Mesh.Advertise}
	recorded := own != nil && own.Store == g.storeID && own.Address == self.Address
	if recorded && g.consensus.HasLease() {
		g.contact.failedPolls = 0
		g.contact.peerIPsOnce.Do(func() { g.fetchPeerIPs(ctx) })
		return
	}
	if g.contact.failedPolls++; g.contact.failedPolls%pollsPerContact != firstContactPoll {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, contactTimeout)
	defer cancel()
	if g.cluster.IsLeader() {
		if _, err := g.updateAddress(ctx, self); err != nil {
			g.log.Debug("failed to record the node's new address in the Raft log; will retry", "err", err)
		}
		return
	}
	servers := g.consensus.Servers()
	dialErrs, announceErrs := make([]error, len(servers)), make([]error, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		if s.Node == g.cluster.Node() {
			continue
		}
		wg.Go(func() {
			if dialErrs[i] = g.handshake(ctx, s.Node); dialErrs[i] == nil && !recorded {
				_, announceErrs[i] = g.addressRPC.CallNode(ctx, s.Node, self)
			}
		})
	}
	wg.Wait()
	if !errors.Is(ctx.Err(), context.Canceled) { // else the node is stopping
		g.contact.logErrors(g.log, errors.Join(dialErrs...), errors.Join(announceErrs...))
	}
}

// fetchPeerIPs asks the other members from which IP addresses their peers connect. Two nodes that restart in
// turn may each resolve the other's name to its old address, and a rolling update would then lose the quorum
// when it stops the third. It is best effort: DNS catches up anyway.
func (g *Manager) fetchPeerIPs(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, contactTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, s := range g.consensus.Servers() {
		if s.Node == g.cluster.Node() {
			continue
		}
		wg.Go(func() {
			if sources, err := g.peerIPsRPC.CallNode(ctx, s.Node, cluster.None{}); err == nil {
				g.mesh.AddPeerIPs(sources)
			}
		})
	}
	wg.Wait()
}

func (g *Manager) handlePeerIPs(context.Context, cluster.None) (map[string]string, error) {
	return g.mesh.PeerIPs(), nil
}

// logErrors logs why members were unreachable or refused this node's address. The first round does not warn
// of unreachable members, because it also fails during an ordinary election or start.
func (c *contactState) logErrors(log *slog.Logger, dialErr, announceErr error) {
	switch {
	case errors.Is(announceErr, fault.ErrConflict) && time.Since(c.warnedRefused) > warnInterval:
		log.Warn("the other nodes did not accept this node's address", "err", announceErr)
		c.warnedRefused = time.Now()
	case dialErr != nil && c.failedPolls > firstContactPoll && time.Since(c.warnedUnreachable) > warnInterval:
		log.Warn("other nodes are unreachable: check that they are running, and set mesh.peers if their addresses have changed", "err", dialErr)
		c.warnedUnreachable = time.Now()
	case dialErr != nil || announceErr != nil:
		log.Debug("some nodes could not be contacted", "err", errors.Join(dialErr, announceErr))
	}
}

// handshake checks that a member accepts this node, at its last known address or the one in mesh.peers. Both
// are tried concurrently, because an address that drops packets uses up the whole deadline.
func (g *Manager) handshake(ctx context.Context, node string) error {
	known := func(ctx context.Context) error { return g.consensus.CheckHandshake(ctx, node) }
	address := g.cfg().Mesh.Peer(node)
	if address == "" {
		return known(ctx)
	}
	return firstSuccess(ctx, known, func(ctx context.Context) error {
		if err := g.verifyAddress(ctx, node, address); err != nil {
			return fmt.Errorf("mesh.peers: %w", err)
		}
		return known(ctx)
	})
}

// firstSuccess runs the attempts concurrently, and cancels the rest when one succeeds. If none does, it
// returns all their errors.
func firstSuccess(ctx context.Context, attempts ...func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	errs := make([]error, len(attempts))
	var wg sync.WaitGroup
	for i, attempt := range attempts {
		wg.Go(func() {
			if errs[i] = attempt(ctx); errs[i] == nil {
				cancel()
			}
		})
	}
	if wg.Wait(); slices.Contains(errs, nil) {
		return nil
	}
	return errors.Join(errs...)
}

// verifyAddress dials address, checks that it presents node's certificate, and reports that to OnAddress.
func (g *Manager) verifyAddress(ctx context.Context, node, address string) error {
	conn, err := g.mesh.DialAddr(ctx, address, node, mesh.ProtoControl)
	if err != nil {
		return err
	}
	g.onAddress(node, address)
	return conn.Close()
}

// handleAddress verifies a node's announced address, and records it or forwards it to the leader.
func (g *Manager) handleAddress(ctx context.Context, r nodeAddress) (cluster.None, error) {
	if err := g.verifyAddress(ctx, r.Node, r.Address); err != nil {
		return cluster.None{}, fault.Errorf(fault.Conflict, "node %s cannot reach node %s at %s (%s): correct mesh.advertise on the unreachable node, or open the port", g.cluster.Node(), r.Node, r.Address, err)
	}
	if !g.cluster.IsLeader() {
		return g.addressRPC.CallLeader(ctx, r)
	}
	return g.updateAddress(ctx, r)
}

// updateAddress stores a member's changed address in the Raft configuration and the state, on the leader.
func (g *Manager) updateAddress(ctx context.Context, r nodeAddress) (cluster.None, error) {
	g.votersMu.Lock()
	defer g.votersMu.Unlock()
	m := g.cluster.Member(r.Node)
	known := memberKey{r.Node, r.Store}.isIn(g.consensus.Servers())
	if m == nil || m.Store != r.Store || !known {
		return cluster.None{}, cluster.NotMemberError(r.Node)
	}
	if m.Address == r.Address {
		return cluster.None{}, nil
	}
	// For an existing server this changes only the address, so a voter stays a voter.
	if err := g.consensus.AddNonvoter(m.Node, m.Store, r.Address); err != nil {
		return cluster.None{}, err
	}
	put := &logpb.MemberPut{Node: m.Node, Store: m.Store, Address: r.Address, Voter: m.Voter, ServingOnly: m.ServingOnly}
	if err := g.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: put}}); err != nil {
		return cluster.None{}, err
	}
	g.log.Info("a node's address changed", "member", m.Node, "address", r.Address, "before", m.Address)
	return cluster.None{}, nil
}
