package membership

import (
	"context"
	"crypto"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Anyone who reaches the mesh port can send a made-up token. This rate limits how many of those attempts are
// written to the audit log. The others are refused without a write.
const (
	badTokenBurst    = 20
	badTokenInterval = time.Minute
)

// JoinRequest is a new node's request to become a member. The cluster ignores the subject of its CSR.
type JoinRequest struct {
	Token   string   `json:"token"`
	Node    string   `json:"node"`
	Store   string   `json:"store"`
	Address string   `json:"address"`
	Replace string   `json:"replace,omitempty"` // the dead member that it replaces
	Names   []string `json:"names"`             // DNS names and IPs that clients dial it by
	// ServingOnly requests that the node never become a voter.
	ServingOnly bool   `json:"serving_only,omitempty"`
	CSR         []byte `json:"csr"` // DER
	// Level is the feature level that the node supports.
	Level uint32 `json:"level,omitempty"`
	// Witness requests that the node vote without serving clients.
	Witness bool `json:"witness,omitempty"`
}

// memberPut returns the command that adds the joining node.
func (r JoinRequest) memberPut() *logpb.MemberPut {
	return &logpb.MemberPut{Node: r.Node, Store: r.Store, Address: r.Address, ServingOnly: r.ServingOnly, Level: r.Level}
}

// JoinResponse gives an admitted node its certificate, the cluster's identity and the members' addresses.
type JoinResponse struct {
	ClusterID   string             `json:"cluster_id"`
	ClusterName string             `json:"cluster_name"`
	Cert        []byte             `json:"cert"` // PEM
	CA          []byte             `json:"ca"`   // PEM
	Peers       map[string]string  `json:"peers"`
	Generation  string             `json:"generation,omitempty"`
	Recoveries  []datadir.Recovery `json:"recoveries,omitempty"`
	Witness     bool               `json:"witness,omitempty"`
}

// handleJoin admits a node that presents a join token, on the leader, and audits the outcome.
func (g *Manager) handleJoin(ctx context.Context, req JoinRequest) (JoinResponse, error) {
	if !g.cluster.IsLeader() {
		return g.joinRPC.CallLeader(ctx, req) // leadership has moved
	}
	token, err := mtls.ParseToken(req.Token)
	if err != nil {
		return JoinResponse{}, fault.As(fault.Denied, err)
	}
	pub, err := g.validateJoin(req)
	if err != nil {
		return JoinResponse{}, err
	}
	known := slices.ContainsFunc(g.store.Tokens(), func(t *logpb.Token) bool { return t.Id == token.ID() })
	if !known && !g.badTokens.Allow() {
		return JoinResponse{}, fault.Errorf(fault.Conflict, "the join token is not known: create a new one with mqcluster token create")
	}
	by := g.cluster.AuditInfo("token "+token.ID(), "join", req.Node, "at "+req.Address)
	spend := &logpb.TokenSpend{Id: token.ID(), Hash: token.Hash(), KeyHash: mtls.KeyHash(pub), Node: req.Node}
	out, err := g.admitWithToken(ctx, req, spend, by)
	if err != nil {
		g.log.Warn("a join was refused", "member", req.Node, "token", token.ID(), "err", err)
		if err := g.cluster.Audit(ctx, by, err); err != nil {
			g.log.Warn("failed to record a refused join in the audit log", "member", req.Node, "err", err)
		}
		return JoinResponse{}, err
	}
	g.log.Info("a node joined", "member", req.Node, "token", token.ID())
	return out, nil
}

// validateJoin returns the CSR's key if the request is well formed and the node is not too old for the cluster.
func (g *Manager) validateJoin(req JoinRequest) (crypto.PublicKey, error) {
	pub, err := mtls.RequestKey(req.CSR)
	if err != nil {
		return nil, fault.As(fault.Invalid, err)
	}
	if _, _, err := net.SplitHostPort(req.Address); err != nil || req.Store == "" || req.Node == "" {
		return nil, fault.Errorf(fault.Invalid, "the node ID or store ID is missing, or the mesh address %q is not host:port: set node.id and mesh.advertise", req.Address)
	}
	return pub, g.store.CheckNodeLevel(req.Level)
}

// admitWithToken spends one use of the join token for the request's key, and then calls admitNode. The join
// is audited only with the new membership, because the node's name may still be refused.
func (g *Manager) admitWithToken(ctx context.Context, req JoinRequest, spend *logpb.TokenSpend, by *logpb.By) (JoinResponse, error) {
	if err := g.authority.CheckSigningKey(); err != nil {
		return JoinResponse{}, err
	}
	if err := g.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_TokenSpend{TokenSpend: spend}}); err != nil {
		return JoinResponse{}, err
	}
	g.votersMu.Lock()
	defer g.votersMu.Unlock()
	return g.admitNode(ctx, req, by)
}

