package fsm

import (
	"cmp"
	"slices"
	"sort"
	"time"
)

// A stream is an ordered sequence of records, divided into segments. Apply appends to the open
// segment, the head, whose records are in the state. A full head is closed, written to a file by
// every node, and sealed; after that the state keeps only its catalogue entry.
//
// The types in this file are immutable once a Catalogue holds them.

// StreamID identifies a stream. The IDs of a history are derived from the position that created it,
// so a history that is removed and created again has new ones.
type StreamID uint64

// DeviceStream is the built-in stream of device events.
const DeviceStream StreamID = 1

// StreamKind is the type of a stream's records.
type StreamKind uint8

// A stream holds the messages of a history, the delivery receipts of a history, or device events.
const (
	StreamMessages StreamKind = iota + 1
	StreamReceipts
	StreamDevices
)

// Kind returns the type of the stream's records.
func (id StreamID) Kind() StreamKind {
	switch {
	case id == DeviceStream:
		return StreamDevices
	case id&1 == 1:
		return StreamReceipts
	}
	return StreamMessages
}

// String returns the name used in metrics and in the API.
func (k StreamKind) String() string { return enumName(k, "messages", "receipts", "devices") }

// enumName returns names[v-1], or "unknown" if v is out of range.
func enumName[T ~uint8](v T, names ...string) string {
	if v == 0 || int(v) > len(names) {
		return "unknown"
	}
	return names[v-1]
}

// Record is one message, receipt or device event. Offsets increase strictly within a stream. Times never
// decrease within a segment, and between segments only if the clock was set back by more than a minute.
type Record struct {
	Offset Offset
	Time   int64 // wall time, ms
	Topic  string
	Body   []byte
}

// SegmentState says where the records of a segment are. The numbers are stored.
type SegmentState uint8

// A segment goes from open to closed to sealed, and becomes a gap if its records are lost.
const (
	SegmentOpen   SegmentState = iota + 1 // in the state, and growing
	SegmentClosed                         // in the state, waiting to be sealed
	SegmentSealed                         // in a file
	SegmentGap                            // lost
)

// String returns the name used in metrics and in the API.
func (s SegmentState) String() string { return enumName(s, "open", "closed", "sealed", "gap") }

// GapReason says why records are missing. The numbers are stored.
type GapReason uint8

// These are the reasons for a gap. GapReason.Describe explains each.
const (
	GapStalled GapReason = iota + 1
	GapLost
	GapDiskFull
	GapNotRestored
	GapAfterBackup   // marks a restore; the number of missing records is unknown
	GapAfterRecovery // the same for a recovery from one node
	GapStorageFull
	GapNotCommitted
)

// IsMarker reports whether the gap marks a restore or a recovery. Such a gap has no known records: an unknown
// number is missing, up to the next record.
func (r GapReason) IsMarker() bool { return r == GapAfterBackup || r == GapAfterRecovery }

// String returns the name used in metrics and in the API.
func (r GapReason) String() string {
	return enumName(r, "stalled", "lost", "disk_full", "not_restored", "after_backup", "after_recovery", "storage_full", "not_committed")
}

// ParseGapReason is the reverse of String. It returns 0 for an unknown name.
func ParseGapReason(name string) GapReason {
	for r := GapStalled; r <= GapNotCommitted; r++ {
		if r.String() == name {
			return r
		}
	}
	return 0
}

// Describe explains the reason to an operator.
func (r GapReason) Describe() string {
	return enumName(r,
		"the records were dropped because the nodes could not write segment files",
		"no node has the segment file",
		"the segment was deleted to free disk space",
		"the cluster was restored without the segment file",
		"the cluster was restored, so records made after the backup are missing",
		"the cluster was recovered from one node, so records that had not reached that node are missing",
		"QoS 0 messages were not recorded because the cluster was short of storage",
		"QoS 0 messages were not recorded because their node could not write to the Raft log")
}

// Segment describes a run of consecutive records of a stream. It does not contain the records.
type Segment struct {
	Stream              StreamID
	First, Last         Offset
	FirstTime, LastTime int64 // wall time, ms
	Count               uint64
	Bytes               uint64 // of the records as the state stores them
	State               SegmentState
	Digest              []byte // of a sealed segment's records
	FileBytes           uint64 // of a sealed segment, on the node that proposed the seal
	Gap                 GapReason

	// Retention uses cluster time, so that a wrong clock cannot erase a history.
	firstClusterTime, lastClusterTime int64
	index                             *headIndex // while the records are in the state; see indexedHeads
}

// Size returns the bytes that count towards the stream's limit.
func (s *Segment) Size() uint64 {
	switch s.State {
	case SegmentSealed:
		return s.FileBytes
	case SegmentGap:
		return 0
	default:
		return s.Bytes
	}
}

// isInState reports whether the segment's records are in Pebble, as opposed to sealed in a file or lost.
func (s *Segment) isInState() bool { return s.State == SegmentOpen || s.State == SegmentClosed }

