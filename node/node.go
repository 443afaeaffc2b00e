// Package node opens, runs and closes one node. It creates the components (broker, consensus, mesh, gossip,
// admin and others) and connects them through the small interfaces that they declare. It also holds the
// policies for the process as a whole: memory, open files, listeners, configuration reloads and rebuilds.
package node

import (
	"cmp"
	"context"
	"crypto"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/bootstrap"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/diskspace"
	"github.com/mqcluster/mqcluster/cluster/gossip"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/cluster/mesh/forward"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/connector"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/history"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/floating"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/login"
	"github.com/mqcluster/mqcluster/ops"
	"github.com/mqcluster/mqcluster/ops/endpoint"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Deps is what a Node needs from the program that runs it.
type Deps struct {
	Logger *slog.Logger
	// Version is the version of the binary, which is reported to the other nodes.
	Version string
	// Reread loads the configuration again. If file is not empty, its content text replaces the node's own
	// file. If Reread is nil, the configuration cannot be reloaded.
	Reread func(file string, text []byte) (*config.Loaded, error)
	// Level, if not nil, is the level of Logger. A reload sets it from log.level.
	Level *slog.LevelVar
	// Fatal ends the process when the node cannot continue without risking acknowledged data. It must not return.
	Fatal func(error)
	// Attend runs wait, a step of Open that can block indefinitely, and meanwhile answers health checks with
	// the reasons that wait reports. It is optional.
	Attend func(wait func(report func(reasons []string)) error) error
	// Now, Wall and Storage are those of consensus.Deps, for tests that run a node on virtual time. Such tests replace
	// the network through the context of Open; see package sockets.
	Now     func() time.Duration
	Wall    func() time.Time
	Storage *consensus.Storage
	// NewServerKeys is that of ca.Deps.
	NewServerKeys func() ([]crypto.Signer, error)
	// ReadEndpoint, if not nil, replaces the host's report on the floating address, for such tests.
	ReadEndpoint func(context.Context) floating.Report
	// IdleCPU makes the machine count as idle, for such tests, whose time has nothing to do with its load.
	IdleCPU bool
}

// Node is one running member of the cluster, with all of its components.
type Node struct {
	cfg  atomic.Pointer[config.Config] // the current configuration
	deps Deps
	log  *slog.Logger
	reg  *prometheus.Registry
	dir  datadir.Dir
	disk *diskspace.Volume // nil if the system does not report free space
	mem  *memoryMonitor
	// record is the node's identity and origin, as stored when it started. Its ClusterName is the name that the
	// cluster had when the node joined.
	record datadir.Record

	identity        *mtls.Identity
	keyring         *ca.Keyring
	authority       *ca.Authority
	access          *login.Authenticator
	members         *membership.Manager
	store           *fsm.Store
	mesh            *mesh.Mesh
	consensus       *consensus.Consensus
	cluster         *cluster.Cluster
	history         *history.Service
	recorded        *history.MessageReader
	operator        *ops.Operator
	haltOperator    atomic.Pointer[ops.Operator] // operator, for rebuilder.halt, which can run before it exists
	endpoint        *endpoint.Service
	takeover        sessionTakeover
	routes          *forward.Forwarder
	gossip          *gossip.Gossip
	broker          *broker.Broker
	connectors      *connector.Manager
	secrets         ca.Secrets
	problems        *problems.Registry
	orphans         orphanedSessions
	matchGeneration int64 // used only by clearTopicCaches
	listeners       listenerSet
	tls             tlsListeners
	admin           *admin.Server
	addresses       addressBook
	events          cluster.EventGate
	queues          queueLimiter
	rebuild         rebuilder
	forming         formationGate
	oldData         oldDataGate
	pressure        memoryPressure
	reload          reloader
	retained        retainedUsage
	loads           sysLoads // used only by publishSys

	started time.Time
	// serving is set once Open has tried to open the client listeners.
	serving   atomic.Bool
	admitting atomic.Bool   // the broker may accept clients
	served    atomic.Bool   // admitting has been true
	wasMember atomic.Bool   // the replicated state has listed this node as a member
	observed  atomic.Uint64 // Raft index up to which events have been dispatched
	left      chan struct{} // closed when the node has left the cluster
	stopAsked chan struct{} // closed when an operator asks the node to stop
	leaveOnce sync.Once
	stopOnce  sync.Once

	ctx       context.Context
	cancel    context.CancelFunc
	wg        sync.WaitGroup
	cleanups  []cleanup
	closeOnce sync.Once
	closeErr  error
}

// cleanup closes one component. Close runs the cleanups in the reverse order of their registration.
type cleanup struct {
	name string
	run  func() error
}

// Open starts a node whose data directory was created by init or join. It returns once the listeners accept
// connections, which may be before the cluster has a leader; Ready reports when the node can serve clients.
// If Open fails, it closes everything that it has opened.
func Open(ctx context.Context, cfg config.Config, deps Deps) (*Node, error) {
	n, err := openOnce(ctx, cfg, deps, nil)
	if damage, ok := errors.AsType[unusableLogError](err); ok {
		return openOnce(ctx, cfg, deps, &damage.cause)
	}
	return n, err
}

// openOnce is one attempt of Open. If damage, found by the previous attempt, is not nil, it first rebuilds
// the node.
func openOnce(ctx context.Context, cfg config.Config, deps Deps, damage *bootstrap.RebuildCause) (_ *Node, err error) {
	deps.Logger = cmp.Or(deps.Logger, slog.New(slog.DiscardHandler))
	if deps.Fatal == nil {
		deps.Fatal = func(err error) { panic(err) }
	}
	n := &Node{
		deps: deps, log: deps.Logger,
		reg: prometheus.NewRegistry(), dir: datadir.Dir(cfg.DataDir),
		started: time.Now(), left: make(chan struct{}), stopAsked: make(chan struct{}),
	}
	n.cfg.Store(&cfg)
	// These components reach the others through the node, because some of those are opened later.
	n.listeners.n, n.tls.n, n.rebuild.n, n.pressure.n, n.queues.n = n, n, n, n, n
	n.reload.n, n.forming.n, n.takeover.n, n.retained.n, n.orphans.n = n, n, n, n, n
	n.rebuild.damage = damage
	n.ctx, n.cancel = context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		if err != nil {
			err = errors.Join(err, n.Close())
		}
	}()
	n.reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	for _, step := range []struct {
		name string
		open func(context.Context) error
	}{
		{"data directory", n.lockDataDir},
		{"identity", n.openIdentity},
		{"rebuild", n.rebuild.runPending},
		{"memory", n.startMemoryMonitor},
		{"disk", n.openDiskMonitor},
		{"state", n.openStore},
		{"queues", n.queues.open},
		{"mesh", n.openMesh},
		{"routes", n.openForwarder},
		{"log", n.openConsensus},
		{"rebuild", n.rebuild.updateAfterLogOpen},
		{"history", n.openHistory},
		{"authority", n.openCA},
		{"members", n.openMembership},
		{"access", n.openAuthentication},
		{"endpoint", n.openEndpoint},
		{"broker", n.openBroker},
		{"connectors", n.openConnectors},
		{"shortage", n.pressure.start},
		{"queue default", n.queues.startFitToVolumes},
		{"session limit", n.startSessionLimiter},
		{"queue limits", n.queues.serve},
		{"operator", n.openOperator},
		{"gossip", n.openGossip},
		{"mesh", n.startMesh},
		{"admin", n.openAdmin},
		{"listeners", n.listeners.open},
		{"metrics", n.registerMetrics},
		{"chores", n.startPeriodicTasks},
		{"backups", func(context.Context) error { return n.operator.ScheduleBackups() }},
	} {
		if err := step.open(ctx); err != nil {
			return nil, fmt.Errorf("start node %s: %w", cfg.Node.ID, n.rebuild.handleOpenError(err))
		}
	}
	return n, nil
}