// admitNode signs the certificate of an authorised node, and adds it as a member and a Raft non-voter. If
// req.Replace is set, it first removes that member. The caller holds votersMu.
func (g *Manager) admitNode(ctx context.Context, req JoinRequest, by *logpb.By) (JoinResponse, error) {
	if g.SplitStatus().Yields {
		return JoinResponse{}, fault.Errorf(fault.Unavailable, "node %s was left out when the cluster was recovered, and admits no nodes: join through the recovered cluster", g.cluster.Node())
	}
	// A voter has run before, so one that asks to join has lost its Raft log and its stored vote.
	if g.isRaftVoter(req.Node, req.Store) {
		return JoinResponse{}, fault.Errorf(fault.Conflict, "this data directory belonged to voter %s and was only partly emptied: empty it completely, then join with --replace %s", req.Node, req.Node)
	}
	if req.Replace != "" {
		if err := g.replaceMember(ctx, req); err != nil {
			return JoinResponse{}, err
		}
	} else if err := g.checkNameFree(req); err != nil {
		return JoinResponse{}, err
	}
	cert, err := g.authority.SignNode(ctx, req.Node, req.Names, req.CSR)
	if err != nil {
		return JoinResponse{}, err
	}
	put := req.memberPut()
	if err := g.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: put}, By: by}); err != nil {
		return JoinResponse{}, err
	}
	if err := g.consensus.AddNonvoter(req.Node, req.Store, req.Address); err != nil {
		return JoinResponse{}, fmt.Errorf("add node %s to the Raft configuration: %w", req.Node, err)
	}
	name, _ := g.store.Setting(cluster.SettingName)
	out := JoinResponse{
		ClusterID: g.clusterID, ClusterName: name, Cert: cert, CA: g.authority.TrustConfig().Trusted,
		Peers: map[string]string{}, Generation: g.generation, Recoveries: g.split.recoveries, Witness: req.Witness,
	}
	for _, m := range g.cluster.Members() {
		out.Peers[m.Node] = m.Address
	}
	return out, nil
}

func (g *Manager) isRaftVoter(node, store string) bool {
	return slices.ContainsFunc(g.consensus.Servers(), func(s consensus.Server) bool {
		return s.Node == node && s.Store == store && s.Voter
	})
}

// checkNameFree returns an error if a member with another data directory already has the requested node ID.
func (g *Manager) checkNameFree(req JoinRequest) error {
	if m := g.cluster.Member(req.Node); m != nil && m.Store != req.Store {
		return fault.Errorf(fault.Conflict, "a member named %s already exists: choose another node.id or, if that member is dead or has lost its disk, replace it with --replace %s", req.Node, req.Node)
	}
	return nil
}

// JoinCommand returns the command line that an operator runs on a new machine to join it to the cluster.
func JoinCommand(address string, token mtls.Token) string {
	return fmt.Sprintf("mqcluster join %s --token %s", address, token)
}
