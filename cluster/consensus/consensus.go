// Package consensus runs this node's member of the cluster's one Raft group. It proposes the node's commands
// in numbered batches, and manages the leases without which a node may not serve clients.
//
// The replicated state is in package fsm, and is seen here as a raft.FSM and a State. Connections come from
// the mesh, which authenticates each peer by its certificate. DESIGN.md gives the reasons for the design.
package consensus

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/iolock"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/prometheus/client_golang/prometheus"
)

// Errors that callers test for.
var (
	// ErrNotLeader is returned on other nodes by operations that only the leader can perform.
	ErrNotLeader = errors.New("this node is not the leader: send the request to the leader")
	// ErrClosed means that the node is stopping.
	ErrClosed = errors.New("the node is stopping")
	// ErrBootstrapped means that the directory already holds the Raft state of a cluster member.
	ErrBootstrapped = errors.New("the data directory already belongs to a cluster: start the node, or choose another directory")
)

// State is the part of the replicated state that consensus reads. Its methods may be called from any
// goroutine, including the one that applies entries.
type State interface {
	// AppliedIndex returns the Raft index of the last command applied.
	AppliedIndex() uint64
	// Stamp returns the timestamp of the last entry, in milliseconds of cluster time, or 0 before the first.
	Stamp() int64
	// Members returns the cluster's nodes as of AppliedIndex. The result is never modified afterwards.
	Members() []*logpb.Member
	// CheckNodeLevel returns an error if a node of this feature level is too old for the cluster.
	CheckNodeLevel(level uint32) error
	// Commands returns a running count of the commands applied. It may start again from 0.
	Commands() uint64
}

// Network opens connections to peers by node ID. Dial returns once the peer's certificate is verified.
type Network interface {
	Dial(ctx context.Context, peer, proto string) (net.Conn, error)
}

// Config configures a Consensus. The values that an operator sets have no defaults here: 0 means 0.
type Config struct {
	// Dir holds raft.db and the snapshots. Nothing else may write to it.
	Dir string
	// Node is the node's ID. Store is the ID of its data directory, created with it and never reused.
	Node, Store string
	// Address is the host:port of this node's mesh port, as peers dial it.
	Address string
	// Generation distinguishes the Raft groups that descend from one Bootstrap. A random one is chosen before
	// each Recover, and a joining node receives it. Nodes of different generations refuse each other's
	// connections. It contains no spaces.
	Generation string
	// Level and Version are the feature level and the release that this node announces in NodeUp.
	Level   uint32
	Version string

	// HeartbeatTimeout and ElectionTimeout decide how soon a silent leader is replaced. See raftConfig.
	HeartbeatTimeout, ElectionTimeout time.Duration
	// CommitTimeout is how late a follower learns of a commit when no append follows. See raftConfig.
	CommitTimeout time.Duration
	// Gather is how long a batch may linger, waiting for more commands. See lingerPolicy.
	Gather time.Duration
	// Every SnapshotInterval, a snapshot is taken if SnapshotThreshold entries were applied since the last.
	// TrailingLogs entries are kept after it. See logBudget for the limit in bytes.
	SnapshotInterval                time.Duration
	SnapshotThreshold, TrailingLogs uint64
	// Lease is how long a granted lease lasts. A node renews it five times in that period, and the leader
	// waits a fifth longer before it declares the node down.
	Lease time.Duration
	// CacheBytes limits the size of the newest entries that are kept in memory; 0 means 32 MiB. Appends wait
	// while twice as much is committed but not applied.
	CacheBytes int
	// DistrustSnapshot keeps the node from restoring its own snapshot, because that has already produced a
	// corrupt state although its checksums are right.
	DistrustSnapshot bool

	// The remaining fields are for tests. 0 selects the default in brackets.

	// LeaderLease (500 ms, at most HeartbeatTimeout) is how long a leader lasts without a majority.
	LeaderLease time.Duration
	// StoreTimeout (10 s) is how long a write to the Raft log may take before the process is ended.
	StoreTimeout time.Duration
	// JournalBytes (8 MiB) is the size of each of the two write-ahead files of raft.db. It is a multiple of 4
	// KiB and at least 64 KiB. Files of another size count as damaged.
	JournalBytes int64
	// GiveUpTimeout (5 s) is how long the node may lack a leader or a lease before its unsent commands fail with
	// ErrNotProposed. After three times as long, those that were sent fail with ErrUnknown.
	GiveUpTimeout time.Duration
	// ResendTimeout (1 s) is how long batches in flight may make no progress before they are resent.
	ResendTimeout time.Duration
	// DrainTimeout (2 s) is how long Close waits for pending commands.
	DrainTimeout time.Duration
}

