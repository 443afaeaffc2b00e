package fsm

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// buildBatchBytes is the size at which Build commits a Pebble batch of restored records.
const buildBatchBytes = 4 << 20

// Build creates a state in cfg.Dir from the records of a backup, and opens it. cfg.Dir must have no state.
// fill calls put for each record, in key order; put keeps neither k nor v. The state is durable when Build
// returns. After an error the caller removes the directory.
func Build(ctx context.Context, cfg Config, deps Deps, fill func(put func(k, v []byte) error) error) (*Store, error) {
	// The records are written to an empty state before anything else reads it, including the collector.
	noGC := cfg
	noGC.KeepDead = true
	empty, err := Open(ctx, noGC, deps)
	if err != nil {
		return nil, err
	}
	if empty.AppliedIndex() != 0 {
		return nil, errors.Join(fmt.Errorf("%s already contains a state: choose another directory", cfg.Dir), empty.Close())
	}
	b := stateBuilder{db: empty.gen.Load().db, hasSpace: empty.deps.Room}
	b.batch = b.db.NewBatch()
	err = fill(b.put)
	if err == nil {
		err = b.commit()
	}
	// Close flushes, and a flush is durable.
	if err = errors.Join(err, b.batch.Close(), empty.Close()); err != nil {
		return nil, fmt.Errorf("build the state: %w", err)
	}
	return Open(ctx, cfg, deps)
}

// stateBuilder writes the records of a backup, in key order, to a new Pebble database.
type stateBuilder struct {
	db       *pebble.DB
	batch    *pebble.Batch
	lastKey  []byte
	hasSpace func(uint64) bool
}

func (b *stateBuilder) put(k, v []byte) error {
	if string(k) <= string(b.lastKey) {
		return fmt.Errorf("%w (record %.60q is out of order)", ErrForeignRecord, k)
	}
	b.lastKey = append(b.lastKey[:0], k...)
	if err := b.batch.Set(k, v, nil); err != nil {
		return err
	}
	if b.batch.Len() < buildBatchBytes {
		return nil
	}
	return b.commit()
}

// commit writes the batch and resets it. It does not close it, because Pebble reuses closed batches.
func (b *stateBuilder) commit() error {
	defer b.batch.Reset()
	if !b.hasSpace(uint64(b.batch.Len())) {
		return ErrNoRoom
	}
	return b.batch.Commit(pebble.NoSync)
}

// Founding holds the options of Store.Found, which initialises a new cluster from a backup.
type Founding struct {
	// Grace is the minimum delay, in seconds, before the wills of connected clients fire or their sessions expire.
	Grace uint32
	// DropWills discards the wills of those clients instead.
	DropWills bool
	// SameCA says that the new cluster keeps the old CA, so the old nodes' certificates must be revoked.
	SameCA bool
	// HasSegment reports whether the file of a sealed segment was restored; nil means that none was.
	// The others become gaps.
	HasSegment func(*Segment) bool
	// Skip is how many log indexes are left out, because the old cluster may have used them after the
	// backup. Audit records, messages and history records are identified by their index.
	Skip uint64
}

// maxRestoreBatchSessions limits the sessions that Found disconnects in one Pebble batch.
const maxRestoreBatchSessions = 1000