// Config returns the current configuration. The caller must not modify it.
func (n *Node) Config() *config.Config { return n.cfg.Load() }

func (n *Node) onClose(name string, run func() error) {
	n.cleanups = append(n.cleanups, cleanup{name, run})
}

// Left returns a channel that is closed when the node has been removed from the cluster and should stop.
func (n *Node) Left() <-chan struct{} { return n.left }

// Asked returns a channel that is closed when an operator has asked the node to stop.
func (n *Node) Asked() <-chan struct{} { return n.stopAsked }

// Close drains and stops the node. It transfers leadership, disconnects the clients after Config.Drain.Delay,
// and completes or fails the operations in flight. It is idempotent.
func (n *Node) Close() error {
	n.closeOnce.Do(func() {
		switch {
		case !n.serving.Load() || n.broker == nil || n.ctx.Err() != nil:
		case n.hasLeft():
			n.broker.AnnounceDrain(true) // for the remaining clients, whose sessions stay in the cluster
		case n.consensus.HasLease():
			n.operator.DrainForShutdown()
			n.operator.Tenants.ReportUsage(n.ctx)
		}
		n.cancel()
		var errs []error
		for _, c := range slices.Backward(n.cleanups) {
			if err := c.run(); err != nil {
				errs = append(errs, fmt.Errorf("close %s: %w", c.name, err))
			}
		}
		n.wg.Wait()
		n.closeErr = errors.Join(errs...)
	})
	return n.closeErr
}

