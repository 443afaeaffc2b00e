package fsm

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"pgregory.net/rapid"
)

// historyItem draws a history command. The limits are far below MinHistoryBytes, so that a short log
// reaches them.
func (w *world) historyItem() *logpb.Item {
	c, name := w.tape.store.Catalogue(), rapid.SampledFrom([]string{"h1", "h2"}).Draw(w.T, "history")
	s := rapid.SampledFrom(c.Streams).Draw(w.T, "stream")
	switch kind := w.small("history command", 9); {
	case kind == 9:
		return historyRemoveItem(name)
	case kind < 3 || s.Len() == 0:
		return historyPutItem(&logpb.HistoryPut{
			Name: name, Filters: rapid.SampledFrom([][]string{{"#"}, {"x/#", "x/+"}, {"y/1", "z"}, {"z", "$presence/#"}}).Draw(w.T, "filters"),
			MaxAge: int64(w.small("max age", 3)) * 20_000, MaxBytes: 300 << w.small("max bytes", 5),
			SkipQos0: w.small("skip QoS 0", 3) == 3, Receipts: rapid.Bool().Draw(w.T, "receipts"),
		})
	default:
		seg := s.At(int(w.small("segment", s.Len()-1)))
		return []*logpb.Item{
			SealItem(seg, []byte("digest"), seg.Bytes/2), SealItem(seg, []byte("digest"), seg.Bytes*3),
			GapItem(seg, GapLost), GapItem(seg, GapDiskFull), TrimItem(s.ID, seg.First), trimBeforeItem(s.ID, seg.LastTime),
		}[kind-3]
	}
}

// checkStreams checks that the catalogue, its totals and the stored records agree, within the limits.
func checkStreams(t testing.TB, store *Store) {
	t.Helper()
	c, stored := store.Catalogue(), 0
	for _, s := range c.Streams {
		var count, size, inState uint64
		last := s.Trimmed
		for i := range s.Len() {
			seg := s.At(i)
			if seg.First.Compare(last) <= 0 || seg.Last.Compare(seg.First) < 0 || seg.LastTime < seg.FirstTime {
				t.Fatalf("segment %+v follows %s", seg, last)
			}
			if last, size = seg.Last, size+seg.Size(); seg.State != SegmentGap {
				count += seg.Count
			}
			if seg.isInState() {
				inState += seg.Count
			}
		}
		records := scanUnsealed(t, store, s.ID, Scan{})
		if last != s.Last || count != s.Count || size != s.Bytes || inState != uint64(len(records)) {
			t.Fatalf("stream %+v ends at %s and has %d records of %d bytes, %d of them in the state, where %d are", s, last, count, size, inState, len(records))
		}
		if total := store.state.histories.streams.byID[s.ID].bytesWithReceipts(); total > s.MaxBytes {
			t.Fatalf("stream %d has %d bytes, and its limit is %d", s.ID, total, s.MaxBytes)
		}
		stored += len(records)
	}
	if keys := slices.DeleteFunc(historyKeys(t, store), func(line string) bool { return line[1] != keyRecord }); len(keys) != stored {
		t.Fatalf("%d records are stored, and the catalogue lists %d", len(keys), stored)
	}
	if all := &store.state.histories.streams; all.openBytes+all.closedBytes != c.UnsealedBytes() {
		t.Fatalf("%d bytes are unsealed, and %d + %d are counted", c.UnsealedBytes(), all.openBytes, all.closedBytes)
	}
}

// checkAccountedFor checks that each message that was recorded can be read, or is in a sealed segment,
// in a gap or before the trimmed offset.
func checkAccountedFor(t testing.TB, store *Store, recorded []Event) {
	t.Helper()
	for _, e := range recorded {
		s, at := store.Catalogue().Stream(e.Recorded), Offset{Pos: e.Pos}
		if s == nil || at.Compare(s.Trimmed) <= 0 {
			continue
		}
		i := s.Search(at)
		if i == s.Len() || s.At(i).First.Compare(at) > 0 {
			t.Fatalf("no segment has the message at %s", at)
		}
		if !s.At(i).isInState() {
			continue
		}
		found := scanUnsealed(t, store, s.ID, Scan{Topic: e.Message.Topic, From: at, To: at})
		if len(found) != 1 || found[0].Time != e.Time {
			t.Fatalf("at %s there is %+v, want %+v", at, found, e.Message)
		}
		if m, err := DecodeMessage(found[0]); err != nil || !bytes.Equal(m.Payload, e.Message.Payload) || m.Publisher != e.Message.Publisher {
			t.Fatalf("at %s there is %+v, want %+v: %v", at, m, e.Message, err)
		}
	}
}

func restoreInto(t testing.TB, to, from *Store) {
	t.Helper()
	data, err := snapshotBytes(from)
	if err == nil {
		err = to.Restore(io.NopCloser(bytes.NewReader(data)))
	}
	require.NoError(t, err)
}