// Found turns a state that was restored from a backup into that of a new cluster. It disconnects all clients,
// as if all nodes had gone down at once, and revokes the old nodes' certificates, or deletes them if the CA is
// new. It is deterministic, and advances AppliedIndex by indexes that are in no Raft log. It must run before
// the first entry of the new Raft log, and is durable after the next Snapshot or Close.
func (s *Store) Found(f Founding) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.state
	st.applied += f.Skip
	var lost []*sess
	for _, client := range sortedKeys(st.sessions) {
		if o := st.sessions[client]; o.rec.Owner != "" {
			lost = append(lost, o)
		}
	}
	// All go offline first, so that no message of a shared subscription is reassigned to one of them.
	for _, o := range lost {
		o.owner.Store(nil)
		st.scheduleGroupsOf(o)
	}
	for first := true; first || len(lost) > 0; first = false {
		n := min(len(lost), maxRestoreBatchSessions)
		err := s.applyWithoutEntry(func(a *applier) {
			if first {
				a.histories.markRestoreGaps(f.HasSegment)
				a.receipts.receiptsOnRestore()
				a.certs.invalidateNodeCerts(f.SameCA)
				a.dropTakeoverWills(f.DropWills)
			}
			for _, o := range lost[:n] {
				a.disconnectAfterRestore(o, f)
			}
		})
		if err != nil {
			return fmt.Errorf("release the sessions: %w", err)
		}
		lost = lost[n:]
	}
	return nil
}

// applyWithoutEntry runs f like a Raft log entry at the next index, and commits it. The caller holds s.mu.
func (s *Store) applyWithoutEntry(f func(*applier)) error {
	a := s.state.applier
	a.begin(s.gen.Load())
	defer a.reset()
	a.index, a.posOffset = s.state.applied+1, 0
	f(a)
	s.state.applied++
	a.commit()
	s.makeVisible()
	if s.gc != nil {
		s.gc.enqueueUpdate(a.gcUpdate, s.state)
	}
	return a.err
}

func (a *applier) disconnectAfterRestore(o *sess, f Founding) {
	a.receipts.receiptsOnDisconnect(o, nil)
	a.recordNodeLoss(o)
	a.devices.recordDisconnect(o, ReasonRestored, nil)
	a.dropQueuedQoS0(o)
	d := disconnectOptions{fireWill: !f.DropWills, grace: f.Grace}
	if o.rec.Will == nil || f.DropWills {
		d.grace = 0
	}
	a.setOffline(o, d)
}

// dropTakeoverWills discards, if drop is set, the pending wills of connections that were taken over. Otherwise
// they fire when they are due, because no node is left to report how those connections ended.
func (a *applier) dropTakeoverWills(drop bool) {
	if !drop {
		return
	}
	for _, f := range slices.Collect(maps.Values(a.parkedWills)) {
		a.resolveParkedWill(parkedWillKeyOf(f), false)
	}
}

// invalidateNodeCerts revokes the old cluster's node and listener certificates, or deletes them if the CA is new.
func (ct *certTable) invalidateNodeCerts(sameCA bool) {
	for _, serial := range sortedKeys(ct.bySerial) {
		c := ct.bySerial[serial]
		if c.Kind == "client" || c.Revoked {
			continue
		}
		if sameCA {
			_ = ct.applyCertPut(&logpb.CertPut{
				Serial: c.Serial, Subject: c.Subject, Kind: c.Kind, NotBefore: c.NotBefore, NotAfter: c.NotAfter, Revoked: true,
			})
			continue
		}
		ct.deleteCert(serial)
	}
}

// applyResume runs after a restore or a recovery that may have lost Raft log entries. Those may have used
// alarm IDs, alarm revisions and ACL versions, so each of these counters skips ahead.
func (a *applier) applyResume(c *logpb.Resume) {
	a.certs.limitRevocationsByTime()
	a.updateVisible(func(t *visibleState) { t.pauses = nil }) // The cluster went on running after its backup.
	if c.Notice == nil {
		return
	}
	now := uint64(max(c.Notice.Since, 0) / 1000)
	a.objects.storeACLVersion(&logpb.AclVersion{Version: skipAhead(a.objects.latestACLVersion(), now), Stamp: a.now, Actor: c.Notice.Kind})
	a.alarms.resumeAlarms(c.Notice, now)
}

// skipAhead returns a counter value beyond any that lost Raft log entries may have used. It is now, the Unix
// time in seconds, so that two restores of one backup differ too, unless last is already beyond that.
func skipAhead(last, now uint64) uint64 {
	const distance = 100_000
	if now > last {
		return now
	}
	return last + distance
}
