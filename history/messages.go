package history

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/playback"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// MessageReader reads the messages of all histories as one sequence, for subscribers of $history, for
// sinks and for the API. It implements playback.Source.
type MessageReader struct {
	store State
	read  func(fsm.StreamQuery) (fsm.StreamPage, error)
	// searchSlot lets one search read at a time, so that a reconnect storm takes at most one core.
	searchSlot chan struct{}
}

// NewMessageReader returns a reader of the messages that s holds.
func NewMessageReader(s *Service) *MessageReader {
	return &MessageReader{store: s.store, read: s.Read, searchSlot: make(chan struct{}, 1)}
}

// searchPollInterval is how often a search checks whether a missing segment has arrived.
const searchPollInterval = 100 * time.Millisecond

// Check returns playback.ErrNotRecorded if no history overlaps the topic filter.
func (m *MessageReader) Check(filter string) error {
	if len(m.store.Catalogue().Overlapping(filter)) == 0 {
		return playback.ErrNotRecorded
	}
	return nil
}

// historySet describes the histories that overlap some topic filters, as of the Raft log position end.
type historySet struct {
	// query ends at end, so that it cannot pass the messages of a history that is created later.
	query fsm.StreamQuery
	end   session.Pos
	// created is the position at which the oldest of the histories was created.
	created session.Pos
	// oldest is the position before the oldest segment or skip, or end if there is none.
	oldest session.Pos
	// removal is the position at which such a history was last removed, or 0.
	removal session.Pos
}

// selectHistories returns the histories that overlap the filters, with a query that ends at upTo (0: now).
func (m *MessageReader) selectHistories(filters []string, upTo session.Pos) (historySet, error) {
	v := m.store.HistoryView()
	s := historySet{end: v.Pos, created: math.MaxUint64, removal: v.LastRemoval(filters)}
	if upTo != 0 {
		s.end = min(s.end, upTo)
	}
	s.query.Before, s.oldest = fsm.Offset{Pos: s.end + 1}, s.end
	if len(filters) == 1 {
		s.query.Filter = filters[0]
	} else {
		s.query.Match = func(topic string) bool {
			return slices.ContainsFunc(filters, func(f string) bool { return topics.Match(f, topic) })
		}
	}
	for _, h := range v.Histories {
		if slices.ContainsFunc(filters, h.Overlaps) {
			s.query.Streams, s.created = append(s.query.Streams, h.Messages), min(s.created, session.Pos(h.Messages>>1))
			stream := v.Stream(h.Messages)
			if stream.Len() > 0 {
				s.oldest = min(s.oldest, stream.At(0).First.Pos-1)
			}
			for _, skip := range stream.SkipsSince(0) {
				s.oldest = min(s.oldest, max(skip.First.Pos, stream.Trimmed.Pos))
			}
		}
	}
	return s, v.Close()
}

// Read returns the next page of recorded messages after the query's cursor, and flags where some are missing.
func (m *MessageReader) Read(q playback.Query) (playback.Page, error) {
	s, err := m.selectHistories(q.Filters, q.UpTo)
	out := playback.Page{Next: q.From, Done: true}
	if err != nil || q.From.After >= s.end {
		return out, err
	}
	gap := fsm.NamedGap(q.From.Gap, q.From.GapReason)
	if after := q.From.After; after != 0 {
		// Locate returns no cursor from before the histories, so the cursor's history was removed.
		gap = gap.Join(fsm.PassedGap{Found: after < s.created})
		s.query.After = fsm.EndOf(after)
	}
	end := s.end
	if skip := q.From.Skip; skip.Through > q.From.After {
		end = min(end, skip.Through)
		s.query.Since, s.query.Before = skip.Before, fsm.Offset{Pos: end + 1}
	}
	s.query.Until = q.Until
	page := fsm.StreamPage{Done: true}
	if len(s.query.Streams) > 0 {
		s.query.Limit, s.query.Bytes, s.query.SkipExpired = q.Limit, q.Bytes, q.From.Earliest
		if page, err = m.read(s.query); err != nil {
			return playback.Page{}, err
		}
	}
	// Check this after the read, to which a history that was removed since selectHistories looked empty.
	if removal := m.store.Catalogue().LastRemoval(q.Filters); removal > max(q.From.Removal, q.From.After) {
		gap, out.Next.Removal = gap.Join(fsm.PassedGap{Found: true}), removal
	}
	out.Records = make([]playback.Record, 0, len(page.Records))
	for _, r := range page.Records {
		decoded, err := fsm.DecodeMessage(r.Record)
		if err != nil {
			return playback.Page{}, err
		}
		isGap, reason := gap.Join(gapBefore(&r)).Named()
		out.Records = append(out.Records, playback.Record{
			Offset: playback.Offset{Millis: r.Time, Pos: r.Offset.Pos}, Message: &decoded.Message, User: decoded.User,
			Gap: isGap, GapReason: reason, Skip: out.Next.Skip, Removal: out.Next.Removal,
		})
		gap, out.Next.Earliest = fsm.PassedGap{}, false
	}
	out.Next.After = max(out.Next.After, page.Next.Pos)
	out.Next.Gap, out.Next.GapReason = gap.Join(gapAfter(&page)).Named()
	if out.Done, out.Waiting = page.Done && end == s.end, page.Waiting; page.Done {
		out.Next.After, out.Next.Earliest = end, false
	}
	return out, nil
}

