package history

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/fsm"
)

// A low disk causes both kinds of gap at once, so the skip that grows must not hide the records that are lost.
func TestLossIsLoggedBesideAGrowingSkip(t *testing.T) {
	var log strings.Builder
	v := &inventory{Service: &Service{log: slog.New(slog.NewTextHandler(&log, nil))}}
	lost := []*fsm.Segment{{State: fsm.SegmentGap, Gap: fsm.GapDiskFull, Count: 5}}
	v.reportLosses(&fsm.Catalogue{})
	for _, step := range []struct {
		skipped  uint64
		segments []*fsm.Segment
		logged   fsm.GapReason
	}{{100, nil, fsm.GapStorageFull}, {110, nil, 0}, {120, lost, fsm.GapDiskFull}, {130, lost, 0}} {
		log.Reset()
		skip := &fsm.Segment{State: fsm.SegmentGap, Gap: fsm.GapStorageFull, Count: step.skipped, Last: fsm.Offset{Pos: 9}}
		v.reportLosses(&fsm.Catalogue{Streams: []*fsm.Stream{
			{ID: 2, Segments: step.segments, Skips: []*fsm.Segment{skip}, Lost: step.skipped + 5*uint64(len(step.segments))},
		}})
		if got := log.String(); (got == "") != (step.logged == 0) || got != "" && !strings.Contains(got, step.logged.Describe()) {
			t.Errorf("with %d skipped messages, the log has %q, want the reason %s", step.skipped, got, step.logged)
		}
	}
}
