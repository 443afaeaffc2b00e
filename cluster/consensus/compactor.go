package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// compactRetryDelay is the pause after a failed snapshot or truncation.
const compactRetryDelay = 2 * time.Second

// minReportedFailures is how many compactions in a row must fail before Status reports it. A few failures are
// normal during a membership change.
const minReportedFailures = 5

// maxDeleteBytes limits one deletion from the Raft log, which has the same timeout as an append.
const maxDeleteBytes = 16 << 20

// compactor takes snapshots, truncates the Raft log and shrinks raft.db. Raft's own schedule is turned off,
// because it only counts entries, and considers neither the disk nor the followers.
type compactor struct {
	c           *Consensus
	log         *sizedLog
	file        *raftlog.Store // nil if Storage.Log is not the real log
	followers   *followerTracker
	volumeState func() DiskState // see diskState

	snapshotAfter atomic.Uint64 // logBudget.snapshotAfter, as last computed
	wake          chan struct{}
	// requested is set while a peer waits for a snapshot, or the last attempt at one has failed.
	requested atomic.Bool
	damaged   atomic.Uint64         // the highest damaged entry that was found
	failure   atomic.Pointer[error] // see persistentFailure
	// compacting is a lock. It is a channel because waiting for a mutex stops a simulated clock.
	compacting chan struct{}
	// wg is waited for after raft has stopped, because a snapshot waits for raft.
	wg sync.WaitGroup
}

func newCompactor(c *Consensus, logs raft.LogStore, storage *Storage) (*compactor, error) {
	log, err := newSizedLog(logs)
	if err != nil {
		return nil, err
	}
	k := &compactor{
		c: c, log: log, followers: newFollowerTracker(c.now, 2*c.cfg.HeartbeatTimeout), volumeState: c.deps.DiskState,
		wake: make(chan struct{}, 1), compacting: make(chan struct{}, 1),
	}
	k.file, _ = storage.Log.(*raftlog.Store)
	k.currentBudget()
	log.onStored = func() {
		if k.bytesAfterSnapshot() >= k.snapshotAfter.Load() {
			wakeup.Signal(k.wake)
		}
	}
	return k, nil
}

// diskState returns the volume's state, but low instead of full if the Raft log filled the disk and half of
// the reserve is left. The node must store an entry to learn what is committed, and can only then truncate.
func (k *compactor) diskState() DiskState {
	room := k.volumeState()
	if room == DiskFull && k.bytesAfterSnapshot() > maxShrinkBytes {
		if s := k.c.diskSpace(); s.Free > s.Reserve/2 {
			return DiskLow
		}
	}
	return room
}

func (c *Consensus) diskSpace() Space {
	if c.deps.Space == nil {
		return UnlimitedSpace()
	}
	return c.deps.Space()
}

// fileBytes returns the size on disk of raft.db and the segment files.
func (k *compactor) fileBytes() uint64 {
	if k.file == nil {
		return 0
	}
	return k.file.DBBytes() + k.file.SegmentBytes()
}

// currentBudget computes the Raft log's budget from the free space. It also reports whether raft.db should be
// shrunk, in which case the budget keeps the log short.
func (k *compactor) currentBudget() (b logBudget, shrink bool) {
	var referenced uint64
	if t := k.c.deps.Tables; t != nil {
		referenced = t.ReferencedBytes()
	}
	b = budgetFor(k.c.diskSpace(), k.fileBytes(), k.c.snaps.info(), referenced)
	k.snapshotAfter.Store(b.snapshotAfter)
	if shrink = k.file != nil && b.isBloated(k.file.DBBytes(), k.log.bytesFrom(0)); shrink {
		b.step = min(b.step, maxShrinkBytes/4)
		b.snapshotAfter = b.step
	}
	return b, shrink
}

func (k *compactor) bytesAfterSnapshot() uint64 { return k.log.bytesFrom(k.c.snapshotIndex() + 1) }

// run compacts about once a second, and when it is woken, until ctx ends.
func (k *compactor) run(ctx context.Context) {
	interval := k.c.cfg.SnapshotInterval
	next := time.Now().Add(interval)
	for failures := 0; ctx.Err() == nil; {
		select {
		case <-ctx.Done():
			return
		case <-k.wake:
		case <-time.After(wakeup.UntilNextTick(min(interval, time.Second))):
		}
		periodic := !time.Now().Before(next)
		if periodic {
			next = time.Now().Add(jitter(interval))
		}
		err := k.compact(k.isSnapshotDue(periodic), k.takeSnapshot)
		if err == nil && !k.requested.Load() {
			failures = 0
			k.failure.Store(nil)
		} else if err != nil && ctx.Err() == nil {
			k.c.log.Warn("failed to compact the Raft log; will retry", "err", err)
			if failures++; failures >= minReportedFailures {
				k.failure.Store(&err)
			}
			backoff.Sleep(ctx, compactRetryDelay)
		}
	}
}

