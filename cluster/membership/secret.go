package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// The RPC paths that are authenticated with the shared bootstrap secret. See docs/adr/0016-bootstrap.md.
const (
	HelloPath       = "/v1/bootstrap/hello"
	JoinPath        = "/v1/bootstrap/join"
	MemberCheckPath = "/v1/bootstrap/standing"
)

// Hello is a node's description of itself during peer discovery. Only Empty nodes may create a cluster.
type Hello struct {
	Node string `json:"node"`

	// Cluster is the ID of a member's cluster. Led is set if the member knows a leader and admits nodes.
	Cluster string `json:"cluster,omitempty"`
	Led     bool   `json:"led,omitempty"`
	// Generation changes with a recovery, so it distinguishes the two sides of a split brain.
	Generation string `json:"generation,omitempty"`

	// Empty is set if the node has no data, and is not joining or creating a cluster.
	Empty bool `json:"empty,omitempty"`
	// Run is the random ID of the process. A process that has had data never reports Empty again.
	Run string `json:"run,omitempty"`
	// Restores is set if the node would create the cluster from a backup.
	Restores bool `json:"restores,omitempty"`
	// Roster maps each initial address, including the node's own, to the Run that it last found there. It is
	// nil unless all of those processes were empty and distinct.
	Roster map[string]string `json:"roster,omitempty"`
}

// MemberCheckRequest asks the leader whether a node, with this data directory, is still a member.
type MemberCheckRequest struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
	Store   string `json:"store"`
}

// MemberCheckResponse is the leader's response to a node that asks whether it is still a member.
type MemberCheckResponse struct {
	Removed bool `json:"removed"`
}

// authenticated wraps a request whose proof of the bootstrap secret the forwarding member has verified, so
// the leader does not need the secret itself.
type authenticated[T any] struct {
	Secret string `json:"secret"` // the secret's ID
	Body   T      `json:"body"`
}

// revokedSecretPrefix, followed by a bootstrap secret's ID, is the internal setting that revokes it.
const revokedSecretPrefix = "bootstrap.revoked." //nolint:gosec // a key, not a credential

// secretJoins holds the state for requests that are authenticated with the bootstrap secret.
type secretJoins struct {
	initialNodes func() []string
	idRPC        *cluster.RPC[cluster.None, string]
	// attempts has, by node ID, the members that an empty node wants to replace. votersMu guards it.
	attempts map[string]replaceAttempt
	// refusals limits the audit records caused by refused nodes that keep retrying.
	refusals *ratelimit.Keyed[string]

	// lastRemoved is the last node confirmed as removed. It asks through every peer, but is audited only once.
	removedMu   iolock.Mutex
	lastRemoved MemberCheckRequest
}

func (g *Manager) serveBootstrapRPCs(initialNodes func() []string) {
	g.secret.initialNodes = initialNodes
	g.secret.attempts = map[string]replaceAttempt{}
	g.secret.refusals = ratelimit.New[string](rate.Every(time.Hour), 1, 256)
	read := func() (mtls.Secret, error) { return g.cfg().Bootstrap.Secret() }
	gate := NewSecretGate(g.cluster, read, g.log)
	ServeWithSecret(gate, HelloPath, func(context.Context, string, cluster.None) (Hello, error) {
		_, led := g.cluster.Leader()
		return Hello{Node: g.cluster.Node(), Cluster: g.clusterID, Generation: g.generation, Led: led && !g.SplitStatus().Yields}, nil
	})
	ServeWithSecret(gate, JoinPath, forwardToLeader(g.cluster, JoinPath, g.handleSecretJoin))
	checkMember := forwardToLeader(g.cluster, MemberCheckPath, g.handleMemberCheck)
	ServeWithSecret(gate, MemberCheckPath, func(ctx context.Context, secret string, r MemberCheckRequest) (MemberCheckResponse, error) {
		if err := g.SplitStatus().checkCanConfirm(); err != nil {
			return MemberCheckResponse{}, err
		}
		return checkMember(ctx, secret, r)
	})
	g.secret.idRPC = cluster.Serve(g.cluster, "/v1/bootstrap/secret-id", func(context.Context, cluster.None) (string, error) {
		secret, err := read()
		return secret.ID(), err
	})
}

