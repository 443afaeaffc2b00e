package history

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

const (
	// sealStragglerTimeout is how long the leader waits for the remaining nodes once a majority has written a
	// segment. A node that has not started on its file by then has to fetch it.
	sealStragglerTimeout = 2 * time.Second
	// rpcTimeout limits the RPCs of the background jobs, which repeat them anyway.
	rpcTimeout = 2 * time.Second
	// maxProposals limits the Raft commands that one run of a job proposes.
	maxProposals = 256
)

// sealer is the leader's background job that seals a closed segment once a majority of the voters has written
// it to a file. Sealing removes its records from the replicated state.
type sealer struct {
	*Service
	majoritySince map[segmentID]time.Time
	lastProgress  time.Time
}

func (s *sealer) sealClosed(ctx context.Context) bool {
	closed := s.store.Catalogue().Closed()
	if len(closed) == 0 || !s.cluster.IsLeader() {
		s.majoritySince, s.lastProgress = nil, time.Time{}
		return false
	}
	rpcCtx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	votes, responding := collectVotes(s.writtenRPC.CallAllUp(rpcCtx, cluster.None{}))
	voters := map[string]bool{}
	for _, server := range s.consensus.Servers() {
		if server.Voter {
			voters[server.Node] = true
		}
	}
	var items []*logpb.Item
	now, since := time.Now(), map[segmentID]time.Time{}
	overdue := s.countOverdue(ctx, closed, voters)
	// Do not wait for stragglers if the other nodes would soon have to stop writing.
	isUrgent := s.store.Catalogue().UnsealedBytes() >= writeAheadHeads/2*s.store.HeadBytes()
	for i, seg := range closed {
		id := idOf(seg)
		agreed, ok := majorityVote(votes[id], voters, seg.Last)
		if !ok {
			if i < overdue {
				items = append(items, fsm.GapItem(seg, fsm.GapDiskFull))
			}
			continue
		}
		if since[id] = s.majoritySince[id]; since[id].IsZero() {
			since[id] = now
		}
		if len(votes[id]) == responding || now.Sub(since[id]) >= sealStragglerTimeout || i < overdue || isUrgent {
			items = append(items, fsm.SealItem(seg, agreed.Digest, uint64(agreed.Bytes)))
		}
	}
	s.majoritySince = since
	s.proposeAll(ctx, items)
	if len(items) > 0 || s.lastProgress.IsZero() {
		s.lastProgress = now
	}
	return now.Sub(s.lastProgress) < 10*time.Second // a long stall is not polled as often
}

// collectVotes returns the written files by segment and node, and the number of nodes that responded.
func collectVotes(responses []cluster.Response[[]writtenSegment]) (votes map[segmentID]map[string]writtenSegment, responding int) {
	votes = map[segmentID]map[string]writtenSegment{}
	for _, a := range responses {
		if a.Err != nil {
			continue
		}
		responding++
		for _, w := range a.Out {
			if votes[w.segmentID] == nil {
				votes[w.segmentID] = map[string]writtenSegment{}
			}
			votes[w.segmentID][a.Node] = w
		}
	}
	return votes, responding
}

// majorityVote returns the file that ends at last and whose digest more than half of all voters reported.
func majorityVote(votes map[string]writtenSegment, voters map[string]bool, last fsm.Offset) (writtenSegment, bool) {
	for _, candidate := range votes {
		count := 0
		for node, w := range votes {
			if voters[node] && w.Last == last && bytes.Equal(w.Digest, candidate.Digest) {
				count++
			}
		}
		if count > len(voters)/2 {
			return candidate, true
		}
	}
	return writtenSegment{}, false
}

// proposeAll proposes commands concurrently, so that they share Raft entries. The next run repeats failures.
func (s *Service) proposeAll(ctx context.Context, items []*logpb.Item) {
	var wg sync.WaitGroup
	for _, item := range items[:min(len(items), maxProposals)] {
		wg.Go(func() {
			if err := s.cluster.Propose(ctx, item); err != nil {
				s.log.Debug("failed to update the history catalogue", "err", err)
			}
		})
	}
	wg.Wait()
}

// diskLowRequest has the bytes that a disk must have free besides its usual margin. It is empty below fsm.LevelV070.
type diskLowRequest struct {
	Extra int64 `json:"extra,omitempty"`
}

// serveDiskLow is the RPC handler that says whether the disk would be nearly low even without segment files.
func (s *Service) serveDiskLow(_ context.Context, q diskLowRequest) (bool, error) {
	r := s.measureSpace()
	return r.aboveLow+s.Status().Bytes < r.headroom/2+q.Extra, nil
}

// snapshotBytes estimates the space that a second copy of the unsealed records and queued messages takes. Unlike the
// size of the state, it falls as soon as records are dropped, so the leader does not drop more while Pebble compacts.
func (s *sealer) snapshotBytes(unsealed uint64) int64 {
	if s.store.Reached() < fsm.LevelV070 {
		return 0 // Apply limits the unsealed records.
	}
	_, queued, _ := s.store.Stored()
	_, state, _ := s.store.Files() // It is less than queued if the messages compress well.
	return int64(unsealed) + min(max(queued, 0), int64(state))
}

// countToReach returns how many segments from the start of a list have at least so many bytes, or else its length.
func countToReach(segments []*fsm.Segment, bytes uint64) (n int) {
	for sum := uint64(0); n < len(segments) && sum < bytes; n++ {
		sum += segments[n].Bytes
	}
	return n
}

// overdueDivisor divides the unsealed bytes to give the part that is dropped before the disks are asked again.
const overdueDivisor = 16

// countOverdue returns how many closed segments, oldest first, must be sealed or dropped now because the voters'
// disks are nearly low, or lack the space for a snapshot. Records in the state cannot be evicted, and would grow
// until publishes are refused. The newest segments, up to the size of a full head, are never counted.
func (s *sealer) countOverdue(ctx context.Context, closed []*fsm.Segment, voters map[string]bool) int {
	n, limit := len(closed), s.store.HeadBytes()
	for kept := uint64(0); n > 0 && kept < limit; n-- {
		kept += closed[n-1].Bytes
	}
	if n == 0 {
		return 0
	}
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	unsealed := s.store.Catalogue().UnsealedBytes()
	low, healthy := 0, 0
	for _, a := range s.diskLowRPC.CallAllUp(ctx, diskLowRequest{s.snapshotBytes(unsealed)}) {
		switch {
		case a.Err != nil || !voters[a.Node]:
		case a.Out:
			low++
		default:
			healthy++
		}
	}
	if low == 0 || healthy > len(voters)/2 {
		return 0 // publishes need only a quorum with free space
	}
	return countToReach(closed[:n], max(limit, unsealed/overdueDivisor))
}
