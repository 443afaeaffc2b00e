package fsm

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/hashicorp/raft"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// Apply implements raft.FSM.
func (s *Store) Apply(l *raft.Log) any { return s.ApplyBatch([]*raft.Log{l})[0] }

// maxPebbleBatchBytes limits the total size of the Raft entries that go into one Pebble batch. Pebble reuses
// batch buffers of up to 1 MiB; a larger one is allocated and grown by copying every time.
const maxPebbleBatchBytes = 512 << 10

// ApplyBatch implements raft.BatchingFSM. The results are nil, because events report each command's outcome.
func (s *Store) ApplyBatch(logs []*raft.Log) []any {
	from, bytes := 0, 0
	for i, l := range logs {
		if bytes += len(l.Data); bytes > maxPebbleBatchBytes && i > from {
			s.applyEntries(logs[from:i])
			from, bytes = i, len(l.Data)
		}
	}
	s.applyEntries(logs[from:])
	return make([]any, len(logs))
}

// applyEntries applies the entries under the apply lock, commits their writes to Pebble, and then passes
// their events to the observer. It skips entries that are already applied, and halts the node on any error.
func (s *Store) applyEntries(logs []*raft.Log) {
	defer s.startApplyWatchdog()()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.halted != nil {
		return
	}
	defer s.state.histories.streams.unblockViews() // makeVisible does this, unless the store halts first
	gen, first := s.gen.Load(), s.state.applied+1
	a := s.state.applier
	a.blamed = first
	defer s.haltOnPanic(a)
	a.begin(gen)
	for _, l := range logs {
		if l.Index <= s.state.applied {
			continue
		}
		if l.Type == raft.LogCommand {
			before := a.wallTime()
			a.blamed, a.entrySum = l.Index, EntrySum(l.Data)
			if err := a.applyEntry(l.Index, l.Data); err != nil {
				s.haltApply(fmt.Errorf("apply Raft log entry %d: %w", l.Index, err))
				return
			}
			a.objects.indexChangedBans()
			a.notePause(l.Term, before)
			a.reassignScheduled()
			a.digestEntry(l.Index)
		}
		s.state.applied = l.Index
		if a.cuts != nil {
			s.deliverCutCopies(a)
		}
	}
	a.blamed = first
	a.commit()
	if a.err == nil {
		a.err = gen.payloads.copyOldest(a.now)
	}
	if a.needsFlush && a.err == nil {
		_, a.err = gen.startCompleteFlush()
	}
	if a.err != nil {
		s.haltApply(fmt.Errorf("store Raft log entries up to %d: %w", s.state.applied, a.err))
		return
	}
	s.makeVisible()
	if s.gc != nil {
		s.gc.enqueueUpdate(a.gcUpdate, s.state)
	}
	s.deps.Observe(a.events)
	a.reset()
}

// scratch holds the buffers that apply reuses from one batch of entries to the next.
type scratch struct {
	decoder
	postTo []*filter // the filters for which the current message is queued
	shared []*group  // the share groups that it matches
}

// applier applies batches of Raft entries to the state. It implements sessions, queues and retained messages, and
// passes the other commands to the state's subjects. Its own fields last for one batch.
type applier struct {
	*state
	*batch
	*scratch
	gen *generation
	// uncommitted are this batch's postings for share groups, which reads from Pebble do not see yet.
	uncommitted map[*filter][]uncommittedMessage
	// removedPostings are those that this batch deletes, which reads from Pebble still see.
	removedPostings map[posting]struct{}
	// expiries are the expiry times of the retained messages that this batch sets, by key, with 0 for none.
	// They are tracked only while some retained message has an expiry.
	expiries map[string]int64
	// retainedWritten has the retained messages that this batch sets or deletes, by topic.
	retainedWritten map[string]retainedOrigin
	cuts            []string // the point-in-time copies that the current entry requests
	hasNewFilter    bool     // lastFilterID has to be stored
	// blamed and command are the entry and the command that a panic now would be reported for.
	blamed   uint64
	command  *logpb.Item
	entrySum uint64 // the EntrySum of the entry at index
	// deferred counts the messages that the current entry has put into the queues of share groups.
	deferred reassignBudget
	// endCopies counts the messages that it has copied for share groups that have ended.
	endCopies reassignBudget
}

// begin starts a batch of entries.
func (a *applier) begin(gen *generation) {
	a.gen, a.db = gen, gen.db
	a.beginBatch(gen.db)
}

