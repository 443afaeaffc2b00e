package bootstrap

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/internal/sockets"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Join makes this machine a node of the cluster at opts.Address. The private key never leaves this machine,
// and the token is sent only after the server has presented a certificate of the CA that the token pins. The
// node later starts as a non-voter. A repeated Join uses the same key, and so the same use of the token.
func Join(ctx context.Context, cfg config.Config, opts JoinOptions, log *slog.Logger) (JoinResult, error) {
	dir := datadir.Dir(cfg.DataDir)
	if dir.Initialised() {
		m, err := dir.ReadRecord()
		if err != nil {
			return JoinResult{}, err
		}
		if opts.Witness && !m.Witness {
			return JoinResult{}, fmt.Errorf("node %s is a member, but not a witness: omit --witness, "+
				"or run mqcluster leave, empty %s and join again", m.Node, dir)
		}
		result := JoinResult{Already: true, ClusterID: m.ClusterID, Node: m.Node, CAFile: filepath.Join(dir.TLS(), "ca.crt")}
		if opts.Confirm {
			var confirmed bool
			confirmed, err = confirmJoined(ctx, dir, m, opts.Address)
			result.Unconfirmed = !confirmed
		}
		return result, err
	}
	token, err := mtls.ParseToken(opts.Token)
	if err != nil {
		return JoinResult{}, err
	}
	unlock, err := lockAndPrepare(dir)
	if err != nil {
		return JoinResult{}, err
	}
	defer func() { _ = unlock() }()
	return joinWith(cfg, log, func(req membership.JoinRequest) (membership.JoinResponse, error) {
		req.Token, req.Replace, req.ServingOnly, req.Witness = opts.Token, opts.Replace, opts.ServingOnly, opts.Witness
		for round := 0; ; round++ {
			out, err := sendJoin(ctx, opts.Address, token, req)
			if opts.OnRetry == nil || !isRetryable(err) {
				return out, err
			}
			opts.OnRetry([]string{err.Error()})
			if !retryBackoff.Wait(ctx, round) {
				return out, ctx.Err()
			}
		}
	})
}

// isRetryable reports whether a join that failed with err may succeed later without an operator's help.
func isRetryable(err error) bool {
	if _, unreachable := errors.AsType[unreachableError](err); unreachable {
		return !errors.Is(err, mtls.ErrPin)
	}
	kind := fault.KindOf(err)
	return kind == fault.Unavailable || kind == fault.Internal
}

// unreachableError means that no member responded to a join request.
type unreachableError struct {
	address string
	cause   error
}

func (e unreachableError) Unwrap() error { return e.cause }

func (e unreachableError) Error() string {
	return fmt.Sprintf("cannot reach the cluster at %s: %s; specify the address of a node's mesh port (7883 by default) and a join token from this cluster", e.address, mtls.Describe(e.cause))
}

// joinWith builds a join request and calls send with it. From the response it writes the node's certificate,
// an empty Raft log and node.json to the data directory, which the caller has locked and prepared.
func joinWith(cfg config.Config, log *slog.Logger, send func(membership.JoinRequest) (membership.JoinResponse, error)) (JoinResult, error) {
	dir := datadir.Dir(cfg.DataDir)
	csr, keyPEM, err := mtls.NodeRequest(dir.TLS())
	if err != nil {
		return JoinResult{}, err
	}
	store, err := beginCreation(dir)
	if err != nil {
		return JoinResult{}, err
	}
	out, err := send(membership.JoinRequest{
		Node: cfg.Node.ID, Store: store, Address: cfg.Mesh.Advertise, Names: ca.ServerNames(cfg), CSR: csr, Level: fsm.Level,
	})
	if err != nil {
		return JoinResult{}, err
	}
	if _, err := mtls.CreateIdentity(dir.TLS(), out.ClusterID, mtls.Material{Cert: out.Cert, Key: keyPEM, CA: out.CA}); err != nil {
		return JoinResult{}, err
	}
	if err := raftlog.Create(dir.Raft()); err != nil {
		return JoinResult{}, err
	}
	m := datadir.Record{ClusterID: out.ClusterID, ClusterName: out.ClusterName, Node: cfg.Node.ID, Store: store, Peers: out.Peers, Generation: out.Generation, Recoveries: out.Recoveries}
	m.Witness = out.Witness
	if err := dir.WriteRecord(m); err != nil {
		return JoinResult{}, err
	}
	log.Info("joined the cluster", "cluster", out.ClusterID)
	return JoinResult{ClusterID: out.ClusterID, Node: cfg.Node.ID, CAFile: filepath.Join(dir.TLS(), "ca.crt")}, nil
}