// Locate returns the cursor at which a history replay starts. It may wait briefly for a missing segment.
func (m *MessageReader) Locate(ctx context.Context, filters []string, from playback.From, upTo session.Pos) (playback.Cursor, error) {
	s, err := m.selectHistories(filters, upTo)
	if err != nil {
		return playback.Cursor{}, err
	}
	at, err := m.locateByKind(ctx, s, from)
	wasRemoved := fsm.PassedGap{Found: from.Kind == playback.After && s.removal > from.Offset.Pos}
	at.Removal = s.removal
	at.Gap, at.GapReason = fsm.NamedGap(at.Gap, at.GapReason).Join(wasRemoved).Named()
	return at, err
}

func (m *MessageReader) locateByKind(ctx context.Context, s historySet, from playback.From) (playback.Cursor, error) {
	switch {
	case from.Kind == playback.Earliest:
		// Return a real position, so that a trim before the first report of progress is a gap.
		return playback.Cursor{After: s.oldest, Earliest: s.oldest < s.end}, nil
	case from.Kind == playback.Latest, len(s.query.Streams) == 0:
		return playback.Cursor{After: s.end}, nil
	case from.Kind == playback.Since:
		return m.locateTime(ctx, s, from.Time.UnixMilli())
	case from.Kind == playback.Last:
		s.query.Since, s.query.Until = from.Since, from.Until
		return m.locateLast(ctx, s, from.Count)
	}
	return m.locateOffset(ctx, s, from.Offset)
}

// locateTime returns the cursor before the first message that was recorded at or after a Unix time.
func (m *MessageReader) locateTime(ctx context.Context, s historySet, millis int64) (playback.Cursor, error) {
	at, q := playback.Cursor{After: s.end}, s.query
	q.Filter, q.Match, q.Since, q.Limit = "", nil, max(millis, 1), 1
	gap, err := m.search(ctx, q, func(r *fsm.StreamRecord) bool {
		at.After = r.Offset.Pos - 1
		return false
	})
	if at.Gap, at.GapReason = gap.Named(); err != nil || at.After == s.end {
		return at, err
	}
	// After a wrong clock, older messages can follow. Otherwise the catalogue rules out all segments but one per stream.
	q.After, q.Since, q.Until, q.Backward = fsm.EndOf(at.After), 0, q.Since, true
	gap, err = m.search(ctx, q, func(r *fsm.StreamRecord) bool {
		at.Skip = playback.Skip{Before: q.Until, Through: r.Offset.Pos}
		return false
	})
	if gap.Found {
		at.Skip = playback.Skip{Before: q.Until, Through: s.end}
	}
	return at, err
}

// locateLast returns the cursor before the last count matching messages.
func (m *MessageReader) locateLast(ctx context.Context, s historySet, count int) (playback.Cursor, error) {
	at, q := playback.Cursor{After: s.end}, s.query
	q.Backward, q.Limit = true, min(count, 1000)
	_, err := m.search(ctx, q, func(r *fsm.StreamRecord) bool {
		at.After = r.Offset.Pos - 1
		count--
		return count > 0
	})
	return at, err
}

// locateOffset returns the cursor after the message at offset. If that message was trimmed, or a recovered or
// restored cluster has reused its position, it falls back on the offset's time and reports a gap.
func (m *MessageReader) locateOffset(ctx context.Context, s historySet, offset playback.Offset) (playback.Cursor, error) {
	found, mayBeTrimmed, c := false, false, m.store.Catalogue()
	q := fsm.StreamQuery{After: fsm.Offset{Pos: offset.Pos}.Prev(), Before: fsm.Offset{Pos: offset.Pos + 1}, Limit: 1}
	for _, h := range c.Histories {
		stream := c.Stream(h.Messages)
		found = found || stream.Trimmed.Pos == offset.Pos && stream.TrimmedTime == offset.Millis
		mayBeTrimmed = mayBeTrimmed || stream.Trimmed.Pos >= offset.Pos
		q.Streams = append(q.Streams, h.Messages)
	}
	_, err := m.search(ctx, q, func(r *fsm.StreamRecord) bool {
		found = found || r.Time == offset.Millis
		return false
	})
	after := max(offset.Pos, s.created)
	if err != nil || found {
		return playback.Cursor{After: after}, err
	}
	// The reader also needs the later messages that have earlier times, because a clock was wrong. So nothing is skipped.
	byTime, err := m.locateTime(ctx, s, offset.Millis)
	if mayBeTrimmed {
		byTime.After = min(byTime.After, after)
	}
	return playback.Cursor{After: byTime.After, Gap: true}, err
}

// search calls yield for the records of a query until it returns false, and reports whether it passed a gap.
func (m *MessageReader) search(ctx context.Context, q fsm.StreamQuery, yield func(*fsm.StreamRecord) bool) (gap fsm.PassedGap, err error) {
	for waited := time.Duration(0); waited < segmentWaitTimeout; {
		select {
		case m.searchSlot <- struct{}{}:
		case <-ctx.Done():
			return gap, ctx.Err()
		}
		page, err := m.read(q)
		<-m.searchSlot
		if err := errors.Join(err, ctx.Err()); err != nil {
			return gap, err
		}
		for i := range page.Records {
			if gap = gap.Join(gapBefore(&page.Records[i])); !yield(&page.Records[i]) {
				return gap, nil
			}
		}
		if gap = gap.Join(gapAfter(&page)); page.Done {
			return gap, nil
		}
		if q = q.Continue(page); page.Waiting {
			waited += searchPollInterval
			backoff.Sleep(ctx, searchPollInterval)
		}
	}
	return gap, fault.Errorf(fault.Unavailable, "a segment of the history is not on this node, and no other node has supplied it yet: try again, or see mqcluster status")
}
