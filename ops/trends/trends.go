// Package trends keeps seven days of the cluster's load for the dashboard's charts.
//
// Every node records the totals of the whole cluster, so the charts do not depend on any other
// node, and copies the intervals that it missed from its peers. Nothing goes through the Raft log.
package trends

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

// tier is a ring of size buckets of step seconds each, which begins at offset in Store.buckets.
type tier struct{ step, size, offset int64 }

const (
	// Each ring holds its longest range plus one step of that range.
	fineSize   = (3600 + 30) / 10
	coarseSize = (7*86400 + 1800) / 300
	totalSlots = fineSize + coarseSize
)

var (
	fine   = tier{step: 10, size: fineSize}
	coarse = tier{step: 300, size: coarseSize, offset: fineSize}
	tiers  = []tier{fine, coarse}
)

func (t tier) bucketStart(at int64) int64 { return at - at%t.step }
func (t tier) slot(start int64) int64     { return t.offset + start/t.step%t.size }

func (t tier) oldestStart(now time.Time) int64 {
	return max(0, t.bucketStart(now.Unix())-(t.size-1)*t.step)
}

// isFinished reports whether an interval has all its readings. The last one is taken up to Interval after its end.
func isFinished(start, step int64, now time.Time) bool {
	return start+step <= now.Add(-Interval).Unix()
}

// ranges are the periods that can be queried, with their length and step in seconds.
var ranges = map[string]struct {
	tier         tier
	length, step int64
}{
	"10m": {fine, 600, 10},
	"1h":  {fine, 3600, 30},
	"24h": {coarse, 86400, 300},
	"7d":  {coarse, 7 * 86400, 1800},
}

// Store holds the buckets in memory and in a file of a fixed size. The file is not synced: it survives a
// crash of the process, and buckets that a power failure loses are copied from the peers.
type Store struct {
	file *os.File // nil if it could not be opened

	mu      sync.Mutex
	buckets [totalSlots]Bucket
}

// Open reads the file. After an error the store still works, in memory only.
func Open(path string) (*Store, error) {
	s := new(Store)
	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return s, fmt.Errorf("open the chart data: %w", err)
	}
	content := make([]byte, totalSlots*recordSize)
	if _, err := file.ReadAt(content, 0); err != nil && !errors.Is(err, io.EOF) {
		return s, errors.Join(fmt.Errorf("read the chart data: %w", err), file.Close())
	}
	s.file = file
	for i := range s.buckets {
		s.buckets[i] = decode(content[i*recordSize:][:recordSize])
	}
	return s, nil
}

// Close closes the file.
func (s *Store) Close() error {
	if s.file == nil {
		return nil
	}
	return s.file.Close()
}

// bucketAt returns the bucket that begins at start, or an empty one. The caller holds s.mu.
func (s *Store) bucketAt(t tier, start int64) Bucket {
	if b := s.buckets[t.slot(start)]; b.Start == start && b.Millis > 0 {
		return b
	}
	return Bucket{Start: start}
}

// writeSlots saves buckets to the file. It writes without the lock, so a slow disk does not delay queries.
func (s *Store) writeSlots(changed []int64) error {
	if s.file == nil {
		return nil
	}
	for _, slot := range changed {
		s.mu.Lock()
		record := encode(s.buckets[slot])
		s.mu.Unlock()
		if _, err := s.file.WriteAt(record, slot*recordSize); err != nil {
			return fmt.Errorf("write the chart data: %w", err)
		}
	}
	return nil
}

// Add merges a measurement into the buckets that contain its Start.
func (s *Store) Add(measured Bucket) error {
	if measured.Millis <= 0 || measured.Start < 0 {
		return nil
	}
	var changed []int64
	s.mu.Lock()
	for _, t := range tiers {
		b := s.bucketAt(t, t.bucketStart(measured.Start))
		b.merge(measured)
		s.buckets[t.slot(b.Start)] = b
		changed = append(changed, t.slot(b.Start))
	}
	s.mu.Unlock()
	return s.writeSlots(changed)
}

// Query returns the chart points of the named range (10m, 1h, 24h or 7d; by default 1h) that ends at now.
// It leaves out the unfinished interval, whose few readings would make its point differ from the others.
func (s *Store) Query(name string, now time.Time) (api.Trends, error) {
	r, ok := ranges[cmp.Or(name, "1h")]
	if !ok {
		return api.Trends{}, fault.Errorf(fault.Invalid, "range is %.80q: use 10m, 1h, 24h or 7d", name)
	}
	from := max(0, now.Unix()-now.Unix()%r.step-r.length)
	out := api.Trends{From: time.Unix(from, 0).UTC(), To: now.UTC(), Step: r.step, Points: []api.TrendPoint{}}
	s.mu.Lock()
	defer s.mu.Unlock()
	for start := from; isFinished(start, r.step, now); start += r.step {
		sum := Bucket{Start: start}
		for at := start; at < start+r.step; at += r.tier.step {
			if b := s.bucketAt(r.tier, at); b.Millis > 0 {
				sum.merge(b)
			}
		}
		if sum.Millis > 0 {
			out.Points = append(out.Points, sum.trendPoint())
		}
	}
	return out, nil
}

// Gap is a run of buckets that a node has missed, entirely or in part. Times are Unix seconds.
type Gap struct {
	Step int64 `json:"step"`
	From int64 `json:"from"`
	To   int64 `json:"to"` // exclusive
}

// Gaps returns the finished buckets of which less than nine tenths were observed.
func (s *Store) Gaps(now time.Time) (gaps []Gap) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range tiers {
		for at := t.oldestStart(now); isFinished(at, t.step, now); at += t.step {
			last := len(gaps) - 1
			switch {
			case s.bucketAt(t, at).Millis >= t.step*900:
			case last >= 0 && gaps[last].Step == t.step && gaps[last].To == at:
				gaps[last].To += t.step
			default:
				gaps = append(gaps, Gap{Step: t.step, From: at, To: at + t.step})
			}
		}
	}
	return gaps
}

// Buckets maps a bucket length in seconds to buckets of that length.
type Buckets map[int64][]Bucket

// BucketsIn returns the buckets that this node has recorded within a peer's gaps.
func (s *Store) BucketsIn(gaps []Gap) Buckets {
	found := Buckets{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range tiers {
		for _, b := range s.buckets[t.offset:][:t.size] {
			if b.Millis > 0 && slices.ContainsFunc(gaps, func(g Gap) bool { return g.Step == t.step && g.From <= b.Start && b.Start < g.To }) {
				found[t.step] = append(found[t.step], b)
			}
		}
	}
	return found
}

// FillGaps stores each of a peer's finished buckets that covers more time than this node's own.
func (s *Store) FillGaps(from Buckets, now time.Time) error {
	var changed []int64
	s.mu.Lock()
	for _, t := range tiers {
		for _, b := range from[t.step] {
			if b.Start >= t.oldestStart(now) && b.Start < t.bucketStart(now.Unix()) && b.Start == t.bucketStart(b.Start) && b.Millis > s.bucketAt(t, b.Start).Millis {
				s.buckets[t.slot(b.Start)] = b
				changed = append(changed, t.slot(b.Start))
			}
		}
	}
	s.mu.Unlock()
	return s.writeSlots(changed)
}
