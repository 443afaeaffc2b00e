// Package broker is the MQTT engine of one node. It serves MQTT 3.1, 3.1.1 and 5 connections, proposes
// messages that must not be lost to the Raft log, and delivers them once applied. See DESIGN.md.
//
// It keeps nothing that must outlive a connection: sessions, queues, retained messages and wills are in the
// replicated state (package fsm). It reaches other nodes with QoS 0 messages only through Routes.
package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"golang.org/x/time/rate"
)

// Deps holds the components and callbacks that a Broker uses. Log and Auth are required.
type Deps struct {
	Log         Log
	Routes      Routes
	Auth        Authenticator
	AuthMethods map[string]AuthMethod // by authentication method; may be nil
	Logger      *slog.Logger
	Registerer  prometheus.Registerer
	NodeID      string
	// EndForTakeover calls Broker.EndForTakeover on another node, to take over a session. It may be nil.
	EndForTakeover func(ctx context.Context, node string, t Takeover) (*logpb.Release, error)
	// EndpointInterrupted reports whether the cluster's floating address may have broken a connection that worked at the
	// given time. It may block briefly, and may be nil.
	EndpointInterrupted func(ctx context.Context, worked time.Time) bool
	// ClusterTime returns the cluster time of the last entry applied on this node, in milliseconds. It must not
	// block. If it is nil, the wall clock is used.
	ClusterTime func() int64
	// DefaultAliases returns the value for a negative Config.TopicAliasMaximum. nil means 0. It must not block.
	DefaultAliases func() int
	// DiskLow reports whether disk space is so low that messages which need storing are refused. nil means
	// never. It must be cheap.
	DiskLow func() bool
	// OnUnrecorded is told of a QoS 0 message that should have gone through the Raft log and has not, so that a history
	// can show a gap. It may be nil, and must not block.
	OnUnrecorded func(topic string, why fsm.GapReason)
	// FullQueues may be nil, and no queue is full then.
	FullQueues FullQueues
	// IsLate reports whether the node is so much slower than the others that new clients should go there. LacksChange
	// reports whether it knows of a change that it has not applied, and must be cheap. For both, nil means never.
	IsLate, LacksChange func() bool
	// RetainedFull reports whether the retained messages have reached their limit, so that no new topic may
	// get one. nil means never. It must be cheap.
	RetainedFull func() bool
	// NoMemoryFor reports whether a user is refused more memory, because the node is low on it and the user
	// holds a large share. nil means never. It must be cheap.
	NoMemoryFor func(user string) bool
	// Bridge is called with the user properties of a CONNECT. If they identify another cluster's bridge, it
	// returns the user properties for the CONNACK, and a non-blocking predicate for the messages that reach
	// that cluster by another route. It may be nil.
	Bridge func([]codec.UserProperty) (answer []codec.UserProperty, hasAlready func(*session.Message) bool)
	// Receipts returns the filters whose messages have delivery receipts. It may be nil, and must be cheap.
	Receipts func() fsm.ReceiptFilters
	// SeparateCopies reports whether a client gets one copy of a message for each subscription identifier. It may
	// be nil, and must be cheap.
	SeparateCopies func() bool
	// EMQX reports whether the setting compatibility.emqx is on. It may be nil, and must be cheap.
	EMQX func() bool
	// Migration is notified of clients that log in during a migration from another broker. It may be nil.
	Migration Migration
	// FormerRights returns the permissions that a connected client has had since a cluster time, as far as they are known.
	// It may wait for apply, and may be nil.
	FormerRights func(c Credentials, user string, since int64) []FormerRights
	// DescribeUser describes for traces which authentication backend a user is from, or returns "". It may be nil.
	DescribeUser func(user string) string
	// History reads recorded messages for subscriptions to $history. With nil they are refused.
	History playback.Source
	// Problems records and logs refusals and dropped messages. It may be nil.
	Problems *problems.Registry
	// OnViolation gets the address of a client that violated the protocol. It may be nil, and must not block.
	OnViolation func(netip.AddrPort)
	// Tenants returns the cluster's tenants, and OwnerOf the owner of a client that has logged in. TenantOfName returns the
	// tenant under which the refused logins of a user name are reported, and CheckTenantClient why the tenant of a stored
	// client ID has no room for it. OnTenantQuota is told of each refusal or delay by a quota. They must be cheap, and are
	// either all set or all nil.
	Tenants           func() fsm.Tenants
	OwnerOf           func(Credentials) tenancy.Owner
	TenantOfName      func(user string) string
	CheckTenantClient func(client string) error
	OnTenantQuota     func(tenant, quota string)
}

