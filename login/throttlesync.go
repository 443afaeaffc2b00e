package login

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/backoff"
)

const (
	// maxUnsentUpdates limits the throttle updates queued for one peer, and maxUpdateBatch those in one RPC.
	maxUnsentUpdates = 1 << 15
	maxUpdateBatch   = 2048
	// updateBatchDelay lets updates accumulate between RPCs, so that a storm of logins causes few of them.
	updateBatchDelay = 200 * time.Millisecond
)

// throttleSync replicates the login throttle: a starting node copies its peers' tables, and every node pushes
// its updates (auth.Note) to the others. No login waits for that. A lost update is not resent, because
// budgets refill anyway and open connections are recorded again every refreshInterval. So a peer that is
// down needs no special handling.
type throttleSync struct {
	throttle *auth.Throttle
	peers    func() []string
	pull     func(ctx context.Context, peer string, table auth.Table) ([]auth.Note, error)
	push     func(ctx context.Context, peer string, notes []auth.Note) error
	log      *slog.Logger

	ctx context.Context //nolint:containedctx // it ends the requests
	wg  sync.WaitGroup

	mu        sync.Mutex
	incoming  []auth.Note            // not yet queued for the peers
	unsent    map[string][]auth.Note // a peer has an entry while its sendLoop runs
	pullStart time.Time              // when isReady was first called
	pulling   int
	pulled    bool
}

// queueForPeers queues a throttle update for all peers. It does not block, and takes no lock of the store.
func (s *throttleSync) queueForPeers(n auth.Note) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil || len(s.incoming) >= maxUnsentUpdates {
		return
	}
	if s.incoming = append(s.incoming, n); len(s.incoming) == 1 {
		s.wg.Go(s.distribute)
	}
}

// distribute moves the incoming updates to each peer's queue, and starts its sendLoop if none is running.
func (s *throttleSync) distribute() {
	peers := s.peers()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, peer := range peers {
		queue, sending := s.unsent[peer]
		s.unsent[peer] = append(queue, s.incoming[:min(len(s.incoming), maxUnsentUpdates-len(queue))]...)
		if !sending {
			s.wg.Go(func() { s.sendLoop(peer) })
		}
	}
	s.incoming = nil
}

func (s *throttleSync) sendLoop(peer string) {
	for batch := s.takeBatch(peer); batch != nil; batch = s.takeBatch(peer) {
		if err := s.push(s.ctx, peer, batch); err != nil {
			s.log.Debug("failed to send login records to a member", "member", peer, "err", err)
		}
		if len(batch) < maxUpdateBatch {
			backoff.Sleep(s.ctx, updateBatchDelay)
		}
	}
}

func (s *throttleSync) takeBatch(peer string) []auth.Note {
	s.mu.Lock()
	defer s.mu.Unlock()
	queue := s.unsent[peer]
	if len(queue) == 0 || s.ctx.Err() != nil {
		delete(s.unsent, peer)
		return nil
	}
	n := min(len(queue), maxUpdateBatch)
	s.unsent[peer] = queue[n:]
	return queue[:n:n]
}

// isReady reports whether the tables have been copied from a peer, or copying has failed or timed out. The
// first call starts the copying, so call it only with a lease: before that, the node may not know its peers.
func (s *throttleSync) isReady() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pullStart.IsZero() && s.ctx.Err() == nil {
		s.pullStart = time.Now()
		for _, peer := range s.peers() {
			s.pulling++
			s.wg.Go(func() { s.pullTables(peer) })
		}
	}
	return s.pulled || s.pulling == 0 || time.Since(s.pullStart) > pullTimeout
}

func (s *throttleSync) pullTables(peer string) {
	var err error
	for table := auth.Table(0); table < auth.Tables && err == nil; table++ {
		var notes []auth.Note
		notes, err = s.pull(s.ctx, peer, table)
		s.throttle.Learn(notes)
	}
	if err != nil {
		s.log.Debug("failed to fetch earlier login records from a member", "member", peer, "err", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pulling, s.pulled = s.pulling-1, s.pulled || err == nil
}

// wait blocks until all RPCs have ended. s.ctx must have been cancelled.
func (s *throttleSync) wait() {
	s.mu.Lock() // queueForPeers may be starting a goroutine
	s.pulled = true
	s.mu.Unlock()
	s.wg.Wait()
}
