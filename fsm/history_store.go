package fsm

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"google.golang.org/protobuf/encoding/protowire"
)

// historyTable holds the definitions of the histories, and all streams.
type historyTable struct {
	*common
	batch   *batch
	list    []*History // by name; never changed in place
	streams streamSet
	body    []byte // a buffer for the body of a record

	owners   interface{ disown(o Object) }
	receipts interface{ rebuildReceiptFilters(histories []*History) }
}

// streamSet holds all streams of the state, their totals, and the tries that match topics to histories.
type streamSet struct {
	list []*mutableStream // by ID; the first is DeviceStream
	byID map[StreamID]*mutableStream

	openBytes, closedBytes uint64
	maxOpen                uint64 // maxOpenBytes, except in tests
	fittedOpen             uint64 // a lower limit for small volumes; see FitHeads
	nextDue                int64  // no age limit is exceeded before this cluster time

	// These tries hold all histories, and those that record QoS 0, by their current filters. An empty one is
	// nil. version counts their changes, to invalidate the per-topic match cache.
	histories, qos0Histories *topics.Snapshot[*History]
	version                  uint32

	removals []removedHistory // oldest first

	changed, reshaped bool // since the last Catalogue was made

	views        *sync.RWMutex // Store.historyViewsMu
	viewsBlocked bool          // apply holds the write lock of views
}

func newStreamSet() streamSet {
	all := streamSet{byID: map[StreamID]*mutableStream{}, maxOpen: maxOpenBytes, fittedOpen: maxOpenBytes, nextDue: neverDue}
	all.add(DeviceStream, "")
	return all
}

func (all *streamSet) add(id StreamID, history string) *mutableStream {
	s := &mutableStream{Stream: Stream{ID: id, History: history}}
	all.byID[id] = s
	all.list = append(all.list, s)
	slices.SortFunc(all.list, func(a, b *mutableStream) int { return cmp.Compare(a.ID, b.ID) })
	return s
}

func (all *streamSet) markDirty(s *mutableStream) {
	s.dirty, s.published, all.changed = true, nil, true
}

func (all *streamSet) markSegmentsChanged(s *mutableStream) {
	all.markDirty(s)
	all.reshaped = true
	all.lowerNextDue(s.nextDropTime())
}

func (all *streamSet) markDefinitionsChanged() {
	for _, s := range all.list {
		s.published = nil
	}
	all.changed, all.reshaped = true, true
	all.recomputeNextDue()
}

func (all *streamSet) lowerNextDue(at int64) { all.nextDue = min(all.nextDue, at) }

func (all *streamSet) recomputeNextDue() {
	all.nextDue = neverDue
	for _, s := range all.list {
		all.lowerNextDue(min(s.headCloseTime(), s.nextDropTime()))
	}
}

// blockViews locks out new HistoryViews from the deletion of records until the catalogue that reflects it is
// published. Otherwise a view could list records that its snapshot no longer has.
func (all *streamSet) blockViews() {
	if !all.viewsBlocked {
		all.views.Lock()
		all.viewsBlocked = true
	}
}

func (all *streamSet) unblockViews() {
	if all.viewsBlocked {
		all.viewsBlocked = false
		all.views.Unlock()
	}
}

// storeStreams writes each stream that the batch has changed, once, and rebuilds the catalogue.
func (ht *historyTable) storeStreams() {
	if !ht.streams.changed {
		return
	}
	for _, s := range ht.streams.list {
		if s.dirty {
			ht.batch.setProto(streamKeyPrefix(keyStream, s.ID), s.toProto())
			s.dirty = false
		}
	}
	ht.rebuildCatalogue()
}

func (ht *historyTable) rebuildCatalogue() {
	all := &ht.streams
	c := &Catalogue{
		Histories: ht.list, Streams: make([]*Stream, len(all.list)), index: ht.applied, removals: all.removals,
	}
	for i, s := range all.list {
		if s.published == nil {
			s.published = new(s.Stream)
		}
		c.Streams[i] = s.published
	}
	if all.reshaped {
		c.reshaped = make(chan struct{})
		all.recomputeNextDue()
	} else {
		c.reshaped = ht.visible.catalogue.reshaped
	}
	all.changed, all.reshaped = false, false
	ht.updateVisible(func(t *visibleState) { t.catalogue, t.recordedQoS0 = c, all.qos0Histories })
}

// streamKeySize is the length of the key of a record or a segment: kind, stream, position and N.
const streamKeySize = 1 + 8 + 8 + 4

func streamKeyPrefix(kind byte, id StreamID) []byte {
	return binary.BigEndian.AppendUint64([]byte{kind}, uint64(id))
}

func streamKey(kind byte, id StreamID, o Offset) []byte {
	k := make([]byte, streamKeySize)
	putStreamKey(k, kind, id, o)
	return k
}

func putStreamKey(k []byte, kind byte, id StreamID, o Offset) {
	k[0] = kind
	binary.BigEndian.PutUint64(k[1:], uint64(id))
	binary.BigEndian.PutUint64(k[9:], uint64(o.Pos))
	binary.BigEndian.PutUint32(k[17:], o.N)
}

// streamIDFromKey and offsetFromKey take a key without its first byte.
func streamIDFromKey(k []byte) StreamID { return StreamID(binary.BigEndian.Uint64(k)) }

func offsetFromKey(k []byte) Offset {
	return Offset{session.Pos(binary.BigEndian.Uint64(k[8:])), binary.BigEndian.Uint32(k[16:])}
}