// Broker serves the MQTT clients of one node until it is closed.
type Broker struct {
	cfg       atomic.Pointer[Config] // replaced by Configure
	deps      Deps
	log       *slog.Logger
	m         *metrics
	n         counters
	latency   stageLatency
	ackDelays ackDelays
	// reachable is Routes.Reachable, whose method value would otherwise be allocated for each message.
	reachable func(node string) bool

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	// mu guards the four fields below.
	mu          sync.RWMutex
	clients     map[string]*client // connections that own a session, by client ID
	conns       map[*client]struct{}
	disconnects map[connKey]*pendingDisconnect
	closed      bool

	accounts        userAccounts
	largePackets    *largePacketBudget
	reads           *readBudget
	lingerLimiter   *rate.Limiter // bytes read and discarded from all closing connections
	retainedReaders atomic.Int32  // clients whose retained messages are being read
	longScans       scanQueue     // schedules the long scans among those reads
	inflight        nodeInflight
	lastLogged      lastLogged
	backlog         backlog
	historySubs     replayIndex
	sweeps          sweepSchedule
	hasQueued       sync.Map // the set of *client that may have messages in memory; see totalQueued

	// subMu guards the local subscriptions: edits of the trie, the members of its entries, and the subs of
	// every client. There is no separate map of filters, which would take 75 MB for a million.
	subMu sync.Mutex
	trie  *topics.Trie[*filterEntry]
	// subVersion changes after every change of local subscriptions.
	subVersion atomic.Uint64

	// lastDelivered is the match of the last message from the Raft log. Only the apply goroutine uses it.
	lastDelivered struct {
		topic string
		match *topicMatch
	}
	sysMu      sync.RWMutex
	sys        map[string]*session.Message
	sysMatches topicCache // under sysMu

	appliedIndex atomic.Uint64                 // set by SetApplied
	traces       atomic.Pointer[[]*Trace]      // nil if there are none; replaced under subMu
	counts       atomic.Pointer[publishCounts] // nil while counting is off
	clientEvents eventRing[ClientEvent]
	requests     replyWaiters

	lastValues atomic.Pointer[LastValues] // nil while the topic explorer is not in use

	serving         atomic.Bool
	evacuating      atomic.Bool  // see Evacuate
	leaseLostAt     atomic.Int64 // tick at which serving ended; 0 while serving
	draining        atomic.Bool  // no CONNECT is accepted
	leaving         atomic.Bool  // a drain has been announced
	permanent       atomic.Bool  // the announced drain is permanent
	tick            atomic.Int64 // coarse monotonic clock: ns since start, advanced by sweepLoop
	start           time.Time
	clock           clusterClock
	progress        progressQueue
	receiptsVersion atomic.Uint64 // receipt filter version for which all transient subscriptions are listed
	resyncsInFlight atomic.Int32  // commands in flight that list transient subscriptions again
	bufPool         sync.Pool
	encodeBuf       packetSlab // encoding buffer for messages from other nodes
	proposalPool    sync.Pool

	tenantAccounts sync.Map // name -> *tenantAccount
}

