package consensus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

// rpcTimeout limits every dial of raft's transport, and the time in which no byte of a request or response moves.
const rpcTimeout = 5 * time.Second

// configTimeout limits how long a membership change waits for an earlier one.
const configTimeout = 10 * time.Second

// raftConfig returns the configuration of hashicorp/raft for cfg.
func raftConfig(cfg *Config) *raft.Config {
	rc := raft.DefaultConfig()
	rc.LocalID = serverID(cfg.Node, cfg.Store)
	rc.NoSnapshotRestoreOnStart = true // the state is on disk; see catchUpState
	rc.NoLegacyTelemetry = true
	// A node that was removed reports that, and keeps running until its operator acts.
	rc.ShutdownOnRemove = false

	// A follower notices a dead leader one to two heartbeat timeouts after its last check, and with pre-vote a
	// majority has to notice: 0.5 to 1.5 s. Heartbeats are sent ten times as often and are answered without
	// disk access, so a needless election takes ten late ones in a row at a majority.
	rc.HeartbeatTimeout = cfg.HeartbeatTimeout
	rc.ElectionTimeout = cfg.ElectionTimeout
	rc.LeaderLeaseTimeout = cfg.LeaderLease

	// A follower learns of a commit with the next append, or after one to two CommitTimeouts. Its clients'
	// acknowledgements wait for that (DESIGN.md), so it is the minimum latency of a quiet cluster. Raft would
	// send each follower an empty append every time; gatedTransport holds back the redundant ones.
	rc.CommitTimeout = cfg.CommitTimeout

	// An entry is a batch of up to 64 KiB or one large message; catchUpTransport splits requests above 4 MiB.
	// MaxAppendEntries also limits a group commit and a call of ApplyBatch. Raft buffers as many proposals, so
	// that those which arrive during an fsync share the next one.
	rc.MaxAppendEntries = 64
	rc.BatchApplyCh = true

	// The compactor decides when to take a snapshot and what to truncate.
	rc.SnapshotInterval = cfg.SnapshotInterval
	rc.SnapshotThreshold, rc.TrailingLogs = math.MaxUint64, math.MaxUint64
	return rc
}

// openRaft opens the stores and the transport, and starts raft. On error it leaves nothing open.
func (c *Consensus) openRaft(ctx context.Context) (err error) {
	rc := raftConfig(&c.cfg)
	rc.Logger = newRaftLogger(c.log)
	rc.NotifyCh = c.leaderNotify
	c.snaps = &snapshotStore{c: c}
	storage, err := c.openStorage()
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, storage.Log.Close())
		}
	}()
	if err := c.prepareLog(ctx, storage); err != nil {
		return err
	}
	self := serverAddress(c.cfg.Node, c.cfg.Store, c.cfg.Address)
	c.layer = newStreamLayer(c, self)
	c.trans = newGatedTransport(c.ctx, raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: c.layer, Logger: rc.Logger, MaxPool: 3, Timeout: rpcTimeout,
		// Pipelining would block a follower for ever after a brief store error (hashicorp/raft issue 612).
		MaxRPCsInFlight: 1,
	}), c.store, c.cfg.HeartbeatTimeout, c.now)
	c.trans.commitEarly, c.trans.level = c.commitEarly, c.cfg.Level
	logs := &throttledLog{
		staleTailLog: &staleTailLog{LogStore: c.compactor.log, snapshotIndex: c.snapshotIndex},
		ctx:          c.ctx, backlog: c.applyBacklog, maxBacklog: 2 * uint64(cmp.Or(c.cfg.CacheBytes, logCacheBytes)), maxWait: c.cfg.HeartbeatTimeout / 2,
	}
	votes := &raftlog.OrderedVotes{StableStore: c.store}
	var trans fullTransport = fencedTransport{catchUpTransport{c.trans, c.compactor.followers}, votes}
	trans = termsTransport{trans, c.CommittedTerms}
	state := c.proposer.wrapFSM(c.metrics.timeFSM(c.deps.FSM, storage.BeforeApply))
	if c.awaitsSnapshot() {
		c.repair.fsm, c.repair.restoring = state, make(chan struct{}, 1)
		state, trans = &c.repair, lateCandidateTransport{trans, c, time.Now()}
	}
	c.raft, err = raft.NewRaft(rc, state, logs, votes, c.snaps, trans)
	if err != nil {
		return errors.Join(fmt.Errorf("start raft: %w", err), c.trans.Close())
	}
	c.started.Store(true)
	s := staleRequestFilter{
		snapshotEnd: c.snapshotEnd.Load,
		applied:     func() uint64 { return max(c.raft.AppliedIndex(), c.deps.State.AppliedIndex()) },
		term:        func() (uint64, error) { return raftlog.ReadUint64(c.store, raftlog.KeyTerm) },
		log:         c.store,
		onStall:     func() { _ = c.layer.disconnect() }, // raft does not say which connection it is
		intercept:   c.interceptRequest,
	}
	calls := c.trans.NetworkTransport.Consumer()
	c.wg.Go(func() { s.serve(calls, c.trans.incoming, c.ctx.Done()) })
	if c.isOnlyVoter() && !c.awaitsSnapshot() {
		if err := startOwnElection(c.trans, rc.LocalID, self); err != nil {
			// The heartbeat timeout will start the election later.
			c.log.Debug("the only voter failed to start an election", "err", err)
		}
	}
	return nil
}