// Abort is Close without the drain, and without waiting for other nodes. A test uses it to end the goroutines of a
// node whose crash it simulates.
func (n *Node) Abort() error {
	n.cancel()
	n.gossip.Abort()
	n.broker.Abort()
	n.consensus.Abort()
	return n.Close()
}

// lockDataDir checks that the data directory is initialised, locks it and restricts its file permissions.
func (n *Node) lockDataDir(context.Context) error {
	if !n.dir.Initialised() {
		if err := n.dir.CheckUnused(); err != nil {
			return err
		}
		return fmt.Errorf("the data directory %s is not initialised: create a new cluster with mqcluster init, add this node to an existing one with mqcluster join, or set bootstrap.peers and bootstrap.secret_file", n.dir)
	}
	unlock, err := n.dir.Lock()
	if err != nil {
		return err
	}
	n.onClose("data directory", unlock)
	n.restrictFileModes()
	n.record, err = n.dir.ReadRecord()
	n.forming.initial, n.listeners.witness = n.record.Forming, n.record.Witness
	if err == nil && n.record.Recovering {
		err = errors.New("mqcluster recover did not finish on this node: run it again")
	}
	return errors.Join(err, n.dir.EndCreation())
}

// openIdentity loads the CA keyring and the node's TLS certificate, which it renews if it has expired.
func (n *Node) openIdentity(context.Context) error {
	n.keyring = ca.NewKeyring(n.dir, n.Config().Passphrase)
	if err := n.keyring.EncryptKeys(); err != nil {
		return err
	}
	if !n.keyring.IsEncrypted() {
		n.log.Info("the CA key is stored unencrypted on this node, protected only by its file permissions: set ca.pass_file to encrypt it")
	}
	id, err := mtls.OpenIdentity(n.dir.TLS(), n.record.ClusterID)
	switch {
	case errors.Is(err, mtls.ErrExpired):
		id, err = n.keyring.RenewExpired(n.record.Node, err)
	case bootstrap.IsIdentityDamage(err):
		err = fmt.Errorf("one of ca.crt, node.crt and node.key in %s is damaged (%w): %s", n.dir.TLS(), err, datadir.Remedy)
	}
	if err != nil {
		return err
	}
	if id.ID() != n.Config().Node.ID {
		return fmt.Errorf("the data directory %s belongs to node %s, not to node %s: correct node.id or data_dir, or restore the file %s there if it was lost",
			n.dir, id.ID(), n.Config().Node.ID, config.FileName)
	}
	n.identity = id
	return nil
}

func (n *Node) openStore(ctx context.Context) error {
	s, err := fsm.Open(ctx, n.storeConfig(), fsm.Deps{
		Logger: n.log, Observe: n.events.Observe, Halt: n.rebuild.halt, Room: n.disk.CanStore, OpenLog: consensus.LogReader(n.dir.Raft()),
	})
	if err != nil {
		return err
	}
	n.store, n.oldData = s, oldDataGate{state: s, startedEmpty: s.AppliedIndex() == 0}
	n.onClose("state", func() error {
		n.wg.Wait() // The periodic tasks read the state. Whatever else they could wait for is closed by now.
		return s.Close()
	})
	return nil
}

// restrictFileModes removes group and world permissions from the private files in the data directory.
func (n *Node) restrictFileModes() {
	changed, err := n.dir.RestrictModes()
	if err != nil {
		n.log.Warn("failed to restrict the permissions of files in the data directory", "err", err)
	}
	grouped := 0
	for _, e := range changed {
		if e.Mode.Perm()&0o007 == 0 {
			grouped++
			continue
		}
		n.log.Warn("a private file was accessible to all users and is now restricted to its owner", "file", e.Path, "mode", e.Mode.Perm().String())
	}
	if grouped > 0 {
		n.log.Info("removed group permissions from private files in the data directory", "files", grouped)
	}
}

func (n *Node) openHistory(context.Context) (err error) {
	n.history, err = history.Open(history.Config{Dir: n.dir.History()}, history.Deps{
		Store: n.store, Cluster: n.cluster, Consensus: n.consensus, Disk: n.disk, Logger: n.log, Registerer: n.reg,
	})
	if err != nil {
		return err
	}
	n.recorded = history.NewMessageReader(n.history)
	n.onClose("history", n.history.Close)
	return nil
}
