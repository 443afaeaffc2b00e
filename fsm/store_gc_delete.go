package fsm

import (
	"encoding/binary"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// The collector deletes at most maxCollectPostings per Pebble batch, and uses one range deletion from
// minRangeDelete on. After each new range deletion, the next read sorts and splits all those in the memtable again,
// so many small ones would cost more than they save.
const (
	maxCollectPostings = 4096
	minRangeDelete     = 256
)

// collectUnreferenced deletes those of the candidate messages that no posting (queue index entry) refers to.
func (c *collector) collectUnreferenced(gen *generation, candidates []session.Pos) error {
	if len(candidates) == 0 {
		return nil
	}
	b := gen.db.NewBatch()
	var gone deletedMessages
	for _, p := range candidates {
		if err := gone.deleteIfUnreferenced(gen.db, b, 0, p); err != nil {
			return errors.Join(err, b.Close())
		}
	}
	err := gen.payloads.commit(b, nil)
	gone.subtractFrom(c.counted.stored)
	return errors.Join(err, b.Close())
}

// deletedMessages counts the queued messages that one Pebble batch of the collector deletes.
type deletedMessages struct {
	messages int64
	bytes    uint64
	seen     map[session.Pos]struct{} // for collectUnreferenced, whose candidates can repeat
}

func (g *deletedMessages) subtractFrom(count *queueTotals) {
	count.messages.Add(-g.messages)
	count.bytes.Add(-int64(g.bytes))
}

// collectUncached deletes, in bounded batches, the dead postings (acknowledged queue index entries) of f that
// the collector does not have in memory, and the messages to which nothing else refers.
func (c *collector) collectUncached(gen *generation, f *filter) error {
	for f.uncachedUpTo > f.deletedUpTo && f.deadUpTo > f.deletedUpTo {
		n, err := c.collectUncachedBatch(gen, f)
		if err != nil || n == maxCollectPostings && c.isStopping() {
			return err
		}
		if n < maxCollectPostings {
			break
		}
	}
	f.deletedUpTo = max(f.deletedUpTo, f.deadUpTo)
	return nil
}

// collectUncachedBatch deletes one batch for collectUncached and returns the number of postings in it. It seeks
// past the postings that were deleted before, so that it does not walk over their tombstones.
func (c *collector) collectUncachedBatch(gen *generation, f *filter) (int, error) {
	low := min(f.deadUpTo, f.uncachedUpTo)
	it, err := gen.db.NewIter(&pebble.IterOptions{LowerBound: postingKey(f.id, f.deletedUpTo+1), UpperBound: postingKey(f.id, low+1)})
	if err != nil {
		return 0, err
	}
	var dead []session.Pos
	var soleSizes []uint64
	for ok := it.First(); ok && len(dead) < maxCollectPostings; ok = it.Next() {
		_, p, err := parsePostingKey(it.Key())
		if err != nil {
			return 0, errors.Join(err, it.Close())
		}
		dead, soleSizes = append(dead, p), append(soleSizes, parseExclusiveSize(it.Value()))
	}
	if err := it.Close(); err != nil || len(dead) == 0 {
		return 0, err
	}
	b := gen.db.NewBatch()
	ranged := len(dead) >= minRangeDelete
	if ranged {
		err = b.DeleteRange(postingKey(f.id, dead[0]), postingKey(f.id, dead[len(dead)-1]+1), nil)
	}
	var gone deletedMessages
	for i, p := range dead {
		if err == nil && !ranged {
			err = b.SingleDelete(postingKey(f.id, p), nil)
		}
		switch {
		case err != nil:
		case soleSizes[i] > 0:
			err = gone.deleteMessage(b, p, soleSizes[i])
		default:
			err = gone.deleteIfUnreferenced(gen.db, b, f.id, p)
		}
	}
	if err == nil {
		err = gen.payloads.commit(b, nil)
	}
	if err == nil {
		gone.subtractFrom(c.counted.stored)
		f.deletedUpTo = dead[len(dead)-1]
	}
	return len(dead), errors.Join(err, b.Close())
}

// deleteIfUnreferenced deletes the message at p, unless it is still queued for a filter whose ID is not except.
func (g *deletedMessages) deleteIfUnreferenced(db *pebble.DB, b *pebble.Batch, except uint64, p session.Pos) error {
	var filters []uint64
	m, err := readMessageRecord(db, p, func(record []byte) (messageSummary, error) {
		_, message, _ := cutReference(record)
		if err := eachFilterID(message, func(id uint64) error { filters = append(filters, id); return nil }); err != nil {
			return messageSummary{}, err
		}
		return parseMessageSummary(record)
	})
	if errors.Is(err, errNoMessage) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, id := range filters {
		if id == except {
			continue
		}
		_, closer, err := db.Get(postingKey(id, p))
		if err == nil {
			return closer.Close()
		}
		if !errors.Is(err, pebble.ErrNotFound) {
			return err
		}
	}
	if _, twice := g.seen[p]; twice {
		return nil
	}
	if except == 0 {
		if g.seen == nil {
			g.seen = map[session.Pos]struct{}{}
		}
		g.seen[p] = struct{}{}
	}
	return g.deleteMessage(b, p, m.size)
}

func (g *deletedMessages) deleteMessage(b *pebble.Batch, p session.Pos, size uint64) error {
	g.messages++
	g.bytes += size
	return b.SingleDelete(messageKey(p), nil)
}

// initForState runs once for each state, after start-up or a snapshot restore. It counts the stored messages,
// collects the postings of filters that no longer exist, and schedules all other filters for a scan.
func (c *collector) initForState() error {
	var fresh *state
	var snap *pebble.Snapshot
	var last uint64
	var at session.Pos
	known := map[uint64]struct{}{}
	var live []*filter
	gen := c.pinGeneration(func(st *state) {
		if st == c.counted {
			return
		}
		fresh, last, at = st, st.lastFilterID, session.At(st.applied+1, 0)-1
		c.reset()
		for _, o := range scan(st, st.sessions) {
			for _, n := range o.subList() {
				if _, twice := known[n.filter.id]; !twice {
					live = append(live, n.filter)
					n.filter.uncachedUpTo = at
				}
				known[n.filter.id] = struct{}{}
			}
		}
		// Apply counts the messages that are posted from now on.
		snap = c.store.gen.Load().db.NewSnapshot()
		st.stored.messages.Store(0)
		st.stored.bytes.Store(0)
	})
	if gen == nil {
		return nil
	}
	defer gen.release()
	if fresh == nil {
		return nil
	}
	messages, bytes, err := c.countStoredMessages(snap)
	if err = errors.Join(err, snap.Close()); err != nil || c.isStopping() {
		return err
	}
	fresh.stored.messages.Add(messages)
	fresh.stored.bytes.Add(bytes)
	fresh.stored.known.Store(true)
	c.counted = fresh
	c.enqueueUpdate(gcUpdate{touched: live}, fresh)
	ids, err := findOrphanFilters(gen.db, known)
	for _, id := range ids {
		if err == nil && id <= last {
			err = c.collectUncached(gen, &filter{id: id, deadUpTo: at, uncachedUpTo: at})
		}
	}
	return err
}

func (c *collector) countStoredMessages(snap *pebble.Snapshot) (messages, bytes int64, err error) {
	it, err := snap.NewIter(&pebble.IterOptions{LowerBound: []byte{keyMessage}, UpperBound: []byte{keyMessage + 1}})
	if err != nil {
		return 0, 0, err
	}
	for ok := it.First(); ok; ok = it.Next() {
		if messages%4096 == 0 && c.isStopping() {
			break
		}
		o, err := parseMessageSummary(it.Value())
		if err != nil {
			return 0, 0, errors.Join(err, it.Close())
		}
		messages++
		bytes += int64(o.size)
	}
	return messages, bytes, it.Close()
}

// findOrphanFilters returns the IDs of filters that have postings (queue index entries) but are not in known.
// Their last subscription was removed shortly before the process ended.
func findOrphanFilters(db *pebble.DB, known map[uint64]struct{}) ([]uint64, error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{keyPosting}, UpperBound: []byte{keyPosting + 1}})
	if err != nil {
		return nil, err
	}
	var out []uint64
	for ok := it.First(); ok; {
		id := binary.BigEndian.Uint64(it.Key()[1:])
		if _, live := known[id]; !live {
			out = append(out, id)
		}
		ok = it.SeekGE(postingKey(id+1, 0))
	}
	return out, it.Close()
}
