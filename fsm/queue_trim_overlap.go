package fsm

import (
	"cmp"
	"slices"

	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A message is stored once, however many queues hold it. So a second queue with the same messages takes no space, and
// trimming a session frees none of what a protected queue holds too. Tallies cannot tell how far queues overlap, but
// each message lists its filters. This file estimates the overlap from a sample of those.

const (
	// A backlog is divided into sampleRanges ranges of positions, and the first sampleRun messages of each are read.
	sampleRanges, sampleRun = 8, 4
	// maxSampleCost limits the reads for one protectedIndex. A message costs 1, and 1 more for every sampleCostBytes.
	maxSampleCost, sampleCostBytes = 16 << 10, 2 << 10
)

// protectedIndex knows which messages some protected queues hold.
type protectedIndex struct {
	p      *trimPlanner
	unit   int                    // 0 for messages, 1 for bytes
	after  map[uint64]session.Pos // by filter ID: the messages after this position are held
	oldest session.Pos            // the lowest of those
	parts  map[*filter]float64    // the results of unheldPart
	last   float64                // the latest of those
	cost   uint64
}

// indexProtected returns the index of measured backlogs, and their size with each message counted once.
func (p *trimPlanner) indexProtected(list []protectedBacklog, unit int) (_ *protectedIndex, size uint64) {
	x := &protectedIndex{p: p, unit: unit, after: map[uint64]session.Pos{}, oldest: p.v.pos, parts: map[*filter]float64{}}
	slices.SortFunc(list, func(a, b protectedBacklog) int {
		return cmp.Or(cmp.Compare(b.size[unit], a.size[unit]), cmp.Compare(a.sub.filter.id, b.sub.filter.id))
	})
	for _, b := range list {
		from := max(b.s.cursorPos(), b.sub.since)
		size += uint64(x.unheldPart(b.sub, from) * float64(b.size[unit]))
		x.after[b.sub.filter.id], x.oldest = from, min(x.oldest, from)
	}
	x.parts, x.cost = map[*filter]float64{}, 0 // The sessions get a sample of their own.
	return x, size
}

// unheldPart estimates which part, from 0 to 1, of the backlog of n after a position no protected queue holds. The
// caller asks for the largest backlogs first. Once the reads are used up, the others are taken to be like the last one.
func (x *protectedIndex) unheldPart(n *sub, from session.Pos) float64 {
	if x == nil {
		return 1
	}
	subs, lo, end := []*sub{n}, max(from, x.oldest), min(session.Pos(n.filter.lastPos.Load()), x.p.v.pos)
	switch part, known := x.parts[n.filter]; {
	case end <= lo:
		return 1
	case known:
		return part
	case x.cost >= maxSampleCost:
		return x.last
	}
	first, passed, held := x.p.totalsAt(subs, from)[x.unit], x.p.totalsAt(subs, lo)[x.unit], 0.0
	for left := session.Pos(sampleRanges); left > 0; left-- {
		hi, before := lo+(end-lo)/left, passed
		if passed = x.p.totalsAt(subs, hi)[x.unit]; passed > before {
			held += x.sampleHeld(n.filter, lo, hi) * float64(passed-before)
		}
		lo = hi
	}
	x.last = max(1-held/max(float64(passed)-float64(first), 1), 0)
	x.parts[n.filter] = x.last
	return x.last
}

// sampleHeld returns which part of the first messages on f after lo, and up to hi, a protected queue holds.
func (x *protectedIndex) sampleHeld(f *filter, lo, hi session.Pos) float64 {
	var count, held, all uint64
	err := eachPosting(x.p.v.snap, f.id, lo, func(at session.Pos, tally []byte) (more bool, err error) {
		if at > hi {
			return false, nil
		}
		size, isHeld := parseExclusiveSize(tally), false
		if size == 0 {
			size, err = readMessageRecord(x.p.v.snap, at, func(record []byte) (uint64, error) {
				_, fields, _ := cutReference(record)
				m, err := parseMessageSummary(record)
				return m.size, cmp.Or(err, eachFilterID(fields, func(id uint64) error {
					after, isProtected := x.after[id]
					isHeld = isHeld || isProtected && at > after
					return nil
				}))
			})
			x.cost += size / sampleCostBytes
		}
		weight := [2]uint64{1, size}[x.unit]
		if all += weight; isHeld {
			held += weight
		}
		count++
		return count < sampleRun && x.cost < maxSampleCost, err
	})
	x.p.fail(err)
	x.cost += count
	x.p.examined += int(count)
	return float64(held) / float64(max(all, 1))
}
