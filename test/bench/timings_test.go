package main

import (
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/loadgen"
)

// A message counts for every period in which it was in transit.
func TestTimingsByPeriod(t *testing.T) {
	at := time.UnixMilli
	all := []timing{
		newTiming(deliveryTime, false, at(100), at(105)),
		newTiming(deliveryTime, false, at(190), at(210)),
		newTiming(deliveryTime, false, at(250), at(257)),
		newTiming(deliveryTime, true, at(260), at(269)),
		newTiming(deliveryTime, false, at(400), at(403)),
		newTiming(ackTime, false, at(250), at(251)),
	}
	storm := period{at(200), at(300)}
	for _, tt := range []struct {
		name        string
		got         *loadgen.Quantiles
		count       uint64
		median, max float64
	}{
		{"outside", outside(all, deliveryTime, []period{storm}), 2, 3, 5},
		{"inside", summarise(all, func(t timing) bool { return t.Kind == deliveryTime && t.overlaps(storm) }), 3, 9, 20},
		{"inside, without the storm's clients", ofBystanders(all, deliveryTime, storm), 2, 7, 20},
		{"another kind", ofBystanders(all, ackTime, storm), 1, 1, 1},
		{"none", ofBystanders(all, sendLag, storm), 0, 0, 0},
	} {
		if tt.got.Count != tt.count || tt.got.P50 != tt.median || tt.got.Max != tt.max {
			t.Errorf("%s: got %+v, want %d timings with the median %v and the maximum %v", tt.name, tt.got, tt.count, tt.median, tt.max)
		}
	}
}

func TestOutageCountsOnlyReturnsFromTheKill(t *testing.T) {
	at := time.UnixMilli
	b := &busyRun{killed: at(100), storms: []period{{at(500), at(600)}}, fleetRun: &fleetRun{timings: []timing{
		newTiming(offlineTime, false, at(50), at(60)),
		newTiming(offlineTime, false, at(101), at(300)),
		newTiming(offlineTime, true, at(102), at(200)),
		newTiming(deliveryTime, false, at(103), at(400)),
		newTiming(offlineTime, true, at(501), at(590)),
	}}}
	if returned, p := b.outage(); returned != 2 || !p.to.Equal(at(300)) {
		t.Errorf("%d clients returned in %v s, want 2 in 0.2 s", returned, p.seconds())
	}
}