// forwardToLeader registers handle as an RPC that runs on the leader, and returns a function that calls it
// with a request that this member has authenticated. The string argument is the bootstrap secret's ID.
func forwardToLeader[In, Out any](c *cluster.Cluster, path string, handle func(context.Context, string, In) (Out, error)) func(context.Context, string, In) (Out, error) {
	forward := cluster.Serve(c, path, func(ctx context.Context, r authenticated[In]) (out Out, err error) {
		if !c.IsLeader() {
			return out, cluster.ErrNoLeader
		}
		return handle(ctx, r.Secret, r.Body)
	})
	return func(ctx context.Context, secret string, in In) (Out, error) {
		return forward.CallLeader(ctx, authenticated[In]{secret, in})
	}
}

// SecretID returns the ID of this node's bootstrap secret, or "" if the node has no usable one.
func (g *Manager) SecretID() string {
	secret, err := g.cfg().Bootstrap.Secret()
	if err != nil {
		return ""
	}
	return secret.ID()
}

// SecretActor returns the audit log's name for a holder of the bootstrap secret with this ID.
func SecretActor(id string) string { return "bootstrap secret " + id }

// handleSecretJoin admits a node that has proved the bootstrap secret, and audits refusals at a limited rate.
func (g *Manager) handleSecretJoin(ctx context.Context, secret string, req JoinRequest) (JoinResponse, error) {
	if _, err := g.validateJoin(req); err != nil {
		return JoinResponse{}, err
	}
	out, err := g.admitWithSecret(ctx, secret, req)
	if err == nil {
		g.log.Info("a node joined", "member", req.Node, "secret", secret)
		return out, nil
	}
	kind, about := fault.KindOf(err), req.Node
	if kind == fault.Denied {
		about = "" // the holder of a revoked secret can make up any number of names
	}
	if kind != fault.Unavailable && g.secret.refusals.Allow(string(kind)+" "+about) {
		g.log.Warn("a join was refused", "member", req.Node, "secret", secret, "err", err)
		if err := g.cluster.Audit(ctx, g.cluster.AuditInfo(SecretActor(secret), "join", req.Node, "at "+req.Address), err); err != nil {
			g.log.Warn("failed to record a refused join in the audit log", "member", req.Node, "err", err)
		}
	}
	return JoinResponse{}, err
}

// admitWithSecret admits a node that proved the bootstrap secret, replacing a dead member of the same name.
func (g *Manager) admitWithSecret(ctx context.Context, secret string, req JoinRequest) (JoinResponse, error) {
	if err := g.authority.CheckSigningKey(); err != nil {
		return JoinResponse{}, err
	}
	if initial := g.secret.initialNodes(); initial != nil && !slices.Contains(initial, req.Node) {
		return JoinResponse{}, fault.Errorf(fault.Unavailable, "the cluster is new, and admits other nodes only after a majority of its initial nodes")
	}
	old, detail := g.cluster.Member(req.Node), "at "+req.Address
	reachable := old != nil && old.Store != req.Store && g.isReachable(ctx, old) // slow, so before the lock
	g.votersMu.Lock()
	defer g.votersMu.Unlock()
	if err := g.checkNotRevoked(secret); err != nil {
		return JoinResponse{}, err
	}
	req.Replace = "" // the secret does not allow replacing a member of another name
	if old = g.cluster.Member(req.Node); old != nil {
		req.ServingOnly, req.Witness = old.ServingOnly, old.Witness
		if old.Store != req.Store {
			if err := g.checkReplaceable(old, req.Address, reachable); err != nil {
				return JoinResponse{}, err
			}
			req.Replace, detail = req.Node, fmt.Sprintf("%s, replacing its lost data directory (store %s at %s)", detail, old.Store, old.Address)
		}
	}
	out, err := g.admitNode(ctx, req, g.cluster.AuditInfo(SecretActor(secret), "join", req.Node, detail))
	if err == nil {
		delete(g.secret.attempts, req.Node)
	}
	return out, err
}

