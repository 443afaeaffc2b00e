package node

import (
	"runtime/metrics"
	"sync/atomic"
)

// Gaps count up to such a share of the limit, and up to mostGaps: a large node has room for them.
const (
	gapsShare = 10
	mostGaps  = 64 << 20
)

// gaps are the free places between small objects that a whole round of the collector has not
// filled. What is allocated now does not fit there, and the system cannot have them back. So the
// collector has that much less room, and without room the heap grows past the limit.
type gaps struct {
	bytes atomic.Uint64
	round uint64 // of the collector
	least uint64 // in that round
}

func (g *gaps) look(most uint64) {
	s := [...]metrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/memory/classes/heap/unused:bytes"}}
	metrics.Read(s[:])
	g.note(s[0].Value.Uint64(), min(s[1].Value.Uint64(), most, mostGaps))
}

// note is told how many bytes are free now. Garbage leaves many that are soon filled again.
func (g *gaps) note(round, free uint64) {
	if round != g.round {
		g.bytes.Store(g.least)
		g.round, g.least = round, free
	}
	g.least = min(g.least, free)
}
