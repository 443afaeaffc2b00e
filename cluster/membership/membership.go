// Package membership adds, removes and replaces cluster members, tracks their addresses, and chooses the
// voters. The Raft leader makes every change, and other nodes forward requests to it. A member is identified
// by its node ID and its store ID, which is the random ID of its data directory.
package membership

import (
	"context"
	"log/slog"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/iolock"
)

// State is the part of fsm.Store that a Manager reads.
type State interface {
	CheckNodeLevel(level uint32) error
	Setting(key string) (string, bool)
	Tokens() []*logpb.Token
}

// Deps are the dependencies of a Manager.
type Deps struct {
	Config    func() *config.Config // returns the current configuration, which a reload may change
	Cluster   *cluster.Cluster
	Consensus *consensus.Consensus
	Store     State
	Authority *ca.Authority
	Mesh      *mesh.Mesh
	// OnAddress is called with an address at which a node has presented its certificate.
	OnAddress func(node, address string)
	// InitialNodes returns the only nodes that may join with the bootstrap secret, or nil if any may.
	InitialNodes func() []string
	// CheckRemoval fails if a member may have the last copy of a history segment.
	CheckRemoval func(ctx context.Context, node string) error
	// Record is the content of this node's node.json, which identifies its store and cluster.
	Record datadir.Record
	Logger *slog.Logger
}

// Manager handles membership requests on one node and, on the leader, changes the Raft configuration.
type Manager struct {
	cfg          func() *config.Config
	cluster      *cluster.Cluster
	consensus    *consensus.Consensus
	store        State
	authority    *ca.Authority
	mesh         *mesh.Mesh
	onAddress    func(node, address string)
	checkRemoval func(ctx context.Context, node string) error
	storeID      string
	clusterID    string
	generation   string
	witness      bool
	log          *slog.Logger

	ctx         context.Context //nolint:containedctx // the node's context: a voter change outlives its request
	votersMu    iolock.Mutex    // serialises changes to the members and the Raft configuration
	contact     contactState
	membersFile membersFileState
	secret      secretJoins
	split       splitDetector
	// badTokens limits the joins with an unknown token that reach the Raft log.
	badTokens *rate.Limiter

	joinRPC        *cluster.RPC[JoinRequest, JoinResponse]
	leaveRPC       *cluster.RPC[api.LeaveRequest, uint64]
	addressRPC     *cluster.RPC[nodeAddress, cluster.None]
	peerIPsRPC     *cluster.RPC[cluster.None, map[string]string]
	lostEntriesRPC *cluster.RPC[cluster.None, *consensus.LostEntries]
	membersFileRPC *cluster.RPC[cluster.None, []string]
}

// Open creates the Manager and registers its RPC handlers. ctx must last as long as the node runs. Open must
// be called before the mesh is started.
func Open(ctx context.Context, d Deps) *Manager {
	g := &Manager{
		cfg: d.Config, cluster: d.Cluster, consensus: d.Consensus, store: d.Store, authority: d.Authority, mesh: d.Mesh, onAddress: d.OnAddress,
		storeID: d.Record.Store, clusterID: d.Record.ClusterID, generation: d.Record.Generation, log: d.Logger, ctx: ctx, checkRemoval: d.CheckRemoval,
	}
	g.badTokens = rate.NewLimiter(rate.Every(badTokenInterval), badTokenBurst)
	g.serveBootstrapRPCs(d.InitialNodes)
	g.split.recoveries, g.witness = d.Record.Recoveries, d.Record.Witness
	g.split.rpc = cluster.ServeOn(g.cluster, mesh.ProtoJoin, "/v1/lineage", g.handleGeneration)
	g.joinRPC = cluster.Serve(g.cluster, "/v1/join", g.handleJoin)
	cluster.ServeOn(g.cluster, mesh.ProtoJoin, "/v1/join", g.joinRPC.CallLeader) // any node forwards a join to the leader
	g.leaveRPC = cluster.Serve(g.cluster, "/v1/leave", g.handleLeave)
	g.addressRPC = cluster.Serve(g.cluster, "/v1/moved", g.handleAddress)
	g.peerIPsRPC = cluster.Serve(g.cluster, "/v1/peer-ips", g.handlePeerIPs)
	g.membersFileRPC = cluster.Serve(g.cluster, "/v1/intended", g.handleMembersFile)
	g.lostEntriesRPC = cluster.Serve(g.cluster, "/v1/lost-entries", g.handleLostEntries)
	cluster.Serve(g.cluster, RebuildPath, g.handleRebuild)
	return g
}