func (g *Manager) checkNotRevoked(id string) error {
	if node, revoked := g.store.Setting(revokedSecretPrefix + id); revoked {
		return fault.Errorf(fault.Denied, "this bootstrap secret was revoked when node %s was removed as compromised: generate a new one with mqcluster secret, and give it to every node", node)
	}
	return nil
}

// revokeSecrets revokes every bootstrap secret that the remaining members have. Otherwise the compromised
// node that r removes could join again and receive the new CA key.
func (g *Manager) revokeSecrets(ctx context.Context, r api.LeaveRequest) error {
	for _, id := range g.fetchSecretIDs(ctx, r.Node) {
		if g.checkNotRevoked(id) != nil {
			continue
		}
		put := &logpb.SettingPut{Key: revokedSecretPrefix + id, Value: r.Node}
		item := &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: put}}
		if r.Actor != "" {
			item.By = g.cluster.AuditInfo(r.Actor, "leave", r.Node, "revokes "+SecretActor(id))
		}
		if err := g.cluster.Propose(ctx, item); err != nil {
			return fmt.Errorf("revoke the bootstrap secret: %w", err)
		}
		g.log.Warn("the bootstrap secret was revoked: replace it on every node", "secret", id, "member", r.Node)
	}
	return nil
}

// fetchSecretIDs returns the IDs of the bootstrap secrets of all running members except distrusted. A member
// that does not respond is only logged, because it must not prevent the removal of a compromised one.
func (g *Manager) fetchSecretIDs(ctx context.Context, distrusted string) []string {
	ctx, cancel := context.WithTimeout(ctx, cluster.Timeout/2)
	defer cancel()
	members := g.cluster.Members()
	ids := make([]string, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		if m.Node == distrusted {
			continue
		}
		wg.Go(func() {
			id, err := g.secret.idRPC.CallMember(ctx, m.Node, cluster.None{})
			if err == nil {
				ids[i] = id
			} else if errors.Is(err, fault.ErrUnavailable) {
				g.log.Warn("a member did not say whether it has a bootstrap secret: if it has one, replace it", "member", m.Node, "err", err)
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(ids, func(id string) bool { return id == "" })
}

// handleMemberCheck reports whether the requesting node has been removed. It confirms a removal only after it
// has committed an entry, because a deposed leader might not know a member that has just joined.
func (g *Manager) handleMemberCheck(ctx context.Context, secret string, r MemberCheckRequest) (MemberCheckResponse, error) {
	if r.Cluster != g.clusterID {
		return MemberCheckResponse{}, fault.Errorf(fault.Conflict, "node %s belongs to cluster %s, not to cluster %s", g.cluster.Node(), g.clusterID, r.Cluster)
	}
	removed := func() bool { return g.cluster.Member(r.Node).GetStore() != r.Store }
	if !removed() {
		return MemberCheckResponse{}, nil
	}
	if err := g.checkNotRevoked(secret); err != nil {
		return MemberCheckResponse{}, err
	}
	g.secret.removedMu.Lock()
	defer g.secret.removedMu.Unlock()
	if g.secret.lastRemoved == r {
		return MemberCheckResponse{Removed: true}, nil
	}
	by := g.cluster.AuditInfo(SecretActor(secret), "join", r.Node, "started with the data directory of a former member (store "+r.Store+")")
	err := g.cluster.Propose(ctx, &logpb.Item{Kind: &logpb.Item_AuditPut{AuditPut: &logpb.AuditPut{By: by}}})
	if err != nil || !removed() {
		return MemberCheckResponse{}, err
	}
	g.secret.lastRemoved = r
	return MemberCheckResponse{Removed: true}, nil
}
