package history

import (
	"fmt"
	"iter"
	"math"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/history/segment"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// indexCacheEntries is the size of the cache of topic index lookups, each of at most 64 KiB. A wildcard
// filter is compared with many topics, which must not be repeated for every page.
const indexCacheEntries = 128

type indexCacheKey struct{ file, filter string }

// streamReader yields the readSteps of one stream. Its yield methods return false to end the iteration.
type streamReader struct {
	*pageReader
	stream *fsm.Stream
	cutoff int64 // older records have expired, but their segment has not been dropped yet
	skips  []*fsm.Segment
	yield  func(readStep) bool
	resume fsm.Offset // the next offset to read in the current segment
}

func (r *pageReader) streamSteps(stream *fsm.Stream, skips []*fsm.Segment) iter.Seq[readStep] {
	return func(yield func(readStep) bool) {
		s := streamReader{pageReader: r, stream: stream, skips: skips, yield: yield}
		if stream.ID.Kind() != fsm.StreamReceipts { // a receipt stays for as long as its message
			s.cutoff = stream.Cutoff(r.now)
		}
		first, end := stream.Search(r.from), min(stream.Search(r.to)+1, stream.Len())
		if !r.query.Backward && !s.yieldTrimGap() {
			return
		}
		for n := range end - first {
			i := first + n
			if r.query.Backward {
				i = end - 1 - n
			}
			if !s.yieldSegment(i) {
				return
			}
		}
		if r.query.Backward {
			s.yieldTrimGap()
		}
	}
}

// isExpiryGap reports whether the query must be given a gap in place of expired records.
func (s *streamReader) isExpiryGap() bool { return s.hasStart() && !s.query.SkipExpired }

// hasStart reports whether the query has a start offset or time. Only then are trimmed records a gap.
func (s *streamReader) hasStart() bool { return !s.query.After.IsZero() || s.query.Since != 0 }

// yieldRangeEnd yields a step of kind at the end of the range first to last, in the direction of reading. A
// gap is reported there, so that it appears on one page only, even if other streams have records within it.
func (s *streamReader) yieldRangeEnd(kind stepKind, first, last fsm.Offset) bool {
	return s.yield(readStep{kind: kind, Record: fsm.Record{Offset: s.rangeEnd(first, last)}})
}

func (r *pageReader) rangeEnd(first, last fsm.Offset) fsm.Offset {
	if r.query.Backward {
		return maxOffset(first, r.from)
	}
	return minOffset(last, r.to)
}

// gapStep returns the step that reports a gap of the catalogue.
func (r *pageReader) gapStep(gap *fsm.Segment) readStep {
	return readStep{kind: stepGap, Record: fsm.Record{Offset: r.rangeEnd(gap.First, gap.Last)}, gap: gap.Gap}
}

// yieldTrimGap yields a gap if the query starts among the records that were trimmed from the stream.
func (s *streamReader) yieldTrimGap() bool {
	if !s.hasStart() || s.stream.Trimmed.Compare(s.from) < 0 || s.stream.TrimmedTime < s.query.Since {
		return true
	}
	return s.yieldRangeEnd(stepGap, fsm.Offset{}, s.stream.Trimmed)
}

func (s *streamReader) yieldSegment(i int) bool {
	seg, q := s.stream.At(i), &s.query
	lastTime := seg.LastTime
	if seg.Gap.IsMarker() {
		if lastTime = math.MaxInt64; i+1 < s.stream.Len() {
			lastTime = s.stream.At(i + 1).FirstTime
		}
	}
	switch {
	case seg.First.Compare(s.to) > 0, lastTime < q.Since, q.Until != 0 && seg.FirstTime >= q.Until:
		return true
	case lastTime < s.cutoff && !s.isExpiryGap():
		return true
	case seg.State == fsm.SegmentGap:
		return s.yield(s.gapStep(seg))
	case lastTime < s.cutoff:
		return s.yieldRangeEnd(stepGap, seg.First, seg.Last)
	case seg.State == fsm.SegmentSealed:
		return s.yieldSealed(withFileName(seg))
	}
	more, err := s.yieldRecords(seg, func(scan fsm.Scan, visit func(fsm.Record) bool) error {
		if !seg.IsIndexed() {
			scan.Filter, scan.Topic = "", "" // Each record that is read must count towards the work of the page.
		}
		return s.view.Scan(seg, scan, visit)
	})
	if more && err != nil {
		s.yield(readStep{kind: stepFailed, Record: fsm.Record{Offset: s.resume}, err: err})
	}
	return more && err == nil
}

// scanFunc visits at least the records that a scan selects. It may visit others within the scan's
// bounds, so that a page can end in a long run of records that do not match.
type scanFunc func(scan fsm.Scan, visit func(fsm.Record) bool) error

// yieldRecords yields the steps that scan finds in seg. After an error, s.resume is the first unread offset.
func (s *streamReader) yieldRecords(seg *fsm.Segment, scan scanFunc) (more bool, err error) {
	q := &s.query
	s.setResumeToStart(seg)
	var expired fsm.Offset // the newest record that the query asks for and that is hidden
	if s.isExpiryGap() && max(seg.FirstTime, q.Since) < s.cutoff {
		s.work += seekWork
		err = scan(fsm.Scan{From: s.from, To: s.to, Since: q.Since, Until: s.cutoff, Reverse: true}, func(r fsm.Record) bool {
			expired = r.Offset
			return false
		})
	}
	if err != nil {
		return true, err
	}
	if !expired.IsZero() && !q.Backward {
		if !s.yieldRangeEnd(stepGap, seg.First, expired) {
			return false, nil
		}
		s.resume = expired.Next()
	}
	more = true
	err = scan(fsm.Scan{Filter: q.Filter, Topic: q.Topic, From: s.from, To: s.to, Since: max(q.Since, s.cutoff), Until: q.Until, Reverse: q.Backward}, func(r fsm.Record) bool {
		kind := stepSkip
		if s.matchesTopic(r.Topic) {
			kind = stepRecord
		}
		if s.resume = r.Offset.Next(); q.Backward {
			s.resume = r.Offset.Prev()
		}
		more = s.yield(readStep{kind: kind, Record: r, gap: skipAround(s.skips, r.Offset)})
		return more
	})
	switch {
	case err != nil || !more:
		return more, err
	case !expired.IsZero() && q.Backward:
		return s.yieldRangeEnd(stepGap, seg.First, expired), nil
	case !q.Backward && q.Until != 0 && seg.LastTime >= q.Until:
		return true, nil // the cursor must not pass the records after Until
	}
	return s.yieldRangeEnd(stepSkip, seg.First, seg.Last), nil
}

func (s *streamReader) setResumeToStart(seg *fsm.Segment) {
	if s.resume = maxOffset(seg.First, s.from); s.query.Backward {
		s.resume = minOffset(seg.Last, s.to)
	}
}

func (s *streamReader) matchesTopic(topic string) bool {
	switch q := &s.query; {
	case q.Topic != "" && q.Topic != topic, q.Topic == "" && q.Filter != "" && !topics.Match(q.Filter, topic):
		return false
	default:
		return q.Match == nil || q.Match(topic)
	}
}

// yieldSealed yields the steps of a sealed segment. If its file is missing, it requests it and yields a wait.
func (s *streamReader) yieldSealed(seg sealedSegment) bool {
	s.setResumeToStart(seg.Segment)
	if local := s.useOrRequest(seg.name); local != nil {
		more, err := s.yieldFile(seg, local)
		if err == nil || !more {
			return more
		}
		if !s.recordIfUnusable(seg.name, local, err) {
			s.yield(readStep{kind: stepFailed, Record: fsm.Record{Offset: s.resume}, err: fmt.Errorf("read history segment %s: %w", seg.name, err)})
			return false
		}
		s.useOrRequest(seg.name)
	}
	s.metrics.waits.Inc()
	s.yield(readStep{kind: stepWait, Record: fsm.Record{Offset: s.resume}})
	return false
}

func (s *streamReader) yieldFile(seg sealedSegment, local *localFile) (more bool, err error) {
	if !s.hasSlot {
		s.readSlots <- struct{}{}
		s.hasSlot = true
	}
	s.work += openWork
	f, err := segment.Open(s.dir.fs, s.dir.pathOf(seg.name))
	if err != nil {
		return true, err
	}
	defer func() {
		s.metrics.readBytes.Add(float64(f.BytesRead()))
		f.Close()
	}()
	if !local.rangeChecked.Load() {
		if err := f.CheckRange(seg.First, seg.Last); err != nil {
			return true, err
		}
		local.rangeChecked.Store(true)
	}
	return s.yieldRecords(seg.Segment, func(scan fsm.Scan, visit func(fsm.Record) bool) error {
		selection, err := s.lookUpIndex(f, seg.name, scan)
		if err != nil {
			return err
		}
		if scan.Since <= seg.FirstTime {
			scan.Since = 0 // saves a lookup
		}
		if scan.Until > seg.LastTime {
			scan.Until = 0
		}
		return f.Scan(scan, selection, func(r fsm.Record) bool {
			if !selection.All {
				s.work += seekWork
			}
			return visit(r)
		})
	})
}

func (s *streamReader) lookUpIndex(f *segment.File, name string, scan fsm.Scan) (segment.Selection, error) {
	switch {
	case scan.Topic != "":
		return f.SelectTopic(scan.Topic)
	case scan.Filter == "" || scan.Filter == "#":
		return segment.Selection{All: true}, nil
	}
	key := indexCacheKey{name, scan.Filter}
	if selection, ok := s.indexCache.Get(key); ok {
		return selection, nil
	}
	selection, compared, err := f.SelectFilter(scan.Filter)
	if s.work += compared; err == nil && compared > 1 {
		s.indexCache.Add(key, selection)
	}
	return selection, err
}
