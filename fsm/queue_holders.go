package fsm

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A message is stored once, so ending a queue frees none of what another one holds too. This file finds those others.

// backlogSamples is into how many ranges of positions a filter's backlog is divided. The first message of each stands for it.
const backlogSamples = 16

// QueueHolder is a session, a connector or a share group that waits for a message.
type QueueHolder struct {
	ID QueueID `json:"id"`
	// These describe a session, as in SessionSet.
	User    string        `json:"user,omitempty"`
	Since   int64         `json:"since,omitempty"`
	AwayFor time.Duration `json:"away_for_ns,omitempty"`
}

// filterBacklog is what a queue waits for on one filter: the messages after a position.
type filterBacklog struct {
	filter *queuedFilter
	from   session.Pos
}

// filterBacklogs is all that a queue waits for.
type filterBacklogs []filterBacklog

// sampledMessage is a queued message that stands for a part of a filter's backlog.
type sampledMessage struct {
	at      session.Pos
	size    uint64 // of the part
	filters []*queuedFilter
}

// sampleMessages sets the sample of each measured filter, the largest first. Once the reads are used up, the others are
// taken to have their messages to themselves.
func sampleMessages(v *view, it *pebble.Iterator, filters map[uint64]*queuedFilter, inMessages bool) error {
	var cost uint64
	for _, f := range slices.SortedFunc(maps.Values(filters), func(a, b *queuedFilter) int { return cmp.Compare(b.size, a.size) }) {
		var start uint64
		next, end := f.readers[0].from+1, session.Pos(f.lastPos.Load())
		for left := session.Pos(backlogSamples); left > 0 && cost < maxSampleCost && it.SeekGE(postingKey(f.id, next)); left-- {
			id, at, err := parsePostingKey(it.Key())
			if err != nil {
				return err
			}
			if id != f.id {
				break
			}
			m := sampledMessage{at: at, filters: []*queuedFilter{f}}
			size := parseExclusiveSize(it.Value())
			if size == 0 {
				size, err = m.readFilters(v, filters)
				cost += size / sampleCostBytes
			}
			number, sum, tallyErr := parseTally(it.Value())
			if err = cmp.Or(err, tallyErr); err != nil {
				return err
			}
			before := sum - min(sum, size)
			if inMessages {
				before = number
			}
			// The last message so far stands for all the rest, so it gives up what follows this one.
			if len(f.sample) == 0 {
				start = before
			}
			m.size = f.size - min(f.size, before-start)
			if n := len(f.sample); n > 0 {
				f.sample[n-1].size -= m.size
			}
			f.sample, next, cost = append(f.sample, m), at+1+(max(end, at)-at)/left, cost+1
		}
		if err := it.Error(); err != nil {
			return err
		}
		if len(f.sample) == 0 {
			f.sample = []sampledMessage{{f.readers[f.keepers-1].from + 1, f.size, []*queuedFilter{f}}}
		}
	}
	return nil
}

// readFilters adds the other measured filters for which m was queued, and returns the size of the message.
func (m *sampledMessage) readFilters(v *view, measured map[uint64]*queuedFilter) (uint64, error) {
	size, err := readMessageRecord(v.snap, m.at, func(record []byte) (uint64, error) {
		_, fields, _ := cutReference(record)
		summary, err := parseMessageSummary(record)
		return summary.size, cmp.Or(err, eachFilterID(fields, func(id uint64) error {
			if f := measured[id]; f != nil && f != m.filters[0] {
				m.filters = append(m.filters, f)
			}
			return nil
		}))
	})
	if errors.Is(err, errNoMessage) {
		return 0, nil
	}
	return size, err
}

// SharedBy returns who holds the messages of q, the longest away first, if ending q would free less than half of them.
// Otherwise it returns nil. It ignores the queues that do not count, and isEnded selects those that end with q. It does not block.
func (q *LargeQueue) SharedBy(counts func(QueueID) bool, isEnded func(QueueHolder) bool) []QueueHolder {
	if q.sharedBy == nil {
		return nil
	}
	return q.sharedBy(counts, isEnded)
}

func (backlogs filterBacklogs) sharedBy(counts func(QueueID) bool, isEnded func(QueueHolder) bool) []QueueHolder {
	starts := map[*queuedFilter]session.Pos{}
	for _, b := range backlogs {
		if from, found := starts[b.filter]; !found || b.from < from {
			starts[b.filter] = b.from
		}
	}
	index := holderIndex{counts, isEnded, map[*queuedFilter]filterHolders{}}
	lastShared := map[*queuedFilter]session.Pos{}
	var all, shared uint64
	for f, from := range starts {
		for _, m := range f.sample {
			if m.at <= from {
				continue
			}
			if all += m.size * f.weight; index.isShared(m) {
				shared += m.size * f.weight
				for _, other := range m.filters {
					lastShared[other] = max(lastShared[other], m.at)
				}
			}
		}
	}
	if 2*shared <= all {
		return nil
	}
	holders := map[QueueID]QueueHolder{}
	for f, at := range lastShared {
		for _, r := range index.of(f).readers {
			if r.from < at {
				holders[r.holder.ID] = r.holder
			}
		}
	}
	return slices.SortedFunc(maps.Values(holders), func(a, b QueueHolder) int {
		return cmp.Or(cmp.Compare(b.AwayFor, a.AwayFor), cmp.Compare(a.ID.Session, b.ID.Session),
			cmp.Compare(a.ID.Connector, b.ID.Connector), cmp.Compare(a.ID.Group, b.ID.Group))
	})
}

// holderIndex lets SharedBy look at the readers of a filter once, however many messages it examines.
type holderIndex struct {
	counts  func(QueueID) bool
	isEnded func(QueueHolder) bool
	filters map[*queuedFilter]filterHolders
}

// filterHolders has one reader for each queue that counts, the slowest first.
type filterHolders struct {
	readers []*waitingSession
	staying *waitingSession // the slowest that is not ended, or nil
}

func (x holderIndex) of(f *queuedFilter) filterHolders {
	h, found := x.filters[f]
	if found {
		return h
	}
	seen := map[QueueID]bool{}
	for i := range f.readers {
		if r := &f.readers[i]; !seen[r.holder.ID] && x.counts(r.holder.ID) {
			seen[r.holder.ID], h.readers = true, append(h.readers, r)
			if h.staying == nil && !x.isEnded(r.holder) {
				h.staying = r
			}
		}
	}
	x.filters[f] = h
	return h
}

// isShared reports whether several queues hold m, of which at least one is not ended.
func (x holderIndex) isShared(m sampledMessage) bool {
	var first *waitingSession
	areSeveral, stays := false, false
	for _, f := range m.filters {
		h := x.of(f)
		stays = stays || h.staying != nil && h.staying.from < m.at
		for _, r := range h.readers[:min(len(h.readers), 2)] {
			if r.from < m.at {
				first = cmp.Or(first, r)
				areSeveral = areSeveral || r.holder.ID != first.holder.ID
			}
		}
	}
	return areSeveral && stays
}
