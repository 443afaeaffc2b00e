package forward

import (
	"hash/maphash"
	"slices"
)

// filterSet is a hash set of topic filters, with linear probing. A node may have a million filters, and this
// takes less than half the memory of a map, which pads its empty values and doubles all at once.
type filterSet struct {
	seed  maphash.Seed
	all   []string
	slots []uint32 // 1 + index into all, or 0 if free; the length is a power of two
}

func newFilterSet() filterSet { return filterSet{seed: maphash.MakeSeed()} }

func (s *filterSet) len() int { return len(s.all) }

// homeSlot returns the slot that filter hashes to, at which probing starts.
func (s *filterSet) homeSlot(filter string) int {
	return int(maphash.String(s.seed, filter) & uint64(len(s.slots)-1))
}

// find returns the slot that holds filter and true, or the free slot where it would be inserted and false.
func (s *filterSet) find(filter string) (slot int, ok bool) {
	slot = s.homeSlot(filter)
	for s.slots[slot] != 0 && s.all[s.slots[slot]-1] != filter {
		slot = (slot + 1) & (len(s.slots) - 1)
	}
	return slot, s.slots[slot] != 0
}

func (s *filterSet) has(filter string) bool {
	if len(s.all) == 0 {
		return false
	}
	_, ok := s.find(filter)
	return ok
}

// add inserts filter and reports whether it is new.
func (s *filterSet) add(filter string) bool {
	if len(s.all)+1 > len(s.slots)/4*3 {
		s.grow()
	}
	slot, ok := s.find(filter)
	if ok {
		return false
	}
	s.all = append(s.all, filter)
	s.slots[slot] = uint32(len(s.all))
	return true
}

// grow doubles the hash table and reinserts all filters.
func (s *filterSet) grow() {
	s.slots = make([]uint32, max(8, 2*len(s.slots)))
	for i, f := range s.all {
		slot, _ := s.find(f)
		s.slots[slot] = uint32(i + 1)
	}
}

// remove deletes filter and reports whether it was present.
func (s *filterSet) remove(filter string) bool {
	if len(s.all) == 0 {
		return false
	}
	slot, ok := s.find(filter)
	if !ok {
		return false
	}
	index, last := s.slots[slot]-1, len(s.all)-1
	if int(index) != last {
		moved, _ := s.find(s.all[last])
		s.slots[moved] = index + 1
		s.all[index] = s.all[last]
	}
	s.all[last] = ""
	s.all = s.all[:last]
	// Shift later entries back into the freed slot, unless that would put one before its home slot.
	mask := len(s.slots) - 1
	for next := slot; ; {
		next = (next + 1) & mask
		if s.slots[next] == 0 {
			break
		}
		if home := s.homeSlot(s.all[s.slots[next]-1]); (next-home)&mask >= (next-slot)&mask {
			s.slots[slot], slot = s.slots[next], next
		}
	}
	s.slots[slot] = 0
	if last == 0 {
		s.all, s.slots = nil, nil
	}
	return true
}

// list returns a copy of the filters, in no particular order.
func (s *filterSet) list() []string { return slices.Clone(s.all) }
