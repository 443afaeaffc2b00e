package fsm

import (
	"encoding/binary"
	"sort"

	"github.com/cespare/xxhash/v2"
)

// entryDigestKey holds the digest, so that it survives restarts and travels with snapshots.
const entryDigestKey = string(keyDigest) + "entries"

// keptDigests is for how many commands the digest stays known, at least: several seconds at the
// highest rate of entries.
const keptDigests = 1 << 14

// entryDigests is a running hash of the applied commands and their indexes, with its recent values.
// Once two nodes have applied different commands, their digests differ from then on.
type entryDigests struct {
	sum    uint64 // 0 while a member is below LevelSelfCheck
	recent []digestAt
	dirty  bool // sum is not in the batch yet
}

// digestAt is the digest from a log index on, until the next command.
type digestAt struct{ index, sum uint64 }

// digestEntry adds the command that was just applied. An older version keeps no digest, so all
// nodes begin again at the entry with which the last member reaches the level.
func (a *applier) digestEntry(index uint64, data []byte) {
	d, sum := &a.digests, uint64(0)
	if a.level >= LevelSelfCheck {
		var b [24]byte
		binary.BigEndian.PutUint64(b[:], d.sum)
		binary.BigEndian.PutUint64(b[8:], index)
		binary.BigEndian.PutUint64(b[16:], xxhash.Sum64(data))
		sum = xxhash.Sum64(b[:])
	}
	if sum != d.sum {
		d.dirty = true
		d.record(index, sum)
	}
}

func (a *applier) storeDigest() {
	if d := &a.digests; d.dirty {
		a.set([]byte(entryDigestKey), uint64Value(d.sum))
		d.dirty = false
	}
}

func (d *entryDigests) record(index, sum uint64) {
	d.sum = sum
	if len(d.recent) == 2*keptDigests {
		d.recent = d.recent[:copy(d.recent, d.recent[keptDigests:])]
	}
	d.recent = append(d.recent, digestAt{index, sum})
}

// EntryDigest returns the digest of the commands up to a log index. It is not known for an index
// that is still to be applied, that is long past or from before this state was opened, or at which
// a member was below LevelSelfCheck. It waits for the batch that is being applied.
func (s *Store) EntryDigest(index uint64) (sum uint64, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	recent := s.state.digests.recent
	after := sort.Search(len(recent), func(i int) bool { return recent[i].index > index })
	if after == 0 || index > s.state.applied {
		return 0, false
	}
	sum = recent[after-1].sum
	return sum, sum != 0
}
