package samples

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/mqcluster/mqcluster/api"
)

// open opens the ring of a node that starts.
func open(t *testing.T, path string) *Ring {
	t.Helper()
	r, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = r.Close() })
	return r
}

func connected(r *Ring) (out []int64) {
	for _, s := range r.Recent() {
		out = append(out, s.Connected)
	}
	return out
}

// TestRestart: a node that was killed tells what it did before, however often that happens,
// and nothing that is older than ten minutes.
func TestRestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "rates")
	synctest.Test(t, func(t *testing.T) {
		want := []int64{}
		for run := range int64(4) {
			r := open(t, path) // the one before was not closed
			if got := connected(r); !cmp.Equal(got, want) && len(got)+len(want) > 0 {
				t.Fatalf("run %d began with %v, want %v", run, got, want)
			}
			for i := range int64(MaxSamples / 3) {
				s := api.Sample{In: 1, Out: 2, BytesIn: 3, BytesOut: 4, Dropped: 5, Connected: run*1000 + i}
				if err := r.Add(s); err != nil {
					t.Fatal(err)
				}
				time.Sleep(Interval)
				want = append(want, s.Connected)
			}
			want = want[max(0, len(want)-MaxSamples):]
		}
		r := open(t, path)
		first := r.Recent()[0]
		if want := (api.Sample{Age: (MaxSamples * Interval).Milliseconds(), In: 1, Out: 2, BytesIn: 3, BytesOut: 4, Dropped: 5, Connected: 1000}); first != want {
			t.Errorf("the oldest is %+v, want %+v", first, want)
		}
		time.Sleep(MaxSamples * Interval / 2)
		if got := len(open(t, path).Recent()); got != MaxSamples/2 {
			t.Errorf("after five minutes %d samples are left", got)
		}
		time.Sleep(MaxSamples * Interval)
		if got := connected(open(t, path)); len(got) > 0 {
			t.Errorf("after a quarter of an hour: %v", got)
		}
	})
	if info, err := os.Stat(path); err != nil || info.Size() != MaxSamples*recordSize {
		t.Errorf("the file: %v, %v", info, err)
	}
}

// TestDamage: what was half written is left out, and so is a time that is yet to come.
func TestDamage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "rates")
	synctest.Test(t, func(t *testing.T) {
		r := open(t, path)
		for i := range int64(3) {
			if err := r.Add(api.Sample{Connected: i}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(Interval)
		}
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		text[recordSize+20] ^= 1
		text = append(text, encode(timedSample{time.Now().Add(time.Hour), api.Sample{Connected: 9}})...)
		if err := os.WriteFile(path, append(text, "half"...), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := connected(open(t, path)); !cmp.Equal(got, []int64{0, 2}) {
			t.Errorf("got %v", got)
		}
	})
}

// TestNoFile: without its file a node tells of this run.
func TestNoFile(t *testing.T) {
	r, err := Open(filepath.Join(t.TempDir(), "missing", "rates"))
	if err == nil {
		t.Fatal("there is no error")
	}
	if err := r.Add(api.Sample{Connected: 7}); err != nil {
		t.Error(err)
	}
	if got := connected(r); !cmp.Equal(got, []int64{7}) {
		t.Errorf("got %v", got)
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
}
