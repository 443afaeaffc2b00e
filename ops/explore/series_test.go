package explore

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/fault"
)

func TestParsePeriod(t *testing.T) {
	const hour = 3_600_000
	now := time.UnixMilli(10 * hour)
	for r, want := range map[api.SeriesQuery][2]int64{
		{}:                         {9 * hour, 0},
		{Since: "3h", Until: "1h"}: {7 * hour, 9 * hour},
		{Since: "3h", Until: "1970-01-01T16:00:00+08:00"}: {7 * hour, 8 * hour},
		{Until: "1970-01-02"}:                             {9 * hour, 0},
	} {
		if since, until, err := parsePeriod(r, now); err != nil || [2]int64{since, until} != want {
			t.Errorf("%+v is from %d to %d, want %d: %v", r, since, until, want, err)
		}
	}
	for _, r := range []api.SeriesQuery{{Until: "2h"}, {Since: "2h", Until: "2h"}, {Until: "soon"}, {Since: "soon"}, {Since: "1970-01-02"}} {
		if _, _, err := parsePeriod(r, now); fault.KindOf(err) != fault.Invalid {
			t.Errorf("%+v: %v", r, err)
		}
	}
}

// cannedPages is a history that returns its pages in turn.
type cannedPages []fsm.StreamPage

func (c *cannedPages) Read(fsm.StreamQuery) (p fsm.StreamPage, _ error) {
	p, *c = (*c)[0], (*c)[1:]
	return p, nil
}

func TestGapsMarkTheNextPoint(t *testing.T) {
	record := func(at int64, gap bool) fsm.StreamRecord {
		return fsm.StreamRecord{Record: fsm.Record{Time: at}, Gap: gap}
	}
	history := &cannedPages{
		{Records: []fsm.StreamRecord{record(45, true), record(35, false), record(31, true)}, Gap: true},
		{},
		{Records: []fsm.StreamRecord{record(15, false), record(5, false)}, Done: true},
	}
	var sum downsampler
	if _, err := readBackward(t.Context(), history, fsm.StreamQuery{Streams: make([]fsm.StreamID, 1)}, time.Hour, func(r *fsm.StreamRecord) (bool, error) {
		if r.Gap {
			sum.markGap()
		}
		sum.add(r.Time, 0)
		return true, nil
	}); err != nil {
		t.Fatal(err)
	}
	sum.resample(10)
	want := []api.SeriesPoint{{At: 5, Count: 1}, {At: 15, Count: 1}, {At: 35, Count: 2, Gap: true}, {At: 45, Count: 1}}
	if diff := cmp.Diff(want, sum.oldestFirst()); diff != "" {
		t.Error(diff)
	}
}
