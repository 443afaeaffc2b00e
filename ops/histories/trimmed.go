package histories

import (
	"context"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/iolock"
)

// A trim deletes whole segments, and hides the older messages of the next one. The catalogue still counts those.

// trimmedCounts remembers how many messages the last trim of each history has hidden, because counting reads a segment.
type trimmedCounts struct {
	mu     iolock.Mutex
	byName map[string]trimmedCount
}

type trimmedCount struct {
	first     fsm.Offset // of the segment
	notBefore int64
	hidden    uint64
	oldest    int64 // the time of the first visible message in the segment, or 0
}

// describe returns what h holds, without the messages that a trim has hidden.
func (s *Service) describe(ctx context.Context, c *fsm.Catalogue, h *fsm.History) api.HistoryInfo {
	now, stream := time.Now(), c.Stream(h.Messages)
	info := historyInfo(c, h, now)
	if stream.Len() == 0 || stream.At(0).FirstTime >= stream.NotBefore || stream.Cutoff(now) != stream.NotBefore {
		return info
	}
	s.trimmed.mu.Lock()
	defer s.trimmed.mu.Unlock()
	n, counted := s.trimmed.byName[h.Name], true
	if n.first != stream.At(0).First || n.notBefore != stream.NotBefore {
		n, counted = countTrimmed(ctx, s.History.Read, stream)
	}
	if !counted {
		return info
	}
	if s.trimmed.byName == nil || len(s.trimmed.byName) > fsm.MaxHistories { // Some of them have been removed.
		s.trimmed.byName = map[string]trimmedCount{}
	}
	s.trimmed.byName[h.Name] = n
	if info.Messages -= n.hidden; n.oldest != 0 {
		info.Oldest = time.UnixMilli(n.oldest)
	}
	return info
}

// countTrimmed reads the oldest segment of a stream. It reports false if this node cannot do that now.
func countTrimmed(ctx context.Context, read func(fsm.StreamQuery) (fsm.StreamPage, error), stream *fsm.Stream) (trimmedCount, bool) {
	seg := stream.At(0)
	n := trimmedCount{first: seg.First, notBefore: stream.NotBefore, hidden: seg.Count}
	q := fsm.StreamQuery{Streams: []fsm.StreamID{stream.ID}, Before: seg.Last.Next(), SkipExpired: true}
	for ctx.Err() == nil && seg.State != fsm.SegmentGap {
		page, err := read(q)
		if err != nil || page.Waiting {
			break
		}
		if n.hidden -= uint64(len(page.Records)); n.oldest == 0 && len(page.Records) > 0 {
			n.oldest = page.Records[0].Time
		}
		if page.Done {
			return n, true
		}
		q = q.Continue(page)
	}
	return n, false
}
