package history

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
)

const (
	defaultPageRecords = 1000
	defaultPageBytes   = 1 << 20
	// maxFileReaders limits the concurrent reads that have files open. Each opens one per stream of its query.
	maxFileReaders = 8
	// segmentWaitTimeout is how long a scan or a search waits for a missing segment to be fetched.
	segmentWaitTimeout = 10 * time.Second
)

// These are the budget of a page and the costs of reading, in units of about a microsecond. Work is counted
// instead of timed, so that pages do not depend on a clock.
const (
	maxPageWork = 20_000
	recordWork  = 1
	seekWork    = 100
	openWork    = 300
)

// readStep is the next result of one stream for a query: a record, a gap, progress, a wait or an error.
type readStep struct {
	kind stepKind
	// Record is complete for stepRecord. The other kinds set only its Offset.
	fsm.Record
	err error
	// gap is the reason of a stepGap, or of the skip within which a stepRecord lies. It may be 0.
	gap fsm.GapReason
}

// stepKind is the type of a readStep. Its order breaks ties between streams at the same offset.
type stepKind uint8

const (
	stepFailed stepKind = iota
	stepWait            // the record at this offset is in a file that the node lacks
	stepGap             // records are missing up to this offset
	stepRecord
	stepSkip // nothing matches up to this offset
)

// pageReader holds the state of one call of Service.Read.
type pageReader struct {
	*Service
	query    fsm.StreamQuery
	view     *fsm.HistoryView
	from, to fsm.Offset // inclusive
	now      time.Time
	work     int
	hasSlot  bool
}

// mergeInput is one stream in the merge: its current step, and the iterator over the following ones.
type mergeInput struct {
	stream fsm.StreamID
	step   readStep
	next   func() (readStep, bool)
}

// Read returns one page of a query, from segment files and heads alike. It never waits for the network, and
// keeps no state between calls. It must not be called on the goroutine that applies the Raft log.
func (s *Service) Read(q fsm.StreamQuery) (_ fsm.StreamPage, err error) {
	r := &pageReader{Service: s, query: q, view: s.store.HistoryView(), from: q.After.Next(), to: fsm.EndOf(math.MaxInt64), now: time.Now()}
	defer func() {
		if r.hasSlot {
			<-s.readSlots
		}
		err = errors.Join(err, r.view.Close())
	}()
	if !q.Before.IsZero() {
		r.to = q.Before.Prev()
	}
	var inputs []*mergeInput
	for i, id := range q.Streams {
		stream := r.view.Stream(id)
		if stream == nil || stream.Last.Compare(r.from) < 0 || r.from.Compare(r.to) > 0 || slices.Contains(q.Streams[:i], id) {
			continue
		}
		skips := r.skipsOf(stream)
		sources := []iter.Seq[readStep]{r.streamSteps(stream, skips)}
		if len(skips) > 0 {
			sources = append(sources, r.skipSteps(skips))
		}
		for _, steps := range sources {
			next, stop := iter.Pull(steps)
			defer stop()
			if first, ok := next(); ok {
				inputs = append(inputs, &mergeInput{id, first, next})
			}
		}
	}
	return r.merge(inputs)
}

