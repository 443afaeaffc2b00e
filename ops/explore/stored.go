package explore

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	maxCachedScans = 128
	// A scan is reused for a multiple of the time that it took, so that polling a level of 100,000
	// topics costs a small share of a core. The last values supply all changes except expiry and
	// cleared topics, so the multiple is lower once a topic has been cleared.
	reuseFactor        = 100
	reuseFactorCleared = 4
	maxScanAge         = time.Minute
	// maxTreeRecords and treeReadTimeout limit the search of the histories for one page.
	maxTreeRecords  = 20_000
	treeReadTimeout = time.Second
)

type scanKey struct {
	treeQuery
	history bool
}

// scan is a cached page of the topic tree, built from retained and recorded messages. It is immutable.
type scan struct {
	page
	partial bool // the histories have older messages than were read
	began   time.Time
	took    time.Duration
	cleared uint64 // LastValues.Cleared before the scan
}

func (s *scan) isFresh(now time.Time, cleared uint64) bool {
	reuse := time.Duration(reuseFactor)
	if cleared != s.cleared {
		reuse = reuseFactorCleared
	}
	return now.Sub(s.began) < min(reuse*s.took, maxScanAge)
}

// scanStored returns a page of the retained and recorded messages, from the cache if that is still fresh.
func (s *Service) scanStored(ctx context.Context, key scanKey, cleared uint64) (*scan, error) {
	if old, ok := s.scanCache.Get(key); ok && old.isFresh(time.Now(), cleared) {
		return old, nil
	}
	if err := s.scanSlots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.scanSlots.Release(1)
	out, l := &scan{began: time.Now(), cleared: cleared}, newPageBuilder(key.treeQuery)
	err := s.listRetained(ctx, l)
	if err == nil && key.history {
		out.partial, err = s.listRecorded(ctx, l)
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return nil, err
	}
	out.page, out.took = l.page(), time.Since(out.began)
	s.scanCache.Add(key, out)
	return out, nil
}

// listRetained adds retained messages to l. It reads all that match, because the store's order is not natural.
func (s *Service) listRetained(ctx context.Context, l *pageBuilder) error {
	store := s.deps.Store
	add := func(name string, m *session.Message, below bool) bool {
		if e := l.entryFor(name); e != nil {
			if e.Below = below; m != nil {
				e.Retained, e.Value = true, payloadPreview(m.Payload, len(m.Payload), store.Wall(m.Stamp), api.SourceRetained)
			}
		}
		return ctx.Err() == nil
	}
	// The store leaves out first levels that begin with $, unless that is the prefix.
	eachSystemLevel := func(yield func(string, *session.Message, bool) bool) error {
		if !l.System || l.Under != "" || l.Filter != "" {
			return nil
		}
		return store.RetainedLevels("$", func(rest string, m *session.Message, below bool) bool { return yield("$"+rest, m, below) })
	}
	if l.Text == "" && l.Filter == "" {
		return errors.Join(store.RetainedLevels(l.Under, add), eachSystemLevel(add))
	}
	filters := []string{cmp.Or(l.Filter, "#")}
	err := eachSystemLevel(func(level string, _ *session.Message, _ bool) bool {
		filters = append(filters, level+"/#")
		return true
	})
	view := store.View()
	for _, filter := range filters {
		err = errors.Join(err, view.Retained(filter, nil, view.Pos(), func(_ session.Pos, m *session.Message) bool {
			if _, _, ok := l.entryName(m.Topic); ok {
				return add(m.Topic, m, false)
			}
			return ctx.Err() == nil
		}))
	}
	return errors.Join(err, view.Close())
}

// listRecorded adds the topics of the newest recorded messages to l. partial means that older ones were not read.
func (s *Service) listRecorded(ctx context.Context, l *pageBuilder) (partial bool, err error) {
	q := fsm.StreamQuery{Filter: l.Filter}
	if l.Under != "" {
		q.Filter = l.Under + "#"
	}
	q.Streams = s.historyStreams(q.Filter)
	seen, records := map[string]bool{}, 0
	end, err := readBackward(ctx, s.deps.History, q, treeReadTimeout, func(r *fsm.StreamRecord) (bool, error) {
		records++
		name, below, ok := l.entryName(r.Topic)
		if !ok || seen[r.Topic] {
			return records < maxTreeRecords, nil
		}
		seen[r.Topic] = true
		m, err := fsm.DecodeMessage(r.Record)
		if err == nil && !(m.Retain && len(m.Payload) == 0) {
			l.addRecorded(name, below, m)
		}
		return records < maxTreeRecords, err
	})
	return !end.Done || records == maxTreeRecords, err
}

func (l *pageBuilder) addRecorded(name string, below bool, m *fsm.RecordedMessage) {
	at := time.UnixMilli(m.Stamp)
	switch e := l.entryFor(name); {
	case e == nil:
	case below:
		e.Below = true
	case e.Value == nil || !m.Retain && !at.Before(e.Value.At):
		e.Value = payloadPreview(m.Payload, len(m.Payload), at, api.SourceHistory)
	}
}

// historyStreams returns the streams of the histories that overlap filter, or of all if it is empty.
func (s *Service) historyStreams(filter string) (ids []fsm.StreamID) {
	for _, h := range s.deps.Store.Catalogue().Histories {
		if filter == "" || h.Overlaps(filter) {
			ids = append(ids, h.Messages)
		}
	}
	return ids
}

// readBackward calls yield for the records of a query, newest first, until it returns false, the timeout
// passes, or a segment is missing on this node. The page that it returns has no records, and shows where
// reading ended. It is Done if yield ended it.
func readBackward(ctx context.Context, from HistoryReader, q fsm.StreamQuery, timeout time.Duration,
	yield func(*fsm.StreamRecord) (bool, error)) (fsm.StreamPage, error) {
	end := fsm.StreamPage{Done: len(q.Streams) == 0}
	q.Backward = true
	for began, gapBefore := time.Now(), false; !end.Done; {
		p, err := from.Read(q)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return end, err
		}
		for i := range p.Records {
			// A gap at the end of a page lies before the next record.
			p.Records[i].Gap, gapBefore = p.Records[i].Gap || gapBefore, false
			end.Gap = end.Gap || p.Records[i].Gap
			if more, err := yield(&p.Records[i]); err != nil || !more {
				end.Done = true
				return end, err
			}
		}
		gapBefore = gapBefore || p.Gap
		end.Next, end.Done, end.Gap, q = p.Next, p.Done, end.Gap || p.Gap, q.Continue(p)
		if p.Waiting || time.Since(began) > timeout {
			break
		}
	}
	return end, nil
}
