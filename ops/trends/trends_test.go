package trends

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/internal/fault"
)

var epoch = time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)

const day = 24 * time.Hour

func open(t *testing.T, path string) *Store {
	t.Helper()
	s, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

// record adds 20 messages per second with 100 clients, between two times after the epoch.
func record(t *testing.T, s *Store, from, to time.Duration) {
	t.Helper()
	for at := from; at < to; at += 10 * time.Second {
		if err := s.Add(Bucket{Start: epoch.Add(at).Unix(), Millis: 10_000, Counts: Counts{In: 200}, Gauges: Gauges{Clients: 100}}); err != nil {
			t.Fatal(err)
		}
	}
}

func query(t *testing.T, s *Store, name string, at time.Duration) []api.TrendPoint {
	t.Helper()
	got, err := s.Query(name, epoch.Add(at))
	if err != nil {
		t.Fatal(err)
	}
	return got.Points
}

func TestRangesAreBoundedAndComplete(t *testing.T) {
	s, now := new(Store), 9*day+29*time.Minute+50*time.Second
	record(t, s, 0, now+time.Second)
	for name, want := range map[string]int{"10m": 59, "1h": 120, "": 120, "24h": 288, "7d": 336} {
		points := query(t, s, name, now)
		if len(points) != want {
			t.Errorf("%q has %d points, want %d", name, len(points), want)
		}
		for _, p := range points {
			if p.In != 20 || p.Clients != 100 {
				t.Fatalf("%q: %+v", name, p)
			}
		}
	}
	if points := query(t, s, "7d", now+8*day); len(points) != 0 {
		t.Errorf("eight days later, %d points are left", len(points))
	}
	if _, err := s.Query("8d", epoch); fault.KindOf(err) != fault.Invalid {
		t.Errorf("an unknown range: %v", err)
	}
}

func TestShortOutageStaysVisible(t *testing.T) {
	s := new(Store)
	record(t, s, 0, 1790*time.Second)
	if err := s.Add(Bucket{Start: epoch.Unix() + 1790, Millis: 10_000, Counts: Counts{In: 200, Dropped: 1}, Gauges: Gauges{Clients: 3, Offline: 97, Queued: 500}}); err != nil {
		t.Fatal(err)
	}
	want := []api.TrendPoint{{At: epoch, In: 20, Dropped: 0.0006, Clients: 3, Offline: 97, Queued: 500}}
	if diff := cmp.Diff(want, query(t, s, "7d", 6*day)); diff != "" {
		t.Error(diff)
	}
}

func TestMissingAndUnfinishedIntervalsAreLeftOut(t *testing.T) {
	s := new(Store)
	record(t, s, 0, 10*time.Second)
	record(t, s, 30*time.Second, 40*time.Second)
	addHalf := func(second, in int64) {
		if err := s.Add(Bucket{Start: epoch.Unix() + second, Millis: 5000, Counts: Counts{In: in}, Gauges: Gauges{Clients: 100}}); err != nil {
			t.Fatal(err)
		}
	}
	point := func(second time.Duration, in float64) api.TrendPoint {
		return api.TrendPoint{At: epoch.Add(second * time.Second), In: in, Clients: 100}
	}
	addHalf(44, 240)
	want := []api.TrendPoint{point(0, 20), point(30, 20)}
	if diff := cmp.Diff(want, query(t, s, "10m", 51*time.Second)); diff != "" {
		t.Errorf("before the second reading: %s", diff)
	}
	addHalf(49, 1040)
	if diff := cmp.Diff(append(want, point(40, 128)), query(t, s, "10m", 55*time.Second)); diff != "" {
		t.Errorf("after it: %s", diff)
	}
}

func TestRestartAndDamage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trends")
	first := open(t, path)
	record(t, first, 0, 2*time.Hour)
	for _, name := range []string{"1h", "7d"} {
		if diff := cmp.Diff(query(t, first, name, 2*time.Hour), query(t, open(t, path), name, 2*time.Hour)); diff != "" {
			t.Errorf("%s after a restart: %s", name, diff)
		}
	}
	content, err := os.ReadFile(path)
	if err != nil || len(content) > totalSlots*recordSize {
		t.Fatalf("the file has %d bytes: %v", len(content), err)
	}
	content[coarse.slot(epoch.Unix())*recordSize+20] ^= 1
	if err := os.WriteFile(path, content[:len(content)-1], 0o600); err != nil {
		t.Fatal(err)
	}
	// Cutting off the last byte damages that record too, unless the byte was zero.
	if points := query(t, open(t, path), "24h", 2*time.Hour); len(points) < 22 || points[0].At.Equal(epoch) {
		t.Errorf("after damage to the first bucket: %v", points)
	}
}

