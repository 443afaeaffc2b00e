package history

import (
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

const segmentBytes = 68 << 10 // a little more than a file of closeSegments

// shrink gives the node a disk on which history may use so many bytes.
func (n *testNode) shrink(bytes int64) {
	const capacity = 4 << 20
	_, state, _ := n.state.Files()
	n.other.Store(capacity - capacity/8 - testLow*9/8 - int64(state) - bytes)
	n.capacity.Store(capacity)
}

func TestSmallDiskKeepsTheNewestAndBorrowsTheRest(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		c, id := w.node("c"), w.define("p", 1<<20, 0)
		messages := w.closeSegments("p", 12)
		settle(time.Second)
		c.shrink(6 * segmentBytes)
		settle(2 * refetchDelay)
		kept := c.fileNames()
		for i, seg := range c.sealed() {
			if slices.Contains(kept, seg.name) != (i >= 12-len(kept)) {
				t.Errorf("segment %d: the %d files are not the newest", i, len(kept))
			}
		}
		if s := c.Status(); len(kept) < 3 || len(kept) > 6 || s.NoSpace != 12-len(kept) || s.Missing != 0 || count(c.metrics.fetched) != 0 {
			t.Fatalf("%d files, %d fetches, %+v", len(kept), count(c.metrics.fetched), s)
		}
		w.node("a").expectAllFiles(12)
		if v, err := c.Verify(t.Context()); err != nil || !v.Intact() || v.Nodes[2].NoSpace != 12-len(kept) {
			t.Errorf("verify found %+v, %v", v, err)
		}

		if got, gaps := c.readAll(all(id)); len(got) != messages || gaps != 0 {
			t.Errorf("a reader got %d of %d messages and %d gaps", len(got), messages, gaps)
		}
		settle(2 * cacheIdleTimeout)
		if !slices.Equal(kept, c.fileNames()) {
			t.Errorf("after the reader, the node has %v instead of %v", c.fileNames(), kept)
		}

		c.capacity.Store(1 << 30)
		settle(5 * time.Second)
		c.expectAllFiles(12)
	})
}

func TestEvictedSegmentIsNotFetchedWhenSpaceReturnsBriefly(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		c := w.node("c")
		w.define("p", 1<<20, 0)
		w.closeSegments("p", 8)
		settle(time.Second)
		for range 5 {
			c.shrink(4 * segmentBytes)
			settle(time.Minute)
			c.shrink(20 * segmentBytes)
			settle(time.Minute)
		}
		if count(c.metrics.evicted) == 0 || count(c.metrics.fetched) > 0 {
			t.Errorf("%d evictions and %d fetches", count(c.metrics.evicted), count(c.metrics.fetched))
		}
	})
}

func TestHistoryLargerThanEveryDisk(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		a, q := w.node("a"), all(w.define("p", 1<<20, 0))
		w.closeSegments("p", 1)
		first, _ := a.readAll(q)
		for i, n := range w.all() {
			n.shrink(int64(4+i) * segmentBytes)
		}
		for range 12 {
			w.closeSegments("p", 1)
			settle(time.Second)
			for _, n := range w.all() {
				if free, _ := (testLog{n}).Space(); free < testLow {
					t.Fatalf("the disk of %s is low", n.name)
				}
			}
		}
		settle(10 * time.Second)
		stream := a.state.Catalogue().Stream(q.Streams[0])
		if got, gaps := a.readAll(q); stream.Lost > 0 || gaps != 0 || len(got) != int(stream.Count) || len(a.sealed()) > 6 {
			t.Errorf("%d messages in %d segments, %d gaps, %d lost", len(got), len(a.sealed()), gaps, stream.Lost)
		}
		q.After = first[0].Offset
		if got, gaps := a.readAll(q); gaps != 1 || !got[0].Gap {
			t.Errorf("the reader that was overtaken saw %d gaps", gaps)
		}
	})
}

func TestFullDiskIsFreedBeforeCatchingUp(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		c := w.node("c")
		w.define("p", 1<<20, 0)
		w.closeSegments("p", 3)
		settle(time.Second)
		c.stop()
		c.capacity.Store(4 << 20)
		c.other.Store(4 << 20)
		c.open()
		if settle(2 * time.Second); len(c.fileNames()) > 0 {
			t.Errorf("the node still has %v", c.fileNames())
		}
	})
}