// sendJoin sends a join request over TLS, and trusts only the CA that the token pins.
func sendJoin(ctx context.Context, address string, token mtls.Token, req membership.JoinRequest) (membership.JoinResponse, error) {
	c := newDirectClient(address, mtls.JoinClient(token, mesh.ProtoJoin), cluster.Timeout)
	out, err := cluster.Post[membership.JoinResponse](ctx, c, "http://cluster/v1/join", req)
	if err != nil && fault.KindOf(err) == "" {
		return out, unreachableError{address, err}
	}
	return out, err
}

// newDirectClient returns an HTTP client that always dials address, and allows dialTimeout for the connection and
// its TLS handshake. cluster.Post sets each call's timeout.
func newDirectClient(address string, settings *tls.Config, dialTimeout time.Duration) *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, dialTimeout)
			defer cancel()
			conn, err := sockets.DialTLS(ctx, address, settings)
			if err != nil {
				return nil, err
			}
			return conn, nil
		},
		DisableKeepAlives: true,
	}}
}

// HasJoined reports whether the data directory already holds a node, so that Join needs no token.
func HasJoined(cfg config.Config) bool { return datadir.Dir(cfg.DataDir).Initialised() }

// JoinOptions are the options of Join that are not in the configuration.
type JoinOptions struct {
	Address string // host:port of a member's mesh port
	Token   string
	// Replace is the ID of a dead member that this node replaces, or empty.
	Replace string
	// ServingOnly makes this node serve clients without ever becoming a voter.
	ServingOnly bool
	// Witness makes this node a voter that serves no clients and runs no connectors.
	Witness bool
	// OnRetry, if set, makes Join retry while the cluster is unreachable or leaderless, and gets the reason.
	OnRetry func(waits []string)
	// Confirm makes a node that has already joined ask the member at Address whether it is still a member.
	Confirm bool
}

// JoinResult describes the node that Join created or, if Already is set, found in the data directory.
type JoinResult struct {
	Already   bool   `json:"already"`
	ClusterID string `json:"cluster_id"`
	Node      string `json:"node"`
	CAFile    string `json:"ca_file"`
	// Unconfirmed is set if JoinOptions.Confirm found no member that serves.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
}

// joinPropagationDelay is how long a member may reject a node that has just joined through another member.
const joinPropagationDelay = 2 * time.Second

// confirmJoined asks the member at an address whether the node in a data directory still belongs to
// its cluster. It fails if the node does not, and returns false if it cannot find out.
func confirmJoined(ctx context.Context, dir datadir.Dir, own datadir.Record, address string) (confirmed bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout+joinPropagationDelay)
	defer cancel()
	node, clusterID, err := membership.UnverifiedIdentity(ctx, address)
	if err != nil {
		return false, nil //nolint:nilerr // join must be repeatable while the cluster is down
	}
	if clusterID != own.ClusterID {
		return false, fmt.Errorf("%s holds node %s of cluster %s, but %s belongs to cluster %s: check the address, or join with an empty data directory", dir, own.Node, own.ClusterID, address, clusterID)
	}
	q := newProber(dir, own.ClusterID)
	var m LiveMember
	settle, stop := context.WithTimeout(ctx, joinPropagationDelay)
	defer stop()
	_ = cluster.Await(settle, retryInterval, func() bool { // m has the outcome
		m, _ = q.probe(ctx, consensus.Server{Node: node, Address: address})
		return !m.Refuses
	})
	if m.Refuses {
		return false, fmt.Errorf("%s holds the data of node %s, which node %s rejects because it was removed or replaced: confirm that with mqcluster status on a member, then empty the directory and join again", dir, own.Node, node)
	}
	return m.Serves, nil
}