func TestWithoutAFile(t *testing.T) {
	s, err := Open(filepath.Join(t.TempDir(), "missing", "trends"))
	if !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	record(t, s, 0, time.Minute)
	if points := query(t, s, "10m", time.Minute+Interval); len(points) != 6 || s.Close() != nil {
		t.Errorf("%v", points)
	}
}

func TestGapsAreFilledFromPeers(t *testing.T) {
	const now = 3 * time.Hour
	path := filepath.Join(t.TempDir(), "trends")
	peer, restarted, replacement := new(Store), open(t, path), new(Store)
	record(t, peer, 0, now)
	record(t, restarted, 0, 62*time.Minute)
	record(t, restarted, 151*time.Minute, now)
	for _, s := range []*Store{restarted, replacement} {
		later := epoch.Add(now + Interval)
		if err := s.FillGaps(peer.BucketsIn(s.Gaps(later)), later); err != nil {
			t.Fatal(err)
		}
		if rest := peer.BucketsIn(s.Gaps(later)); len(rest) > 0 {
			t.Errorf("it would copy these again: %v", rest)
		}
	}
	for _, s := range []*Store{open(t, path), replacement} {
		for name := range ranges {
			if diff := cmp.Diff(query(t, peer, name, now), query(t, s, name, now)); diff != "" {
				t.Errorf("%s: %s", name, diff)
			}
		}
	}
}

func TestFillKeepsBetterAndIgnoresForeignTimes(t *testing.T) {
	s, at := new(Store), epoch.Unix()
	record(t, s, 0, 5*time.Minute)
	want := query(t, s, "24h", time.Hour)
	ring := coarse.size * coarse.step
	err := s.FillGaps(Buckets{300: {{Start: at, Millis: 1}, {Start: at - ring, Millis: 1e6}, {Start: at + ring, Millis: 1e6}, {Start: at + 1, Millis: 1e6}, {Start: -300, Millis: 1}}}, epoch.Add(time.Hour))
	if diff := cmp.Diff(want, query(t, s, "24h", time.Hour)); err != nil || diff != "" {
		t.Error(err, diff)
	}
}

func TestMeter(t *testing.T) {
	reading := func(in int64, uptime time.Duration) Reading { return Reading{Counts{In: in}, uptime * time.Second} }
	var m Meter
	for _, step := range []struct {
		what       string
		second     time.Duration
		readings   map[string]Reading
		in, millis int64
	}{
		{"the first reading", 0, map[string]Reading{"a": reading(1000, 100), "b": reading(5000, 100)}, 0, 0},
		{"both", 5, map[string]Reading{"a": reading(1010, 105), "b": reading(5020, 105)}, 30, 5000},
		{"b is late", 10, map[string]Reading{"a": reading(1020, 110)}, 0, 0},
		{"the rate stays the same", 15, map[string]Reading{"a": reading(1030, 115), "b": reading(5060, 115)}, 60, 10_000},
		{"b is late again", 20, map[string]Reading{"a": reading(1032, 120)}, 0, 0},
		{"it is not waited for twice", 25, map[string]Reading{"a": reading(1034, 125)}, 4, 10_000},
		{"b catches up", 30, map[string]Reading{"a": reading(1036, 130), "b": reading(5100, 130)}, 42, 5000},
		{"b has restarted", 35, map[string]Reading{"a": reading(1040, 135), "b": reading(7, 2)}, 11, 5000},
		{"and again", 50, map[string]Reading{"a": reading(1040, 150), "b": reading(9, 10)}, 9, 15_000},
		{"b is away for long", 100, map[string]Reading{"a": reading(1050, 200)}, 10, 50_000},
		{"its return is no spike", 115, map[string]Reading{"a": reading(1060, 215), "b": reading(9000, 75)}, 10, 15_000},
		{"after a long pause", 500, map[string]Reading{"a": reading(9000, 600)}, 0, 0},
	} {
		if b := m.Measure(epoch.Add(step.second*time.Second), step.readings); b.In != step.in || b.Millis != step.millis {
			t.Errorf("%s: %d messages in %d ms, want %d in %d", step.what, b.In, b.Millis, step.in, step.millis)
		}
	}
}
