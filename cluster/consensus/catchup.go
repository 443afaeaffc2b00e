package consensus

import (
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// maxAppendBytes limits one request, which the follower holds in memory. Raft limits only the number of entries.
	maxAppendBytes = 4 << 20
	// progressTimeout is how long entries are kept for a follower that makes no progress.
	progressTimeout = 3 * rpcTimeout
	// maxFollowerFailures is how many failed requests in a row mean that a follower is down.
	maxFollowerFailures = 3
)

// followerTracker tracks the oldest entry that each reachable follower needs, to keep it from truncation.
type followerTracker struct {
	now func() time.Duration
	// silenceTimeout is how long a follower may answer no heartbeat before it counts as down. One that was
	// sent a snapshot gets the full progressTimeout, because starting again is expensive.
	silenceTimeout time.Duration

	mu     sync.Mutex
	states map[raft.ServerID]followerState
}

// followerState is the oldest entry that one follower needs, and the evidence that it is still catching up.
type followerState struct {
	index               uint64
	progressAt, heardAt time.Duration // its last progress, and its last response
	installing          bool          // a snapshot is in flight, which has its own timeouts
	appending           bool          // so has an append that is in flight
	gotSnapshot         bool          // it was sent a snapshot, or is being sent one
	failures            int
}

func newFollowerTracker(now func() time.Duration, silence time.Duration) *followerTracker {
	return &followerTracker{now: now, silenceTimeout: silence, states: map[raft.ServerID]followerState{}}
}

// recordProgress records that a follower needs the entries from index on.
func (p *followerTracker) recordProgress(id raft.ServerID, index uint64, installing bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	p.states[id] = followerState{
		index: index, progressAt: now, heardAt: now, installing: installing, gotSnapshot: installing || p.states[id].gotSnapshot,
	}
}

func (p *followerTracker) recordHeartbeat(id raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n, ok := p.states[id]; ok {
		n.heardAt = p.now()
		p.states[id] = n
	}
}

// recordAppend records that an append to a follower begins.
func (p *followerTracker) recordAppend(id raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n, ok := p.states[id]; ok {
		n.appending = true
		p.states[id] = n
	}
}

// recordFailure counts a failed request. It forgets the follower after several, or after a failed snapshot.
func (p *followerTracker) recordFailure(id raft.ServerID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n, ok := p.states[id]
	n.appending = false
	if n.failures++; !ok || n.installing || n.failures >= maxFollowerFailures {
		delete(p.states, id)
	} else {
		p.states[id] = n
	}
}

// oldestNeeded returns the oldest entry that any follower needs, or noIndex. It leaves out followers that
// need entries before minIndex, because a part of what they need is of no use to them.
func (p *followerTracker) oldestNeeded(minIndex uint64) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	oldest := noIndex
	for id, n := range p.states {
		if !n.installing && !n.appending && p.now()-n.progressAt > progressTimeout {
			delete(p.states, id)
		} else if n.index+1 >= minIndex && (n.gotSnapshot || p.now()-n.heardAt <= p.silenceTimeout) {
			oldest = min(oldest, n.index)
		}
	}
	return oldest
}

// catchUpTransport splits large appends into several requests, and records the followers' progress.
type catchUpTransport struct {
	*gatedTransport
	followers *followerTracker
}

// AppendEntries implements raft.Transport. It sends req in parts of at most maxAppendBytes.
func (t catchUpTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if isHeartbeatRequest(req) {
		err := t.gatedTransport.AppendEntries(id, target, req, resp)
		if err == nil {
			t.followers.recordHeartbeat(id)
		}
		return err
	}
	for rest := *req; ; {
		part := takeAppend(&rest)
		t.followers.recordAppend(id)
		if err := t.gatedTransport.AppendEntries(id, target, &part, resp); err != nil || !resp.Success {
			t.followers.recordFailure(id)
			return err
		}
		if len(rest.Entries) == 0 {
			t.followers.recordProgress(id, rest.PrevLogEntry, false)
			return nil
		}
		// After a failure raft starts again with the first part.
		t.followers.recordProgress(id, req.PrevLogEntry, false)
	}
}

// takeAppend removes a request of at most maxAppendBytes, or of one entry, from the front of rest.
func takeAppend(rest *raft.AppendEntriesRequest) raft.AppendEntriesRequest {
	part, n, bytes := *rest, 0, 0
	for _, l := range rest.Entries {
		if bytes += len(l.Data); n > 0 && bytes > maxAppendBytes {
			break
		}
		n++
		rest.PrevLogEntry, rest.PrevLogTerm = l.Index, l.Term
	}
	part.Entries, rest.Entries = rest.Entries[:n], rest.Entries[n:]
	return part
}

// InstallSnapshot implements raft.Transport. It has the entries after the snapshot kept for the follower.
func (t catchUpTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	// The first read comes after the dial, so no entries are kept for a dead follower.
	begin := sync.OnceFunc(func() { t.followers.recordProgress(id, req.LastLogIndex, true) })
	err := t.gatedTransport.InstallSnapshot(id, target, req, resp, readerFunc(func(p []byte) (int, error) {
		begin()
		return data.Read(p)
	}))
	if err != nil || !resp.Success {
		t.followers.recordFailure(id)
	} else {
		t.followers.recordProgress(id, req.LastLogIndex, false)
	}
	return err
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
