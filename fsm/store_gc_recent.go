package fsm

import (
	"cmp"
	"errors"
	"slices"
	"sort"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// recentMessage is a recently queued message that the collector tracks in memory, to delete it without a read.
type recentMessage struct {
	pos     session.Pos
	size    uint64
	filter  *filter   // the first filter that has a posting of it; nil if none has
	more    []*filter // the others
	deleted bool
}

func newRecentMessage(p session.Pos, size uint64, filters []*filter) recentMessage {
	m := recentMessage{pos: p, size: size, filter: filters[0]}
	if len(filters) > 1 {
		m.more = slices.Clone(filters[1:])
	}
	return m
}

func (m *recentMessage) eachFilter(f func(*filter)) {
	if m.filter != nil {
		f(m.filter)
	}
	for _, o := range m.more {
		f(o)
	}
}

// removeFilters removes the filters for which dead returns true. It calls dead once for each.
func (m *recentMessage) removeFilters(dead func(*filter) bool) {
	if m.more != nil {
		m.more = slices.DeleteFunc(m.more, dead)
	}
	if m.filter != nil && dead(m.filter) {
		m.filter = nil
		if len(m.more) > 0 {
			m.filter, m.more = m.more[0], m.more[1:]
		}
	}
}

// recentMessages lists, by position, every message stored since its first element, including deleted ones. So
// the store has no other message between two neighbours, and a range delete is safe.
type recentMessages []recentMessage

// updateRecent adds to c.recent what apply has queued or withdrawn since the last call. It returns the messages
// that are not in c.recent and may have lost their last posting. The caller holds the apply lock.
func (c *collector) updateRecent() (loose []session.Pos) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.overflowed != nil {
		loose = c.evictRecent(len(c.recent))
		for _, f := range c.overflowed {
			f.uncachedUpTo, f.missed = max(f.uncachedUpTo, f.missed), 0
		}
		c.overflowed = nil
	}
	c.recent = append(c.recent, c.pending.posted...)
	c.recentLen = len(c.recent)
	clear(c.pending.posted)
	c.pending.posted = c.pending.posted[:0]
	for _, u := range c.pending.removed {
		i, found := slices.BinarySearchFunc(c.recent, u.pos, func(m recentMessage, p session.Pos) int { return cmp.Compare(m.pos, p) })
		if found {
			m := &c.recent[i]
			m.removeFilters(func(f *filter) bool { return f.id == u.filter })
			m.deleted = m.deleted || u.messageDeleted
		} else if !u.messageDeleted {
			loose = append(loose, u.pos)
		}
	}
	c.pending.removed = nil
	return append(loose, c.evictRecent(max(len(c.recent)-c.maxRecent, 0))...)
}

// evictRounds is how many rounds a message stays in the cache at least, unless that is full: 10 s or more.
const evictRounds = 50

// evictOld calls evictRecent for the messages that have waited for evictRounds. One message for a sleeping client
// would otherwise keep all later ones in the cache, and every round would walk over them.
func (c *collector) evictOld() (loose []session.Pos) {
	if c.rounds++; c.rounds%evictRounds != 0 || len(c.recent) == 0 {
		return nil
	}
	n := sort.Search(len(c.recent), func(i int) bool { return c.recent[i].pos > c.evictUpTo })
	c.evictUpTo = c.recent[len(c.recent)-1].pos
	return c.evictRecent(n)
}

// evictRecent stops tracking the n oldest messages in memory. It returns the undeleted ones without a posting.
func (c *collector) evictRecent(n int) (loose []session.Pos) {
	for i := range c.recent[:n] {
		m := &c.recent[i]
		if m.filter == nil && !m.deleted {
			loose = append(loose, m.pos)
		}
		m.eachFilter(func(f *filter) { f.uncachedUpTo = m.pos })
	}
	c.recent = slices.Delete(c.recent, 0, n)
	return loose
}

// reset clears what the collector keeps in memory after a start or a restore. The caller holds the apply lock.
func (c *collector) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.pending.touched {
		f.dirty = false
	}
	for _, s := range c.pending.moved {
		s.isMoved = false
	}
	for _, f := range c.overflowed {
		f.missed = 0
	}
	c.pending, c.overflowed, c.recent = gcUpdate{}, nil, nil
}