// reset forgets the batch that has ended. It keeps the buffers for the next, unless they have grown unusually large.
func (a *applier) reset() {
	if cap(a.events) > 1<<13 || cap(a.postingValues) > 1<<20 || cap(a.encoded) > 1<<20 {
		*a.batch, *a.scratch, a.histories.body = batch{}, scratch{}, nil
	}
	a.batch.reset()
	a.devices.written, a.delayed.written, a.tenants.retained = nil, nil, nil
	*a = applier{state: a.state, batch: a.batch, scratch: a.scratch}
}

// commit writes the current batch to Pebble, together with the applied index and the cluster time.
func (a *applier) commit() {
	a.set([]byte(metaApplied), uint64Value(a.applied))
	a.set([]byte(metaStamp), uint64Value(uint64(a.now)))
	if a.hasNewFilter {
		a.set([]byte(metaFilter), uint64Value(a.lastFilterID))
	}
	a.storeEntryDigest()
	a.connectors.storeDirtyLedgers()
	a.histories.storeStreams()
	a.storeReferenceMarker()
	if a.err == nil {
		a.err = a.writes.commit(a.gen.payloads)
	}
}

// splitBatch commits the pending writes and begins a new Pebble batch. An entry that reads Pebble needs this,
// because what it finds must not depend on how entries are grouped into batches. The entry must not have
// changed anything yet, not even the cluster time.
func (a *applier) splitBatch() {
	if a.isBatchEmpty() {
		return
	}
	a.commit()
	a.beginBatch(a.db)
	a.uncommitted, a.removedPostings, a.expiries, a.retainedWritten, a.needsSplit = nil, nil, nil, nil, false
}

// errUnknownCommand halts a node whose version is too old for an entry of the Raft log.
var errUnknownCommand = errors.New("it contains a command that this version does not support: install the version that the other nodes run")

// applyEntry advances cluster time to the entry's timestamp, runs the timed actions that are due, and then
// applies the entry's content. An error means that this node cannot apply it and must halt.
func (a *applier) applyEntry(index uint64, data []byte) error {
	e, err := a.decodeEntry(data, a.state)
	if err != nil {
		return fmt.Errorf("it cannot be decoded: %w", err)
	}
	a.index, a.posOffset, a.endCopies = index, 0, reassignBudget{}
	if a.isRetainedExpiryDue(e.Stamp) || a.devices.shouldEvictDevices(e.Stamp) || readsQueues(e) || a.needsSplit {
		a.splitBatch()
	}
	a.now = max(a.now, e.Stamp)
	// The wall time offset comes first, so that actions made due by a clock step are recorded with the new one.
	wallFirst := a.reached >= levelHistory
	if tick := e.GetTick(); tick != nil && wallFirst {
		a.recordWallOffset(tick)
	}
	a.expireRetained()
	a.devices.evictDevices()
	a.objects.deleteExpiredBans()
	a.histories.expireStreams()
	limit := a.stepSize
	if !a.worksInSteps() {
		limit = math.MaxInt
	} else if e.GetTick() == nil {
		limit /= smallStepDivisor
	}
	a.fireDueTimers(limit)
	a.disconnectLost(limit)
	a.delayed.releaseDelayed()
	switch c := e.Command.(type) {
	case *logpb.Entry_Pack:
		return a.applyCommandBatch(c.Pack)
	case *logpb.Entry_Packs:
		for _, p := range c.Packs.GetPacks() {
			if err := a.applyCommandBatch(p); err != nil {
				return err
			}
		}
	case *logpb.Entry_Tick:
		if !wallFirst {
			a.recordWallOffset(c.Tick)
		}
	case *logpb.Entry_NodeUp:
		a.members.startIncarnation(c.NodeUp)
	case *logpb.Entry_NodeDown:
		if m := a.members.byName[c.NodeDown.Node]; m != nil && m.rec.Incarnation == c.NodeDown.Incarnation {
			a.members.endIncarnation(m, c.NodeDown.AliveUntil)
		}
	default:
		return errUnknownCommand
	}
	return nil
}

