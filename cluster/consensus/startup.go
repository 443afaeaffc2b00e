package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

// prepareLog sets up the log store and the compactor, and makes the Raft log, the newest snapshot and the
// state consistent, before raft starts.
func (c *Consensus) prepareLog(ctx context.Context, storage *Storage) error {
	c.store = &guardedStore{
		LogStore: storage.wrappedLog(), timeout: c.cfg.StoreTimeout, fatal: c.deps.Fatal, latency: c.metrics.store,
		onStored: func(last uint64) { c.trans.recordStored(last) }, diskState: c.deps.DiskState, dropDamaged: c.dropDamagedEntry,
	}
	if j, ok := storage.Log.(*raftlog.Store); ok {
		j.Start(c.store.guardWrite, c.metrics.drain)
		for _, damage := range j.Repairs {
			c.reportLogDamage(damage)
		}
	}
	var lost *LostEntries
	var committed commitRecord
	if err := errors.Join(readRecord(c.store, keyCommitted, &committed), readRecord(c.store, keyLostEntries, &lost)); err != nil {
		return err
	}
	c.committed.history = committed.Terms
	if c.lost.Store(lost); lost != nil {
		c.log.Error("stopped to protect acknowledged data", "err", lost)
	}
	newest, err := c.snaps.load(storage.Snapshots)
	if err != nil {
		return err
	}
	if err := c.bridgeDroppedEntries(committed.snapshotUpTo(c.deps.State.AppliedIndex())); err != nil {
		return err
	}
	if err := c.checkLogRange(); err != nil {
		return err
	}
	if err := deleteObsoleteLog(storage.Log, c.snaps); err != nil {
		return err
	}
	if newest != nil && c.deps.State.AppliedIndex() < newest.Index {
		if err := c.catchUpState(ctx, newest); err != nil {
			return err
		}
	}
	if c.compactor, err = newCompactor(c, newLogCache(c.store, c.cfg.CacheBytes), storage); err != nil {
		return err
	}
	c.deps.DiskState, c.store.diskState = c.compactor.diskState, c.compactor.diskState
	c.compactor.compactAtStartup()
	return nil
}

// bridgeDroppedEntries lets the state stand in for a snapshot if damaged entries after the real one
// were dropped. The compactor then makes that snapshot, as it would for a missing one.
func (c *Consensus) bridgeDroppedEntries(ofState *raft.SnapshotMeta) error {
	first, _, err := indexRange(c.store)
	if err != nil || ofState == nil || ofState.Index <= c.snapshotIndex() || first != 0 && first <= c.snapshotIndex()+1 {
		return err
	}
	c.snaps.unusable.Store(ofState)
	c.snapshotEnd.Store(&entryID{ofState.Index, ofState.Term})
	return c.saveRecord(keySnapshot, ofState)
}

// checkLogRange checks that the Raft log reaches from the snapshot to the last entry known to be committed.
func (c *Consensus) checkLogRange() error {
	first, last, err := indexRange(c.store)
	if err != nil {
		return err
	}
	if first > c.snapshotIndex()+1 { // raft would panic
		return &SnapshotError{fmt.Errorf("it is missing from %s, and the Raft log begins at entry %d", c.snaps.dir(), first)}
	}
	return c.checkLogEnd(max(last, c.snapshotIndex()))
}

// catchUpState brings the state up to the newest snapshot, from which raft continues. If that is unusable, it
// replays the Raft log if it reaches back far enough. Otherwise the node awaits a peer's snapshot.
func (c *Consensus) catchUpState(ctx context.Context, newest *raft.SnapshotMeta) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	var damage error = &SnapshotError{fmt.Errorf("%s in %s gave a corrupt state", newest.ID, c.snaps.dir())}
	if !c.cfg.DistrustSnapshot {
		damage = c.restoreSnapshot(newest.ID)
	}
	if _, unusable := errors.AsType[*SnapshotError](damage); !unusable {
		return damage
	}
	c.snaps.markUnusable(newest, damage)
	log, err := inspect(c.store, newest)
	if err != nil {
		return err
	}
	if next := c.deps.State.AppliedIndex() + 1; log.FirstIndex != 0 && log.FirstIndex <= next {
		return replayEntries(ctx, c.store, c.deps.FSM, next, newest.Index)
	}
	if !slices.ContainsFunc(log.Servers, func(s Server) bool { return s.Node != c.cfg.Node }) {
		return damage
	}
	c.log.Warn("this node keeps its Raft log and its vote, but serves no clients until another node has sent it a snapshot", "err", damage)
	c.repair.waiting.Store(true)
	return nil
}
