package fsm

import (
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A skip is a gap for messages that matched a history but never reached the Raft log. Other messages can be recorded
// in the same period, so skips are kept beside a stream's segments and close no head. The messages of a skip were
// published between its offsets First and Last. It is stored as a segment under Last, which no record has.
//
// Changing a constant below needs a feature level.
const (
	// skipJoinInterval is the longest time, in ms, between two skipped messages of one skip.
	skipJoinInterval = 60_000
	// maxSkips limits the skips of a stream that have the same reason. Beyond it, the two oldest become one.
	maxSkips = 50
)

func (r GapReason) isSkip() bool { return r == GapStorageFull || r == GapNotCommitted }

// SkipsSince returns the skips that are not trimmed, and that end at or after a wall time in ms.
func (s *Stream) SkipsSince(ms int64) (skips []*Segment) {
	for _, skip := range s.Skips {
		if skip.LastTime >= ms && skip.Last.Compare(s.Trimmed) > 0 {
			skips = append(skips, skip)
		}
	}
	return skips
}

// recordSkip adds the messages that c reports to the newest skip of s with their reason, or to a new one.
func (ht *historyTable) recordSkip(s *mutableStream, c *logpb.HistoryGap, at session.Pos) error {
	if s == nil {
		return refused(fault.HistoryRemoved)
	}
	why := GapReason(c.Reason)
	if !why.isSkip() {
		return errSegmentGone()
	}
	s.Last = ht.nextOffset(s, at)
	s.Lost += c.Skipped
	// A node whose clock is ahead must not leave a gap in the future.
	end := min(c.LastTime, ht.wallTime())
	skip := &Segment{
		Stream: s.ID, State: SegmentGap, Gap: why, Count: c.Skipped, FirstTime: min(c.FirstTime, end), LastTime: end,
		First: EndOf(max(OffsetOf(c.First).Pos, session.Pos(s.ID>>1))), Last: s.Last,
	}
	var same []*Segment
	for _, old := range s.Skips {
		if old.Last.Compare(s.Trimmed) <= 0 {
			ht.deleteSkip(s, old)
		} else if old.Gap == why {
			same = append(same, old)
		}
	}
	if n := len(same); n > 0 && skip.FirstTime-same[n-1].LastTime <= skipJoinInterval {
		skip = ht.joinSkips(s, same[n-1], skip)
	} else if n >= maxSkips {
		ht.putSkip(s, ht.joinSkips(s, same[0], same[1]))
	}
	ht.putSkip(s, skip)
	ht.streams.markDirty(s)
	ht.batch.emit(Event{Kind: EventHistoryGap, Pos: s.Last.Pos})
	return nil
}

// joinSkips deletes two skips from s, and returns one that covers both.
func (ht *historyTable) joinSkips(s *mutableStream, older, newer *Segment) *Segment {
	ht.deleteSkip(s, older)
	ht.deleteSkip(s, newer)
	joined := joinGaps(*older, newer)
	joined.First = EndOf(min(older.First.Pos, newer.First.Pos))
	return &joined
}

// deleteSkip and putSkip replace s.Skips by a copy, because catalogues share it.
func (ht *historyTable) deleteSkip(s *mutableStream, skip *Segment) {
	ht.batch.del(streamKey(keySegment, s.ID, skip.Last))
	s.Skips = slices.DeleteFunc(slices.Clone(s.Skips), func(other *Segment) bool { return other == skip })
}

func (ht *historyTable) putSkip(s *mutableStream, skip *Segment) {
	ht.batch.setProto(streamKey(keySegment, s.ID, skip.Last), skip.toProto())
	s.Skips = append(slices.Clone(s.Skips), skip)
	slices.SortFunc(s.Skips, func(a, b *Segment) int { return a.Last.Compare(b.Last) })
}

// SkipItem returns the command that records a skip. Apply sets its Last.
func SkipItem(skip *Segment) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_HistoryGap{HistoryGap: &logpb.HistoryGap{
		Stream: uint64(skip.Stream), First: skip.First.Proto(), Reason: uint32(skip.Gap),
		Skipped: skip.Count, FirstTime: skip.FirstTime, LastTime: skip.LastTime,
	}}}
}

// QoS0History returns the history that records the QoS 0 messages of a topic, or nil. It does not block.
func (s *Store) QoS0History(topic string) *History {
	return matchHistory(s.visible.Load().recordedQoS0, topic)
}
