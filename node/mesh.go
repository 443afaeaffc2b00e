package node

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"maps"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/gossip"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/cluster/mesh/forward"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/login"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// meshProtocols returns the ALPN protocols of the mesh port that require a node certificate.
func meshProtocols() []string {
	var names []string
	for _, proto := range []string{
		mesh.ProtoRaft, mesh.ProtoGossip, mesh.ProtoForward, mesh.ProtoControl, mesh.ProtoPack, mesh.ProtoHandOver,
		consensus.ProtoLease, consensus.ProtoSnapshot,
	} {
		names = append(names, proto, mesh.ReleaseName(proto, fsm.Level))
	}
	return names
}

// meshTLS provides the TLS configurations for connections between nodes, from this node's certificate.
type meshTLS struct{ id *mtls.Identity }

func (t meshTLS) Server() *tls.Config {
	return t.id.MeshServer(mesh.ProtoJoin, meshProtocols()...)
}

func (t meshTLS) Client(peer string) *tls.Config {
	return t.id.MeshClient(peer, append(meshProtocols(), mesh.ProtoJoin)...)
}

// Peer returns the node ID in the certificate of the other end of a connection.
func (t meshTLS) Peer(s tls.ConnectionState) (string, error) {
	return mtls.PeerNode(s, t.id.ClusterID())
}

// addressBook maps node IDs to mesh addresses. It prefers an address that was verified since the member's
// entry in the replicated state last changed, then that entry, and then a hint.
type addressBook struct {
	mu       sync.RWMutex
	verified map[string]string
	state    map[string]string
	hints    map[string]string
}

func (b *addressBook) lookup(node string) (string, bool) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if a, ok := b.verified[node]; ok {
		return a, true
	}
	if a, ok := b.state[node]; ok {
		return a, true
	}
	a, ok := b.hints[node]
	return a, ok
}

// lookupMember returns a node's address from the replicated state, and whether the node is a member.
func (b *addressBook) lookupMember(node string) (string, bool) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	a, ok := b.state[node]
	return a, ok
}

// addHint records an address from Raft or from the join, for use until the replicated state has caught up.
func (b *addressBook) addHint(node, address string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.hints == nil {
		b.hints = map[string]string{}
	}
	b.hints[node] = address
}

// addVerified records an address at which a node has presented its certificate.
func (b *addressBook) addVerified(node, address string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.verified == nil {
		b.verified = map[string]string{}
	}
	b.verified[node] = address
}

// setMembers stores the addresses from the replicated state, and drops the verified ones of changed members.
func (b *addressBook) setMembers(state map[string]string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.verified, func(node, _ string) bool { return state[node] != b.state[node] })
	b.state = state
}

func (b *addressBook) members() map[string]string {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return maps.Clone(b.state)
}

func (n *Node) openMesh(ctx context.Context) (err error) {
	for node, address := range n.record.Peers {
		n.addresses.addHint(node, address)
	}
	n.loadMemberAddresses()
	n.identity.SetAllowed(n.allowPeer)
	n.problems = problems.New(n.log)
	n.mesh, err = mesh.Open(ctx, mesh.Config{Node: n.Config().Node.ID, Level: fsm.Level, Listen: n.Config().Mesh.Listen}, mesh.Deps{
		TLS: meshTLS{n.identity}, Logger: n.log, Registerer: n.reg, Addresses: n.addresses.lookup, Problems: n.problems,
		SameReleaseOnly: n.oldData.sameReleaseOnly,
	})
	if err != nil {
		return err
	}
	n.onClose("mesh", n.mesh.Close)
	return nil
}

var errRevoked = errors.New("the node's certificate was revoked: the node must join again")

// allowPeer refuses nodes whose certificate was revoked.
func (n *Node) allowPeer(_, serial string) error {
	if n.store.Revoked(serial) {
		return errRevoked
	}
	return nil
}

