package bootstrap

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/fault"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// AutoOptions are the options of JoinOrCreate that are not in the configuration.
type AutoOptions struct {
	// Report is called with the reasons why the node is still waiting.
	Report func(waits []string)
	// OpenBackup opens bootstrap.restore_file, which is restored with the options in Restore.
	OpenBackup func() (io.ReadCloser, error)
	Restore    RestoreOptions
}

// JoinOrCreate makes a node without data a member. It joins the cluster of its peers, or creates the cluster if all
// initial peers are empty, and keeps trying until ctx ends. Meanwhile it responds to peers on the mesh port.
func JoinOrCreate(ctx context.Context, cfg config.Config, opts AutoOptions, log *slog.Logger) (err error) {
	if _, err := cfg.Bootstrap.Secret(); err != nil {
		return fmt.Errorf("the data directory %s is empty, and the node cannot join a cluster: %w", cfg.DataDir, err)
	}
	dir := datadir.Dir(cfg.DataDir)
	unlock, err := dir.CreateAndLock()
	if err != nil {
		return err
	}
	defer func() { _ = unlock() }()
	if err := dir.Reset(); err != nil {
		return err
	}
	s := &discoverer{
		env: realEnv{cfg, opts, log}, decide: decide, advertise: cfg.Mesh.Advertise, peers: peersToPoll(cfg), report: opts.Report, membersFile: cfg.Mesh.MembersFile,
		self: membership.Hello{Node: cfg.Node.ID, Empty: !dir.WasRemoved(), Run: datadir.NewID(), Restores: cfg.Bootstrap.RestoreFile != ""},
	}
	port, err := openHelloPort(ctx, cfg, s.hello, log)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, port.Close()) }()
	return s.run(ctx)
}

// openHelloPort opens the mesh port to serve only peer discovery requests, with the usual limits on
// unauthenticated connections. It does not log refusals, because members keep dialling a lost node.
func openHelloPort(ctx context.Context, cfg config.Config, hello func() membership.Hello, log *slog.Logger) (*mesh.Mesh, error) {
	server, err := mtls.SecretServer()
	if err != nil {
		return nil, err
	}
	port, err := mesh.Open(ctx, mesh.Config{Node: cfg.Node.ID, Listen: cfg.Mesh.Listen}, mesh.Deps{TLS: joinOnlyTLS{server}})
	if err != nil {
		return nil, err
	}
	gate := membership.NewSecretGate(cluster.New(cfg.Node.ID, nil, nil, port), cfg.Bootstrap.Secret, log)
	membership.ServeWithSecret(gate, membership.HelloPath, func(context.Context, string, cluster.None) (membership.Hello, error) {
		return hello(), nil
	})
	port.Start()
	return port, nil
}

// joinOnlyTLS is the mesh TLS configuration of a node without a certificate. It serves only mesh.ProtoJoin.
type joinOnlyTLS struct{ server *tls.Config }

func (n joinOnlyTLS) Server() *tls.Config                    { return n.server }
func (joinOnlyTLS) Client(string) *tls.Config                { return nil }
func (joinOnlyTLS) Peer(tls.ConnectionState) (string, error) { return "", errNoPeers }

// realEnv implements discoveryEnv with the real network and data directory.
type realEnv struct {
	cfg  config.Config
	opts AutoOptions
	log  *slog.Logger
}

// callPeer sends one RPC that both sides authenticate with the bootstrap secret. hasCert reports whether the
// peer presented a node certificate, even if the call failed.
func callPeer[Out any](ctx context.Context, cfg config.Config, address, path string, in any) (out Out, hasCert bool, err error) {
	conn, err := membership.DialUnverified(ctx, address)
	if err != nil {
		return out, false, err
	}
	node, _ := mtls.ClaimedNode(conn.ConnectionState())
	secret, err := cfg.Bootstrap.Secret()
	if err != nil {
		_ = conn.Close()
		return out, node != "", err
	}
	out, err = membership.CallWithSecret[Out](ctx, conn, secret, path, in)
	return out, node != "", err
}

func (m realEnv) hello(ctx context.Context, address string) (membership.Hello, bool, error) {
	return callPeer[membership.Hello](ctx, m.cfg, address, membership.HelloPath, cluster.None{})
}

