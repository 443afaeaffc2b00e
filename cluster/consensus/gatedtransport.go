package consensus

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// gatedTransport suppresses redundant empty appends, which makes a short CommitTimeout affordable. Raft
// repeats an empty append every CommitTimeout, even if the follower can learn nothing from it. Such an append
// is held until a new entry is stored, and then answered on the follower's behalf (DESIGN.md). If no entry
// comes for a while it is sent, because the follower may have restarted.
type gatedTransport struct {
	*raft.NetworkTransport
	ctx         context.Context
	store       *guardedStore
	incoming    chan raft.RPC                                   // peers' RPCs, for raft's main loop
	commitEarly func(raft.ServerID, *raft.AppendEntriesRequest) // Consensus.commitEarly
	// heartbeatTimeout is raft's HeartbeatTimeout. Heartbeats are a tenth to a fifth of it apart.
	heartbeatTimeout time.Duration
	heartbeats       *heartbeatAligner
	level            uint32 // this node's feature level

	// silentTerm is the last term in which this node gave way, and resignedAt is when it last did that or lost
	// contact as the leader, by Consensus.now. It asks for no votes for campaignPause after that.
	silentTerm atomic.Uint64
	// otherDisksHang keeps a leader with a stalled write from falling silent. See diskcheck.go.
	otherDisksHang atomic.Bool
	resignedAt     atomic.Int64
	campaignPause  atomic.Int64
	// leavesElection is set while nodes that have applied more should ask for votes first; see campaignWatch.
	leavesElection atomic.Bool

	mu        sync.Mutex
	woken     chan struct{} // closed to release the held appends
	last      uint64        // index of the newest stored entry
	lastAt    time.Time
	afterIdle bool // the newest entry came more than minIdleGap after the previous one
	peers     map[raft.ServerID]peerAck
	announced entryID

	background sync.WaitGroup

	*contactTracker
}

// peerAck is what a follower has acknowledged to the leader, with what is needed to send it another append.
type peerAck struct {
	target       raft.ServerAddress
	header       raft.RPCHeader
	term, commit uint64
	last         entryID // the last entry of its log
}

func newGatedTransport(
	ctx context.Context, t *raft.NetworkTransport, store *guardedStore, heartbeatTimeout time.Duration, now func() time.Duration,
) *gatedTransport {
	return &gatedTransport{
		NetworkTransport: t, ctx: ctx, store: store, incoming: make(chan raft.RPC), woken: make(chan struct{}), peers: map[raft.ServerID]peerAck{},
		heartbeatTimeout: heartbeatTimeout, heartbeats: newHeartbeatAligner(heartbeatTimeout), contactTracker: newContactTracker(now),
	}
}

// Consumer implements raft.Transport. It returns the incoming RPCs that have passed staleRequestFilter.
func (t *gatedTransport) Consumer() <-chan raft.RPC { return t.incoming }

// recordStored records that the entries up to last are stored here, and releases the held appends, because
// raft is about to send those entries.
func (t *gatedTransport) recordStored(last uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	t.last, t.afterIdle, t.lastAt = last, now.Sub(t.lastAt) > minIdleGap, now
	t.releaseHeld()
}

// releaseHeld wakes the appends that wait in holdIfRedundant. The caller holds mu.
func (t *gatedTransport) releaseHeld() {
	close(t.woken)
	t.woken = make(chan struct{})
}

// AppendEntries implements raft.Transport. It corrects the commit index, answers redundant requests itself,
// and records the follower's response to the others.
func (t *gatedTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	isHeartbeat := isHeartbeatRequest(req)
	if isHeartbeat {
		t.heartbeats.wait(t.ctx, id)
	}
	if req.Term <= t.silentTerm.Load() {
		return errGaveWay
	}
	clampCommitIndex(req)
	t.commitEarly(id, req)
	if t.holdIfRedundant(id, req) {
		*resp = raft.AppendEntriesResponse{RPCHeader: req.RPCHeader, Term: req.Term, LastLog: req.PrevLogEntry, Success: true}
		return nil
	}
	if t.store.isStalled() && !t.otherDisksHang.Load() {
		return errDiskStalled
	}
	sentAt := t.contactTracker.now()
	if err := t.NetworkTransport.AppendEntries(id, target, req, resp); err != nil {
		t.forgetAck(id)
		return err
	}
	t.contactTracker.recordResponse(id, req, resp, sentAt)
	if !resp.Success {
		t.forgetAck(id)
	} else if req.PrevLogEntry > 0 {
		t.recordAck(id, target, req)
	} else if isHeartbeat {
		t.heartbeats.recordResponse(id)
	}
	return nil
}

// holdIfRedundant blocks while the empty append req has nothing new for the follower, and reports whether it
// need not be sent at all. Raft takes any response as a sign of life, so the follower must have responded
// recently. A heartbeat names no previous entry, and is always sent.
func (t *gatedTransport) holdIfRedundant(id raft.ServerID, req *raft.AppendEntriesRequest) bool {
	if len(req.Entries) > 0 || req.PrevLogEntry == 0 {
		return false
	}
	known, woken := t.hasAcked(id, req)
	if woken != nil {
		select {
		case <-woken:
			known, _ = t.hasAcked(id, req)
		case <-time.After(t.heartbeatTimeout + wakeup.UntilNextTick(t.heartbeatTimeout)): // on a tick, when the process wakes anyway
			return false
		case <-t.ctx.Done():
			return false
		}
	}
	return known && t.confirmedSince(id, req.Term, t.contactTracker.now()-t.heartbeatTimeout/4)
}

// hasAcked reports whether the follower has acknowledged everything in req. If it also has the whole log and
// knows that it is committed, woken is not nil, and is closed when there may be more to send.
func (t *gatedTransport) hasAcked(id raft.ServerID, req *raft.AppendEntriesRequest) (known bool, woken <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peers[id]
	known = p.term == req.Term && p.last.index == req.PrevLogEntry && p.commit >= req.LeaderCommitIndex
	if known && p.commit >= t.last {
		woken = t.woken
	}
	return known, woken
}

// recordAck records that a follower has accepted req, and sends it a commit notice if one is pending.
func (t *gatedTransport) recordAck(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	last := entryID{req.PrevLogEntry, req.PrevLogTerm}
	if n := len(req.Entries); n > 0 {
		last = entryID{req.Entries[n-1].Index, req.Entries[n-1].Term}
	}
	t.peers[id] = peerAck{target: target, header: req.RPCHeader, term: req.Term, commit: req.LeaderCommitIndex, last: last}
	t.sendCommitNotice(id)
}

// forgetAck discards what a follower has acknowledged, because one that has restarted knows of no commit.
func (t *gatedTransport) forgetAck(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.peers[id]; ok {
		delete(t.peers, id)
		t.releaseHeld()
	}
}

// clampCommitIndex lowers the commit index of an append to the last entry that the request carries or names:
// min(leaderCommit, index of last new entry), as in the Raft paper. Raft 1.8.0 chooses the entries before it
// backs off after failures, and reads the commit index after. Its follower commits up to the lesser of that
// and its own last entry, so a returning old leader would apply entries that the others have replaced.
func clampCommitIndex(req *raft.AppendEntriesRequest) {
	if last := req.PrevLogEntry + uint64(len(req.Entries)); last > 0 {
		req.LeaderCommitIndex = min(req.LeaderCommitIndex, last)
	}
}

// hasAckedUpTo reports whether last is the last entry that a follower has acknowledged.
func (t *gatedTransport) hasAckedUpTo(id raft.ServerID, last entryID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.peers[id].last == last
}