// persistentFailure returns the latest error if the last several compactions have failed, and otherwise nil.
func (k *compactor) persistentFailure() error {
	if err := k.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// requestSnapshot asks for a snapshot without waiting for it.
func (k *compactor) requestSnapshot() {
	k.requested.Store(true)
	wakeup.Signal(k.wake)
}

// requestTruncation asks for the Raft log to be truncated through a damaged entry that has been applied. It
// returns false if that has been requested already.
func (k *compactor) requestTruncation(index uint64) bool {
	for {
		known := k.damaged.Load()
		if index <= known {
			return false
		}
		if k.damaged.CompareAndSwap(known, index) {
			wakeup.Signal(k.wake)
			return true
		}
	}
}

// hasDamageToCover reports whether a new snapshot would help to remove a damaged entry. A snapshot's own last
// entry stays in the Raft log, so a snapshot must eventually reach beyond the damaged one.
func (k *compactor) hasDamageToCover() bool {
	damaged, snapshot := k.damaged.Load(), k.c.snapshotIndex()
	return damaged != 0 && damaged >= snapshot && k.c.deps.State.AppliedIndex() > snapshot
}

// isSnapshotDue reports whether to take a snapshot now. periodic is true once per SnapshotInterval.
func (k *compactor) isSnapshotDue(periodic bool) bool {
	c := k.c
	applied := c.deps.State.AppliedIndex()
	// After a restart the state is ahead of raft, which would give the snapshot an
	// earlier index than its content has.
	if c.raft.AppliedIndex() < applied || c.diskSpace().isCritical() {
		return false
	}
	return k.isSnapshotUrgent() ||
		periodic && (subOrZero(applied, c.snapshotIndex()) >= c.cfg.SnapshotThreshold || c.snaps.pinnedBytes() >= minStepBytes)
}

// isSnapshotUrgent reports whether a snapshot is needed without waiting for SnapshotInterval.
func (k *compactor) isSnapshotUrgent() bool {
	b, _ := k.currentBudget()
	return k.appliedBytesAfterSnapshot() >= b.snapshotAfter || k.c.snaps.pinnedBytes() >= b.step || k.c.snaps.needsReplacement() ||
		k.requested.Load() || k.hasDamageToCover()
}

func (k *compactor) appliedBytesAfterSnapshot() uint64 {
	return subOrZero(k.bytesAfterSnapshot(), k.log.bytesFrom(k.c.deps.State.AppliedIndex()+1))
}

// takeSnapshot flushes the state and has raft take a snapshot, even of the same entry as the last one.
func (k *compactor) takeSnapshot() error {
	if t := k.c.deps.Tables; t != nil {
		if err := t.Flush(); err != nil {
			return err
		}
	}
	if err := k.c.raft.Snapshot().Error(); !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return err
	}
	return nil
}

// compact calls snapshot if due is true, and then truncates the Raft log and shrinks raft.db as the budget
// requires. It does nothing while the node awaits a snapshot or has stopped over lost entries.
func (k *compactor) compact(due bool, snapshot func() error) error {
	k.compacting <- struct{}{}
	defer func() { <-k.compacting }()
	if k.c.awaitsSnapshot() || k.c.lost.Load() != nil {
		return nil // the Raft log has entries that exist nowhere else on this node, or nowhere else at all
	}
	if due {
		err := snapshot()
		if k.requested.Store(err != nil); err != nil {
			return fmt.Errorf("take a snapshot: %w", err)
		}
	}
	if k.c.diskSpace().isCritical() {
		return nil
	}
	// Even without a new snapshot, the log can be too long after a follower caught up or the disk filled.
	if b, _ := k.currentBudget(); due || k.log.bytesFrom(0) > 3*b.step || k.damaged.Load() >= max(1, k.log.firstIndex()) {
		if err := k.truncate(b); err != nil {
			return err
		}
	}
	if b, shrink := k.currentBudget(); shrink {
		return k.shrinkDB(b)
	}
	return nil
}

// truncate deletes the oldest entries that a snapshot covers. It keeps the trailing entries and those that
// followers need, as far as b allows, unless they precede a damaged entry.
func (k *compactor) truncate(b logBudget) error {
	first, last, err := indexRange(k.log)
	if err != nil {
		return err
	}
	keep := max(subOrZero(last+1, k.c.cfg.TrailingLogs), k.log.suffixStart(b.step))
	keep = max(min(keep, k.followers.oldestNeeded(k.log.suffixStart(b.catchUp))), k.damaged.Load()+1)
	// The snapshot's last entry stays, because the first append after a snapshot names its term. A received
	// snapshot counts only once it is restored.
	keep = min(keep, k.c.snapshotIndex(), k.c.deps.State.AppliedIndex(), last)
	if t := k.c.deps.Tables; t != nil {
		keep = min(keep, t.SelfContainedIndex()+1) // Until then, the old state may refer to payloads in the log.
	}
	k.c.CommittedTerms() // reads the terms of the entries while they are still there
	for first != 0 && first < keep {
		next := min(keep, max(first+1, k.log.indexAfterBytes(first, maxDeleteBytes)))
		if err := k.log.DeleteRange(first, next-1); err != nil {
			return err
		}
		first = next
	}
	return nil
}

// shrinkDB truncates the Raft log and, if the rest is small, rewrites raft.db to release free pages.
func (k *compactor) shrinkDB(b logBudget) error {
	if err := k.truncate(b); err != nil {
		return err
	}
	if size := k.log.bytesFrom(0); size > maxShrinkBytes || 2*size > k.c.diskSpace().Free {
		return nil
	}
	before := k.file.DBBytes()
	err := k.file.Shrink()
	if err == nil {
		k.c.log.Info("raft.db was shrunk", "bytes_before", before, "bytes", k.file.DBBytes())
	} else if !errors.Is(err, raftlog.ErrNotShrunk) {
		return k.c.store.fail(fmt.Errorf("shrink raft.db: %w", err))
	}
	return err
}

// compactAtStartup compacts before raft starts. Raft takes no snapshot until a leader has committed
// something, and nodes with full disks elect no leader.
func (k *compactor) compactAtStartup() {
	due := k.isSnapshotUrgent() && !k.c.diskSpace().isCritical()
	if err := k.compact(due, k.c.snapshotWithoutRaft); err != nil {
		k.c.log.Warn("failed to compact the Raft log; will retry", "err", err)
	}
}