// interceptRequest sees each incoming RPC before raft does, and reports whether it has responded to it.
func (c *Consensus) interceptRequest(rpc raft.RPC) bool {
	c.admitCandidate(rpc)
	return c.refuseIfContradicted(rpc) || c.refuseOldCandidate(rpc) || c.refuseTransferIfNoState(rpc) || c.refuseLateTransfer(rpc)
}

func (c *Consensus) isOnlyVoter() bool {
	voters := 0
	self := false
	for _, s := range c.Servers() {
		if s.Voter {
			voters++
			self = s.Node == c.cfg.Node && s.Store == c.cfg.Store
		}
	}
	return voters == 1 && self
}

func (c *Consensus) closeRaft() error {
	done := c.raft.Shutdown()
	// Calls to dead peers must not delay the shutdown.
	c.trans.CloseStreams()
	err := errors.Join(c.layer.Close(), done.Error(), c.trans.Close())
	c.trans.background.Wait()
	c.compactor.wg.Wait()
	return errors.Join(err, c.store.Close())
}

// Server is a member of the Raft configuration. Store is the ID of its data directory.
type Server struct {
	Node    string `json:"node"`
	Store   string `json:"store"`
	Address string `json:"address"`
	Voter   bool   `json:"voter"`
}

// Servers returns this node's latest Raft configuration, which may not be committed yet.
func (c *Consensus) Servers() []Server {
	conf := c.raft.GetConfiguration()
	if conf.Error() != nil {
		return nil
	}
	return serversOf(conf.Configuration())
}

// AddNonvoter adds a server that replicates but does not vote, or changes its address. It blocks until a
// majority has the change on disk. Leader only.
func (c *Consensus) AddNonvoter(node, store, address string) error {
	id, at := serverID(node, store), serverAddress(node, store, address)
	return c.awaitConfigChange("add", id, c.raft.AddNonvoter(id, at, 0, configTimeout))
}

// Promote makes a server a voter. The caller has checked that it has caught up (see Status). It blocks until
// a majority has the change on disk. Leader only.
func (c *Consensus) Promote(node, store, address string) error {
	id, at := serverID(node, store), serverAddress(node, store, address)
	return c.awaitConfigChange("promote", id, c.raft.AddVoter(id, at, 0, configTimeout))
}

// Demote makes a voter a non-voter. It blocks until a majority has the change on disk. Leader only.
func (c *Consensus) Demote(node, store string) error {
	id := serverID(node, store)
	return c.awaitConfigChange("demote", id, c.raft.DemoteVoter(id, 0, configTimeout))
}

// Remove takes a server out of the Raft group. It blocks until a majority has the change on disk. Leader
// only; a leader that removes itself steps down.
func (c *Consensus) Remove(node, store string) error {
	id := serverID(node, store)
	return c.awaitConfigChange("remove", id, c.raft.RemoveServer(id, 0, configTimeout))
}

func (c *Consensus) awaitConfigChange(action string, id raft.ServerID, f raft.Future) error {
	if err := mapRaftError(f.Error()); err != nil {
		return fmt.Errorf("%s server %s: %w", action, id, err)
	}
	return nil
}

// Snapshot takes a snapshot now and truncates the Raft log. It blocks until the snapshot is on disk. It is
// not an error if nothing has changed since the last one.
func (c *Consensus) Snapshot() error { return c.compactor.compact(true, c.compactor.takeSnapshot) }

// mapRaftError translates raft's leadership and shutdown errors to ErrNotLeader and ErrClosed.
func mapRaftError(err error) error {
	if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipLost) {
		return ErrNotLeader
	}
	if errors.Is(err, raft.ErrRaftShutdown) {
		return ErrClosed
	}
	return err
}
