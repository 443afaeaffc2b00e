package consensus

import (
	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/internal/iolock"
)

// appendedBatches remembers which batches of a node the leader has appended in its term. A node resends what is
// slow to commit, and on a thin link those copies would take the place of the messages behind them.
type appendedBatches struct {
	mu          iolock.Mutex // held until raft has a batch, because a node's old and new stream can overlap
	incarnation uint64
	next        uint64 // every batch before it is in the log, in order
}

// appendOnce calls propose unless the batch is in the log already. The future is nil if it is.
func (a *appendedBatches) appendOnce(incarnation, number uint64, propose func() (raft.ApplyFuture, error)) (raft.ApplyFuture, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if incarnation > a.incarnation { // A route begins with the oldest batch that is not applied.
		a.incarnation, a.next = incarnation, number
	}
	if incarnation == a.incarnation && number < a.next {
		return nil, nil //nolint:nilnil // there is nothing to wait for
	}
	future, err := propose()
	if err == nil && incarnation == a.incarnation && number == a.next && !wasRefused(future) {
		a.next++
	}
	return future, err
}

// wasRefused reports whether a proposal never reached raft. Any other failure ends the leadership.
func wasRefused(f raft.ApplyFuture) bool {
	if shared, ok := f.(sharedFuture); ok {
		f = shared.ApplyFuture
	}
	_, paused := f.(pausedFuture)
	return paused
}
