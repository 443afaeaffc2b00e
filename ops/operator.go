// Package ops implements the operations of the admin API. Each subject has a package below this one, with a
// Service that registers its own operations and mesh RPCs. This package connects them, and implements the
// operations on nodes: status, health, members, drain, clock, verification and diagnostics.
package ops

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/admin/syslog"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/cluster/ca"
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/diskspace"
	"github.com/mqcluster/mqcluster/cluster/membership"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/connector"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/history"
	"github.com/mqcluster/mqcluster/internal/datadir"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/login"
	"github.com/mqcluster/mqcluster/ops/access"
	"github.com/mqcluster/mqcluster/ops/alarms"
	"github.com/mqcluster/mqcluster/ops/apply"
	"github.com/mqcluster/mqcluster/ops/backups"
	"github.com/mqcluster/mqcluster/ops/change"
	"github.com/mqcluster/mqcluster/ops/clients"
	"github.com/mqcluster/mqcluster/ops/connectors"
	"github.com/mqcluster/mqcluster/ops/devices"
	"github.com/mqcluster/mqcluster/ops/explore"
	"github.com/mqcluster/mqcluster/ops/histories"
	"github.com/mqcluster/mqcluster/ops/imports"
	"github.com/mqcluster/mqcluster/ops/kinds"
	"github.com/mqcluster/mqcluster/ops/logins"
	"github.com/mqcluster/mqcluster/ops/messages"
	"github.com/mqcluster/mqcluster/ops/selfcheck"
	"github.com/mqcluster/mqcluster/ops/settings"
	"github.com/mqcluster/mqcluster/ops/shares"
	"github.com/mqcluster/mqcluster/ops/stats"
	"github.com/mqcluster/mqcluster/ops/tenantapi"
	"github.com/mqcluster/mqcluster/ops/tenants"
	"github.com/mqcluster/mqcluster/ops/tokens"
	"github.com/mqcluster/mqcluster/ops/trace"
	"github.com/mqcluster/mqcluster/ops/verify"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// Node has the callbacks through which an Operator queries and controls the node that it runs in.
type Node struct {
	// Serving reports whether a listener is open, and Admitting whether the broker accepts clients.
	Serving, Admitting func() bool
	// Awaiting says which members a new or upgraded cluster waits for before it accepts clients, or returns "".
	Awaiting func() string
	// Closed returns the listeners that could not be opened as configured.
	Closed func() []api.ClosedListener
	// Endpoint returns the state of the floating address or nil, and for how long it has had no standby.
	Endpoint func() (*api.FloatingAddress, time.Duration)
	// FilesWanted returns how many file descriptors the node's limits require, or 0 if clients are unlimited.
	FilesWanted func() uint64
	// PlanConfig previews a reload of the node's configuration, and ApplyConfig performs it.
	PlanConfig, ApplyConfig api.Do[api.ConfigRequest, api.ConfigResult]
	// GroupDevices reports how the devices of the cluster connect and log in.
	GroupDevices api.Do[api.ProfileRequest, []api.DeviceGroup]
	// Admit re-evaluates immediately whether the broker may accept clients.
	Admit func()
	// ConfigProblem returns how the configuration file differs from the running configuration, or "".
	ConfigProblem func() string
	// CheckRestart returns why the node would not start again with its files as they are.
	CheckRestart func(context.Context) error
	// Refusing describes the clients that the node refuses because memory is low, or returns "".
	// RefusesAll reports whether it refuses every new client, and RefusedUsers otherwise lists the users.
	Refusing, RefusedUsers func() string
	RefusesAll             func() bool
	// Abandoned describes the offline sessions if they are why memory is low, or returns nil.
	Abandoned func() *fsm.SessionSet
	// Memory returns the bytes in use and the node's memory limit, which is 0 if there is none.
	Memory func() (used, limit uint64)
	// Dropped returns the number of messages that were dropped because of a queue limit.
	Dropped   func() int64
	Listeners func() []Listener
	// Leave asks the node to stop because it is no longer a member. Stop does so at an operator's request.
	Leave func(why string)
	Stop  func()
	// Rebuild restarts the node to replace its state, which differs from the quorum's. LastRebuild returns
	// nil unless a rebuild is running or its old files are still on disk.
	Rebuild     func(reason string)
	LastRebuild func() *api.Rebuild
}

