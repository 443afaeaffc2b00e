package fsm

import (
	"encoding/binary"
	"slices"
	"sort"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// wallMark says how far wall time was ahead of log time since a moment of log time, in ms.
// Log time stands still while nobody leads, and nothing expires then; but who reads when
// something happened, or until when it counts, wants to know it by the clock on the wall.
type wallMark struct{ since, ahead int64 }

// maxWallMarks bounds them; the oldest go. One comes after each outage, and for each second
// that log time makes up for.
const maxWallMarks = 1000

func wallKey(since int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{keyWall}, uint64(since))
}

// tick takes what the leader says of wall time, if it does.
func (a *applier) tick(c *logpb.Tick) {
	if c.Ahead == nil {
		return
	}
	mark := wallMark{a.stamp, c.GetAhead()}
	if c.Since > 0 {
		mark.since = min(c.Since, a.stamp)
	}
	keep := sort.Search(len(a.walls), func(i int) bool { return a.walls[i].since >= mark.since })
	for _, old := range a.walls[keep:] {
		a.del(wallKey(old.since))
	}
	walls := append(slices.Clone(a.walls[:keep]), mark)
	a.set(wallKey(mark.since), uint64Value(uint64(mark.ahead)))
	if len(walls) > maxWallMarks {
		a.del(wallKey(walls[0].since))
		walls = walls[1:]
	}
	a.setWalls(walls)
}

func (st *state) setWalls(walls []wallMark) {
	st.walls = walls
	st.show(func(t *table) { t.walls = walls })
}

// Wall returns the wall time of a moment of log time, in ms: when it was, or when it will be
// if somebody leads until then. 0 is the zero time. It does not block.
func (s *Store) Wall(stamp int64) time.Time { return wallOf(s.table.Load().walls, stamp) }

func wallOf(walls []wallMark, stamp int64) time.Time {
	if stamp == 0 {
		return time.Time{}
	}
	if i := sort.Search(len(walls), func(i int) bool { return walls[i].since > stamp }); i > 0 {
		stamp += walls[i-1].ahead
	}
	return time.UnixMilli(stamp)
}

// Ahead returns how far wall time is ahead of log time, as the log has it; ok is false while
// a member would not know what to do with another word about it.
func (s *Store) Ahead() (d time.Duration, ok bool) {
	t := s.table.Load()
	if n := len(t.walls); n > 0 {
		d = time.Duration(t.walls[n-1].ahead) * time.Millisecond
	}
	return d, t.reached >= LevelHandover
}
