package fsm

import (
	"reflect"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// skipItem reports messages that were skipped just now.
func (r *tape) skipItem(id StreamID, why GapReason, count uint64) *logpb.Item {
	return SkipItem(&Segment{Stream: id, Gap: why, Count: count, First: EndOf(session.At(r.index+1, 0) - 1), FirstTime: r.stamp, LastTime: r.stamp})
}

func TestSkipsAreBoundedAndStored(t *testing.T) {
	r := newTape(t)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"#"}})
	equal(t, "the level", []uint32{LevelOf(r.skipItem(id, GapStorageFull, 1))}, []uint32{LevelV070})
	for range 100 {
		r.mustApply(r.skipItem(id, GapStorageFull, 10))
		r.fill("other", 1)
		r.elapse(time.Second)
	}
	if s := r.streamOf(id); len(s.Skips) != 1 || s.Skips[0].Count != 1000 || s.Lost != 1000 || len(s.Segments) != 0 {
		t.Fatalf("one period leaves %d skips and %d segments, and has lost %d", len(s.Skips), len(s.Segments), s.Lost)
	}
	first := r.streamOf(id).Skips[0].First
	r.mustApply(r.skipItem(id, GapNotCommitted, 1))
	for range 2 * maxSkips {
		r.elapse(2 * time.Minute)
		r.mustApply(r.skipItem(id, GapStorageFull, 1))
	}
	var total uint64
	skips := r.streamOf(id).Skips
	for _, skip := range skips {
		total += skip.Count
	}
	if len(skips) != maxSkips+1 || total != 1001+2*maxSkips || skips[1].First != first {
		t.Errorf("%d skips of %d messages, of which the oldest starts at %s", len(skips), total, skips[1].First)
	}
	loaded, err := loadState(r.store.gen.Load().db, "a")
	if err != nil {
		t.Fatal(err)
	}
	if again := loaded.histories.streams.byID[id].Skips; !reflect.DeepEqual(again, skips) {
		t.Errorf("%d skips are loaded, which differ from the %d in memory", len(again), len(skips))
	}

	r.fill("other", 1)
	r.mustApply(TrimItem(id, r.streamOf(id).Last))
	equal(t, "skips after a trim", r.streamOf(id).SkipsSince(0), nil)
	r.mustApply(r.skipItem(id, GapStorageFull, 1))
	equal(t, "stored skips", []int{len(r.streamOf(id).Skips)}, []int{1})
}
