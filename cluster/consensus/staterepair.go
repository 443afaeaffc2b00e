package consensus

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/internal/backoff"
)

const (
	// campaignDelayFactor is how many election timeouts a node without a state waits before it campaigns.
	campaignDelayFactor = 6
	// maxReplayEntries and maxReplayBytes limit one ApplyBatch of entries that are replayed from the Raft log.
	maxReplayEntries = 64
	maxReplayBytes   = 4 << 20
)

var errAwaitsSnapshot = errors.New("this node's state is damaged, and it is waiting for a snapshot from another node")

// stateRepair is the raft.FSM of a node whose state cannot be brought up to its own snapshot. The node's Raft
// log and vote are intact, and a quorum may depend on them. So raft runs as usual, while committed entries
// are skipped here until a peer's snapshot has arrived and they can be replayed from the log.
type stateRepair struct {
	fsm raft.FSM
	// restoring is a lock that is held while the state is replaced. It is a channel because waiting for a
	// mutex stops a simulated clock.
	restoring chan struct{}

	waiting atomic.Bool // changes to false once, under mu
	mu      sync.Mutex
	skipped uint64 // the last entry that raft has passed to ApplyBatch while waiting
}

// awaitsSnapshot reports whether the node has no usable state, and waits for a peer's snapshot.
func (c *Consensus) awaitsSnapshot() bool { return c.repair.waiting.Load() }

// Apply implements raft.FSM.
func (r *stateRepair) Apply(l *raft.Log) any { return r.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. It skips the entries while the node awaits a snapshot.
func (r *stateRepair) ApplyBatch(logs []*raft.Log) []any {
	r.mu.Lock()
	skip := r.waiting.Load()
	r.skipped = logs[len(logs)-1].Index
	r.mu.Unlock()
	if skip {
		return make([]any, len(logs))
	}
	return applyBatch(r.fsm, logs)
}

// Snapshot implements raft.FSM. It fails while the node awaits a snapshot.
func (r *stateRepair) Snapshot() (raft.FSMSnapshot, error) {
	if r.waiting.Load() {
		return nil, errAwaitsSnapshot
	}
	return r.fsm.Snapshot()
}

// Restore implements raft.FSM, and ends the repair. The leader sends a snapshot if the log is behind too.
func (r *stateRepair) Restore(snapshot io.ReadCloser) error {
	r.restoring <- struct{}{}
	defer func() { <-r.restoring }()
	if err := r.fsm.Restore(snapshot); err != nil {
		return err
	}
	r.resumeAfter(noIndex)
	return nil
}

// resumeAfter ends the skipping of entries if applied has reached the last skipped one, which it returns.
func (r *stateRepair) resumeAfter(applied uint64) (skipped uint64, resumed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if applied >= r.skipped {
		r.waiting.Store(false)
	}
	return r.skipped, !r.waiting.Load()
}

// installFetchedSnapshot restores the state from the snapshot in sink, which ends at last, and applies the
// skipped entries after it. It bypasses raft, which would delete log entries that the leader has counted.
func (c *Consensus) installFetchedSnapshot(ctx context.Context, sink raft.SnapshotSink, last entryID) error {
	// Raft must have read the entries up to the snapshot before the compactor may delete them.
	for c.raft.AppliedIndex() < last.index {
		if !backoff.Sleep(ctx, c.cfg.HeartbeatTimeout/10) {
			return ctx.Err()
		}
	}
	c.repair.restoring <- struct{}{}
	defer func() { <-c.repair.restoring }()
	if !c.awaitsSnapshot() {
		return sink.Cancel()
	}
	if last.index > c.snapshotIndex() && !hasEntry(c.compactor.log, last) {
		return fmt.Errorf("its last entry, %d in term %d, is not in this node's Raft log", last.index, last.term)
	}
	if err := sink.Close(); err != nil {
		return err
	}
	if err := c.restoreSnapshot(sink.ID()); err != nil {
		return err
	}
	for applied := last.index; ; {
		skipped, resumed := c.repair.resumeAfter(applied)
		if resumed {
			return nil
		}
		if err := replayEntries(ctx, c.compactor.log, c.repair.fsm, applied+1, skipped); err != nil {
			return err
		}
		applied = skipped
	}
}

// replayEntries reads the committed entries from first to last, and applies them to fsm as raft would.
func replayEntries(ctx context.Context, log raft.LogStore, fsm raft.FSM, first, last uint64) error {
	var batch []*raft.Log
	bytes := 0
	for i := first; i <= last && ctx.Err() == nil; i++ {
		l := new(raft.Log)
		if err := log.GetLog(i, l); err != nil {
			return fmt.Errorf("read Raft log entry %d: %w", i, err)
		}
		if l.Type == raft.LogCommand || l.Type == raft.LogConfiguration {
			batch, bytes = append(batch, l), bytes+len(l.Data)
		}
		if len(batch) == maxReplayEntries || bytes >= maxReplayBytes || i == last && len(batch) > 0 {
			applyBatch(fsm, batch)
			batch, bytes = nil, 0
		}
	}
	return ctx.Err()
}

// applyBatch applies logs with ApplyBatch if fsm supports it, and otherwise applies the commands one by one.
func applyBatch(fsm raft.FSM, logs []*raft.Log) []any {
	if batching, ok := fsm.(raft.BatchingFSM); ok {
		return batching.ApplyBatch(logs)
	}
	results := make([]any, len(logs))
	for i, l := range logs {
		if l.Type == raft.LogCommand {
			results[i] = fsm.Apply(l)
		}
	}
	return results
}

// lateCandidateTransport delays the campaigns of a node that awaits a snapshot, since it cannot serve as a
// leader. The node must campaign eventually: if its log is the longest, it cannot vote for any other.
type lateCandidateTransport struct {
	fullTransport
	c     *Consensus
	since time.Time
}

// RequestPreVote implements raft.WithPreVote. Until the delay has passed, it returns a denial without asking.
func (t lateCandidateTransport) RequestPreVote(
	id raft.ServerID, target raft.ServerAddress, req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	c := t.c
	if delay := campaignDelayFactor * c.cfg.ElectionTimeout; c.awaitsSnapshot() &&
		(!c.started.Load() || time.Since(t.since) < delay || time.Since(c.raft.LastContact()) < delay) {
		*resp = raft.RequestPreVoteResponse{Term: req.Term}
		return nil
	}
	return t.fullTransport.RequestPreVote(id, target, req, resp)
}

// refuseTransferIfNoState refuses a leadership transfer (TimeoutNow) while this node awaits a snapshot, and
// reports whether it has responded.
func (c *Consensus) refuseTransferIfNoState(rpc raft.RPC) bool {
	if _, transfer := rpc.Command.(*raft.TimeoutNowRequest); !transfer || !c.awaitsSnapshot() {
		return false
	}
	rpc.Respond(nil, errAwaitsSnapshot)
	return true
}

// leadWithoutState blocks while this leader awaits a snapshot. It only replicates the log, and offers
// leadership to each voter that has all of it. It returns true if it still leads when its state is usable.
func (c *Consensus) leadWithoutState(ctx context.Context, term uint64) bool {
	for c.awaitsSnapshot() {
		lead := &leadership{term: term, ctx: ctx}
		if err := c.offerLeadership(lead, c.otherVoters()); err != nil {
			c.log.Debug("failed to transfer leadership", "err", err)
		}
		if !backoff.Sleep(ctx, c.cfg.HeartbeatTimeout/10) {
			return false
		}
	}
	return true
}