// TestHistoryOfOneLog: the streams are the same however the log is cut into batches, and wherever a
// store is reopened or replaced by its snapshot.
func TestHistoryOfOneLog(t *testing.T) {
	seed.Check(t, func(rt *rapid.T) {
		r := newTape(t)
		maxOpen := rapid.SampledFrom([]uint64{60, 200, maxOpenBytes}).Draw(rt, "max open")
		defer withSmallHeads(r.store, maxOpen).Close()
		w := &world{T: rt, tape: r, epochs: map[string]uint64{}}
		var recorded []Event
		for range rapid.IntRange(10, 40).Draw(rt, "steps") {
			r.events = nil
			w.step()
			r.apply(r.pack("a", operatorMessage(w.topic(), "before"), w.historyItem(), operatorMessage(w.topic(), "after")))
			recorded = append(recorded, slices.DeleteFunc(r.events, func(e Event) bool { return e.Recorded == 0 })...)
			if due := r.store.state.histories.streams.nextDue; due <= r.stamp {
				rt.Fatalf("the streams are still due at %d, and it is %d", due, r.stamp)
			}
		}
		checkStreams(t, r.store)

		fs := vfs.NewMem()
		other := withSmallHeads(r.open(fs), maxOpen)
		defer func() { _ = other.Close() }()
		for rest := r.logs; len(rest) > 0; {
			n := rapid.IntRange(1, len(rest)).Draw(rt, "batch")
			other.ApplyBatch(rest[:n])
			rest = rest[n:]
			switch w.small("interruption", 4) {
			case 3:
				restoreInto(t, other, other)
			case 4:
				if err := other.Close(); err != nil {
					rt.Fatal(err)
				}
				other = withSmallHeads(r.open(fs), maxOpen)
			}
		}
		same(t, "another store", dump(t, r.store), dump(t, other))
		options := cmp.Options{cmpopts.IgnoreUnexported(Catalogue{}, Segment{}), cmpopts.EquateEmpty()}
		if diff := cmp.Diff(r.store.Catalogue(), other.Catalogue(), options); diff != "" {
			rt.Fatalf("the catalogues differ: %s", diff)
		}
		checkStreams(t, other)
		checkAccountedFor(t, other, recorded)
	})
}

// TestScanMatchesAFullRead compares scans that use the index with filtering all records. The second
// stream has more topics than its index accepts.
func TestScanMatchesAFullRead(t *testing.T) {
	r, start := newTape(t), int64(1_000_000)
	few := r.defineHistory(&logpb.HistoryPut{Name: "few", Filters: []string{"few/#"}})
	many := r.defineHistory(&logpb.HistoryPut{Name: "many", Filters: []string{"many/#"}})
	for entry := range 100 {
		var items []*logpb.Item
		for i := entry * 25; i < (entry+1)*25; i++ {
			items = append(items, operatorMessage(fmt.Sprintf("few/%d/%d", i/400, i%7), ""), operatorMessage(fmt.Sprintf("many/%d/%d", i/400, i), ""))
		}
		r.stamp += int64(entry % 3)
		r.apply(r.pack("a", items...))
	}
	if x := r.streamOf(many).Head.index; len(x.others.blocks) == 0 || x.memoryBytes() > 2*minIndexBytes+x.recordBytes || r.store.Catalogue().IndexBytes() <= x.memoryBytes() {
		t.Errorf("the index has %d bytes for %d bytes of records, and %d blocks of other topics", x.memoryBytes(), x.recordBytes, len(x.others.blocks))
	}
	rebuilt := r.open(vfs.NewMem())
	restoreInto(t, rebuilt, r.store)
	all := map[StreamID][]Record{few: scanUnsealed(t, r.store, few, Scan{}), many: scanUnsealed(t, r.store, many, Scan{})}
	seed.Check(t, func(rt *rapid.T) {
		id := rapid.SampledFrom([]StreamID{few, many}).Draw(rt, "stream")
		some := func(label string) Record { return all[id][rapid.IntRange(0, 2499).Draw(rt, label)*997%2500] }
		q := rapid.SampledFrom([]Scan{{}, {Topic: some("topic").Topic}, {Filter: some("filter").Topic}, {Filter: "+/5/#"}, {Filter: "+/+/3"}, {Filter: "none/#"}}).Draw(rt, "scan")
		if rapid.Bool().Draw(rt, "offsets") {
			q.From, q.To = some("from").Offset, some("to").Offset
		}
		if rapid.Bool().Draw(rt, "times") {
			q.Since, q.Until = some("since").Time, start+int64(rapid.IntRange(0, 120).Draw(rt, "until"))
		}
		want := slices.DeleteFunc(slices.Clone(all[id]), func(r Record) bool {
			return q.Topic != "" && r.Topic != q.Topic || q.Filter != "" && !topics.Match(q.Filter, r.Topic) ||
				r.Offset.Compare(q.From) < 0 || !q.To.IsZero() && r.Offset.Compare(q.To) > 0 || r.Time < q.Since || q.Until != 0 && r.Time >= q.Until
		})
		if q.Reverse = rapid.Bool().Draw(rt, "reverse"); q.Reverse {
			slices.Reverse(want)
		}
		for _, s := range []*Store{r.store, rebuilt} {
			if got := scanUnsealed(t, s, id, q); !slices.EqualFunc(got, want, func(a, b Record) bool { return a.Offset == b.Offset }) {
				rt.Fatalf("%+v finds %d records, want %d", q, len(got), len(want))
			}
		}
	})
}

// TestViewsAgreeWithTheirCatalogue reads while apply appends, seals and trims.
func TestViewsAgreeWithTheirCatalogue(t *testing.T) {
	r := newTape(t)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}, MaxBytes: MinHistoryBytes})
	var wg sync.WaitGroup
	done := make(chan struct{})
	wg.Go(func() {
		for {
			v := r.store.HistoryView()
			s := v.Stream(id)
			for i := range s.Len() {
				if seg, n := s.At(i), uint64(0); seg.isInState() {
					if err := v.Scan(seg, Scan{Topic: "a"}, func(Record) bool { n++; return true }); err != nil || n != seg.Count || seg.Last.Pos > v.Pos {
						t.Errorf("the view at %d has %d records of %+v: %v", v.Pos, n, seg, err)
					}
				}
			}
			_ = v.Close()
			select {
			case <-done:
				return
			default:
			}
		}
	})
	for range 200 {
		r.fill("a", 8)
		r.mustApply(SealItem(r.store.Catalogue().Closed()[0], nil, 4000))
	}
	close(done)
	wg.Wait()
}
