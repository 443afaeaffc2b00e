package fsm

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// TestWall: nobody led for a night. What was before is shown as it was, what came after it
// by the new difference, from the first entry on, though the leader told it later.
func TestWall(t *testing.T) {
	const night = int64(8 * time.Hour / time.Millisecond)
	r := newTape(t)
	evening := r.stamp
	look := func(when string, stamp, want int64) {
		t.Helper()
		if got := r.store.Wall(stamp); got.UnixMilli() != want {
			t.Errorf("%s: %v, want %v", when, got, time.UnixMilli(want))
		}
	}
	look("before anything was told", evening, evening)
	r.stamp += 100
	morning := r.stamp
	r.stamp += 3000
	tell := func(ahead, since int64) {
		r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{Ahead: &ahead, Since: since}}})
	}
	tell(night, evening+1)
	look("the evening", evening, evening)
	look("the first moment of the morning", morning, morning+night)
	look("what is to come", r.stamp+5000, r.stamp+5000+night)
	if d := r.store.Ahead(); d.Milliseconds() != night {
		t.Errorf("ahead by %v", d)
	}
	r.stamp += 1000
	tell(0, 0) // somebody has stepped the clock
	look("the morning, later", morning, morning+night)
	look("after the step", r.stamp, r.stamp)
	if !r.store.Wall(0).IsZero() {
		t.Error("nothing has a time")
	}

	for range maxWallOffsets {
		r.stamp++
		tell(r.stamp%2, 0)
	}
	st, err := loadState(r.store.gen.Load().db, "a")
	require.NoError(t, err)
	if diff := cmp.Diff(r.store.state.wallOffsets, st.wallOffsets, cmp.AllowUnexported(wallOffset{})); diff != "" || len(st.wallOffsets) != maxWallOffsets {
		t.Errorf("%d are read back: %s", len(st.wallOffsets), diff)
	}
}

func TestWillThatAStepFiresHasTheNewWallTime(t *testing.T) {
	r := newTape(t)
	id := r.defineHistory(&logpb.HistoryPut{Name: "h", Filters: []string{"a"}, MaxAge: time.Hour.Milliseconds()})
	r.fill("a", 3)
	r.allow("*", "#")
	r.connect("b", &logpb.Claim{Client: "c", Expiry: 600, Will: &logpb.Will{Topic: "a", Qos: 1, Delay: 60}})
	r.down("b")
	wall, step := r.stamp, 8*time.Hour.Milliseconds()
	if s := r.streamOf(id); s.ExpiredBy(wall) != 0 || s.ExpiredBy(wall+step) != 3 {
		t.Errorf("%d messages expire now and %d by the step", s.ExpiredBy(wall), s.ExpiredBy(wall+step))
	}
	r.stamp += step
	r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{Ahead: new(-step)}}})
	for _, id := range []StreamID{id, DeviceStream} {
		if s := r.streamOf(id); s.Last.Pos.Index() != r.index || s.LastTime != r.stamp-step {
			t.Errorf("the last record of the %v is at %v, %d ms after the step", id.Kind(), s.Last, s.LastTime-wall)
		}
	}
}
