// Package connector runs a cluster's connectors: bridges to other brokers, and sinks that write to
// PostgreSQL, Kafka or a webhook. A connector is an MQTT session whose queue is in the Raft log, and the node
// that has claimed (acquired) the session runs it. docs/adr/0010 gives the reasons.
package connector

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/connector/bridge"
	"github.com/mqcluster/mqcluster/connector/sessionimport"
	"github.com/mqcluster/mqcluster/connector/spec"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/ratelimit"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// Sealer encrypts and decrypts the secrets of connectors, so that the Raft log never has them in plain text.
type Sealer interface {
	Seal(ctx context.Context, name string, plain []byte) ([]byte, error)
	Unseal(name string, sealed []byte) ([]byte, error)
}

// State is the part of fsm.Store that connectors read.
type State interface {
	birthStore
	bridge.Store
	Account(name string) (fsm.Account, error)
	Backlogs(clients []string) ([]fsm.Backlog, error)
	ConnectedWills(topic string, payload []byte) int
	Connectors() map[string]*logpb.Connector
	Cursor(client string) session.Pos
	EachSession(yield func(fsm.SessionBrief) bool)
	EditLoses(put *logpb.ConnectorPut) bool
	FullQueues() fsm.FullQueues
	Holder(client string) fsm.Holder
	Limits() fsm.Limits
	Moments(positions []session.Pos) (map[session.Pos]int64, error)
	Reached() uint32
	Session(client string) *logpb.Session
	Stamp() int64
	Stored() (messages, bytes int64, ok bool)
	TrimmedAt(name string) (int64, error)
	Users() []*logpb.User
}

// Broker is the part of broker.Broker that connectors use, apart from their sessions.
type Broker interface {
	Config() *broker.Config
	Trace(o broker.TraceOptions) *broker.Trace
}

// SessionConn is the MQTT connection to a connector's session: a broker.InProcessClient opened with origins.
type SessionConn interface {
	bridge.SessionConn
	ClosedByBroker() bool
	Epoch() uint64
	Expired(upTo session.Pos) []uint64
}