func TestReceiptsAreEvictedAfterTheirMessages(t *testing.T) {
	messages := &fsm.Segment{Stream: 10, First: fsm.Offset{Pos: 50}, Last: fsm.Offset{Pos: 90}}
	receipts := &fsm.Segment{Stream: 11, First: fsm.Offset{Pos: 20}, Last: fsm.Offset{Pos: 50, N: 1}}
	if evictionRank(receipts) <= evictionRank(messages) {
		t.Error("the receipt of a kept message is evicted first")
	}
}

func TestUnsealedSegmentsYieldToCrampedDisks(t *testing.T) {
	inWorld(t, 3, func(t *testing.T, w *world) {
		a, id := w.node("a"), w.define("p", 16<<20, 0)
		w.stall()
		w.closeSegments("p", 3)
		expect := func(when string, closed int) {
			t.Helper()
			if settle(5 * time.Second); len(a.state.Catalogue().Closed()) != closed {
				t.Fatalf("%s: %d segments are closed, want %d", when, len(a.state.Catalogue().Closed()), closed)
			}
		}
		cramp := func(n *testNode) {
			n.other.Store(4<<20 - testLow*5/4)
			n.capacity.Store(4 << 20)
		}
		expect("with free space", 3)
		cramp(w.node("b"))
		expect("with one small disk", 3)
		cramp(w.node("c"))
		expect("with two small disks", 1)
		if got, gaps := a.readAll(all(id)); gaps != 1 || !got[0].Gap || a.state.Catalogue().Stream(id).At(0).Gap != fsm.GapDiskFull {
			t.Errorf("a reader saw %d gaps", gaps)
		}
	})
}

// stall makes all voters but a unable to write files, with heads of 1 MiB.
func (w *world) stall() {
	w.propose(&logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: w.leader().state.FitHeads([]uint64{1 << 20})}})
	for _, n := range w.all()[1:] {
		n.unwritable.Store(true)
	}
}

// Only the oldest records are lost, and only as many as leave room for a second copy of the others.
func TestWaitingRecordsAreLimitedByTheDisks(t *testing.T) {
	inWorld(t, 2, func(t *testing.T, w *world) {
		a, b, id := w.node("a"), w.node("b"), w.define("p", 1<<30, 0)
		w.stall()
		messages := w.closeSegments("p", 8)
		leaveFree := func(bytes int64) *fsm.Stream {
			const capacity = 64 << 20
			b.other.Store(capacity - capacity/16 - testLow*9/8 - bytes)
			b.capacity.Store(capacity)
			settle(5 * time.Second)
			return a.state.Catalogue().Stream(id)
		}
		if s := leaveFree(9 << 20); s.Lost != 0 || len(a.fileNames()) != writeAheadHeads {
			t.Fatalf("with enough space, %d records are lost, and a has written %d files", s.Lost, len(a.fileNames()))
		}
		s := leaveFree(13 << 19)
		if gap := s.At(0); gap.Gap != fsm.GapDiskFull || int(gap.Count) != messages/4 || s.Lost != gap.Count || a.Status().GapAt.IsZero() {
			t.Fatalf("with space for 6 of 8 segments, %d of %d records are lost, in %+v; the status is %+v", s.Lost, messages, gap, a.Status())
		}
		b.capacity.Store(0)
		b.unwritable.Store(false)
		settle(5 * time.Second)
		b.expectAllFiles(6)
		if got, gaps := b.readAll(all(id)); len(got) != messages*3/4 || gaps != 1 || got[0].GapReason != fsm.GapDiskFull {
			t.Errorf("a reader got %d of %d messages and %d gaps", len(got), messages, gaps)
		}
	})
}

// A reader that resumes after a gap is at the oldest segment, which is the next to be evicted.
func TestEachEvictionThatOvertakesAReaderIsOneGap(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		a, q := w.node("a"), all(w.define("p", 1<<20, 0))
		w.closeSegments("p", 12)
		settle(time.Second)
		q.Limit = 1
		next := func(when string, want int) {
			t.Helper()
			got, gaps := a.readAll(q)
			if q.After = got[0].Offset; gaps != want {
				t.Errorf("%s: %d gaps, want %d", when, gaps, want)
			}
		}
		next("at first", 0)
		for _, segments := range []int64{10, 8} {
			a.shrink(segments * segmentBytes)
			settle(2 * time.Second) // evicted, but not trimmed yet
		}
		next("after two evictions", 1)
		settle(time.Minute)
		next("without another", 0)
		a.shrink(4 * segmentBytes) // as when the state or the Raft log grows
		settle(2 * time.Second)
		next("after a later eviction", 1)
	})
}
