package consensus

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/internal/backoff"
)

// throttlePollInterval is how often a throttled append checks the backlog again.
const throttlePollInterval = 2 * time.Millisecond

// throttledLog keeps a node from storing entries much faster than it applies them. Raft holds committed
// entries in memory until they are applied, and blocks its main loop only at 128 queued slices of them. With
// large messages that is 512 MiB or more, which a follower reaches within seconds when it catches up. So the
// main loop waits here, at a limit in bytes.
type throttledLog struct {
	*staleTailLog
	ctx        context.Context
	backlog    func() uint64 // bytes that raft has queued for the state machine
	maxBacklog uint64
	// maxWait limits the wait of one append, because the main loop also has to vote.
	maxWait time.Duration
}

// StoreLog implements raft.LogStore.
func (p *throttledLog) StoreLog(l *raft.Log) error { return p.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. It first waits, up to maxWait, while the backlog exceeds maxBacklog.
func (p *throttledLog) StoreLogs(logs []*raft.Log) error {
	if p.backlog() > p.maxBacklog {
		for end := time.Now().Add(p.maxWait); backoff.Sleep(p.ctx, throttlePollInterval); {
			if p.backlog() <= p.maxBacklog || !time.Now().Before(end) {
				break
			}
		}
	}
	return p.staleTailLog.StoreLogs(logs)
}

// applyBacklog returns the size of the entries that raft has queued and the state has not applied.
// Uncommitted entries do not count, because they may need further appends before they can be applied.
func (c *Consensus) applyBacklog() uint64 {
	if !c.started.Load() || c.awaitsSnapshot() {
		return 0
	}
	log := c.compactor.log
	return subOrZero(log.bytesFrom(c.deps.State.AppliedIndex()+1), log.bytesFrom(c.raft.AppliedIndex()+1))
}
