package history

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/history/segment"
	"github.com/mqcluster/mqcluster/internal/backoff"
)

// writtenSegment is a node's vote for sealing a segment: it has these records in a synced file.
type writtenSegment struct {
	segmentID
	Last   fsm.Offset `json:"last"`
	Digest []byte     `json:"digest"`
	Bytes  int64      `json:"bytes"`
}

var errNoSpace = errors.New("the file would not leave storage.reserve free")

// writeAheadHeads times HeadBytes is how much of the oldest closed segments a node writes. Their files cannot be
// evicted, so they would fill the disk of a node that writes them while no majority does.
const writeAheadHeads = 4

// writeClosed is the background job that writes each closed segment from the state to a file. A file from
// before a restart is written again, because only that proves that it matches the state.
func (s *Service) writeClosed(ctx context.Context) bool {
	if !s.isCaughtUp() {
		return false // most segments that close during Raft log replay are sealed already
	}
	var failure error
	for _, seg := range s.unwrittenSegments() {
		if failure = s.writeSegment(ctx, idOf(seg)); failure != nil {
			break
		}
	}
	if ctx.Err() != nil {
		return false
	}
	text := ""
	if failure != nil {
		text = failure.Error()
		s.metrics.writeFailures.Inc()
	}
	s.mu.Lock()
	firstFailure := text != "" && s.status.WriteError == ""
	s.status.WriteError = text
	s.mu.Unlock()
	if firstFailure {
		s.log.Error("failed to write a history segment; retrying", "err", failure)
	}
	if failure != nil {
		backoff.Sleep(ctx, idleInterval) // however often the catalogue changes
	}
	return false
}

// unwrittenSegments returns the closed segments that this process has to write, and prunes s.written.
func (s *Service) unwrittenSegments() []*fsm.Segment {
	closed := s.store.Catalogue().Closed()
	ids := make(map[segmentID]bool, len(closed))
	for _, seg := range closed {
		ids[idOf(seg)] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.written, func(id segmentID, w writtenSegment) bool {
		return !ids[id] || s.intactLocked(id.fileName(w.Digest)) == nil
	})
	closed = closed[:countToReach(closed, writeAheadHeads*s.store.HeadBytes())]
	return slices.DeleteFunc(closed, func(seg *fsm.Segment) bool { return s.written[idOf(seg)].Digest != nil })
}

func (s *Service) writeSegment(ctx context.Context, id segmentID) (err error) {
	defer s.markIncoming(id)()
	view := s.store.HistoryView()
	defer func() { err = errors.Join(err, view.Close()) }()
	stream := view.Stream(id.Stream)
	if stream == nil {
		return nil
	}
	i := stream.Search(id.First)
	if i == stream.Len() || stream.At(i).First != id.First || stream.At(i).State != fsm.SegmentClosed {
		return nil // sealed by the others, or dropped
	}
	seg := stream.At(i)
	// Even a low disk writes the file: only sealing frees the larger records in the state.
	if !s.fitsAboveReserve(seg.Bytes) {
		return errNoSpace
	}
	f, err := s.dir.createTemp(writeTempFile)
	if err != nil {
		return err
	}
	summary, err := segment.Write(f, func(add func(fsm.Record) error) error {
		var failure error
		err := view.Scan(seg, fsm.Scan{}, func(r fsm.Record) bool {
			if failure = add(r); failure == nil {
				failure = ctx.Err()
			}
			return failure == nil
		})
		return errors.Join(err, failure)
	})
	if err != nil {
		return errors.Join(err, s.dir.remove(writeTempFile))
	}
	size, err := s.addFile(writeTempFile, id.fileName(summary.Digest[:]), false)
	if err != nil {
		return err
	}
	s.metrics.written.Inc()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.written[id] = writtenSegment{segmentID: id, Last: seg.Last, Digest: summary.Digest[:], Bytes: size}
	return nil
}

// serveWritten is the RPC handler that lists for the leader the closed segments that this node has written.
func (s *Service) serveWritten(context.Context, cluster.None) ([]writtenSegment, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.written)), nil
}