// Listener is the TLS configuration of one of the node's listeners, with its name and address.
type Listener struct {
	*mtls.Listener
	Name, Address string
}

// State is the part of fsm.Store that the operations on nodes and the services read.
type State interface {
	access.State
	alarms.State
	apply.State
	backups.State
	change.State
	clients.State
	connectors.State
	devices.State
	explore.State
	histories.State
	imports.State
	logins.State
	messages.State
	selfcheck.State
	settings.State
	shares.State
	stats.State
	tenantapi.State
	tenants.State
	tokens.State
	trace.State
	verify.State
	AlarmOptions() *logpb.AlarmOptions
	Alarms() fsm.Alarms
	AuditReach() fsm.AuditReach
	FullQueues() fsm.FullQueues
	Catalogue() *fsm.Catalogue
	EachDevice(yield func(fsm.Device) bool) error
	EachSession(yield func(fsm.SessionBrief) bool)
	Limits() fsm.Limits
	Members() []*logpb.Member
	OfflineSessions(awayFor time.Duration) fsm.SessionSet
	Policy() *auth.Policy
	Reached() uint32
	Setting(key string) (string, bool)
	Stored() (messages, bytes int64, ok bool)
}

// Broker is the part of broker.Broker that the operations on nodes and the services use.
type Broker interface {
	access.Broker
	clients.Broker
	devices.Broker
	explore.Broker
	messages.Broker
	stats.Broker
	tenantapi.Broker
	tenants.Broker
	trace.Broker
	AnnounceDrain(permanent bool)
	Drain(ctx context.Context, rate int) error
	ShedClients(ctx context.Context, n int) int
	SlowAcksFor() time.Duration
	Stats() broker.Stats
	Undrain()
}

// Forwarder is the part of forward.Forwarder that the services use.
type Forwarder interface {
	messages.Forwarder
	trace.Forwarder
}