// merge merges the streams' steps by offset until the page is full. It never stops between two steps at one
// offset, because the next page starts after that offset.
func (r *pageReader) merge(inputs []*mergeInput) (fsm.StreamPage, error) {
	q, direction := r.query, 1
	page := fsm.StreamPage{Next: q.After}
	if q.Backward {
		page.Next, direction = q.Before, -1
	}
	full, complete, size := false, true, 0
	for len(inputs) > 0 {
		c := slices.MinFunc(inputs, func(a, b *mergeInput) int {
			return cmp.Or(direction*a.step.Offset.Compare(b.step.Offset), cmp.Compare(a.step.kind, b.step.kind))
		})
		if full && c.step.Offset != page.Next {
			return page, nil
		}
		switch c.step.kind {
		case stepFailed:
			return fsm.StreamPage{}, c.step.err
		case stepWait:
			page.Waiting = true
			return page, nil
		case stepGap:
			gap := gapAfter(&page).Join(fsm.PassedGap{Found: true, Reason: c.step.gap})
			page.Gap, page.GapReason = true, gap.Reason
		case stepRecord:
			gap := gapAfter(&page).Join(fsm.PassedGap{Found: c.step.gap != 0, Reason: c.step.gap})
			record := fsm.StreamRecord{Record: c.step.Record, Stream: c.stream, Gap: gap.Found, GapReason: gap.Reason}
			record.Body = bytes.Clone(record.Body)
			page.Records, page.Gap, page.GapReason = append(page.Records, record), false, 0
			size += len(record.Topic) + len(record.Body)
		}
		page.Next = c.step.Offset
		r.work += recordWork
		full = len(page.Records) >= cmp.Or(q.Limit, defaultPageRecords) || size >= cmp.Or(q.Bytes, defaultPageBytes) || r.work >= maxPageWork
		// A full page does not look for the following step, which can be far away.
		more := false
		if full {
			complete = false
		} else {
			c.step, more = c.next()
		}
		if !more {
			inputs = slices.DeleteFunc(inputs, func(other *mergeInput) bool { return other == c })
		}
	}
	if page.Done = complete; complete && !q.Backward && q.Until == 0 {
		page.Next = maxOffset(page.Next, minOffset(r.to, fsm.EndOf(r.view.Pos)))
	}
	return page, nil
}

func gapAfter(p *fsm.StreamPage) fsm.PassedGap {
	return fsm.PassedGap{Found: p.Gap, Reason: p.GapReason}
}

func gapBefore(r *fsm.StreamRecord) fsm.PassedGap {
	return fsm.PassedGap{Found: r.Gap, Reason: r.GapReason}
}

func minOffset(a, b fsm.Offset) fsm.Offset {
	if a.Compare(b) < 0 {
		return a
	}
	return b
}

func maxOffset(a, b fsm.Offset) fsm.Offset {
	if a.Compare(b) > 0 {
		return a
	}
	return b
}

// Scan calls yield for the records of a query until there are no more, it has yielded q.Limit of them
// (0: no limit), or yield returns false. It returns where to continue, and the gap
// after the last one. If a segment cannot be fetched in time, it fails with fault.Unavailable.
func (s *Service) Scan(ctx context.Context, q fsm.StreamQuery, yield func(fsm.StreamRecord) bool) (next fsm.Offset, gap fsm.PassedGap, err error) {
	if next = q.After; q.Backward {
		next = q.Before
	}
	left := cmp.Or(q.Limit, math.MaxInt)
	deadline := time.Now().Add(segmentWaitTimeout)
	for ctx.Err() == nil {
		changed := s.Changed()
		q.Limit = min(left, defaultPageRecords)
		page, err := s.Read(q)
		if err != nil {
			return next, gap, err
		}
		for _, record := range page.Records {
			gap = gap.Join(gapBefore(&record))
			record.Gap, record.GapReason, gap = gap.Found, gap.Reason, fsm.PassedGap{}
			if left--; !yield(record) || left == 0 {
				return record.Offset, gap, nil
			}
		}
		if page.Next != next {
			deadline = time.Now().Add(segmentWaitTimeout)
		}
		if next, gap, q = page.Next, gap.Join(gapAfter(&page)), q.Continue(page); page.Done {
			return next, gap, nil
		}
		if page.Waiting && !awaitChange(ctx, changed, deadline) && ctx.Err() == nil {
			return next, gap, fault.Errorf(fault.Unavailable, "a part of the history is not on node %s and could not be fetched in time: start any node that is down, check the disk space with mqcluster status, and try again", s.cluster.Node())
		}
	}
	return next, gap, ctx.Err()
}

func awaitChange(ctx context.Context, changed <-chan struct{}, deadline time.Time) bool {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	select {
	case <-ctx.Done():
		return false
	case <-changed:
		// Appends close the channel too, and must not make this a busy loop.
		return backoff.Sleep(ctx, busyInterval/5)
	}
}