// Stream describes the limits, segments and totals of one stream of messages, receipts or device events.
type Stream struct {
	ID      StreamID
	History string        // empty for DeviceStream
	MaxAge  time.Duration // 0: no limit
	// MaxBytes is shared by the two streams of a history.
	MaxBytes uint64

	// Segments are the closed and sealed segments and the gaps, oldest first.
	Segments []*Segment
	// Head is the open segment. It is empty if its Count is 0.
	Head Segment
	// Skips are the periods in which messages were not recorded, sorted by Last. They can overlap segments.
	Skips []*Segment

	// Last is the newest record ever appended, or the end of a newer gap.
	Last     Offset
	LastTime int64
	// Trimmed is the newest record dropped from the front. A reader whose cursor is before it has
	// missed records.
	Trimmed     Offset
	TrimmedTime int64
	// NotBefore is the wall time, in ms, before which an operator has trimmed the stream.
	NotBefore int64
	// UnwatchedTime is the wall time, in ms, of the last message whose topic was beyond the limits of watched topics.
	UnwatchedTime int64

	Count, Bytes   uint64 // currently kept
	Appended, Lost uint64 // records since the stream was created: all, and those that became gaps or were skipped
}

// Len returns the number of segments, including the head unless it is empty.
func (s *Stream) Len() int {
	if s.Head.Count > 0 {
		return len(s.Segments) + 1
	}
	return len(s.Segments)
}

// At returns segment i of Len, oldest first.
func (s *Stream) At(i int) *Segment {
	if i == len(s.Segments) {
		return &s.Head
	}
	return s.Segments[i]
}

// Search returns the index of the first segment that ends at or after o, or Len.
func (s *Stream) Search(o Offset) int {
	return sort.Search(s.Len(), func(i int) bool { return s.At(i).Last.Compare(o) >= 0 })
}

// Cutoff returns the wall time, in ms, before which readers hide records. Such records exist because
// only whole segments are dropped.
func (s *Stream) Cutoff(now time.Time) int64 {
	if s.MaxAge == 0 {
		return s.NotBefore
	}
	return max(s.NotBefore, now.Add(-s.MaxAge).UnixMilli())
}

// ExpiredBy returns how many of the current records MaxAge will have deleted by a cluster time, in ms.
func (s *Stream) ExpiredBy(clusterTime int64) (n uint64) {
	for i := 0; s.MaxAge != 0 && i < s.Len() && s.At(i).lastClusterTime+s.MaxAge.Milliseconds() <= clusterTime; i++ {
		if seg := s.At(i); seg.State != SegmentGap {
			n += seg.Count
		}
	}
	return n
}

// Catalogue is an immutable description of all histories and streams at one Raft log index.
type Catalogue struct {
	Histories []*History // by name
	Streams   []*Stream  // by ID

	index    uint64 // of the last entry that changed it
	removals []removedHistory
	reshaped chan struct{}
}

// Catalogue returns the current catalogue. It does not block.
func (s *Store) Catalogue() *Catalogue { return s.visible.Load().catalogue }

// Reshaped returns a channel that is closed when a newer catalogue differs by more than records in open segments.
func (c *Catalogue) Reshaped() <-chan struct{} { return c.reshaped }

// notifyReplaced closes the channel of c unless next shares it, which wakes the goroutines that wait.
func (c *Catalogue) notifyReplaced(next *Catalogue) {
	if c.reshaped != next.reshaped {
		close(c.reshaped)
	}
}

// History returns the history with a name, or nil.
func (c *Catalogue) History(name string) *History { return findHistory(c.Histories, name) }

// Stream returns a stream, or nil if its history was removed.
func (c *Catalogue) Stream(id StreamID) *Stream {
	if i, ok := slices.BinarySearchFunc(c.Streams, id, func(s *Stream, id StreamID) int { return cmp.Compare(s.ID, id) }); ok {
		return c.Streams[i]
	}
	return nil
}

// CutShort returns how far back h reaches if its size limit drops messages before they are h.MaxAge old. It reports
// false while half of the limit is free, or once the limit would suffice at the rate at which h has filled.
func (c *Catalogue) CutShort(h *History, now time.Time) (reach time.Duration, is bool) {
	s := c.Stream(h.Messages)
	size := s.Bytes + c.Stream(h.Receipts).Bytes
	if h.MaxAge == 0 || size < h.MaxBytes/2 || s.TrimmedTime <= s.NotBefore { // Nothing was dropped, or only by an operator.
		return 0, false
	}
	reach = max(now.Sub(time.UnixMilli(s.TrimmedTime)), 0)
	return reach, float64(reach)*float64(h.MaxBytes)/float64(size) < float64(h.MaxAge)
}

// Overlapping returns the histories that may hold messages that match a filter.
func (c *Catalogue) Overlapping(filter string) []*History {
	return slices.DeleteFunc(slices.Clone(c.Histories), func(h *History) bool { return !h.Overlaps(filter) })
}

// Closed returns the segments that wait to be sealed, oldest first.
func (c *Catalogue) Closed() []*Segment {
	var closed []*Segment
	for _, s := range c.Streams {
		for _, seg := range s.Segments {
			if seg.State == SegmentClosed {
				closed = append(closed, seg)
			}
		}
	}
	slices.SortStableFunc(closed, func(a, b *Segment) int { return a.First.Compare(b.First) })
	return closed
}

// UnsealedBytes returns the size of the open and closed segments, whose records are still in Pebble.
func (c *Catalogue) UnsealedBytes() (n uint64) {
	for _, seg := range c.unsealedSegments() {
		n += seg.Bytes
	}
	return n
}

// IndexBytes estimates the memory that the topic indexes of unsealed segments use.
func (c *Catalogue) IndexBytes() (n uint64) {
	for _, seg := range c.unsealedSegments() {
		n += seg.scanIndex().memoryBytes()
	}
	return n
}

func (c *Catalogue) unsealedSegments() []*Segment {
	list := c.Closed()
	for _, s := range c.Streams {
		if s.Head.Count > 0 {
			list = append(list, &s.Head)
		}
	}
	return list
}
