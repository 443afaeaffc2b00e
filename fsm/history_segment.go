package fsm

import (
	"cmp"
	"math"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// The constants below decide what apply stores, so changing one needs a feature level.
const (
	// A stream's open segment (its head) is closed at 1/headLimitDivisor of its size or age limit.
	headLimitDivisor = 16
	// maxOpenBytes bounds all heads together: when they reach it, the largest is closed. Small
	// volumes get a lower bound; see FitHeads.
	maxOpenBytes = 64 << 20
	// Below LevelV070, stallFactor times maxOpenBytes bounds the records in the state. Beyond that,
	// the oldest closed segment becomes a gap.
	stallFactor = 4
	// maxClockStep is how far, in ms, the clock may go back before record times follow it.
	maxClockStep = 60_000
)

// mutableStream is apply's working copy of a Stream. Catalogues share the Segments slice, so an element is
// replaced only in a copy of it.
type mutableStream struct {
	Stream
	messages, receipts *mutableStream // the other stream of the same history
	dirty              bool           // it has to be stored with this batch
	published          *Stream        // the copy in the catalogue; nil if outdated
	// topicTimes has the cluster time of a recent message of each watched topic.
	topicTimes map[string]int64
	intakes    intakes
}

// appendToStream appends a record at a position of the current entry, and enforces the size limits. It copies
// topic and body. Below levelHistory, or if there is no such stream, it returns the zero Record.
func (ht *historyTable) appendToStream(id StreamID, at session.Pos, topic string, body []byte) Record {
	s := ht.streams.byID[id]
	if s == nil || ht.reached < levelHistory {
		return Record{}
	}
	r := Record{Offset: ht.nextOffset(s, at), Time: max(ht.wallTime(), s.NotBefore), Topic: topic, Body: body}
	if s.LastTime-r.Time > maxClockStep {
		ht.closeHead(s)
	} else {
		r.Time = max(r.Time, s.LastTime)
	}
	head := &s.Head
	if head.Count == 0 {
		*head = Segment{Stream: id, State: SegmentOpen, First: r.Offset, FirstTime: r.Time, firstClusterTime: ht.now, index: newHeadIndex()}
		ht.streams.lowerNextDue(s.headCloseTime())
	}
	size := ht.putStreamRecord(id, r)
	head.index.add(r, size)
	head.Last, head.LastTime, head.lastClusterTime = r.Offset, r.Time, ht.now
	head.Count++
	head.Bytes += size
	s.Last, s.LastTime = r.Offset, r.Time
	s.Appended++
	s.Count++
	s.Bytes += size
	ht.streams.openBytes += size
	ht.streams.markDirty(s)
	ht.enforceStreamSize(s)
	ht.limitUnsealedBytes()
	return r
}

// nextOffset returns the offset for a new record: at, raised to follow s.Last and lie in the current entry.
func (ht *historyTable) nextOffset(s *mutableStream, at session.Pos) Offset {
	// A reader that has seen an entry relies on having all its records.
	if at = max(at, session.At(ht.index, 0)); at <= s.Last.Pos {
		return s.Last.Next()
	}
	return Offset{Pos: at}
}

// enforceStreamSize closes a full head, and drops the oldest segments while the history exceeds MaxBytes.
func (ht *historyTable) enforceStreamSize(s *mutableStream) {
	if s.Head.Bytes >= s.MaxBytes/headLimitDivisor {
		ht.closeHead(s)
	}
	if s.messages != nil {
		s = s.messages
	}
	for s.bytesWithReceipts() > s.MaxBytes {
		if !ht.dropOrphanReceipts(s) {
			ht.dropOldestSegment(s)
			ht.dropOrphanReceipts(s)
		}
	}
}

func (s *mutableStream) bytesWithReceipts() uint64 {
	if s.receipts != nil {
		return s.Bytes + s.receipts.Bytes
	}
	return s.Bytes
}

// limitUnsealedBytes closes the largest heads. From LevelV070, only the disks limit the closed segments, and the
// leader drops them when the space runs out.
func (ht *historyTable) limitUnsealedBytes() {
	all := &ht.streams
	for all.openBytes >= min(all.maxOpen, all.fittedOpen) {
		largest := all.list[0]
		for _, s := range all.list {
			if s.Head.Bytes > largest.Head.Bytes {
				largest = s
			}
		}
		ht.closeHead(largest)
	}
	for ht.reached < LevelV070 && all.openBytes+all.closedBytes > stallFactor*all.maxOpen {
		s, i := all.oldestClosedSegment()
		ht.replaceWithGap(s, i, GapStalled)
	}
}

func (all *streamSet) oldestClosedSegment() (oldest *mutableStream, index int) {
	for _, s := range all.list {
		i := slices.IndexFunc(s.Segments, func(seg *Segment) bool { return seg.State == SegmentClosed })
		if i >= 0 && (oldest == nil || s.Segments[i].First.Compare(oldest.Segments[index].First) < 0) {
			oldest, index = s, i
		}
	}
	return oldest, index
}

// closeHead closes the open segment of s, unless it is empty, so that it can be sealed.
func (ht *historyTable) closeHead(s *mutableStream) {
	if s.Head.Count == 0 {
		return
	}
	seg := s.Head
	seg.State, s.Head = SegmentClosed, Segment{}
	ht.streams.openBytes -= seg.Bytes
	ht.streams.closedBytes += seg.Bytes
	if !ht.streams.mayIndexClosed() {
		seg.index = nil
	}
	s.Segments = append(s.Segments, &seg) // readers never look beyond the length that they have
	ht.putSegment(s, &seg)
	if s.messages != nil {
		// Receipts are dropped only after their messages. With many receivers, the receipts of
		// one full head of messages could exceed the whole limit.
		ht.closeHead(s.messages)
	}
}

func (ht *historyTable) putSegment(s *mutableStream, seg *Segment) {
	ht.batch.setProto(streamKey(keySegment, s.ID, seg.First), seg.toProto())
	ht.streams.markSegmentsChanged(s)
}

// discardRecords subtracts a segment from the totals, and deletes its records from Pebble if they are there.
func (ht *historyTable) discardRecords(s *mutableStream, seg *Segment) {
	if seg.State == SegmentGap {
		return
	}
	s.Count -= seg.Count
	s.Bytes -= seg.Size()
	switch seg.State {
	case SegmentOpen:
		ht.streams.openBytes -= seg.Bytes
	case SegmentClosed:
		ht.streams.closedBytes -= seg.Bytes
	default:
		return
	}
	ht.streams.blockViews()
	if ht.batch.err == nil {
		ht.batch.err = ht.batch.other.DeleteRange(streamKey(keyRecord, s.ID, seg.First), streamKey(keyRecord, s.ID, seg.Last.Next()), nil)
	}
	ht.batch.recordsDeleted = true
}

func (ht *historyTable) dropOldestSegment(s *mutableStream) {
	seg := s.At(0)
	ht.discardRecords(s, seg)
	// An earlier segment can have later times. Those in the future are wrong, and are not kept:
	// they would make every query by time report a gap until then.
	s.Trimmed, s.TrimmedTime = seg.Last, max(seg.LastTime, min(s.TrimmedTime, max(ht.wallTime(), ht.now)))
	switch {
	case seg.State == SegmentOpen:
		s.Head = Segment{}
	case seg.index != nil: // the old array would keep the index alive
		ht.batch.del(streamKey(keySegment, s.ID, seg.First))
		s.Segments = slices.Clone(s.Segments[1:])
	default:
		ht.batch.del(streamKey(keySegment, s.ID, seg.First))
		s.Segments = s.Segments[1:]
	}
	ht.streams.markSegmentsChanged(s)
}

// dropOrphanReceipts drops the receipt segments that are older than every message of s.
func (ht *historyTable) dropOrphanReceipts(s *mutableStream) (dropped bool) {
	r := s.receipts
	for r != nil && r.Len() > 0 && (s.Len() == 0 || r.At(0).Last.Pos < s.At(0).First.Pos) {
		ht.dropOldestSegment(r)
		dropped = true
	}
	return dropped
}

// replaceWithGap turns closed or sealed segment i into a gap, merged with adjacent gaps of the same reason.
func (ht *historyTable) replaceWithGap(s *mutableStream, i int, why GapReason) {
	gap := *s.Segments[i]
	ht.discardRecords(s, &gap)
	s.Lost += gap.Count
	gap.State, gap.Gap, gap.Digest, gap.FileBytes, gap.index = SegmentGap, why, nil, 0, nil
	from, to := i, i+1
	if to < len(s.Segments) && s.Segments[to].Gap == why {
		ht.batch.del(streamKey(keySegment, s.ID, s.Segments[to].First))
		gap = joinGaps(gap, s.Segments[to])
		to++
	}
	if from > 0 && s.Segments[from-1].Gap == why {
		from--
		ht.batch.del(streamKey(keySegment, s.ID, gap.First))
		gap = joinGaps(*s.Segments[from], &gap)
	}
	s.Segments = slices.Concat(s.Segments[:from], []*Segment{&gap}, s.Segments[to:])
	ht.putSegment(s, &gap)
}

func joinGaps(first Segment, next *Segment) Segment {
	first.Last, first.lastClusterTime = next.Last, next.lastClusterTime
	first.FirstTime, first.LastTime = min(first.FirstTime, next.FirstTime), max(first.LastTime, next.LastTime)
	first.Count += next.Count
	first.Bytes += next.Bytes
	return first
}

const neverDue = math.MaxInt64

// headCloseTime returns the cluster time at which the open segment is closed for its age, or neverDue.
func (s *mutableStream) headCloseTime() int64 {
	if s.MaxAge == 0 || s.Head.State != SegmentOpen {
		return neverDue
	}
	return s.Head.firstClusterTime + s.MaxAge.Milliseconds()/headLimitDivisor
}

// nextDropTime returns the cluster time at which the oldest segment is dropped for its age, or neverDue.
func (s *mutableStream) nextDropTime() int64 {
	if s.MaxAge == 0 || len(s.Segments) == 0 {
		return neverDue
	}
	age := s.MaxAge.Milliseconds()
	if s.messages != nil {
		age += age / headLimitDivisor // a message can outlive the limit by this much
	}
	return s.Segments[0].lastClusterTime + age
}

// expireStreams closes and drops the segments that are too old. It changes nothing unless an age limit is
// exceeded, so the result does not depend on how exact streams.nextDue is.
func (ht *historyTable) expireStreams() {
	if ht.streams.nextDue > ht.now {
		return
	}
	for _, s := range ht.streams.list {
		if s.headCloseTime() <= ht.now {
			ht.closeHead(s)
		}
	}
	for _, s := range ht.streams.list {
		for s.nextDropTime() <= ht.now {
			ht.dropOldestSegment(s)
			ht.dropOrphanReceipts(s)
		}
	}
	ht.streams.recomputeNextDue()
}

// errSegmentGone refuses a seal or gap command whose segment was already trimmed, sealed or marked as lost.
func errSegmentGone() error { return refused(fault.SegmentGone) }

// findSegment returns the index of the segment with exactly these bounds, or -1.
func (s *mutableStream) findSegment(first, last *logpb.Offset) int {
	if s == nil {
		return -1
	}
	i := s.Search(OffsetOf(first))
	if i >= len(s.Segments) || s.Segments[i].First != OffsetOf(first) || s.Segments[i].Last != OffsetOf(last) {
		return -1
	}
	return i
}

// applyHistorySeal marks a closed segment as written to a file, and deletes its records from Pebble.
func (ht *historyTable) applyHistorySeal(c *logpb.HistorySeal) error {
	s := ht.streams.byID[StreamID(c.Stream)]
	i := s.findSegment(c.First, c.Last)
	if i < 0 || s.Segments[i].State != SegmentClosed {
		return errSegmentGone()
	}
	seg := *s.Segments[i]
	ht.discardRecords(s, &seg)
	seg.State, seg.Digest, seg.FileBytes, seg.index = SegmentSealed, c.Digest, c.FileBytes, nil
	s.Count += seg.Count
	s.Bytes += seg.FileBytes
	s.Segments = slices.Clone(s.Segments)
	s.Segments[i] = &seg
	ht.putSegment(s, &seg)
	ht.enforceStreamSize(s) // a small file can be larger than its records
	return nil
}

func (ht *historyTable) applyHistoryGap(c *logpb.HistoryGap, at session.Pos) error {
	s := ht.streams.byID[StreamID(c.Stream)]
	if c.Skipped != 0 {
		return ht.recordSkip(s, c, at)
	}
	i := s.findSegment(c.First, c.Last)
	if i < 0 || s.Segments[i].State == SegmentGap {
		return errSegmentGone()
	}
	why := GapReason(c.Reason)
	why = cmp.Or(why, GapLost)
	ht.replaceWithGap(s, i, why)
	return nil
}

func (ht *historyTable) applyHistoryTrim(c *logpb.HistoryTrim) error {
	s := ht.streams.byID[StreamID(c.Stream)]
	if s == nil {
		return refused(fault.HistoryRemoved)
	}
	for s.Len() > 0 && (s.At(0).Last.Compare(OffsetOf(c.Through)) <= 0 || s.At(0).LastTime < c.Before) {
		ht.dropOldestSegment(s)
	}
	ht.dropOrphanReceipts(s)
	if before := min(c.Before, ht.wallTime()); before > s.NotBefore {
		s.NotBefore = before
		ht.streams.markSegmentsChanged(s)
	}
	return nil
}

// markRestoreGaps records as gaps the segments restored without a file, and everything after the backup.
func (ht *historyTable) markRestoreGaps(hasFile func(*Segment) bool) {
	for _, s := range ht.streams.list {
		for i := len(s.Segments) - 1; i >= 0; i-- {
			if seg := s.Segments[i]; seg.State == SegmentSealed && (hasFile == nil || !hasFile(seg)) {
				ht.replaceWithGap(s, i, GapNotRestored)
				i = min(i, len(s.Segments))
			}
		}
	}
	ht.appendGapMarkers(GapAfterBackup)
}

// appendGapMarkers ends each stream in use with a gap, because an unknown number of later records is lost.
func (ht *historyTable) appendGapMarkers(why GapReason) {
	if ht.reached < levelHistory {
		return
	}
	for _, s := range ht.streams.list {
		if s.Appended == 0 && s.ID.Kind() != StreamMessages {
			continue
		}
		ht.closeHead(s)
		s.Last, s.LastTime = ht.nextOffset(s, 0), max(s.LastTime, ht.wallTime())
		gap := &Segment{
			Stream: s.ID, State: SegmentGap, Gap: why, First: s.Last, Last: s.Last,
			FirstTime: s.LastTime, LastTime: s.LastTime, firstClusterTime: ht.now, lastClusterTime: ht.now,
		}
		s.Segments = append(s.Segments, gap)
		ht.putSegment(s, gap)
	}
}

// SealItem returns the command that marks a closed segment as written to a file.
func SealItem(seg *Segment, digest []byte, fileBytes uint64) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_HistorySeal{HistorySeal: &logpb.HistorySeal{
		Stream: uint64(seg.Stream), First: seg.First.Proto(), Last: seg.Last.Proto(), Digest: digest, FileBytes: fileBytes,
	}}}
}

// GapItem returns the command that records a closed or sealed segment as lost.
func GapItem(seg *Segment, why GapReason) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_HistoryGap{HistoryGap: &logpb.HistoryGap{
		Stream: uint64(seg.Stream), First: seg.First.Proto(), Last: seg.Last.Proto(), Reason: uint32(why),
	}}}
}

// TrimItem returns the command that drops the segments of a stream that end at or before an offset.
func TrimItem(id StreamID, through Offset) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_HistoryTrim{HistoryTrim: &logpb.HistoryTrim{Stream: uint64(id), Through: through.Proto()}}}
}
