package history

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
)

// rescanInterval is how often the directory is listed, to notice files that an operator deleted or added.
const rescanInterval = 10 * time.Second

// inventory is the background job that compares the local segment files with the catalogue.
type inventory struct {
	*Service
	lastRescan time.Time

	reshaped <-chan struct{} // identifies the catalogue that sealed was built from
	sealed   []sealedSegment // in the order of eviction
	names    map[string]bool // the file names in sealed

	missingSince map[string]time.Time
	closedSince  map[segmentID]time.Time
	reported     *fsm.Catalogue // whose losses were last reported
}

// reconcileFiles deletes the files of dropped segments, evicts files if space is low, and plans fetches.
func (v *inventory) reconcileFiles(context.Context) bool {
	if !v.isCaughtUp() {
		// A node with a full disk cannot catch up. The segments that its old catalogue lists are
		// the oldest, which it would evict in any case.
		if v.measureSpace().aboveLow < 0 {
			v.evictForSpace(evictionOrder(v.store.Catalogue()))
		}
		return false
	}
	began := time.Now()
	if time.Since(v.lastRescan) >= rescanInterval {
		v.lastRescan = time.Now()
		if err := v.rescanDir(); err != nil {
			v.log.Debug("failed to list the history segments; retrying", "err", err)
		}
	}
	// Read the files before the catalogue. Each file was in some catalogue before it got its name, so one that
	// a later catalogue lacks has been dropped.
	v.mu.Lock()
	present := slices.Collect(maps.Keys(v.files))
	v.mu.Unlock()
	c := v.store.Catalogue()
	if c.Reshaped() != v.reshaped {
		v.reshaped, v.sealed, v.names = c.Reshaped(), evictionOrder(c), map[string]bool{}
		for _, seg := range v.sealed {
			v.names[seg.name] = true
		}
	}
	v.reportLosses(c)
	closed := c.Closed()
	v.removeDropped(present, closed)
	v.planRepairs(v.evictForSpace(v.sealed), began)
	v.updateUnsealedSince(closed)
	return false
}

// removeDropped deletes the files of segments that are neither sealed nor closed. The file of a
// closed one stays even if this process did not write it, because the leader may have counted it.
func (v *inventory) removeDropped(present []string, closed []*fsm.Segment) {
	pending := make(map[string]bool, len(closed))
	for _, seg := range closed {
		pending[idOf(seg).filePrefix()] = true
	}
	for _, name := range present {
		if !v.names[name] && !pending[name[:strings.LastIndexByte(name, '-')+1]] {
			v.removeFile(name)
		}
	}
}

// planRepairs decides which absent segments to fetch, and updates the status.
func (v *inventory) planRepairs(free diskSpace, began time.Time) {
	v.mu.Lock()
	defer v.mu.Unlock()
	now, status := time.Now(), &v.status
	maps.DeleteFunc(v.evicted, func(name string, _ time.Time) bool { return !v.names[name] })
	status.Segments, status.Bytes, status.Missing, status.NoSpace, status.MissingSince = 0, 0, 0, 0, time.Time{}
	v.toFetch, v.inventoryStart = nil, began
	missingSince := map[string]time.Time{}
	for _, seg := range v.sealed {
		f := v.intactLocked(seg.name)
		evictedAt, evicted := v.evicted[seg.name]
		switch {
		case f != nil && f.cacheUsedAt.IsZero():
			status.Segments, status.Bytes = status.Segments+1, status.Bytes+f.size
		case f != nil, evicted && now.Sub(evictedAt) < refetchDelay, !free.canFetch(seg.FileBytes, status.Segments > 0):
			status.NoSpace++
		default:
			since := cmp.Or(v.missingSince[seg.name], now)
			if missingSince[seg.name] = since; status.Missing == 0 || since.Before(status.MissingSince) {
				status.MissingSince = since
			}
			status.Missing++
			v.toFetch = append(v.toFetch, seg)
		}
	}
	v.missingSince = missingSince
	if slices.Reverse(v.toFetch); len(v.toFetch) > 0 {
		v.wakeRepairer()
	}
}

// updateUnsealedSince sets in the status since when the oldest closed segment has been waiting to be sealed.
func (v *inventory) updateUnsealedSince(closed []*fsm.Segment) {
	var oldest time.Time
	now, since := time.Now(), make(map[segmentID]time.Time, len(closed))
	for _, seg := range closed {
		at := cmp.Or(v.closedSince[idOf(seg)], now)
		if since[idOf(seg)] = at; oldest.IsZero() || at.Before(oldest) {
			oldest = at
		}
	}
	v.closedSince = since
	v.mu.Lock()
	defer v.mu.Unlock()
	v.status.UnsealedSince = oldest
}

// reportLosses logs the records that have become gaps since the last call, and sets GapAt in the status.
func (v *inventory) reportLosses(c *fsm.Catalogue) {
	before := cmp.Or(v.reported, c)
	v.reported = c
	for _, stream := range c.Streams {
		old := cmp.Or(before.Stream(stream.ID), &fsm.Stream{})
		if stream.Lost <= old.Lost {
			continue
		}
		v.mu.Lock()
		v.status.GapAt = time.Now()
		v.mu.Unlock()
		args := []any{"history", stream.History, "kind", stream.ID.Kind().String(), "records", stream.Lost - old.Lost}
		if gap := newGap(old, stream); gap != nil {
			args = append(args, "newest_gap_from", time.UnixMilli(gap.FirstTime), "newest_gap_to", time.UnixMilli(gap.LastTime), "reason", gap.Gap.Describe())
		} else if !slices.Equal(old.Skips, stream.Skips) {
			continue // A skip grows every second, and is logged only when it begins.
		}
		v.log.Warn("recorded history was lost, and readers see a gap in its place", args...)
	}
}

// newGap returns the newest gap of lost records that old does not have, or else a skip that has begun, or nil.
func newGap(old, stream *fsm.Stream) *fsm.Segment {
	for _, seg := range slices.Backward(stream.Segments) {
		if seg.State == fsm.SegmentGap && seg.Count > 0 && !slices.Contains(old.Segments, seg) {
			return seg
		}
	}
	for _, skip := range slices.Backward(stream.Skips) {
		if !slices.ContainsFunc(old.Skips, func(o *fsm.Segment) bool { return o.Gap == skip.Gap && o.LastTime >= skip.FirstTime }) {
			return skip
		}
	}
	return nil
}
