package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"sort"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"google.golang.org/protobuf/proto"
)

// HistoryView is a consistent read view of all streams: a catalogue, and a Pebble snapshot with the records
// of its unsealed segments. It is safe for concurrent use. It pins disk space until it is closed.
type HistoryView struct {
	*Catalogue
	// The view has every record at or before Pos, and none after it.
	Pos session.Pos

	records snapshotReader
}

// HistoryView returns the current view. It does not take the apply lock, so an observer may call it.
// It can wait briefly for a batch of entries that deletes records.
func (s *Store) HistoryView() *HistoryView {
	s.historyViewsMu.RLock()
	defer s.historyViewsMu.RUnlock()
	// In this order, each is at least as new as the one before.
	applied, c := s.applied.Load(), s.Catalogue()
	v := &HistoryView{Catalogue: c, Pos: session.At(max(applied, c.index)+1, 0) - 1, records: closedSnapshot{}}
	if records, err := s.newPebbleSnapshot(); err == nil {
		v.records = records
	}
	return v
}

// Close releases the view. It is not idempotent.
func (v *HistoryView) Close() error { return v.records.close() }

// Scan holds the criteria that select records of one segment. The zero value selects all, oldest first.
type Scan struct {
	// Filter is an MQTT filter. Topic is compared exactly, so it can be any client ID.
	Filter, Topic string
	// From and To are inclusive. A zero To means no end.
	From, To Offset
	// Since is inclusive and Until exclusive, in ms of wall time. 0 means no limit.
	Since, Until int64
	Reverse      bool
}

func (q *Scan) matches(ms int64, topic []byte) bool {
	switch {
	case ms < q.Since, q.Until != 0 && ms >= q.Until:
		return false
	case q.Topic != "":
		return q.Topic == string(topic)
	}
	return q.Filter == "" || topics.Match(q.Filter, string(topic))
}

// maxMissesBeforeIndex is how many blocks in a row must have no match before a wildcard scan uses the topic
// index. Using it takes a pass over all topics, which is wasted if most blocks match anyway.
const maxMissesBeforeIndex = 8

// Scan calls yield for the selected records of an open or closed segment of this view, until yield
// returns false. The record's Body is valid only during the call. Scan does not apply Stream.Cutoff.
func (v *HistoryView) Scan(seg *Segment, q Scan, yield func(Record) bool) error {
	return v.records.scanSegment(seg, q, yield)
}

func (p *pebbleSnapshot) scanSegment(seg *Segment, q Scan, yield func(Record) bool) error {
	if !seg.isInState() {
		return fmt.Errorf("history segment %s is not in the state", seg.First)
	}
	if q.To.IsZero() || q.To.Compare(seg.Last) > 0 {
		q.To = seg.Last
	}
	if q.From.Compare(seg.First) < 0 {
		q.From = seg.First
	}
	if q.Topic == "" && !strings.ContainsAny(q.Filter, "+#") {
		q.Topic = q.Filter
	}
	blocks, _ := seg.scanIndex().snapshot()
	lo, hi := q.blockRange(blocks)
	if lo >= hi || q.From.Compare(q.To) > 0 {
		return nil
	}
	it, err := p.snap.NewIter(&pebble.IterOptions{LowerBound: streamKey(keyRecord, seg.Stream, q.From), UpperBound: streamKey(keyRecord, seg.Stream, q.To.Next())})
	if err != nil {
		return fmt.Errorf("read the history: %w", err)
	}
	s := blockScanner{Scan: q, seg: seg, blocks: blocks, it: it, yield: yield}
	if err := errors.Join(s.scanBlocks(lo, hi), it.Close()); err != nil {
		return fmt.Errorf("read the history: %w", err)
	}
	return nil
}

// blockRange returns the half-open range of blocks that can hold records within the offsets and times of q.
func (q *Scan) blockRange(blocks []indexBlock) (lo, hi int) {
	lo = sort.Search(len(blocks), func(i int) bool { return blocks[i].first.Compare(q.From) > 0 && blocks[i].time >= q.Since })
	hi = sort.Search(len(blocks), func(i int) bool {
		return blocks[i].first.Compare(q.To) > 0 || q.Until != 0 && blocks[i].time >= q.Until
	})
	return max(lo-1, 0), hi
}

// blockScanner runs a Scan over an unsealed segment, block by block, and passes the matches to yield.
type blockScanner struct {
	Scan
	seg    *Segment
	blocks []indexBlock
	it     *pebble.Iterator
	yield  func(Record) bool

	misses  int // blocks since the last match
	stopped bool
}