func (m realEnv) join(ctx context.Context, address string) error {
	_, err := joinWith(m.cfg, m.log, func(req membership.JoinRequest) (membership.JoinResponse, error) {
		out, _, err := callPeer[membership.JoinResponse](ctx, m.cfg, address, membership.JoinPath, req)
		return out, err
	})
	return err
}

// discardLog hides the election that creating a cluster involves. Failures are returned as errors.
var discardLog = slog.New(slog.DiscardHandler)

// createCluster makes this node the first of a new cluster, from bootstrap.restore_file if that is set.
func (m realEnv) createCluster(ctx context.Context, initial []string) error {
	secret, err := m.cfg.Bootstrap.Secret()
	if err != nil {
		return err
	}
	f := creator{actor: membership.SecretActor(secret.ID()), initial: initial}
	var result InitResult
	if file := m.cfg.Bootstrap.RestoreFile; file == "" {
		result, err = f.createEmpty(ctx, m.cfg, discardLog)
	} else if result, err = m.restoreFromFile(ctx, f); err != nil {
		err = fmt.Errorf("bootstrap.restore_file %s: %w", file, err)
	}
	if err == nil {
		m.log.Info("created the cluster, because all initial nodes were empty", "cluster", result.ClusterID, "initial_nodes", strings.Join(initial, ","), "backup", m.cfg.Bootstrap.RestoreFile)
	}
	return err
}

func (m realEnv) restoreFromFile(ctx context.Context, f creator) (InitResult, error) {
	in, err := m.opts.OpenBackup()
	if err != nil {
		return InitResult{}, err
	}
	defer in.Close()
	result, err := f.restore(ctx, m.cfg, in, m.opts.Restore, discardLog)
	if err == nil {
		for _, loss := range result.Losses {
			m.log.Warn("the restore did not bring everything back", "lost", loss)
		}
	}
	return result.InitResult, err
}

// ConfirmRemoved asks the peers, and reports whether the leader of this node's cluster confirms that the node is no
// longer a member. Silence, a rejected certificate or another cluster's response is no confirmation. After a
// recovery there can be two leaders. One that still lists the node prevails, unless its side has stopped
// serving. Without a confirmation, obstacle is set if the bootstrap secret is unusable or was refused.
func ConfirmRemoved(ctx context.Context, cfg config.Config) (confirmed bool, obstacle error) {
	own, err := datadir.Dir(cfg.DataDir).ReadRecord()
	if err != nil || own.Node != cfg.Node.ID || own.Recovering {
		return false, nil //nolint:nilerr // opening the node reports it
	}
	if _, err := cfg.Bootstrap.Secret(); err != nil {
		return false, err
	}
	req := membership.MemberCheckRequest{Cluster: own.ClusterID, Node: own.Node, Store: own.Store}
	var removed, member atomic.Bool
	var wg sync.WaitGroup
	peers := peersToPoll(cfg)
	refusals := make([]error, len(peers))
	for i, peer := range peers {
		wg.Go(func() {
			switch resp, _, err := callPeer[membership.MemberCheckResponse](ctx, cfg, peer.address, membership.MemberCheckPath, req); {
			case fault.KindOf(err) == fault.Denied:
				refusals[i] = fmt.Errorf("%s did not admit this node: %w", peer.address, err)
			case err != nil:
			case resp.Removed:
				removed.Store(true)
			default:
				member.Store(true)
			}
		})
	}
	wg.Wait()
	if member.Load() || ctx.Err() != nil {
		return false, nil
	}
	if removed.Load() {
		return true, nil
	}
	return false, cmp.Or(refusals...)
}

// MoveDataAside moves the data of a stopped, removed node to a subdirectory, so that it can join as a new node.
func MoveDataAside(cfg config.Config, log *slog.Logger) error {
	dir := datadir.Dir(cfg.DataDir)
	unlock, err := dir.Lock()
	if err != nil {
		return err
	}
	defer func() { _ = unlock() }()
	log.Warn("this node was removed from the cluster: setting its data aside and joining as a new node", "old_files", dir.Removed())
	return dir.MoveToRemoved()
}