// applyCommandBatch applies a node's commands only if p is the next numbered batch of that node's current
// incarnation (run), which makes resending harmless.
func (a *applier) applyCommandBatch(p *logpb.Pack) error {
	m := a.members.byName[p.Node]
	if m == nil || m.rec.Incarnation == 0 || m.rec.Incarnation != p.Incarnation || p.Number < m.nextBatch && planted != reapplyBatch {
		return nil
	}
	if p.Number > m.nextBatch {
		if p.Node == a.node {
			a.emit(Event{Kind: EventPackGap, Number: m.nextBatch})
		}
		return nil
	}
	m.nextBatch = max(m.nextBatch, p.Number+1)
	a.set(namedKey(keyNextBatch, p.Node), uint64Value(m.nextBatch))
	a.commands += uint64(len(p.Items))
	from := owner{node: p.Node, incarnation: p.Incarnation}
	for i, it := range p.Items {
		a.command = it
		r, err := a.applyCommand(from, it, a.cachedTopic(i, it))
		if err != nil {
			return err
		}
		if it.By != nil {
			a.audit.storeAuditRecord(r.Pos, a.audit.auditOutcome(it.By, r.Err))
		}
		if p.Node == a.node {
			a.emit(Event{Kind: EventResult, Pos: r.Pos, Number: p.Number, Item: i, Result: r})
		}
	}
	a.command = nil
	if m.rec.Incarnation != p.Incarnation {
		a.closeLostConnections() // The batch has removed its own node, and may have had claims after that.
	}
	return nil
}

// applyCommand applies one command from the given node. topic is the cache entry of a publish's topic, or
// nil. A refusal is in the Result; an error means that the command is unknown.
func (a *applier) applyCommand(from owner, it *logpb.Item, topic *topics.Topic[topicMatch]) (Result, error) {
	a.catchUpSession(it) // first, because a will must have a lower position than the command
	r := Result{Pos: a.takePos()}
	switch k := it.Kind.(type) {
	case *logpb.Item_Publish:
		a.applyPublish(k.Publish, topic, &r)
	case *logpb.Item_DelayedPut:
		a.delayed.applyDelayedPut(k.DelayedPut, &r)
	case *logpb.Item_Claim:
		a.claims++
		a.applyClaim(from, k.Claim, &r)
	case *logpb.Item_Release:
		a.applyRelease(k.Release, nil, &r)
	case *logpb.Item_Subscribe:
		a.applySubscribe(k.Subscribe, &r)
	case *logpb.Item_Unsubscribe:
		a.applyUnsubscribe(k.Unsubscribe, &r)
	case *logpb.Item_Progress:
		for _, p := range k.Progress.Sessions {
			a.applyProgress(p)
		}
		if k.Progress.Recovered {
			a.histories.appendGapMarkers(GapAfterRecovery)
			a.receipts.receiptsOnRestore()
		}
	case *logpb.Item_Rel:
		a.applyPubrel(k.Rel, &r)
	case *logpb.Item_Outbound:
		a.applyOutbound(k.Outbound, &r)
	case *logpb.Item_ShareReturn:
		a.applyShareReturn(k.ShareReturn, &r)
	case *logpb.Item_SessionEnd:
		a.applySessionEnd(k.SessionEnd, &r)
	case *logpb.Item_SessionPut:
		a.applySessionPut(k.SessionPut, &r)
	default:
		if r.Err = a.tenants.checkTenants(it); r.Err == nil {
			return r, a.applyAdminCommand(it, &r)
		}
	}
	return r, nil
}

// sessionAtEpoch returns the client's session if the connection with this epoch still holds it. Otherwise it
// sets r.Err to ErrStale and returns nil, which fences off commands of replaced connections.
func (a *applier) sessionAtEpoch(client string, epoch uint64, r *Result) *sess {
	s := a.heldSession(client, epoch)
	if s == nil {
		r.Err = ErrStale
	}
	return s
}

// heldSession is sessionAtEpoch without the Result, which would move to the heap if it were passed through an interface.
func (st *state) heldSession(client string, epoch uint64) *sess {
	s := st.sessions[client]
	if s == nil || s.rec.Epoch != epoch && planted != skipEpochCheck || s.owner.Load() == nil {
		return nil
	}
	return s
}

// notifySessionLost emits EventEnded if the connection that is losing s is on this node.
func (a *applier) notifySessionLost(s *sess, why EndReason) {
	if s.rec.Owner == a.node {
		a.emit(Event{Kind: EventEnded, Client: s.rec.Client, Epoch: session.Pos(s.rec.Epoch), Reason: why})
	}
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
