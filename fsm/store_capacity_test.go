package fsm

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestFitQueues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mib, large, third = 1 << 20, 3 << 40, 1 << 40
		r, fill := backlogTape(t, nil)
		fits := func(when string, want uint64, usable ...uint64) {
			t.Helper()
			time.Sleep(time.Second) // for the collector
			if put := r.store.FitQueues(usable); put != nil {
				r.set(put.Key, put.Value)
			}
			if got, again := r.store.Limits().TotalBytes, r.store.FitQueues(usable); got != want || again != nil {
				t.Fatalf("%s: the limit is %d, want %d; next change: %v", when, got, want, again)
			}
			if trims, _ := r.plan(r.store.NewTrimmer()); trims != 0 {
				t.Fatalf("%s: messages were dropped", when)
			}
		}
		fits("before the volumes are known", NoLimit)
		fill(96, "one")
		fits("upgraded with a backlog above the fit", 4*mib, 6*mib)
		fits("one small node of three", third, large, 6*mib, large)
		fits("one small node of two", third, 6*mib, large)
		fits("with a backlog near the fit", third, 12*mib)
		r.purge("one")
		fits("backlog gone", 2*mib, 6*mib, large, 6*mib)
		r.set(settingTotalBytes, "1GiB")
		fill(96, "one")
		fits("set by the operator", 1<<30, 6*mib)
		r.set(settingTotalBytes, "0")
		fits("switched off by the operator", NoLimit, 6*mib)
		r.set(settingTotalBytes, "")
		fits("unset with a backlog", 4*mib, 6*mib)
		fits("volumes grown", 40*mib, 120*mib)
		fits("volumes replaced by smaller ones", 40*mib, 6*mib)
		fits("large volumes", third, large)
	})
}

func TestFitHeads(t *testing.T) {
	const mib, large = 1 << 20, 1 << 40
	r := newTape(t)
	fits := func(want uint64, usable ...uint64) {
		t.Helper()
		if put := r.store.FitHeads(usable); put != nil {
			r.set(put.Key, put.Value)
		}
		if got, again := r.store.HeadBytes(), r.store.FitHeads(usable); got != want || again != nil {
			t.Fatalf("with %v the limit is %d, want %d; next change: %v", usable, got, want, again)
		}
	}
	fits(8*mib, large, 512*mib, large)
	fits(mib, 10*mib)
	_, records := copied(t, r.store)
	if got := build(t, records).state.histories.streams.fittedOpen; got != mib {
		t.Errorf("a loaded state has the limit %d", got)
	}
	for range 5 {
		r.appendRaw(DeviceStream, "c", mib/2)
	}
	fits(maxOpenBytes, large)
	for range 5 {
		r.appendRaw(DeviceStream, "c", mib/2)
	}
	if closed := r.store.Catalogue().Closed(); len(closed) != 2 {
		t.Errorf("%d heads were closed, want 2", len(closed))
	}
}