// openForwarder starts the component that routes QoS 0 messages between nodes over the mesh.
func (n *Node) openForwarder(ctx context.Context) (err error) {
	n.routes, err = forward.Open(ctx, forward.Config{Node: n.Config().Node.ID, TopicSlots: cacheSizesFor(n.mem.limit).topics}, forward.Deps{
		Network: n.mesh, Logger: n.log, Registerer: n.reg,
		Deliver: n.deliverRemote, Applied: n.observed.Load,
		MustHold:    func() bool { return n.consensus.LacksChange() }, // Consensus is opened later, but before the mesh starts.
		Incarnation: n.incarnationOf,
		CanDetour: func() bool {
			_, hasLeader := n.consensus.Leader()
			return hasLeader && n.hasLease()
		},
	})
	if err != nil {
		return err
	}
	n.mesh.Handle(mesh.ProtoForward, n.routes.HandleConn)
	n.onClose("routes", n.routes.Close)
	return nil
}

// incarnationOf returns the number of a node's current run, or 0 if the Raft log or gossip says that the node is down.
func (n *Node) incarnationOf(node string) uint64 {
	if node == n.Config().Node.ID {
		return uint64(n.consensus.Incarnation()) // The state may still list an earlier process of this node.
	}
	if !n.gossip.IsAlive(node) {
		return 0
	}
	return n.cluster.Member(node).GetIncarnation()
}

// deliverRemote passes the QoS 0 messages that a peer has forwarded to the local broker.
func (n *Node) deliverRemote(_ string, batch []forward.Delivery) {
	publisher, epoch := "", uint64(0)
	for _, d := range batch {
		if d.Client != "" {
			n.broker.DeliverRemoteTo(d.Client, d.Message, d.Subscription)
			continue
		}
		if p := d.Message.Publisher; p != publisher {
			publisher, epoch = p, n.store.Holder(p).Epoch.Index()
		}
		if d.Index < epoch {
			continue // the publisher has reconnected since, and newer messages may have been delivered
		}
		n.broker.DeliverRemote(d.Message, broker.RemoteOrder{AsOf: d.AsOf, Index: d.Index}, d.CacheSlot)
	}
}

func (n *Node) openConsensus(ctx context.Context) error {
	cfg := bootstrap.ConsensusConfig(*n.Config(), n.record, n.deps.Version)
	cfg.CacheBytes = cacheSizesFor(n.mem.limit).log
	rebuild := n.rebuild.last.Load()
	cfg.DistrustSnapshot = rebuild.Stage == datadir.CatchingUp && rebuild.PeerSnapshot
	c, err := consensus.Open(ctx, cfg, consensus.Deps{
		FSM: n.store, State: n.store, Network: n.mesh, CertExpiry: n.identity.NotAfter, Fatal: n.rebuild.halt,
		Logger: n.log, Registerer: n.reg, NextDue: n.store.Due, ShouldStepClock: n.shouldStepClockAfterOutage, WallOffset: n.store.Ahead,
		OnAddress: n.addresses.addHint, OnSecrets: n.secrets.Receive, DiskState: n.disk.State, Space: n.disk.SpaceAndThresholds, Tables: n.store,
		Now: n.deps.Now, Wall: n.deps.Wall, Storage: n.deps.Storage,
	})
	if err != nil {
		return err
	}
	n.consensus = c
	n.cluster = cluster.New(n.Config().Node.ID, c, n.store, n.mesh)
	n.mesh.Handle(mesh.ProtoRaft, c.AcceptRaft)
	n.mesh.Handle(mesh.ProtoPack, c.AcceptBatches)
	n.mesh.Handle(consensus.ProtoLease, c.AcceptLease)
	n.mesh.Handle(consensus.ProtoSnapshot, c.AcceptSnapshot)
	n.onClose("consensus", c.Close)
	return nil
}

func (n *Node) openCA(context.Context) (err error) {
	n.authority, err = ca.Open(ca.Deps{
		Config: n.Config, Cluster: n.cluster, Consensus: n.consensus, Store: n.store, Identity: n.identity, Keyring: n.keyring, Secrets: &n.secrets,
		OnTrustChange: func() { n.access.TrustedCAsChanged() },
		CountClients:  func(issuer *x509.Certificate) int { return n.access.CountClientsOf(issuer) },
		ListenerAt:    n.tls.at, NewServerKeys: n.deps.NewServerKeys, Logger: n.log, Registerer: n.reg,
	})
	return err
}