// renewInterval is how often a node renews its lease. leaseMargin is how long the leader waits after a lease
// has expired, to allow for clock drift.
func (c *Config) renewInterval() time.Duration { return c.Lease / 5 }
func (c *Config) leaseMargin() time.Duration   { return c.Lease / 5 }

func (c *Config) checkAndSetDefaults() error {
	for _, f := range []struct{ name, value string }{
		{"data directory", c.Dir}, {"node ID", c.Node}, {"store ID", c.Store}, {"mesh address", c.Address},
	} {
		if f.value == "" {
			return fmt.Errorf("consensus: the %s is missing", f.name)
		}
	}
	if c.Lease < 5*time.Millisecond { // raft validates its own timeouts
		return fmt.Errorf("consensus: the lease is %s, which is too short", c.Lease)
	}
	c.LeaderLease = cmp.Or(c.LeaderLease, min(500*time.Millisecond, c.HeartbeatTimeout))
	c.StoreTimeout = cmp.Or(c.StoreTimeout, 10*time.Second)
	c.JournalBytes = cmp.Or(c.JournalBytes, 8<<20)
	c.GiveUpTimeout = cmp.Or(c.GiveUpTimeout, 5*time.Second)
	c.ResendTimeout = cmp.Or(c.ResendTimeout, time.Second)
	c.DrainTimeout = cmp.Or(c.DrainTimeout, 2*time.Second)
	return nil
}

// Deps are the dependencies of a Consensus. FSM, State, Network and Fatal are required.
type Deps struct {
	FSM     raft.FSM
	State   State
	Network Network
	// CertExpiry returns when the certificate that Network presents expires. It may be nil.
	CertExpiry func() time.Time
	// Fatal ends the process. It is called when the log store has failed and its content is unknown.
	Fatal      func(error)
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// NextDue returns the cluster time, in ms, of the state's next timer. A leader polls it several times a
	// second.
	NextDue func() (stamp int64, ok bool)
	// OnAddress is called with a member's mesh address, as recorded in the Raft configuration.
	OnAddress func(node, address string)
	// ShouldStepClock reports whether a new leader should step cluster time forward to a wall time that is far ahead,
	// so that the duration of an outage counts. If it is nil, the leader does not.
	ShouldStepClock func() bool
	// WallOffset returns the offset of wall time from cluster time that the Raft log last recorded. If it is nil,
	// no offset is recorded.
	WallOffset func() time.Duration
	// OnSecrets is called when new secrets arrive from the leader (see SetSecrets). It must not block.
	OnSecrets func([]byte)
	// Storage replaces the files in Config.Dir, Now the monotonic clock that measures leases, and Wall the wall
	// clock. They are for simulations; nil selects the real ones.
	Storage *Storage
	Now     func() time.Duration
	Wall    func() time.Time
	// DiskState returns the disk's state; nil means always enough. Every append calls it, so it must be cheap.
	DiskState func() DiskState
	// Space returns the free disk space, from which the Raft log is sized; nil means a large disk.
	Space func() Space
	// Tables describes the files of FSM that snapshots share. It may be nil.
	Tables Tables
}

// Consensus is this node's member of the Raft group. It proposes commands, holds the node's lease and, on the
// leader, grants the leases of all nodes.
type Consensus struct {
	cfg  Config
	deps Deps
	log  *slog.Logger
	now  func() time.Duration // monotonic; includes system suspend

	raft        *raft.Raft
	started     atomic.Bool // the raft field is set; raft's goroutines start before that
	trans       *gatedTransport
	layer       *streamLayer
	store       *guardedStore
	snapshotEnd atomic.Pointer[entryID] // the last entry of the newest snapshot
	snaps       *snapshotStore
	metrics     *metrics

	compactor *compactor
	committed committedTerms
	lost      atomic.Pointer[LostEntries]
	repair    stateRepair
	logDamage atomic.Pointer[damageReport]

	proposer    *proposer
	leaseClient *leaseClient
	granter     *leaseGranter
	self        selfMonitor

	proposeMu     iolock.Mutex // keeps the timestamps in the Raft log in order
	lead          atomic.Pointer[leadership]
	leaderMu      sync.Mutex
	leader        leaderInfo
	leaderChanged chan struct{} // closed and replaced when leader changes
	leaderNotify  chan bool
	// announced is the last heartbeat whose term raft had not reached when it arrived.
	announced atomic.Pointer[raft.AppendEntriesRequest]
	// heartbeatsRequested is set while raft works on a call of requestHeartbeats.
	heartbeatsRequested atomic.Bool

	nodeMu      sync.Mutex
	nonce       string
	incarnation atomic.Uint64 // changed under nodeMu

	ctx        context.Context
	cancel     context.CancelFunc
	wg         sync.WaitGroup
	streams    streamSet
	handshakes handshakeResults
	closeOnce  sync.Once
	closeErr   error
}