// Deps holds the dependencies of a Manager.
type Deps struct {
	// ClusterID survives the recover command, which changes Generation.
	ClusterID, Generation string

	Cluster *cluster.Cluster
	Store   State
	Broker  Broker
	Sealer  Sealer
	History playback.Source
	// OpenSession claims a connector's session, as broker.Broker.OpenInProcess does, and gives the client its Cursor.
	OpenSession func(ctx context.Context, name string, version uint64, pacer *ratelimit.Pacer, cursor func() session.Pos) (SessionConn, error)
	// HasLease reports whether this node holds its lease, and so may serve.
	HasLease   func() bool
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Manager runs the connectors that this node has claimed, and serves the admin operations on all connectors.
type Manager struct {
	Deps
	// logID identifies this cluster's Raft log. A recover changes it, because positions may then be reused.
	logID       int64
	flowsRPC    *cluster.RPC[cluster.None, api.Flows]
	flushRPC    *cluster.RPC[cluster.None, cluster.None]
	testRPC     *cluster.RPC[cluster.None, api.Proof]
	drainingRPC *cluster.RPC[cluster.None, []string]
	importer    *sessionimport.Importer
	specCache   atomic.Pointer[map[string]cachedSpec]

	running atomic.Int64 // len(runners), without the lock

	mu           sync.Mutex
	runners      map[string]*runner
	unownedSince map[string]time.Time // by connector name
	// histories are kept here because a pause, a skip or an edit ends the runner.
	histories map[string]*bridge.RetainedHistory

	ctx    context.Context //nolint:containedctx // it ends with Close
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// Open returns a Manager. Call it before the mesh starts. No connector runs until Reconcile is called.
func Open(ctx context.Context, d Deps) (*Manager, error) {
	m := &Manager{Deps: d, logID: int64(xxhash.Sum64String(d.ClusterID+" "+d.Generation) >> 11)}
	m.runners, m.histories = map[string]*runner{}, map[string]*bridge.RetainedHistory{}
	m.initMigration()
	m.ctx, m.cancel = context.WithCancel(context.WithoutCancel(ctx))
	return m, d.Registerer.Register(newCollector(m))
}

// Close stops the connectors and session imports on this node, and waits for them.
func (m *Manager) Close() error {
	m.mu.Lock()
	m.cancel()
	m.mu.Unlock()
	m.importer.Close()
	m.wg.Wait()
	return nil
}

// clusterName returns the name by which bridges identify this cluster to other clusters.
func (m *Manager) clusterName() string { return fmt.Sprintf("%x", m.logID) }

// claimDelayPerRank is how long each voter leaves an unowned connector to the voter ranked before it.
const claimDelayPerRank = 300 * time.Millisecond

// Reconcile claims connectors that no node runs, and stops those that this node must no longer run. Call it
// several times a second. There is no scheduler: applying the Raft log refuses all claims but the first.
func (m *Manager) Reconcile() {
	all := m.Store.Connectors()
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.histories, func(name string, _ *bridge.RetainedHistory) bool { return all[name] == nil })
	if len(all)+len(m.runners) == 0 || m.ctx.Err() != nil {
		return
	}
	// Only voters have the key that decrypts secrets.
	eligible, now := m.HasLease() && m.Cluster.Member(m.Cluster.Node()).GetVoter(), time.Now()
	for name, r := range m.runners {
		if r.status.updateRate(now); !eligible || all[name].GetVersion() != r.version {
			r.cancel()
		} else if all[name].Paused {
			r.stopGracefully()
		}
	}
	free := map[string]time.Time{}
	for name, rec := range all {
		if !eligible || rec.Paused || m.runners[name] != nil || m.Store.Holder(fsm.ConnectorClient(name)).Node != "" {
			continue
		}
		// Never claim on the first poll: the owner briefly releases the session after each target failure.
		if free[name] = cmp.Or(m.unownedSince[name], now); now.Sub(free[name]) > time.Duration(m.claimRank(name))*claimDelayPerRank {
			m.startRunner(name, rec.Version, m.specOf(rec).Rate())
		}
	}
	m.unownedSince = free
}

// claimRank returns how many live voters may claim the named connector before this node. The order is a hash
// of connector and node name, which spreads connectors over the nodes.
func (m *Manager) claimRank(name string) (before int) {
	weight := func(node string) uint64 { return xxhash.Sum64String(name + "/" + node) }
	for _, o := range m.Cluster.Members() {
		if o.Voter && !o.Witness && o.Incarnation != 0 && weight(o.Node) > weight(m.Cluster.Node()) {
			before++
		}
	}
	return before
}

// startRunner starts a goroutine that tries to claim and run a connector. The caller holds mu.
func (m *Manager) startRunner(name string, version uint64, rate spec.Rate) {
	ctx, cancel := context.WithCancel(m.ctx)
	r := &runner{m: m, name: name, version: version, cancel: cancel, flows: flowCounter{since: time.Now(), topics: map[string]api.Flow{}}}
	r.migration, r.client = m.newMigration(name), fsm.ConnectorClient(name)
	r.pacer = ratelimit.NewPacer(rate.Limit())
	r.stopping, r.stop = context.WithCancel(ctx)
	r.status.log = m.Logger.With("connector", name)
	m.runners[name] = r
	m.running.Add(1)
	m.wg.Go(func() {
		defer cancel()
		r.run(ctx)
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.runners, name)
		m.running.Add(-1)
	})
}

// memoryShare returns how many bytes of messages each connector on this node may hold, so that many with large backlogs
// together hold about as much as the node's backlog. It does not block.
func (m *Manager) memoryShare() int {
	return m.Broker.Config().MaxBacklog / int(max(m.running.Load(), 1))
}
