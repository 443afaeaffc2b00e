package main

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/loadgen"
)

// timingKind says what a timing measures. A quiet fleet measures only deliveries.
type timingKind byte

const (
	deliveryTime timingKind = iota // from a publisher's write to the subscriber's read
	ackTime                        // from a publisher's write to its PUBACK
	sendLag                        // from when a message was due until it was written
	offlineTime                    // from the end of a connection until the client is online again
)

// timing is one measured duration.
type timing struct {
	Began int64 // in Unix nanoseconds
	Took  time.Duration
	Kind  timingKind
	Storm bool // a client that takes part in storms was involved
}

func newTiming(kind timingKind, storm bool, from, to time.Time) timing {
	return timing{Began: from.UnixNano(), Took: to.Sub(from), Kind: kind, Storm: storm}
}

// period is a part of a run.
type period struct{ from, to time.Time }

func (p period) seconds() float64 { return p.to.Sub(p.from).Seconds() }

// overlaps reports whether any part of the duration is in one of the periods.
func (t timing) overlaps(periods ...period) bool {
	return slices.ContainsFunc(periods, func(p period) bool {
		return t.Began <= p.to.UnixNano() && t.Began+int64(t.Took) >= p.from.UnixNano()
	})
}

// summarise returns the quantiles of the timings that are wanted.
func summarise(all []timing, wanted func(timing) bool) *loadgen.Quantiles {
	var took []time.Duration
	for _, t := range all {
		if wanted(t) {
			took = append(took, t.Took)
		}
	}
	n := len(took)
	if n == 0 {
		return new(loadgen.Quantiles)
	}
	slices.Sort(took)
	at := func(perMille int) float64 { return milliseconds(took[(n-1)*perMille/1000]) }
	return &loadgen.Quantiles{Count: uint64(n), P50: at(500), P90: at(900), P99: at(990), P999: at(999), Max: at(1000)}
}