// putStreamRecord adds a record to the batch and returns its size with the key. The value is the time, the
// length of the topic, the topic and the body.
func (ht *historyTable) putStreamRecord(id StreamID, r Record) uint64 {
	if ht.batch.records == nil {
		ht.batch.records = ht.batch.db.NewBatch()
	}
	size := protowire.SizeVarint(uint64(r.Time)) + protowire.SizeBytes(len(r.Topic)) + len(r.Body)
	op := ht.batch.records.SetDeferred(streamKeySize, size)
	putStreamKey(op.Key, keyRecord, id, r.Offset)
	prefix := protowire.AppendString(protowire.AppendVarint(op.Value[:0], uint64(r.Time)), r.Topic)
	copy(op.Value[len(prefix):], r.Body)
	_ = op.Finish() // fails only for an indexed batch
	return uint64(streamKeySize + size)
}

// parseStreamRecord splits the stored value of a record. The results point into v.
func parseStreamRecord(v []byte) (ms int64, topic, body []byte, err error) {
	t, n := protowire.ConsumeVarint(v)
	if n < 0 {
		return 0, nil, nil, errMalformed
	}
	topic, m := protowire.ConsumeBytes(v[n:])
	if m < 0 {
		return 0, nil, nil, errMalformed
	}
	return int64(t), topic, v[n+m:], nil
}

func validateStreamRecord(v []byte) (any, error) {
	_, _, _, err := parseStreamRecord(v)
	return nil, err
}

func (s *mutableStream) toProto() *logpb.Stream {
	rec := &logpb.Stream{
		Last: s.Last.Proto(), LastTime: s.LastTime, Trimmed: s.Trimmed.Proto(), TrimmedTime: s.TrimmedTime,
		NotBefore: s.NotBefore, Appended: s.Appended, Lost: s.Lost, UnwatchedTime: s.UnwatchedTime,
	}
	if s.Head.Count > 0 {
		rec.Head = s.Head.toProto()
	}
	return rec
}

func (s *Segment) toProto() *logpb.Segment {
	return &logpb.Segment{
		First: s.First.Proto(), Last: s.Last.Proto(), FirstTime: s.FirstTime, LastTime: s.LastTime,
		FirstStamp: s.firstClusterTime, LastStamp: s.lastClusterTime, Count: s.Count, Bytes: s.Bytes,
		State: uint32(s.State), Digest: s.Digest, FileBytes: s.FileBytes, Gap: uint32(s.Gap),
	}
}

func segmentFromProto(id StreamID, r *logpb.Segment) *Segment {
	return &Segment{
		Stream: id, First: OffsetOf(r.First), Last: OffsetOf(r.Last), FirstTime: r.FirstTime, LastTime: r.LastTime,
		firstClusterTime: r.FirstStamp, lastClusterTime: r.LastStamp, Count: r.Count, Bytes: r.Bytes,
		State: SegmentState(r.State), Digest: r.Digest, FileBytes: r.FileBytes, Gap: GapReason(r.Gap),
	}
}

func (ht *historyTable) loadStream(k string, r *logpb.Stream) {
	s := ht.streams.byID[streamIDFromKey([]byte(k))]
	if s == nil {
		return
	}
	s.Last, s.LastTime, s.Trimmed, s.TrimmedTime = OffsetOf(r.Last), r.LastTime, OffsetOf(r.Trimmed), r.TrimmedTime
	s.NotBefore, s.Appended, s.Lost, s.UnwatchedTime = r.NotBefore, r.Appended, r.Lost, r.UnwatchedTime
	if r.Head != nil {
		s.Head = *segmentFromProto(s.ID, r.Head)
	}
}

func (ht *historyTable) loadSegment(k string, r *logpb.Segment) {
	s := ht.streams.byID[streamIDFromKey([]byte(k))]
	if s == nil {
		return
	}
	if seg := segmentFromProto(s.ID, r); seg.Gap.isSkip() {
		s.Skips = append(s.Skips, seg)
	} else {
		s.Segments = append(s.Segments, seg)
	}
}

// finishLoadingStreams adds up the loaded segments, and builds the topic indexes and the first catalogue.
func (ht *historyTable) finishLoadingStreams(db pebble.Reader) error {
	all := &ht.streams
	for _, s := range all.list {
		for i := range s.Len() {
			seg := s.At(i)
			switch seg.State {
			case SegmentGap:
				continue
			case SegmentOpen:
				all.openBytes += seg.Bytes
			case SegmentClosed:
				all.closedBytes += seg.Bytes
			}
			s.Count += seg.Count
			s.Bytes += seg.Size()
			if seg.State == SegmentOpen || seg.State == SegmentClosed && all.mayIndexClosed() {
				if err := rebuildTopicIndex(db, seg); err != nil {
					return fmt.Errorf("history segment %s of stream %d: %w", seg.First, s.ID, err)
				}
			}
		}
	}
	ht.indexHistories()
	ht.rebuildCatalogue()
	return nil
}

func rebuildTopicIndex(db pebble.Reader, s *Segment) (err error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: streamKey(keyRecord, s.Stream, s.First), UpperBound: streamKey(keyRecord, s.Stream, s.Last.Next())})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	s.index = newHeadIndex()
	for ok := it.First(); ok; ok = it.Next() {
		ms, topic, _, err := parseStreamRecord(it.Value())
		if err != nil || len(it.Key()) != streamKeySize {
			return errMalformed
		}
		s.index.add(Record{Offset: offsetFromKey(it.Key()[1:]), Time: ms, Topic: string(topic)}, uint64(streamKeySize+len(it.Value())))
	}
	if it.Error() == nil && s.index.records != s.Count {
		return fmt.Errorf("it has %d records instead of %d", s.index.records, s.Count)
	}
	return nil
}