// Deps has the node's components and the facts about it that an Operator needs.
type Deps struct {
	Config  func() *config.Config // returns the running configuration, which a reload can change
	Version string
	Started time.Time
	// JoinedName is the name that the cluster had when the node joined it.
	JoinedName string
	StoreID    string
	Generation string
	LoginFile  string // stores the dashboard sessions that are valid only on this node
	Node       Node

	Cluster    *cluster.Cluster
	Consensus  *consensus.Consensus
	Store      State
	Broker     Broker
	Forwarder  Forwarder
	Authority  *ca.Authority
	Auth       *login.Authenticator
	Connectors *connector.Manager
	Members    *membership.Manager
	Identity   *mtls.Identity
	Disk       *diskspace.Volume
	History    *history.Service
	Recorded   *history.MessageReader
	ProblemLog *problems.Registry
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Operator is a node's admin service. It holds the services of all subjects, and implements admin.Health
// and the operations on nodes.
type Operator struct {
	Deps
	// Operations and TenantOperations are complete when Open returns.
	Operations, TenantOperations api.Operations

	// The node calls these services directly.
	Changes  *change.Service
	Alarms   *alarms.Service
	Apply    *apply.Service
	Checker  *selfcheck.Checker
	Devices  *devices.Service
	Explorer *explore.Service
	Logins   *logins.Service
	Stats    *stats.Service
	Tenants  *tenants.Service
	Traces   *trace.Service

	access  *access.Service
	backups *backups.Service
	clients *clients.Service
	verify  *verify.Service

	statusRPC  *cluster.RPC[cluster.None, nodeStatus]
	restartRPC *cluster.RPC[cluster.None, string]
	drainRPC   *cluster.RPC[drainRequest, cluster.None]
	shedRPC    *cluster.RPC[shedRequest, shedResponse]
	clockRPC   *cluster.RPC[api.ClockRequest, api.ClockReading]

	drains      drainTracker
	othersValid atomic.Bool           // the last result of hasOtherValidNode; the alarms renew it every few seconds
	rejoinErr   atomic.Pointer[error] // see CannotRejoin

	ctx    context.Context //nolint:containedctx // it ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// Open creates the services and registers their RPCs. It must be called before the mesh is started.
func Open(ctx context.Context, d Deps) (*Operator, error) {
	op := &Operator{Deps: d}
	op.ctx, op.cancel = context.WithCancel(context.WithoutCancel(ctx))
	op.Changes = &change.Service{
		Cluster: d.Cluster, Store: d.Store, Logger: d.Logger,
		WaitApplied: d.Consensus.WaitApplied, AwaitEnforced: d.Auth.AwaitEnforced, LeaderApplied: op.leaderAppliedIndex,
	}
	network, address, err := d.Config().Audit.SyslogAddress()
	if err != nil {
		return nil, err
	}
	if network != "" {
		op.Changes.Syslog = syslog.Open(network, address, func(err error) {
			d.ProblemLog.Record(problems.Report{Reason: "syslog", Source: address, Detail: []any{"err", err}})
		})
	}
	o := &op.Operations
	op.Changes.Register(o)
	op.registerNodeOperations(o)
	op.openClientServices(o)
	if err := op.openManagementServices(o); err != nil {
		return op, err
	}
	op.TenantOperations = tenantapi.Operations(tenantapi.Deps{
		Park: o, Store: d.Store, Broker: d.Broker, CatchUp: op.Changes.CatchUp, CountRefusals: op.Tenants.CountRefusals,
	})
	return op, nil
}

func (op *Operator) registerNodeOperations(o *api.Operations) {
	op.statusRPC = cluster.Serve(op.Cluster, "/v1/node", op.handleStatus)
	op.restartRPC = cluster.Serve(op.Cluster, "/v1/restart/check", op.handleRestartCheck)
	op.drainRPC = cluster.Serve(op.Cluster, "/v1/drain", op.handleDrain)
	op.shedRPC = cluster.Serve(op.Cluster, "/v1/shed", op.handleShed)
	op.clockRPC = cluster.Serve(op.Cluster, "/v1/clock", op.handleClock)
	op.verify = verify.Serve(op.ctx, op.Cluster, op.Store, op.Consensus, op.Logger)
	op.openSelfCheck()
	op.registerListeners(o)
	o.Status, o.Overview, o.Checkup = op.Status, op.Overview, op.Checkup
	o.Verify, o.VerifyHistory, o.Debug = op.Verify, op.VerifyHistory, op.Debug
	o.PlanDrain, o.BeginDrain, o.EndDrain = op.PlanDrain, op.BeginDrain, op.EndDrain
	o.Drain, o.Leave, o.Balance, o.CheckStop = op.Drain, op.Leave, op.Balance, op.CheckStop
	o.GroupDevices = op.Node.GroupDevices
	o.PlanConfig, o.ApplyConfig, o.Clock = op.Node.PlanConfig, op.Node.ApplyConfig, op.Clock
}

func (op *Operator) openClientServices(o *api.Operations) {
	c, store := op.Cluster, op.Store
	op.clients = &clients.Service{
		Cluster: c, Store: store, Broker: op.Broker, ProblemLog: op.ProblemLog, Logger: op.Logger, Changes: op.Changes,
	}
	op.Explorer = explore.Serve(explore.Deps{
		Cluster: c, Store: store, Broker: op.Broker, History: op.History,
		RoutesSynced: op.Forwarder.Synced, Memory: op.Node.Memory,
	})
	op.Stats = &stats.Service{
		Cluster: c, Store: store, Broker: op.Broker, Members: op.Members, Logger: op.Logger, Clients: op.clients,
		Started: op.Started, Dir: datadir.Dir(op.Config().DataDir), Dropped: op.Node.Dropped, PollMembers: op.fetchCounters,
	}
	op.Traces = &trace.Service{Cluster: c, Store: store, Broker: op.Broker, Forwarder: op.Forwarder, Running: op.ctx}
	registerAll(o, op.clients, op.Explorer, op.Stats, op.Traces, &messages.Service{
		Cluster: c, Consensus: op.Consensus, Store: store, Broker: op.Broker, Forwarder: op.Forwarder,
		Explorer: op.Explorer, Changes: op.Changes,
	})
}

// openManagementServices creates the services for users, devices, backups, settings and other stored objects.
func (op *Operator) openManagementServices(o *api.Operations) error {
	cfg, c, store, changes, log, reg := op.Config, op.Cluster, op.Store, op.Changes, op.Logger, op.Registerer
	op.access = &access.Service{
		Config: cfg, Generation: op.Generation, Cluster: c, Store: store, Broker: op.Broker,
		Authority: op.Authority, Auth: op.Auth, Changes: changes, ExternalLogins: op.Auth.AdmitsUnknownUsers,
	}
	op.Devices = &devices.Service{
		Cluster: c, Store: store, Broker: op.Broker, History: op.History, Changes: changes, Access: op.access, Clients: op.clients,
	}
	op.backups = &backups.Service{
		Config: cfg, Version: op.Version, Generation: op.Generation, Cluster: c, Consensus: op.Consensus, Store: store,
		Authority: op.Authority, Identity: op.Identity, Disk: op.Disk, History: op.History,
		Logger: log, Registerer: reg, Changes: changes,
	}
	op.Logins = &logins.Service{
		Config: cfg, Cluster: c, Store: store, Auth: op.Auth, Logger: log, Changes: changes, File: op.LoginFile,
	}
	registerAll(o, op.access, op.Devices, op.backups, op.Logins,
		&tokens.Service{Config: cfg, Store: store, Identity: op.Identity, Changes: changes},
		&settings.Service{Store: store, Changes: changes},
		&connectors.Service{Cluster: c, Store: store, Connectors: op.Connectors, Changes: changes, Runs: op.connectorRuns},
		&imports.Service{Cluster: c, Store: store, Changes: changes})
	recording := &histories.Service{
		Cluster: c, Store: store, History: op.History, Recorded: op.Recorded, Registerer: reg,
		Changes: changes, Clients: op.clients, FreeSpace: op.freeSpace,
	}
	op.Alarms = &alarms.Service{
		Config: cfg, Cluster: c, Store: store, Logger: log, Registerer: reg,
		Changes: changes, Started: op.Started, ClusterName: op.clusterName, Overview: op.overview,
		Sealer: op.Authority, Clock: op.Consensus.Clock, ProblemLog: op.ProblemLog, HasCAKey: op.Authority.HasKey,
	}
	op.Tenants = &tenants.Service{Cluster: c, Store: store, Broker: op.Broker, Changes: changes, Logger: log, Registerer: reg}
	op.Apply = &apply.Service{
		Config: cfg, Cluster: c, Store: store, Hasher: op.Auth,
		Term:   func() uint64 { return op.Consensus.Status().Term },
		Logger: log, Registerer: reg, Changes: changes, Losses: op.access.PreviewLosses,
		ExternalLogins: op.Auth.AdmitsUnknownUsers, Kinds: kinds.All(op.Connectors, op.freeSpace, op.Tenants),
	}
	groups := &shares.Service{Store: store, Changes: changes, Registerer: reg}
	// These also register metrics, which can fail.
	return errors.Join(recording.Register(o), groups.Register(o), op.Alarms.Register(o), op.Apply.Register(o), op.Tenants.Register(o))
}

func registerAll(o *api.Operations, services ...interface{ Register(*api.Operations) }) {
	for _, s := range services {
		s.Register(o)
	}
}

// ChangeOwnPassword is the admin.PasswordChanger.
func (op *Operator) ChangeOwnPassword(ctx context.Context, user, version string, password []byte) (api.Change, error) {
	return op.access.ChangeOwnPassword(ctx, user, version, password)
}

// ScheduleBackups starts the configured backup schedule, which runs until Close.
func (op *Operator) ScheduleBackups() error { return op.backups.Schedule(op.ctx, &op.wg) }

// Close cancels the background work, waits for it to end, and closes the services.
func (op *Operator) Close() error {
	op.cancel()
	op.wg.Wait()
	op.verify.Wait()
	op.Changes.Syslog.Close()
	return op.Stats.Close()
}
