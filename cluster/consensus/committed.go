package consensus

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// These are the keys of the JSON records that this package keeps in raft.db beside the vote. In stored data
// they can be missing or out of date, but they never claim too much.
var (
	keyCommitted   = []byte("Committed")   // commitRecord
	keySnapshot    = []byte("Snapshot")    // raft.SnapshotMeta of the newest snapshot
	keyLostEntries = []byte("LostEntries") // *LostEntries
)

// saveCommittedInterval limits how much a crash can make a node forget about which entries are committed.
const saveCommittedInterval = time.Second

// commitRecord describes the entries that a node knows to be committed. With it, a state can serve
// as a snapshot although the entries that it has applied cannot be read any more.
type commitRecord struct {
	Terms TermHistory `json:"terms"`
	// Configuration is the latest one among those entries, and ConfigurationIndex is its entry.
	Configuration      raft.Configuration `json:"configuration"`
	ConfigurationIndex uint64             `json:"configuration_index"`
}

// snapshotUpTo describes the newest snapshot that a state at the index applied can stand in for, or is nil.
func (r *commitRecord) snapshotUpTo(applied uint64) *raft.SnapshotMeta {
	index := min(applied, r.Terms.lastIndex())
	i := slices.IndexFunc(r.Terms, func(s TermSpan) bool { return s.First <= index && index <= s.Last })
	if i < 0 || r.ConfigurationIndex == 0 || r.ConfigurationIndex > index {
		return nil
	}
	return &raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, ID: fmt.Sprintf("%d-%d-0", r.Terms[i].Term, index), Index: index, Term: r.Terms[i].Term,
		Configuration: r.Configuration, ConfigurationIndex: r.ConfigurationIndex,
	}
}

// lastCoveredByState returns the last entry of the Raft log in dir that a state with the given applied index
// makes unnecessary, or 0. It ignores errors, because opening the log reports them.
func lastCoveredByState(dir string, applied uint64) uint64 {
	var record commitRecord
	read := func(db raft.StableStore) error { return readRecord(db, keyCommitted, &record) }
	if raftlog.ReadValues(dir, read) != nil {
		return 0
	}
	if m := record.snapshotUpTo(applied); m != nil {
		return m.Index
	}
	return 0
}

// readRecord decodes the JSON record under key into v. It leaves v unchanged if there is no such record.
func readRecord(db raft.StableStore, key []byte, v any) error {
	b, err := db.Get(key)
	if err != nil && err.Error() == "not found" { // raft recognises it by this text too
		return nil
	}
	if err == nil {
		err = json.Unmarshal(b, v)
	}
	if err != nil {
		return fmt.Errorf("read %s from raft.db: %w", key, err)
	}
	return nil
}

// writeRecord stores v as JSON under key. It is durable on return.
func writeRecord(db raft.StableStore, key []byte, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return db.Set(key, b)
}

// saveRecord is writeRecord for a running node: a write that fails or hangs ends the process.
func (c *Consensus) saveRecord(key []byte, v any) error {
	return c.store.guardWrite("write raft.db", func() error { return writeRecord(c.store.LogStore, key, v) })
}

// committedTerms tracks the terms of the entries that this node knows to be committed. Raft itself
// forgets that at a restart, and the state remembers only what it has flushed.
type committedTerms struct {
	mu      sync.Mutex
	history TermHistory
	// offered came with the last snapshot from a leader. It fills the gap that the snapshot leaves.
	offered TermHistory
}

// CommittedTerms returns the terms of the entries that this node knows to be committed.
func (c *Consensus) CommittedTerms() TermHistory {
	c.committed.mu.Lock()
	defer c.committed.mu.Unlock()
	return slices.Clone(c.updateCommitted())
}

// updateCommitted extends the history to the last committed entry. The caller holds committed.mu.
func (c *Consensus) updateCommitted() TermHistory {
	// The index is read before the snapshot. If it results from a received snapshot, that snapshot
	// is seen below, and the obsolete log that raft is about to delete is not read.
	last := c.deps.State.AppliedIndex()
	if c.started.Load() {
		last = max(last, c.raft.AppliedIndex())
	}
	h, log := c.committed.history, c.compactor.log
	if p := c.snapshotEnd.Load(); p != nil && p.index > h.lastIndex() {
		if hasEntry(log, *p) {
			h = h.extendFromLog(log, log.firstIndex(), p.index)
		}
		for _, s := range c.committed.offered {
			s.Last = min(s.Last, p.index)
			h = h.extend(s)
		}
		h = h.extend(TermSpan{Term: p.term, First: p.index, Last: p.index})
	}
	c.committed.history = h.extendFromLog(log, log.firstIndex(), last)
	return c.committed.history
}

// hasEntry reports whether log has an entry with p's index and term, and so matches every such log up to p.
func hasEntry(log raft.LogStore, p entryID) bool {
	var l raft.Log
	return log.GetLog(p.index, &l) == nil && l.Term == p.term
}

// currentCommitRecord describes the entries that this node now knows to be committed. The record has no
// configuration if a snapshot arrives meanwhile.
func (c *Consensus) currentCommitRecord() commitRecord {
	r := commitRecord{Terms: c.CommittedTerms()}
	// The log is read before the snapshot, which has any configuration that is truncated meanwhile.
	if l := c.compactor.log.configurationUpTo(r.Terms.lastIndex()); l != nil {
		r.Configuration, r.ConfigurationIndex = raft.DecodeConfiguration(l.Data), l.Index
	}
	list, err := c.snaps.List()
	switch {
	case err != nil, len(list) > 0 && list[0].Index > r.Terms.lastIndex():
		return commitRecord{Terms: r.Terms}
	case len(list) > 0 && list[0].Index >= r.ConfigurationIndex:
		r.Configuration, r.ConfigurationIndex = list[0].Configuration, list[0].ConfigurationIndex
	}
	return r
}

// saveCommittedLoop periodically writes the commitRecord to raft.db if it has grown, and when ctx ends.
func (c *Consensus) saveCommittedLoop(ctx context.Context) {
	var saved uint64
	for running := true; running; {
		running = backoff.Sleep(ctx, wakeup.UntilNextTick(saveCommittedInterval))
		r := c.currentCommitRecord()
		if r.Terms.lastIndex() == saved || c.deps.DiskState() == DiskFull {
			continue
		}
		if c.saveRecord(keyCommitted, r) != nil {
			return // the process is ending
		}
		saved = r.Terms.lastIndex()
	}
}

// FirstUnapplied returns the first command after the index applied that this node knows to be committed, or 0. After
// a crash there can be many, because only a leader lets raft apply them again.
func (c *Consensus) FirstUnapplied(applied uint64) uint64 {
	for i, last := applied+1, c.CommittedTerms().lastIndex(); i <= last; i++ {
		var l raft.Log
		if err := c.compactor.log.GetLog(i, &l); err == nil && l.Type == raft.LogCommand {
			return i
		}
	}
	return 0
}

// checkLogEnd returns ErrDamaged if the Raft log, which ends at last, lacks entries that were committed.
func (c *Consensus) checkLogEnd(last uint64) error {
	if had := max(c.deps.State.AppliedIndex(), c.committed.history.lastIndex()); had > last {
		return raftlog.Damagedf("entry %d was committed, but raft.db, journal-0, journal-1 and the segments in %s end at entry %d", had, c.cfg.Dir, last)
	}
	return nil
}