// Open starts a Broker and its background goroutines. It serves no client until Serve is called.
func Open(ctx context.Context, cfg Config, deps Deps) (*Broker, error) {
	if err := cfg.setDefaultsAndValidate(); err != nil {
		return nil, err
	}
	if deps.Log == nil || deps.Auth == nil {
		return nil, errors.New("the broker needs a log and an authenticator")
	}
	for _, condition := range []*func() bool{&deps.DiskLow, &deps.IsLate, &deps.LacksChange} {
		if *condition == nil {
			*condition = func() bool { return false }
		}
	}
	if deps.RetainedFull == nil {
		deps.RetainedFull = func() bool { return false }
	}
	if deps.OnUnrecorded == nil {
		deps.OnUnrecorded = func(string, fsm.GapReason) {}
	}
	if deps.NoMemoryFor == nil {
		deps.NoMemoryFor = func(string) bool { return false }
	}
	if deps.Receipts == nil {
		deps.Receipts = func() fsm.ReceiptFilters { return nil }
	}
	if deps.SeparateCopies == nil {
		deps.SeparateCopies = func() bool { return false }
	}
	if deps.EMQX == nil {
		deps.EMQX = func() bool { return false }
	}
	if deps.Routes == nil {
		deps.Routes = noRoutes{}
	}
	deps.Logger = cmp.Or(deps.Logger, slog.New(slog.DiscardHandler))
	b := &Broker{
		deps: deps, log: deps.Logger, reachable: deps.Routes.Reachable,
		clients: map[string]*client{}, conns: map[*client]struct{}{}, disconnects: map[connKey]*pendingDisconnect{},
		trie: topics.NewTrie[*filterEntry](),
		sys:  map[string]*session.Message{}, start: time.Now(), clientEvents: eventRing[ClientEvent]{capacity: maxClientEvents},
	}
	b.cfg.Store(&cfg)
	b.historySubs.trie = topics.NewTrie[replaySet]()
	b.lastLogged.seed = maphash.MakeSeed()
	b.lingerLimiter = rate.NewLimiter(lingerRate, lingerRate/64)
	b.largePackets = newLargePacketBudget(int64(cfg.MaxLargePackets))
	b.reads = newReadBudget(cfg.MaxBacklog, cfg.MaxPacketSize)
	b.ctx, b.cancel = context.WithCancel(context.WithoutCancel(ctx))
	b.bufPool.New = func() any { s := make([]byte, 0, bufSize); return &s }
	b.proposalPool.New = func() any { return newPublishProposal(b) }
	b.clock.lastApplied = deps.ClusterTime
	b.progress.wakeup, b.progress.early = make(chan struct{}, 1), make(chan struct{}, 1)
	b.backlog.nearlyFull = make(chan struct{}, 1)
	b.serving.Store(true)
	b.tick.Store(1)
	b.subVersion.Store(1)
	var timed *prometheus.HistogramVec
	b.latency, timed = newStageLatency(b.start)
	m, err := newMetrics(deps.Registerer, b, timed)
	if err != nil {
		b.cancel()
		return nil, fmt.Errorf("register the broker's metrics: %w", err)
	}
	b.m = m
	b.wg.Go(b.sweepLoop)
	b.wg.Go(b.evictionLoop)
	b.wg.Go(b.progressLoop)
	return b, nil
}

// Close disconnects every client and waits for all of the Broker's goroutines. Running Serve calls return.
func (b *Broker) Close() error {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	all := b.openConnections()
	for _, c := range all {
		c.disconnect(b.withWillGrace(fsm.ReasonNodeStopped))
	}
	deadline := time.AfterFunc(closeTimeout, func() {
		for _, c := range all {
			c.closeSocketAsync()
		}
	})
	defer deadline.Stop()
	for _, c := range all {
		<-c.done
	}
	b.awaitDisconnects()
	b.cancel()
	b.wg.Wait()
	b.m.Unregister()
	return nil
}

// Abort makes Close return without waiting until the disconnects are in the Raft log.
func (b *Broker) Abort() { b.cancel() }

// closeTimeout is how long a closing connection has to accept the last data written to it.
const closeTimeout = 2 * time.Second

// Apply handles an event of the state machine, such as a committed message. It is called on the apply
// goroutine, in Raft log order, and does not block.
func (b *Broker) Apply(ev fsm.Event) {
	switch ev.Kind {
	case fsm.EventMessage:
		b.n.logged.Add(1)
		if ev.Message.Retain {
			b.n.retainedUpdates.Add(1)
		}
		b.deliver(&ev)
		if ev.Recorded != 0 {
			b.historySubs.offer(&ev)
		}
	case fsm.EventHistoryGap:
		b.historySubs.onHistoryGap(ev.Pos)
	case fsm.EventEnded:
		b.onSessionLost(ev)
	case fsm.EventAssigned:
		b.deliverAssigned(&ev)
	case fsm.EventRestored:
		b.onSnapshotRestored()
	}
}

// SetApplied records that Apply has been called with all events of the Raft log entry at index.
func (b *Broker) SetApplied(index uint64) { b.appliedIndex.Store(index) }

// findClient returns the local connection that owns the session of a client ID, or nil.
func (b *Broker) findClient(id string) *client {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.clients[id]
}

// HasConnection reports whether the connection that claimed the client's session at epoch (the position of its claim)
// is on this node, and is either still open or waiting for its disconnect record to be applied.
func (b *Broker) HasConnection(client string, epoch session.Pos) bool {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if c := b.clients[client]; c != nil && session.Pos(c.epoch) == epoch {
		return true
	}
	return b.disconnects[connKey{client, uint64(epoch)}] != nil
}

// Kick disconnects a client with an MQTT 5 reason code, and reports whether it was on this node. Its will is
// published.
func (b *Broker) Kick(client string, reason byte) bool {
	c := b.findClient(client)
	if c == nil {
		return false
	}
	b.n.kicked.Add(1)
	c.disconnect(closeInfo{reason: reason, will: true, cause: fsm.ReasonKicked})
	return true
}

// KickReason is the reason for disconnecting a client that has lost its access.
type KickReason struct {
	Code   byte // the MQTT 5 reason code; the client learns nothing else
	Reason fsm.DisconnectReason
	Detail string
}

