package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/backup"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/datadir"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// The limits of the first join token, which mqcluster init prints.
const (
	initTokenUses = 10
	initTokenTTL  = 24 * time.Hour
)

// Init creates the first node of a new cluster: the CA, the node's certificate, a Raft log with one voter,
// and a join token. It is atomic, because the next Init discards what an interrupted one has left. It changes
// nothing if the directory already holds a node.
func Init(ctx context.Context, cfg config.Config, log *slog.Logger) (InitResult, error) {
	dir := datadir.Dir(cfg.DataDir)
	if dir.Initialised() {
		m, err := dir.ReadRecord()
		if err != nil {
			return InitResult{}, err
		}
		return InitResult{
			Already: true, ClusterID: m.ClusterID, ClusterName: m.ClusterName, Node: m.Node,
			MeshAddress: cfg.Mesh.Advertise, CAFile: filepath.Join(dir.TLS(), "ca.crt"),
		}, nil
	}
	if err := checkNoCluster(ctx, cfg); err != nil {
		return InitResult{}, err
	}
	unlock, err := lockAndPrepare(dir)
	if err != nil {
		return InitResult{}, err
	}
	defer func() { _ = unlock() }()
	return creator{}.createEmpty(ctx, cfg, log)
}

// lockAndPrepare locks a data directory that holds no node, and deletes what an earlier attempt left. The
// lock comes first, because another process may be creating a node there.
func lockAndPrepare(dir datadir.Dir) (unlock func() error, err error) {
	if unlock, err = dir.CreateAndLock(); err != nil {
		return nil, err
	}
	if err := dir.Prepare(); err != nil {
		return nil, errors.Join(err, unlock())
	}
	return unlock, nil
}

// beginCreation marks the directory as holding an unfinished node, and returns that node's store ID.
func beginCreation(dir datadir.Dir) (store string, err error) {
	if err := dir.BeginCreation(); err != nil {
		return "", err
	}
	return dir.StoreID()
}

// checkNoCluster returns an error if a configured peer is already a member of a cluster. It ignores a peer
// that does not respond, because an operator has explicitly asked for a new cluster.
func checkNoCluster(ctx context.Context, cfg config.Config) error {
	peers := peersToPoll(cfg)
	living := make([]string, len(peers))
	var wg sync.WaitGroup
	for i, peer := range peers {
		wg.Go(func() {
			if node, cluster, err := membership.UnverifiedIdentity(ctx, peer.address); err == nil {
				living[i] = fmt.Sprintf("node %s of cluster %s at %s", node, cluster, peer.address)
			}
		})
	}
	wg.Wait()
	if living = slices.DeleteFunc(living, func(s string) bool { return s == "" }); len(living) > 0 {
		return fmt.Errorf("a cluster is already running (%s): use mqcluster join, or remove those nodes from mesh.peers and bootstrap.peers to create a separate cluster", strings.Join(living, ", "))
	}
	return ctx.Err()
}

// creator creates the first node of a cluster. The zero value is for mqcluster init and mqcluster restore.
type creator struct {
	// actor is the audit log's name for an automatic start, which creates no join token.
	actor string
	// initial are the IDs of the nodes that agreed to an automatic start.
	initial []string
}

// createEmpty creates a cluster without data in a locked, prepared directory.
func (f creator) createEmpty(ctx context.Context, cfg config.Config, log *slog.Logger) (_ InitResult, err error) {
	dir := datadir.Dir(cfg.DataDir)
	m := datadir.Record{Node: cfg.Node.ID}
	if m.Store, err = beginCreation(dir); err != nil {
		return InitResult{}, err
	}
	self := consensus.Server{Node: m.Node, Store: m.Store, Address: cfg.Mesh.Advertise, Voter: true}
	if err := consensus.Bootstrap(ConsensusConfig(cfg, m, ""), []consensus.Server{self}); err != nil {
		return InitResult{}, fmt.Errorf("create the Raft log: %w", err)
	}
	return f.initFirstNode(ctx, cfg, m, nil, log)
}