// Open starts this node's member of the Raft group. It returns when the state has reached the newest
// snapshot, or must wait for one from a peer (Status.AwaitsSnapshot). It does not wait for later entries to
// be applied, or for a leader. ctx limits only the opening.
//
// The error is ErrDamaged if the node has lost data that it promised to keep. It must then not take part in
// Raft under the same Config.Store.
func Open(ctx context.Context, cfg Config, deps Deps) (*Consensus, error) {
	if err := cfg.checkAndSetDefaults(); err != nil {
		return nil, err
	}
	deps.Logger = cmp.Or(deps.Logger, slog.New(slog.DiscardHandler))
	if deps.Now == nil {
		deps.Now = boottime
	}
	if deps.Wall == nil {
		deps.Wall = time.Now
	}
	if deps.DiskState == nil {
		deps.DiskState = func() DiskState { return DiskOK }
	}
	met, err := newMetrics(deps.Registerer)
	if err != nil {
		return nil, fmt.Errorf("register the consensus metrics: %w", err)
	}
	c := &Consensus{
		cfg: cfg, deps: deps, log: deps.Logger, now: deps.Now, metrics: met,
		nonce: rand.Text(), leaderChanged: make(chan struct{}), leaderNotify: make(chan bool, 16),
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.self.process, c.self.checkedAt = rand.Text(), time.Now()
	c.proposer = newProposer(c)
	c.leaseClient = newLeaseClient(c)
	c.granter = newLeaseGranter(c)
	if err := c.openRaft(ctx); err != nil {
		c.cancel()
		met.Unregister()
		return nil, err
	}
	if err := met.registerGauges(c); err != nil {
		return nil, errors.Join(fmt.Errorf("register the consensus metrics: %w", err), c.closeRaft())
	}
	c.wg.Go(c.watchLeadership)
	c.wg.Go(c.watchLeader)
	c.compactor.wg.Go(func() { c.compactor.run(c.ctx) })
	c.wg.Go(func() { c.snaps.verifyLoop(c.ctx) })
	c.wg.Go(func() { c.saveCommittedLoop(c.ctx) })
	c.wg.Go(func() { c.fetchSnapshotLoop(c.ctx) })
	c.wg.Go(c.proposer.sendLoop)
	c.wg.Go(c.proposer.timeoutLoop)
	c.wg.Go(c.leaseClient.run)
	c.wg.Go(c.granter.run)
	c.wg.Go(c.granter.watchProgress)
	c.wg.Go(c.yieldLeadershipLoop)
	c.wg.Go(c.answerHeartbeats)
	return c, nil
}

// Close waits up to DrainTimeout for pending commands, transfers leadership and stops Raft. The done callback
// of every command has run when it returns. It is idempotent.
func (c *Consensus) Close() error {
	c.closeOnce.Do(func() {
		c.proposer.drain(c.cfg.DrainTimeout)
		if c.IsLeader() {
			if err := c.TransferLeadership(); err != nil {
				c.log.Debug("failed to transfer leadership", "err", err)
			}
		}
		c.closeErr = c.stop()
	})
	return c.closeErr
}

// Abort is Close without waiting for proposals or transferring leadership.
func (c *Consensus) Abort() {
	c.closeOnce.Do(func() { c.closeErr = c.stop() })
}

// stop shuts down at once, without draining or transferring leadership, as a crash would.
func (c *Consensus) stop() error {
	c.proposer.closeQueue()
	c.cancel()
	c.streams.close()
	// The goroutines must end first, because raft never resolves futures that are queued when it stops.
	c.wg.Wait()
	err := c.closeRaft()
	c.proposer.failAll()
	c.metrics.Unregister()
	return err
}

// HandleEvent handles the state machine's events about this node's batches, incarnations and snapshot restores,
// and ignores others. It runs on the apply goroutine, in log order, and runs the callbacks of Submit.
func (c *Consensus) HandleEvent(e fsm.Event) {
	switch e.Kind {
	case fsm.EventResult:
		c.proposer.handleResult(e.Number, e.Item, e.Result)
	case fsm.EventPackGap:
		c.proposer.handleGap(e.Number)
	case fsm.EventNode:
		c.handleNodeEvent(e.Pos)
	case fsm.EventRestored:
		c.handleRestore()
	}
}

// Submit proposes a command, and calls done with the result when this node has applied it; see broker.Log.
// Commands are applied, and their callbacks run, in the order of submission. Submit blocks while the queue is
// full, so a callback must not call it.
func (c *Consensus) Submit(item *logpb.Item, done func(fsm.Result)) {
	c.proposer.submit(c.ctx, nil, item, done)
}

// SubmitUnless is Submit, except that done gets ErrNotProposed if broken is set. broken is read after the
// callbacks of all earlier commands that were given up have run, so they can set it to preserve order.
func (c *Consensus) SubmitUnless(broken *atomic.Bool, item *logpb.Item, done func(fsm.Result)) {
	c.proposer.submit(c.ctx, broken, item, done)
}

// Propose submits a command and waits for its result. If the error is that of ctx, the outcome is unknown. An
// error of the command is also in the result's Err.
func (c *Consensus) Propose(ctx context.Context, item *logpb.Item) (fsm.Result, error) {
	ch := make(chan fsm.Result, 1)
	c.proposer.submit(ctx, nil, item, func(r fsm.Result) { ch <- r })
	select {
	case r := <-ch:
		return r, r.Err
	case <-ctx.Done():
		return fsm.Result{}, fmt.Errorf("propose: %w", ctx.Err())
	}
}

// findMember returns a node's record in the replicated state, or nil.
func (c *Consensus) findMember(node string) *logpb.Member {
	for _, m := range c.deps.State.Members() {
		if m.Node == node {
			return m
		}
	}
	return nil
}

// Incarnation identifies the current run of this node by the position of its NodeUp entry. It is 0 while the
// node is not up in the replicated state.
func (c *Consensus) Incarnation() session.Pos { return session.Pos(c.incarnation.Load()) }

// handleNodeEvent starts or ends this node's incarnation when its own NodeUp (pos is the incarnation) or
// NodeDown (pos is 0) is applied. The state may be ahead of the event, in which case another event follows.
func (c *Consensus) handleNodeEvent(pos session.Pos) {
	c.nodeMu.Lock()
	defer c.nodeMu.Unlock()
	if pos != 0 && pos == c.Incarnation() {
		return
	}
	m := c.findMember(c.cfg.Node)
	mine := pos != 0 && m != nil && m.Incarnation == uint64(pos) && m.Nonce == c.nonce
	switch {
	case mine:
		c.setIncarnation(pos)
	case c.Incarnation() != 0:
		// The lease expired, or another process has started under this node's ID.
		c.nonce = rand.Text()
		c.setIncarnation(0)
	}
}

// setIncarnation ends the current incarnation and starts pos, unless that is 0. The caller holds nodeMu.
func (c *Consensus) setIncarnation(pos session.Pos) {
	if c.Incarnation() != 0 {
		c.proposer.endIncarnation()
	}
	c.incarnation.Store(uint64(pos))
	if pos != 0 {
		c.proposer.beginIncarnation(pos)
	}
	c.leaseClient.setIncarnation(uint64(pos))
	c.log.Info("node incarnation", "node", c.cfg.Node, "incarnation", uint64(pos))
}

// handleRestore updates the incarnation and the batches in flight after a snapshot has replaced the state.
// The entries that the snapshot skipped produced no events and no results.
func (c *Consensus) handleRestore() {
	c.nodeMu.Lock()
	defer c.nodeMu.Unlock()
	m := c.findMember(c.cfg.Node)
	switch {
	case m != nil && m.Nonce == c.nonce && m.Incarnation != 0 && m.Incarnation != c.incarnation.Load():
		c.setIncarnation(session.Pos(m.Incarnation))
	case c.Incarnation() == 0:
	case m == nil || m.Incarnation != c.incarnation.Load():
		c.nonce = rand.Text()
		c.setIncarnation(0)
	default:
		c.proposer.handleRestore()
	}
}

// adoptIncarnation starts the incarnation that the state lists for this process, if its event was missed
// because it came before the handler was connected.
func (c *Consensus) adoptIncarnation() {
	c.nodeMu.Lock()
	defer c.nodeMu.Unlock()
	m := c.findMember(c.cfg.Node)
	if c.Incarnation() == 0 && m != nil && m.Incarnation != 0 && m.Nonce == c.nonce {
		c.setIncarnation(session.Pos(m.Incarnation))
	}
}