func (s *blockScanner) scanBlocks(lo, hi int) error {
	var candidates []bool
	for n := 0; n < hi-lo && !s.stopped; n++ {
		block := lo + n
		if s.Reverse {
			block = hi - 1 - n
		}
		if candidates == nil && (s.Topic != "" || s.Filter != "" && s.misses >= maxMissesBeforeIndex) {
			candidates = s.seg.scanIndex().candidateBlocks(&s.Scan, lo, hi)
		}
		if candidates != nil && !candidates[block-lo] {
			continue
		}
		if err := s.scanBlock(block); err != nil {
			return err
		}
	}
	return nil
}

func (s *blockScanner) scanBlock(block int) error {
	var start, end [streamKeySize]byte
	after := s.seg.Last.Next()
	if block+1 < len(s.blocks) {
		after = s.blocks[block+1].first
	}
	putStreamKey(start[:], keyRecord, s.seg.Stream, s.blocks[block].first)
	putStreamKey(end[:], keyRecord, s.seg.Stream, after)
	seek, from, step := s.it.SeekGE, start[:], s.it.Next
	if s.Reverse {
		seek, from, step = s.it.SeekLT, end[:], s.it.Prev
	}
	s.misses++
	for ok := seek(from); ok; ok = step() {
		k := s.it.Key()
		if bytes.Compare(k, start[:]) < 0 || bytes.Compare(k, end[:]) >= 0 {
			break
		}
		ms, topic, body, err := parseStreamRecord(s.it.Value())
		if err != nil {
			return errors.Join(s.it.Error(), err)
		}
		if !s.matches(ms, topic) {
			continue
		}
		s.misses = 0
		if s.stopped = !s.yield(Record{Offset: offsetFromKey(k[1:]), Time: ms, Topic: string(topic), Body: body}); s.stopped {
			break
		}
	}
	return s.it.Error()
}

// The Stream types below belong to the reader in package history. They are declared here so that the broker
// and the connectors can use the reader without importing it.

// StreamQuery selects records of streams, both from segment files and from unsealed segments.
type StreamQuery struct {
	// Streams are merged in Raft log order. A stream that does not exist is empty.
	Streams []StreamID
	// Filter is an MQTT filter; "" matches every topic. Topic, if set, is compared exactly instead.
	Filter, Topic string
	// Match, if set, must accept the topic as well. Unlike Filter, it cannot use an index.
	Match func(topic string) bool
	// After and Before are exclusive. A zero Before means no end. If After and Since are both zero,
	// the query starts at the oldest record that is kept, and trimming is not reported as a gap.
	After, Before Offset
	// Since is inclusive and Until exclusive, in ms of wall time. 0 means no limit.
	Since, Until int64
	// SkipExpired leaves out records that have expired, but are not trimmed yet, without reporting a gap.
	SkipExpired bool
	// Backward reads the newest record first.
	Backward bool
	// A page ends when it has reached Limit records or Bytes of topics and bodies. 0 means 1,000
	// records and 1 MiB.
	Limit, Bytes int
}

// Continue returns the query for the page after p.
func (q StreamQuery) Continue(p StreamPage) StreamQuery {
	if q.Backward {
		q.Before = p.Next
	} else {
		q.After = p.Next
	}
	return q
}

// StreamRecord is a record that a query has found. The caller may keep it.
type StreamRecord struct {
	Record
	Stream StreamID
	// Gap means that matching records may be missing between the previous record, or the start of
	// the page, and this one. GapReason is 0 if they were trimmed or have expired.
	Gap       bool
	GapReason GapReason
}

// StreamPage is one page of the results of a StreamQuery. The work for one page is bounded.
type StreamPage struct {
	// Records can be empty although there are more to come.
	Records []StreamRecord
	// Next is how far the query has read, including records that did not match.
	Next Offset
	// Gap means that records may be missing between the last of Records and Next.
	Gap       bool
	GapReason GapReason
	// Done means that the query currently has no more records to read.
	Done bool
	// Waiting means that the next segment is not on this node yet, and is being fetched.
	Waiting bool
}

// SegmentIn decodes a key and value from a backup. It returns nil unless they are a valid segment entry.
func SegmentIn(k, v []byte) *Segment {
	var stored logpb.Segment
	if len(k) != streamKeySize || k[0] != keySegment || proto.Unmarshal(v, &stored) != nil {
		return nil
	}
	return segmentFromProto(streamIDFromKey(k[1:]), &stored)
}