// initFirstNode creates the CA and certificate of a cluster's first node, commits the initial commands to its
// new Raft log, and writes node.json. whole is the backup that the state was restored from, or nil.
func (f creator) initFirstNode(ctx context.Context, cfg config.Config, m datadir.Record, whole *backup.Summary, log *slog.Logger) (InitResult, error) {
	dir := datadir.Dir(cfg.DataDir)
	m.ClusterName, m.Forming = cfg.Cluster.Name, f.initial
	if whole != nil && m.ClusterName == config.Defaults().Cluster.Name {
		m.ClusterName = whole.ClusterName
	}
	cas, err := initialCAs(whole)
	if err != nil {
		return InitResult{}, err
	}
	ca := cas[0]
	m.ClusterID = ca.ClusterID()
	cert, err := createIdentity(dir, ca, cfg, cas[1:]...)
	if err != nil {
		return InitResult{}, err
	}
	token, err := mtls.NewToken(ca.Pin())
	if err != nil {
		return InitResult{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	until := time.Now().Add(initTokenTTL)
	err = runOffline(ctx, cfg, m, log, func(ctx context.Context, c *consensus.Consensus, store *fsm.Store) error {
		if whole != nil {
			until = tokenExpiry(store, whole)
		}
		items := append(initialSettings(store.Settings(), cas), firstNodeCommands(cfg, m, cert)...)
		items = append(items, f.tokenOrAudit(m, whole, token, until))
		if whole == nil {
			// A new cluster denies access to all topics by default.
			items = append(items, &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{Subject: auth.Everyone, Rules: fsm.RuleRecords(DefaultRules())}}})
			for _, put := range []*logpb.SettingPut{
				{Key: fsm.SettingOverlap + fsm.DefaultSuffix, Value: fsm.OverlapSeparate}, {Key: fsm.SettingNoTopicAliases, Value: "0"},
			} {
				items = append(items, &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: put}})
			}
		} else {
			items = append(items, restoredCommand(whole.CompleteUntil(), time.Now()))
			if move := store.Connectors()[fsm.MoveConnector]; move != nil {
				items = append(items, pauseMigrationCommand(move))
			}
		}
		return proposeEach(ctx, c, items)
	})
	if err != nil {
		return InitResult{}, fmt.Errorf("create the Raft log: %w", err)
	}
	if err := dir.WriteRecord(m); err != nil {
		return InitResult{}, err
	}
	return InitResult{
		ClusterID: m.ClusterID, ClusterName: m.ClusterName, Node: m.Node, MeshAddress: cfg.Mesh.Advertise,
		CAFile:      filepath.Join(dir.TLS(), "ca.crt"),
		JoinCommand: membership.JoinCommand(cfg.Mesh.Advertise, token), Token: token.String(), TokenUntil: until,
	}, nil
}

// tokenOrAudit returns the command that stores the first join token. After an automatic start no
// operator would see the token, so it returns an audit record instead.
func (f creator) tokenOrAudit(m datadir.Record, whole *backup.Summary, token mtls.Token, until time.Time) *logpb.Item {
	if f.actor == "" {
		return &logpb.Item{Kind: &logpb.Item_TokenPut{TokenPut: &logpb.TokenPut{Id: token.ID(), Hash: token.Hash(), ExpiresAt: until.UnixMilli(), Uses: initTokenUses}}}
	}
	by := &logpb.By{Actor: f.actor, Node: m.Node, Operation: "init", Subject: m.ClusterID, Detail: "all initial nodes were empty"}
	if whole != nil {
		by.Operation = "restore"
	}
	return &logpb.Item{Kind: &logpb.Item_AuditPut{AuditPut: &logpb.AuditPut{By: by}}}
}

// initialCAs returns the CAs in the backup, if it has any, or a new one. The first signs node certificates.
func initialCAs(whole *backup.Summary) (all []*mtls.CA, err error) {
	if whole == nil || whole.CA == nil {
		ca, err := mtls.NewCA(datadir.NewID(), time.Now())
		return []*mtls.CA{ca}, err
	}
	for saved := whole.CA; saved != nil; saved = saved.Other {
		ca, err := mtls.ParseCA(saved.Cert, saved.Key)
		if err != nil {
			return nil, fmt.Errorf("read the CA from the backup: %w", err)
		}
		all = append(all, ca)
	}
	return all, nil
}

// initialSettings returns the commands that set a new cluster's settings, given those restored from a backup.
func initialSettings(restored map[string]string, cas []*mtls.CA) (items []*logpb.Item) {
	put := func(key, value string) {
		items = append(items, &logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: key, Value: value}}})
	}
	// If the backup has both CAs of a rotation, its TrustConfig stays, and the rotation continues.
	if len(cas) == 1 {
		items = append(items, ca.NewTrustConfig(cas[0]).Command())
	}
	put(fsm.SettingBackupCAKey+fsm.DefaultSuffix, "on")
	put(fsm.SettingBackupHistory+fsm.DefaultSuffix, "on")
	for key := range restored {
		if strings.HasPrefix(key, backup.JobSettingPrefix) {
			put(key, "") // a schedule of the old cluster would only become stale
		}
	}
	return items
}

// firstNodeCommands returns the commands that store the cluster's ID and name, and its first member.
func firstNodeCommands(cfg config.Config, m datadir.Record, cert *mtls.Identity) []*logpb.Item {
	return []*logpb.Item{
		{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: cluster.SettingID, Value: m.ClusterID}}},
		{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: cluster.SettingName, Value: m.ClusterName}}},
		{Kind: &logpb.Item_MemberPut{MemberPut: &logpb.MemberPut{Node: m.Node, Store: m.Store, Address: cfg.Mesh.Advertise, Voter: true}}},
		{Kind: &logpb.Item_CertPut{CertPut: &logpb.CertPut{
			Serial: mtls.Serial(cert.Leaf()), Subject: m.Node, Kind: ca.KindNode,
			NotBefore: cert.Leaf().NotBefore.Unix(), NotAfter: cert.Leaf().NotAfter.Unix(),
		}}},
	}
}

