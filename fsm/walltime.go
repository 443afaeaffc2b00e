package fsm

import (
	"encoding/binary"
	"slices"
	"sort"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// wallOffset records how far wall time was ahead of cluster time, from the cluster time since on, in ms.
// Cluster time stops while there is no leader, so that nothing expires then, but people need wall times.
type wallOffset struct{ since, ahead int64 }

// maxWallOffsets limits the stored offsets, of which the oldest is dropped. One is added after each outage,
// and for each second that cluster time catches up.
const maxWallOffsets = 1000

func wallOffsetKey(since int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{keyWallOffset}, uint64(since))
}

// recordWallOffset stores the offset of wall time from cluster time, if c has one, and drops later ones.
func (a *applier) recordWallOffset(c *logpb.Tick) {
	if c.Ahead == nil {
		return
	}
	a.delayed.correctDueTimes(c)
	mark := wallOffset{a.now, c.GetAhead()}
	if c.Since > 0 {
		mark.since = min(c.Since, a.now)
	}
	keep := sort.Search(len(a.wallOffsets), func(i int) bool { return a.wallOffsets[i].since >= mark.since })
	for _, old := range a.wallOffsets[keep:] {
		a.del(wallOffsetKey(old.since))
	}
	walls := append(slices.Clone(a.wallOffsets[:keep]), mark)
	a.set(wallOffsetKey(mark.since), uint64Value(uint64(mark.ahead)))
	if len(walls) > maxWallOffsets {
		a.del(wallOffsetKey(walls[0].since))
		walls = walls[1:]
	}
	a.setWallOffsets(walls)
}

func (st *state) setWallOffsets(offsets []wallOffset) {
	st.wallOffsets = offsets
	st.updateVisible(func(t *visibleState) { t.wallOffsets = offsets })
}

// Wall converts a cluster time in ms to wall time. For the future it assumes that there is always a leader.
// 0 becomes the zero time. It does not block.
func (s *Store) Wall(stamp int64) time.Time { return toWallTime(s.visible.Load().wallOffsets, stamp) }

func toWallTime(offsets []wallOffset, stamp int64) time.Time {
	if stamp == 0 {
		return time.Time{}
	}
	if i := sort.Search(len(offsets), func(i int) bool { return offsets[i].since > stamp }); i > 0 {
		stamp += offsets[i-1].ahead
	}
	return time.UnixMilli(stamp)
}

// Ahead returns the last recorded offset of wall time from cluster time.
func (s *Store) Ahead() time.Duration {
	if offsets := s.visible.Load().wallOffsets; len(offsets) > 0 {
		return time.Duration(offsets[len(offsets)-1].ahead) * time.Millisecond
	}
	return 0
}

// Pause is a time between two leaders in which the Raft log has no entry. The cluster was down for at most that long.
type Pause struct{ From, To time.Time }

const (
	// MinPause is the length of the shortest Pause. A leader must add entries more often, even if nothing happens.
	MinPause  = 45 * time.Second
	maxPauses = 8
)

// notePause remembers the time before the first entry of a term, if that is long. before is the wall time of the
// previous entry. The time before any client has connected is no outage.
func (st *state) notePause(term uint64, before int64) {
	if term == st.term {
		return
	}
	st.term = term
	if p := (Pause{time.UnixMilli(before), time.UnixMilli(st.wallTime())}); p.To.Sub(p.From) >= MinPause && st.devices.total > 0 {
		recent := st.visible.pauses[max(len(st.visible.pauses)+1-maxPauses, 0):]
		st.updateVisible(func(t *visibleState) { t.pauses = append(slices.Clone(recent), p) })
	}
}

// Pauses returns the last few pauses among the entries that this process has applied, oldest first. They are not
// part of the replicated state. It does not block.
func (s *Store) Pauses() []Pause { return s.visible.Load().pauses }
