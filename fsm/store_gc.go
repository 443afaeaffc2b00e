package fsm

import (
	"context"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// collector is the garbage collector of the queues. It deletes dead postings (queue index entries that every
// subscriber of their filter has acknowledged), and messages that have no posting left. Reads never see dead
// postings, so each node collects on its own schedule, outside the Raft log.
//
// It caches the recent messages in memory. Most are acknowledged soon, and then it reads nothing: a filter's
// postings, and all messages between two positions, each take one range deletion. For older messages, and
// those from before a restart, it scans Pebble.
type collector struct {
	store        *Store
	wake         chan struct{}
	cacheFilling chan struct{} // ends wideRoundDelay, before the cache of recent messages overflows
	skipPause    chan struct{} // ends both pauses: see skipPauseBytes
	wakeReclaim  chan struct{} // signalled after deletions, when there may be disk space to reclaim
	ctx          context.Context
	cancel       context.CancelFunc
	wg           sync.WaitGroup
	maxRecent    int // capacity of the cache of recent messages

	mu      sync.Mutex
	pending gcUpdate
	// overflowed lists the filters with postings that did not fit into pending.
	overflowed []*filter
	// largeBytes is the size of the large messages that were queued since a pause was last skipped.
	largeBytes uint64
	// recentLen is the length of recent when a round last added to it.
	recentLen int

	// Only collectLoop uses the following fields.
	counted      *state // the state whose stored messages were counted; a snapshot restore replaces it
	recent       recentMessages
	deadBuf      []posting // reused between batches of deletions
	wasWideRound bool      // the last round had at least minWideRoundFilters filters
	roundIndex   uint64    // the log index at which the round took the touched filters
	rounds       int
	evictUpTo    session.Pos // the messages that evictOld evicts next
}

// gcUpdate is what the garbage collector needs to know about a batch of applied entries.
type gcUpdate struct {
	touched []*filter       // filters whose postings may have become dead
	moved   []*sess         // sessions whose cursors have moved, which touches all their filters
	posted  []recentMessage // newly queued messages, in position order
	removed []removedPosting

	recordsDeleted bool // history records were deleted
}

// removedPosting is a posting (queue index entry) that apply itself deleted before it was acknowledged.
type removedPosting struct {
	posting
	messageDeleted bool
}

// collectInterval is the pause between two rounds of garbage collection. Dead postings do no harm, and a round
// for many acknowledgements costs little more than a round for one.
const collectInterval = 200 * time.Millisecond

// After skipPauseBytes of large messages, the next acknowledgements are collected without a pause: a message
// that is deleted while it is still in the memtable is never written to a table. A round walks over all cached
// messages, so each of them adds skipPauseBytesPerMessage to the threshold.
const (
	skipPauseBytes           = 256 << 10
	skipPauseBytesPerMessage = 64
)

// A filter's first dead posting costs a search of the memtable, and its neighbours do not. So after a round
// with many filters the collector pauses for an additional wideRoundDelay, unless many messages arrive.
const (
	minWideRoundFilters = 256
	wideRoundDelay      = 2 * time.Second
)

// maxRecentMessages limits the garbage collector's cache to one or two seconds of messages, in 4 MiB.
const maxRecentMessages = 1 << 16

// maxSubsPerLock limits the subscriptions that the collector examines each time it takes the apply lock.
const maxSubsPerLock = 4096

func newCollector(s *Store) *collector {
	c := &collector{
		store: s, maxRecent: maxRecentMessages, wake: make(chan struct{}, 1), cacheFilling: make(chan struct{}),
		skipPause: make(chan struct{}, 1), wakeReclaim: make(chan struct{}, 1),
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

func startCollector(s *Store) *collector {
	c := newCollector(s)
	c.wg.Go(c.collectLoop)
	c.wg.Go(c.reclaimLoop)
	c.wg.Go(c.completeFlushLoop)
	return c
}

func (c *collector) stop() {
	c.cancel()
	c.wg.Wait()
}

// enqueueUpdate passes the changes of a batch of entries to the garbage collector, and wakes it if needed. The
// caller holds the apply lock. It does not block, and keeps none of n's slices.
func (c *collector) enqueueUpdate(n gcUpdate, st *state) {
	c.mu.Lock()
	for _, f := range n.touched {
		if !f.dirty {
			f.dirty = true
			c.pending.touched = append(c.pending.touched, f)
		}
	}
	for _, s := range n.moved {
		if !s.isMoved {
			s.isMoved = true
			c.pending.moved = append(c.pending.moved, s)
		}
	}
	c.pending.removed = append(c.pending.removed, n.removed...)
	if c.overflowed == nil && len(c.pending.posted)+len(n.posted) <= c.maxRecent {
		c.pending.posted = append(c.pending.posted, n.posted...)
	} else {
		c.recordOverflow(c.pending.posted)
		c.recordOverflow(n.posted)
		c.pending.posted = nil
	}
	if len(c.pending.posted) >= c.maxRecent/8 {
		trySignal(c.cacheFilling)
	}
	for i := range n.posted {
		if size := n.posted[i].size; size >= LargePayload {
			c.largeBytes += size
		}
	}
	mayBeDead := len(n.touched)+len(n.moved) > 0
	if mayBeDead && c.largeBytes >= skipPauseBytes+skipPauseBytesPerMessage*uint64(c.recentLen) {
		c.largeBytes = 0
		trySignal(c.skipPause)
	}
	c.mu.Unlock()
	if mayBeDead || len(n.removed) > 0 || !st.stored.known.Load() {
		trySignal(c.wake)
	}
	if n.recordsDeleted {
		trySignal(c.wakeReclaim)
	}
}

func trySignal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// recordOverflow marks the filters of messages that do not fit into the cache, so that the collector scans
// Pebble for them. The caller holds c.mu.
func (c *collector) recordOverflow(posted []recentMessage) {
	for i := range posted {
		posted[i].eachFilter(func(f *filter) {
			if f.missed == 0 {
				c.overflowed = append(c.overflowed, f)
			}
			f.missed = posted[i].pos
		})
	}
}

func (c *collector) collectLoop() {
	for {
		if err := c.collectRound(); err != nil {
			c.store.deps.Halt(err)
			return
		}
		trySignal(c.wakeReclaim)
		select {
		case <-c.ctx.Done():
			return
		case <-c.wake:
		}
		if !c.pauseBeforeRound() {
			return
		}
	}
}

const reclaimDelay = 5 * time.Second

// reclaimLoop frees disk space after deletions. It has its own goroutine, because it waits for compactions.
func (c *collector) reclaimLoop() {
	for c.awaitSignal(c.wakeReclaim, reclaimDelay) {
		var count *queueTotals
		gen := c.pinGeneration(func(st *state) { count = st.stored })
		if gen == nil {
			return
		}
		left, err := c.store.reclaimDiskSpace(c.ctx, gen.db, count)
		gen.release()
		if err != nil && !c.isStopping() {
			c.store.halt("compact the state", err)
			return
		}
		if left {
			trySignal(c.wakeReclaim)
		}
	}
}

// awaitSignal waits for a signal, and then for delay. It returns false if the collector stops.
func (c *collector) awaitSignal(signal <-chan struct{}, delay time.Duration) bool {
	select {
	case <-c.ctx.Done():
	case <-signal:
	}
	select {
	case <-c.ctx.Done():
		return false
	case <-time.After(delay):
		return true
	}
}

// pauseBeforeRound sleeps until the next round of garbage collection. It returns false if the collector stops.
func (c *collector) pauseBeforeRound() bool {
	select {
	case <-c.ctx.Done():
	case <-c.skipPause:
		return !c.isStopping()
	case <-time.NewTimer(collectInterval).C:
	}
	if c.wasWideRound {
		select {
		case <-c.ctx.Done():
		case <-c.cacheFilling:
		case <-c.skipPause:
		case <-time.NewTimer(wideRoundDelay).C:
		}
	}
	return !c.isStopping()
}

// collectRound runs one round of garbage collection: it deletes the postings and messages that became dead.
func (c *collector) collectRound() error {
	if err := c.initForState(); err != nil {
		return err
	}
	gen, dirty, candidates := c.findDeadPositions()
	if gen == nil {
		return nil
	}
	defer gen.release()
	c.wasWideRound = len(dirty) >= minWideRoundFilters
	for _, f := range dirty {
		if c.isStopping() {
			return nil
		}
		if err := c.collectUncached(gen, f); err != nil {
			return err
		}
	}
	if err := c.sweepRecent(gen); err != nil {
		return err
	}
	defer c.counted.stored.collectedIndex.Store(c.roundIndex)
	return c.collectUnreferenced(gen, candidates)
}

func (c *collector) isStopping() bool { return c.ctx.Err() != nil }

// pinGeneration acquires the current Pebble database, which the caller releases, and calls locked under the
// apply lock. It returns nil if the store is closed.
func (c *collector) pinGeneration(locked func(*state)) *generation {
	s := c.store
	s.mu.Lock()
	defer s.mu.Unlock()
	gen := s.gen.Load()
	if s.closed.Load() || !gen.acquire() {
		return nil
	}
	locked(s.state)
	return gen
}

// findDeadPositions updates, for each touched filter, the position up to which its postings (queue index
// entries) are dead. It takes the apply lock repeatedly, and each time first reads the postings that apply
// has removed. It returns the pinned database, the filters, and messages that may have lost their last posting.
// gen is nil if the store was closed or restored meanwhile.
func (c *collector) findDeadPositions() (gen *generation, dirty []*filter, candidates []session.Pos) {
	next := 0
	for first := true; first || next < len(dirty); first = false {
		same := false
		var moved []*sess
		now := c.pinGeneration(func(st *state) {
			if same = st == c.counted; !same {
				return
			}
			candidates = append(candidates, c.updateRecent()...)
			if first {
				dirty, moved = c.takeTouched()
				c.roundIndex = st.applied
				candidates = append(candidates, c.evictOld()...)
			}
			for n := 0; next < len(dirty) && n < maxSubsPerLock; next++ {
				n += 1 + updateDeadPos(dirty[next], st)
			}
		})
		if gen != nil {
			gen.release()
		}
		if gen = now; !same {
			if gen != nil {
				gen.release() // The state was replaced; the next round starts again with the new one.
			}
			return nil, nil, nil
		}
		dirty = appendFiltersWithPostings(dirty, moved)
	}
	return gen, dirty, candidates
}

func (c *collector) takeTouched() ([]*filter, []*sess) {
	c.mu.Lock()
	defer c.mu.Unlock()
	touched, moved := c.pending.touched, c.pending.moved
	c.pending.touched, c.pending.moved = nil, nil
	for _, f := range touched {
		f.dirty = false
	}
	for _, s := range moved {
		s.isMoved = false
	}
	return touched, moved
}

// appendFiltersWithPostings appends the filters of the sessions that may have postings left, and are not in the list yet. It
// runs without the apply lock, because a session can have tens of thousands.
func appendFiltersWithPostings(list []*filter, sessions []*sess) []*filter {
	if len(sessions) == 0 {
		return list
	}
	listed := make(map[*filter]bool, len(list)+len(sessions))
	for _, f := range list {
		listed[f] = true
	}
	for _, s := range sessions {
		for _, n := range s.subList() {
			f := n.filter
			// The lastPos of a shared subscription goes back when its newest message is removed.
			if mayHave := f.group != nil || session.Pos(f.lastPos.Load()) > f.deadUpTo; mayHave && n.hasQueue() && !listed[f] {
				list, listed[f] = append(list, f), true
			}
		}
	}
	return list
}

// updateDeadPos advances f.deadUpTo, and returns how many subscriptions it examined. A cursor that moves touches
// all filters of its session, so one with many subscribers is examined only if it has postings left and its
// slowest subscriber has moved. The caller holds the apply lock.
func updateDeadPos(f *filter, st *state) (examined int) {
	n, last := f.subs[f.slowest], session.Pos(f.lastPos.Load())
	isHeldBack := n != nil && n.hasQueue() && max(f.slowest.cursorPos(), n.since) <= f.deadUpTo
	if len(f.subs) <= 1 || last > f.deadUpTo && !isHeldBack {
		f.deadUpTo, examined = lastDeadPos(f, st), len(f.subs)
	}
	if f.isBacklogged && last <= f.deadUpTo {
		f.isBacklogged = false
		delete(st.backlogged, f)
	}
	return examined
}

// lastDeadPos returns the position up to which all subscribers of f have acknowledged its queued messages. It
// is never beyond the last applied entry, even without subscribers. It sets f.slowest, under the apply lock.
func lastDeadPos(f *filter, st *state) session.Pos {
	low := session.At(st.applied+1, 0) - 1
	f.slowest = nil
	for s, n := range scan(st, f.subs) {
		if at := max(s.cursorPos(), n.since); n.hasQueue() && at < low {
			low, f.slowest = at, s
		}
	}
	return low
}
