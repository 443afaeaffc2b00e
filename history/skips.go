package history

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// This file reports and reads skips, the gaps for QoS 0 messages that matched a history but did not reach the Raft log.

// pendingSkips counts the skipped messages that this node has not reported yet, by history and reason.
type pendingSkips struct {
	mu  sync.Mutex
	all []fsm.Segment
}

func (p *pendingSkips) add(skip fsm.Segment) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.all, func(s fsm.Segment) bool { return s.Stream == skip.Stream && s.Gap == skip.Gap })
	if i < 0 {
		p.all = append(p.all, skip)
		return
	}
	sum := &p.all[i]
	sum.First, sum.Count = minOffset(sum.First, skip.First), sum.Count+skip.Count
	sum.FirstTime, sum.LastTime = min(sum.FirstTime, skip.FirstTime), max(sum.LastTime, skip.LastTime)
}

func (p *pendingSkips) takeAll() (all []fsm.Segment) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all, p.all = p.all, nil
	return all
}

// CountSkipped notes that a QoS 0 message has not reached the Raft log. If a history would have recorded it, that
// gets a gap within about a second. It does not block.
func (s *Service) CountSkipped(topic string, why fsm.GapReason) {
	if h := s.store.QoS0History(topic); h != nil {
		now, applied := time.Now().UnixMilli(), session.At(s.store.AppliedIndex()+1, 0)-1
		s.skips.add(fsm.Segment{Stream: h.Messages, Gap: why, Count: 1, First: fsm.EndOf(applied), FirstTime: now, LastTime: now})
	}
}

// reportSkips proposes one command for each history and reason. A report that fails is kept for the next run, also
// while the cluster is below its feature level. If its outcome was unknown, its messages may be counted twice.
func (s *Service) reportSkips(ctx context.Context) (again bool) {
	for _, skip := range s.skips.takeAll() {
		if r, err := s.cluster.ProposeResult(ctx, fsm.SkipItem(&skip)); err != nil && !errors.Is(r.Err, fsm.ErrRefused) {
			s.skips.add(skip)
		}
	}
	return false
}

// skipsOf returns the skips of a stream that overlap the offsets and times of the query.
func (r *pageReader) skipsOf(stream *fsm.Stream) []*fsm.Segment {
	return slices.DeleteFunc(stream.SkipsSince(max(r.query.Since, stream.Cutoff(r.now))), func(skip *fsm.Segment) bool {
		return skip.Last.Compare(r.from) < 0 || skip.First.Compare(r.to) >= 0 || r.query.Until != 0 && skip.FirstTime >= r.query.Until
	})
}

// skipSteps yields a gap for each skip, in the order of reading.
func (r *pageReader) skipSteps(skips []*fsm.Segment) iter.Seq[readStep] {
	steps := make([]readStep, len(skips))
	for i, skip := range skips {
		steps[i] = r.gapStep(skip)
	}
	slices.SortFunc(steps, func(a, b readStep) int { return a.Offset.Compare(b.Offset) })
	if r.query.Backward {
		slices.Reverse(steps)
	}
	return slices.Values(steps)
}

// skipAround returns the reason of a skip within which a record lies, or 0. Any of its messages may precede the record.
func skipAround(skips []*fsm.Segment, record fsm.Offset) fsm.GapReason {
	for _, skip := range skips {
		if skip.First.Compare(record) < 0 && record.Compare(skip.Last) < 0 {
			return skip.Gap
		}
	}
	return 0
}