// KickFrom is like Kick, but only if the client is connected from remote. A newer connection with the same
// client ID is left alone.
func (b *Broker) KickFrom(client string, remote netip.AddrPort, why KickReason) bool {
	c := b.findClient(client)
	if c == nil || c.info.Remote != remote {
		return false
	}
	b.n.kicked.Add(1)
	c.disconnect(why.closeInfo())
	return true
}

// onSessionLost disconnects the local client whose session was taken over, ended by an operator, or released
// because the cluster marked this node as down.
func (b *Broker) onSessionLost(ev fsm.Event) {
	c := b.findClient(ev.Client)
	if c == nil || c.epoch != uint64(ev.Epoch) {
		return
	}
	s := closeInfo{reason: codec.ReasonSessionTakenOver, lost: true, will: true, cause: fsm.ReasonTakenOver}
	switch ev.Reason {
	case fsm.EndByOperator:
		s.reason, s.cause = codec.ReasonAdministrativeAction, fsm.ReasonSessionEnded
	case fsm.EndNodeDown:
		s.reason, s.cause = b.redirectCode(), fsm.ReasonNodeDied
	default:
		b.n.takenOver.Add(1)
	}
	b.detachClient(c)
	c.disconnect(s)
}

// onSnapshotRestored disconnects every client, because their delivery state no longer matches the store.
func (b *Broker) onSnapshotRestored() {
	for _, c := range b.connectedClients() {
		c.disconnect(b.withWillGrace(fsm.ReasonNodeUnavailable))
	}
}

// withWillGrace describes a disconnect that is not the client's fault. The client is directed to another
// node, and has Config.DrainGrace to reconnect before its will is published.
func (b *Broker) withWillGrace(cause fsm.DisconnectReason) closeInfo {
	return closeInfo{reason: b.redirectCode(), will: true, grace: b.Config().DrainGrace, cause: cause}
}

// openConnections returns a copy of the list of all connections, including those in their handshake.
func (b *Broker) openConnections() []*client {
	b.mu.RLock()
	defer b.mu.RUnlock()
	b.n.visits.Add(uint64(len(b.conns)))
	return slices.Collect(maps.Keys(b.conns))
}

// connectedClients returns a copy of the list of local connections that own a session.
func (b *Broker) connectedClients() []*client {
	b.mu.RLock()
	defer b.mu.RUnlock()
	b.n.visits.Add(uint64(len(b.clients)))
	return slices.AppendSeq(make([]*client, 0, len(b.clients)), maps.Values(b.clients))
}

// redirectCode returns the DISCONNECT reason code for clients that should connect to another node: Use
// another server (0x9C) if that is temporary, or Server moved (0x9D) if it is permanent (MQTT 5, section
// 4.13). Without a Server Reference it returns Server shutting down, because a client might otherwise forget
// the only address that it has.
func (b *Broker) redirectCode() byte {
	switch {
	case b.Config().ServerReference == "":
		return codec.ReasonServerShuttingDown
	case b.permanent.Load():
		return codec.ReasonServerMoved
	}
	return codec.ReasonUseAnotherServer
}

// SetServing sets whether the node holds its lease, the leader's permission to serve clients. Without one
// every CONNECT is refused, and clients are disconnected after Config.NoLeaseTimeout.
func (b *Broker) SetServing(on bool) {
	if on {
		b.leaseLostAt.Store(0)
		b.evacuating.Store(false)
	} else if b.serving.Load() {
		b.leaseLostAt.Store(b.tick.Load())
	}
	b.serving.Store(on)
}

// noRoutes implements Routes for a node without peers: it forwards nothing.
type noRoutes struct{}

func (noRoutes) AddFilter(string)                                             {}
func (noRoutes) RemoveFilter(string)                                          {}
func (noRoutes) Forward(Sender, []*session.Message, []uint64, uint64, uint64) {}
func (noRoutes) ForwardTo(_ Sender, _, _ string, _ *session.Message, _ session.Subscription, _ uint64) uint64 {
	return 0
}
func (noRoutes) HasLatePeer() bool        { return false }
func (noRoutes) Detour() (uint64, bool)   { return 0, false }
func (noRoutes) Reachable(string) bool    { return true }
func (noRoutes) AwaitApplied(uint64)      {}
func (noRoutes) AwaitProbes(Sender)       {}
func (noRoutes) Flush(uint64)             {}
func (noRoutes) MatchPeers(string) uint64 { return 0 }
func (noRoutes) Version() uint64          { return 0 }
func (noRoutes) Synced() <-chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}
