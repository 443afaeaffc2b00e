package consensus

import (
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

// guardedStore wraps raft's log and stable store, and ends the process if a write fails or times out. What
// reached the disk is then unknown, and raft would stay a leader that commits nothing (hashicorp/raft issue
// 503). If fatal returns, as it does in tests, every later write fails.
//
// When only the disk's reserve is left, entries are refused before any part of them is written. Raft
// tolerates that: a follower lags, and a leader steps down.
type guardedStore struct {
	raftlog.LogStore
	timeout     time.Duration
	fatal       func(error)
	latency     prometheus.Observer
	onStored    func(last uint64) // called after entries were stored
	diskState   func() DiskState
	dropDamaged func(index uint64, damage error) bool // reports whether a damaged entry can be dropped; optional
	failure     atomic.Pointer[error]
	writes      stopwatch     // times the writes that raft's main loop waits for
	lastCommand atomic.Uint64 // the index of the newest command that was stored
	// truncated means that entries were deleted to be replaced. Their replacements are stored even if the disk
	// is full, because raft 1.8.0 does not notice that the deleted ones are gone until it has stored
	// something, and would refuse every append from then on.
	truncated  atomic.Bool
	onTruncate atomic.Pointer[func()] // for tests: entries were deleted, and their replacements are not stored yet
}

const (
	// maxDeleteEntries is how many of the oldest entries are deleted at once, which takes a few ms of CPU. The
	// store then pauses for as long as that took, but at most for maxDeletePause.
	maxDeleteEntries = 2048
	maxDeletePause   = 50 * time.Millisecond
)

// errDiskFull refuses a write when only the reserve is left. It is not fatal, because nothing was written.
var errDiskFull = errors.New("only the reserved disk space is left: free up space")

// GetLog implements raft.LogStore. A damaged entry ends the process unless it can be dropped, because raft
// would ask for it again and again.
func (s *guardedStore) GetLog(index uint64, l *raft.Log) error {
	err := s.LogStore.GetLog(index, l)
	if errors.Is(err, ErrDamaged) && (s.dropDamaged == nil || !s.dropDamaged(index, err)) {
		return s.fail(fmt.Errorf("read the Raft log: %w", err))
	}
	return err
}

func (s *guardedStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore. On a full disk it returns errDiskFull, if raft can tolerate that.
func (s *guardedStore) StoreLogs(logs []*raft.Log) error {
	// A leader adopts a new configuration even if storing it failed, so that must not be refused. It always
	// stores a configuration entry alone.
	required := s.truncated.Swap(false) || len(logs) == 1 && logs[0].Type == raft.LogConfiguration
	err := s.timedWrite("append to the Raft log", func() error {
		if !required && s.diskState() == DiskFull {
			return errDiskFull
		}
		return s.LogStore.StoreLogs(logs)
	})
	if err == nil && len(logs) > 0 {
		for _, l := range logs {
			if l.Type == raft.LogCommand {
				s.lastCommand.Store(l.Index)
			}
		}
		s.onStored(logs[len(logs)-1].Index)
	}
	return err
}

// IsMonotonic implements raft.MonotonicLogStore.
func (s *guardedStore) IsMonotonic() bool { return isMonotonic(s.LogStore) }

// DeleteRange implements raft.LogStore. The range is a prefix in a snapshot, or a suffix to be replaced.
func (s *guardedStore) DeleteRange(first, last uint64) error {
	begin, end, err := indexRange(s)
	switch {
	case err != nil:
		return s.fail(fmt.Errorf("truncate the Raft log: %w", err))
	case last < end:
		return s.deletePrefix(first, last)
	}
	return s.timedWrite("truncate the Raft log", func() error {
		// The whole log is deleted after a snapshot was installed. Raft does not retry that, so it is allowed.
		if first > begin && s.diskState() == DiskFull {
			return errDiskFull
		}
		s.truncated.Store(true)
		if hook := s.onTruncate.Load(); hook != nil {
			defer (*hook)()
		}
		return s.LogStore.DeleteRange(first, last)
	})
}

// deletePrefix deletes the oldest entries in chunks, each durable before the next. Deleting several minutes
// of a busy node's entries at once would occupy a core and the file for half a second. Appends continue
// meanwhile, so isStalled does not consider these writes.
func (s *guardedStore) deletePrefix(first, last uint64) error {
	for {
		if err := s.failure.Load(); err != nil {
			return *err
		}
		began := time.Now()
		to := min(last, first+maxDeleteEntries-1)
		if err := s.guardWrite("delete Raft log entries covered by a snapshot", func() error { return s.LogStore.DeleteRange(first, to) }); err != nil || to == last {
			return err
		}
		first = to + 1
		// The journal is drained into the same file, and messages need the same cores. They get half of the
		// time, if a chunk takes no longer than maxDeletePause. Only a stopping node waits for this loop.
		time.Sleep(min(time.Since(began), maxDeletePause))
	}
}

// Set implements raft.StableStore. Raft uses it to store the candidate of its vote.
func (s *guardedStore) Set(k, v []byte) error {
	return s.timedWrite("store the vote", func() error { return s.LogStore.Set(k, v) })
}

// SetUint64 implements raft.StableStore. It returns only its own error, never that of an earlier write,
// because raft panics if it cannot store the term, and that would hide the cause.
func (s *guardedStore) SetUint64(k []byte, v uint64) (err error) {
	_ = s.guardWrite("store the term", func() error {
		err = s.LogStore.SetUint64(k, v)
		return err
	})
	return err
}

// timedWrite is guardWrite for the writes that raft's main loop waits for. It records their latency and lets
// isStalled see them. It fails at once after an earlier failure.
func (s *guardedStore) timedWrite(what string, f func() error) error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	s.writes.start()
	err := s.guardWrite(what, f)
	s.latency.Observe(s.writes.stop().Seconds())
	return err
}

// guardWrite runs the write f, and ends the process if it times out or fails, except with errDiskFull.
func (s *guardedStore) guardWrite(what string, f func() error) error {
	var done atomic.Bool
	late := func() {
		if !done.Load() {
			_ = s.fail(fmt.Errorf("%s: the disk did not respond within %v: check for a failing disk, then restart the node", what, s.timeout))
		}
	}
	// The second, shorter wait gives the write time to return if the process itself was paused.
	timer := time.AfterFunc(s.timeout, func() { time.AfterFunc(s.timeout/20, late) })
	err := f()
	done.Store(true)
	timer.Stop()
	switch {
	case errors.Is(err, errDiskFull):
		return err
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return s.fail(fmt.Errorf("%s: the disk is full: free up space, then restart the node (%w)", what, err))
	case err != nil:
		return s.fail(fmt.Errorf("%s: %w", what, err))
	}
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// isStalled reports whether the current write has taken more than a quarter of the timeout.
func (s *guardedStore) isStalled() bool {
	current, _, _ := s.writes.recent()
	return current > s.timeout/stallDivisor
}

// latestWrite returns how long the last write took, or the current one if that is longer.
func (s *guardedStore) latestWrite() time.Duration {
	current, last, _ := s.writes.recent()
	return max(current, last)
}

// sustainedWrite returns how long each of two recent writes in a row took, because one slow write may be chance.
func (s *guardedStore) sustainedWrite() time.Duration {
	current, last, previous := s.writes.recent()
	return min(last, max(current, previous))
}

// stallDivisor divides the write timeout to give the time after which a leader with a hanging write stops its
// heartbeats, so that the followers elect another.
const stallDivisor = 4

// fail records the store's first failure and passes it to fatal. It always returns that first failure.
func (s *guardedStore) fail(err error) error {
	if s.failure.CompareAndSwap(nil, &err) {
		s.fatal(err)
	}
	return *s.failure.Load()
}