func (n *Node) openAuthentication(ctx context.Context) (err error) {
	n.access, err = login.Open(ctx, login.Deps{
		Config: n.Config, Cluster: n.cluster, Store: n.store, Secrets: &n.secrets, IsTrusted: n.identity.Trusts, MemoryLimit: n.mem.limit,
		CheckUnrecorded: n.authority.CheckUnrecorded,
		IsRevokedByCRL:  n.tls.isRevokedByCRL,
		BindFile:        n.dir.RefusedBind(),
		OldBroker:       func() (uint64, func(context.Context) (net.Conn, error)) { return n.connectors.OldBroker() },
		Kick: func(client string, remote netip.AddrPort, why broker.KickReason) bool {
			return n.broker.KickFrom(client, remote, why)
		},
		Problems: n.problems, Logger: n.log, Registerer: n.reg,
	})
	if err != nil {
		return err
	}
	n.onClose("access", n.access.Close)
	return nil
}

func (n *Node) openGossip(context.Context) (err error) {
	n.gossip, err = gossip.Open(gossip.Deps{
		Node: n.Config().Node.ID, Network: n.mesh, Members: n.addresses.members, Logger: n.log, Registerer: n.reg,
		OnDigest: n.checkRouteDigest, OnRecord: n.routes.ReceiveRecord,
		Incarnation: func() uint64 { return uint64(n.consensus.Incarnation()) },
	})
	if err != nil {
		return err
	}
	n.mesh.Handle(mesh.ProtoGossip, n.gossip.HandleConn)
	n.onClose("gossip", n.gossip.Close)
	n.routes.StartGossip(n.gossip.Announce)
	return nil
}

// startMesh starts to dispatch the state machine's events, and to accept connections from peers.
func (n *Node) startMesh(context.Context) error {
	n.events.Open(n.dispatchEvents)
	n.onMembersChanged()
	n.mesh.Start()
	return nil
}

// checkRouteDigest compares the digest that a peer gossips of its routes with this node's copy of them.
func (n *Node) checkRouteDigest(node string, d gossip.Digest) {
	n.routes.CheckDigest(node, d.LogID, d.Version, d.Hash)
}

// loadMemberAddresses fills the address book from the replicated state, and returns the other members' IDs.
func (n *Node) loadMemberAddresses() []string {
	state := map[string]string{}
	var peers []string
	for _, m := range n.store.Members() {
		state[m.Node] = m.Address
		if m.Node != n.Config().Node.ID {
			peers = append(peers, m.Node)
		}
	}
	n.addresses.setMembers(state)
	return peers
}

// removedPeerDelay is how long the mesh connections of a removed member stay open.
const removedPeerDelay = 2 * time.Second

func (n *Node) disconnectIfRemoved(peer string) {
	if _, back := n.addresses.lookupMember(peer); !back {
		n.mesh.Disconnect(peer)
	}
}

// onMembersChanged updates the address book and the peers of the forwarder and of gossip, disconnects removed members, and
// checks whether this node was removed. It runs on the apply goroutine.
func (n *Node) onMembersChanged() {
	before := n.addresses.members()
	peers := n.loadMemberAddresses()
	n.routes.SetPeers(peers)
	n.gossip.MembersChanged()
	for peer := range before {
		if _, still := n.addresses.lookupMember(peer); !still {
			// Wait, because the response to a node that is leaving is still in flight.
			time.AfterFunc(removedPeerDelay, func() { n.disconnectIfRemoved(peer) })
		}
	}
	n.checkRemoved()
}

// shouldStepClockAfterOutage reports whether cluster time jumps to the wall clock after a leaderless period.
func (n *Node) shouldStepClockAfterOutage() bool {
	v, _ := n.store.Setting(bootstrap.SettingAfterOutage)
	return v == "follow"
}