// maxSweepBatch limits the messages of one Pebble batch. A batch with minLargeSweep dead postings range-deletes runs
// from minSweepRange keys on, instead of minRangeDelete, because readers pay only once for all ranges of a batch.
const (
	maxSweepBatch = 8192
	minLargeSweep = 1024
	minSweepRange = 32
)

// sweepRecent deletes the acknowledged postings of the messages in c.recent, and the messages left without any.
func (c *collector) sweepRecent(gen *generation) error {
	for chunk := range slices.Chunk(c.recent, maxSweepBatch) {
		if err := c.sweepChunk(gen, chunk); err != nil {
			return err
		}
	}
	n := slices.IndexFunc(c.recent, func(m recentMessage) bool { return !m.deleted })
	if n < 0 {
		n = len(c.recent)
	}
	c.recent = slices.Delete(c.recent, 0, n)
	return nil
}

// sweepChunk does the work of sweepRecent for the messages in l, in one Pebble batch.
func (c *collector) sweepChunk(gen *generation, l recentMessages) error {
	c.deadBuf = l.takeDeadPostings(c.deadBuf[:0])
	minRange := minRangeDelete
	if len(c.deadBuf) >= minLargeSweep {
		minRange = minSweepRange
	}
	var gone deletedMessages
	b := gen.db.NewBatch()
	err := deletePostings(b, c.deadBuf, minRange)
	for i := 0; i < len(l) && err == nil; {
		n := 0
		for i+n < len(l) && l[i+n].filter == nil {
			n++
		}
		if n > 0 {
			err = gone.deleteRun(b, l[i:i+n], minRange)
		}
		i += n + 1
	}
	if err == nil && !b.Empty() {
		err = gen.payloads.commit(b, nil)
	}
	if err == nil {
		gone.subtractFrom(c.counted.stored)
	}
	return errors.Join(err, b.Close())
}

// takeDeadPostings removes from l the postings that all subscribers have acknowledged, and appends them to the
// empty slice dead, sorted by filter and position.
func (l recentMessages) takeDeadPostings(dead []posting) []posting {
	for i := range l {
		m := &l[i]
		m.removeFilters(func(f *filter) bool {
			passed := m.pos <= f.deadUpTo
			if passed {
				dead = append(dead, posting{f.id, m.pos})
			}
			return passed
		})
	}
	slices.SortFunc(dead, func(a, b posting) int {
		return cmp.Or(cmp.Compare(a.filter, b.filter), cmp.Compare(a.pos, b.pos))
	})
	return dead
}

// deletePostings adds to b the deletion of postings that are sorted by filter and position. It may use range
// deletes, so every posting of a filter between its first and its last in the list must be dead.
func deletePostings(b *pebble.Batch, dead []posting, minRange int) error {
	for len(dead) > 0 {
		n := 1
		for n < len(dead) && dead[n].filter == dead[0].filter {
			n++
		}
		of := dead[:n]
		dead = dead[n:]
		if n >= minRange {
			if err := b.DeleteRange(postingKey(of[0].filter, of[0].pos), postingKey(of[0].filter, of[n-1].pos+1), nil); err != nil {
				return err
			}
			continue
		}
		for _, p := range of {
			if err := b.SingleDelete(postingKey(p.filter, p.pos), nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteRun adds to b the deletion of consecutive messages that have no postings left, and counts them.
func (g *deletedMessages) deleteRun(b *pebble.Batch, l recentMessages, minRange int) error {
	live, last := 0, 0
	for i := range l {
		if !l[i].deleted {
			live, last = live+1, i
		}
	}
	if live >= minRange {
		// Behind a waiting message, the run begins with those of earlier rounds. Ranges that covered them again
		// would overlap, and Pebble would split each into as many pieces as there were rounds.
		first := slices.IndexFunc(l, func(m recentMessage) bool { return !m.deleted })
		if err := b.DeleteRange(messageKey(l[first].pos), messageKey(l[last].pos+1), nil); err != nil {
			return err
		}
	}
	for i := range l {
		m := &l[i]
		if m.deleted {
			continue
		}
		m.deleted = true
		g.messages++
		g.bytes += m.size
		if live < minRange {
			if err := b.SingleDelete(messageKey(m.pos), nil); err != nil {
				return err
			}
		}
	}
	return nil
}