// DefaultRules returns the ACL of the subject "*" in a new cluster, which denies everything. It is stored
// explicitly, so that mqcluster acl get shows where to begin.
func DefaultRules() []auth.Rule { return []auth.Rule{{Action: auth.Both, Filter: "#"}} }

// createIdentity saves the CAs with their keys, and issues the first node's certificate with authority.
func createIdentity(dir datadir.Dir, authority *mtls.CA, cfg config.Config, others ...*mtls.CA) (*mtls.Identity, error) {
	for _, part := range []string{dir.CA(), dir.NextCA(), dir.TLS()} {
		if err := os.RemoveAll(part); err != nil {
			return nil, fmt.Errorf("clean up after an incomplete init: %w", err)
		}
	}
	var trusted []byte
	keyring := ca.NewKeyring(dir, cfg.Passphrase)
	for _, ca := range append([]*mtls.CA{authority}, others...) {
		trusted = append(trusted, ca.CertPEM()...)
		if err := keyring.Save(ca); err != nil {
			return nil, err
		}
	}
	return issueIdentity(dir, authority, cfg, trusted)
}

// issueIdentity signs this node's certificate locally, and saves it with its key and the trusted CAs.
func issueIdentity(dir datadir.Dir, authority *mtls.CA, cfg config.Config, trusted []byte) (*mtls.Identity, error) {
	csr, keyPEM, err := mtls.NodeRequest(dir.TLS())
	if err != nil {
		return nil, err
	}
	cert, err := authority.Sign(csr, mtls.Profile{Kind: mtls.KindNode, Name: cfg.Node.ID, Names: ca.ServerNames(cfg)}, time.Now())
	if err != nil {
		return nil, err
	}
	return mtls.CreateIdentity(dir.TLS(), authority.ClusterID(), mtls.Material{Cert: cert, Key: keyPEM, CA: trusted})
}

func proposeEach(ctx context.Context, c *consensus.Consensus, items []*logpb.Item) error {
	for _, it := range items {
		if _, err := c.Propose(ctx, it); err != nil {
			return err
		}
	}
	return nil
}

// runOffline opens the Raft log and state of a sole voter without a network, runs f, and closes them again.
func runOffline(ctx context.Context, cfg config.Config, m datadir.Record, log *slog.Logger, f func(context.Context, *consensus.Consensus, *fsm.Store) error) (err error) {
	ctx, halt := context.WithCancelCause(ctx)
	defer halt(nil)
	dir := datadir.Dir(cfg.DataDir)
	var events cluster.EventGate
	store, err := fsm.Open(ctx, fsm.Config{Dir: dir.State(), Node: m.Node}, fsm.Deps{
		Logger: log, Halt: halt, Observe: events.Observe, OpenLog: consensus.LogReader(dir.Raft()),
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close(), context.Cause(ctx)) }()
	start := time.Now()
	c, err := consensus.Open(ctx, ConsensusConfig(cfg, m, ""), consensus.Deps{
		FSM: store, State: store, Network: noNetwork{}, Fatal: halt, Logger: log, NextDue: store.Due,
		// No client is served, so the lease can follow the same clock as the timers.
		Now: func() time.Duration { return time.Hour + time.Since(start) },
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	events.Open(func(es []fsm.Event) {
		for _, e := range es {
			c.HandleEvent(e)
		}
	})
	return f(ctx, c, store)
}

// noNetwork is the Raft transport of a node without peers. Every dial fails.
type noNetwork struct{}

var errNoPeers = errors.New("there is no other node yet")

func (noNetwork) Dial(context.Context, string, string) (net.Conn, error) { return nil, errNoPeers }

// ConsensusConfig builds a consensus.Config from a node's configuration and its node.json record.
func ConsensusConfig(cfg config.Config, m datadir.Record, version string) consensus.Config {
	return consensus.Config{
		Dir: datadir.Dir(cfg.DataDir).Raft(), Node: m.Node, Store: m.Store, Address: cfg.Mesh.Advertise,
		Generation: m.Generation,
		Level:      fsm.Level, Version: version,
		HeartbeatTimeout: cfg.Raft.Heartbeat, ElectionTimeout: cfg.Raft.Election,
		CommitTimeout: cfg.Raft.Commit, Gather: cfg.Raft.Gather, Lease: cfg.Raft.Lease,
		SnapshotInterval: cfg.Raft.SnapshotInterval, SnapshotThreshold: uint64(cfg.Raft.SnapshotThreshold), TrailingLogs: uint64(cfg.Raft.TrailingLogs),
	}
}

// InitResult describes the node that Init created, or found in the data directory.
type InitResult struct {
	Already     bool      `json:"already"` // the node was initialised before
	ClusterID   string    `json:"cluster_id"`
	ClusterName string    `json:"cluster_name"`
	Node        string    `json:"node"`
	MeshAddress string    `json:"mesh_address"`
	CAFile      string    `json:"ca_file"`
	JoinCommand string    `json:"join_command,omitempty"`
	Token       string    `json:"-"` // the join token in JoinCommand
	TokenUntil  time.Time `json:"token_until,omitzero"`
}
