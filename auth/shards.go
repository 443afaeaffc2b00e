package auth

import (
	"hash/maphash"
	"iter"
	"slices"
	"strings"
)

// shardCount balances the two things that a change copies, the list of shards and the entries of one shard.
// Together they are about 10 KiB at 100,000 entries.
const shardCount = 1024

// shards is an immutable map with string keys, in which a change copies one shard. The zero value is empty.
// It has functions instead of methods, which would be compiled again in every package that uses a Policy.
type shards[V any] struct {
	seed   maphash.Seed
	shards []*shard[V] // nil, or of length shardCount
	n      int
}

type shard[V any] struct{ entries []entry[V] } // sorted by name

type entry[V any] struct {
	name  string
	value V
}

func compareEntry[V any](e entry[V], name string) int { return strings.Compare(e.name, name) }

// newShards builds the map from all its entries. If a name occurs twice, the last value wins.
func newShards[V any](all iter.Seq2[string, V]) shards[V] {
	s := shards[V]{seed: maphash.MakeSeed(), shards: make([]*shard[V], shardCount)}
	for name, v := range all {
		i := shardIndex(s, name)
		if s.shards[i] == nil {
			s.shards[i] = &shard[V]{}
		}
		s.shards[i].entries = append(s.shards[i].entries, entry[V]{name, v})
	}
	for _, sh := range s.shards {
		if sh == nil {
			continue
		}
		// Reversing before the stable sort puts the last duplicate first, where CompactFunc keeps it.
		slices.Reverse(sh.entries)
		slices.SortStableFunc(sh.entries, func(a, b entry[V]) int { return compareEntry(a, b.name) })
		sh.entries = slices.Clip(slices.CompactFunc(sh.entries, func(a, b entry[V]) bool { return a.name == b.name }))
		s.n += len(sh.entries)
	}
	return s
}

func shardIndex[V any](s shards[V], name string) int {
	return int(maphash.String(s.seed, name) % shardCount)
}

func lookup[V any](s shards[V], name string) (v V, ok bool) {
	if s.n == 0 {
		return v, false
	}
	sh := s.shards[shardIndex(s, name)]
	if sh == nil {
		return v, false
	}
	i, ok := slices.BinarySearchFunc(sh.entries, name, compareEntry[V])
	if !ok {
		return v, false
	}
	return sh.entries[i].value, true
}

// withEntry returns a copy of the map in which name has the value v.
func withEntry[V any](s shards[V], name string, v V) shards[V] {
	next, sh := cloneShardOf(s, name)
	i, found := slices.BinarySearchFunc(sh.entries, name, compareEntry[V])
	if found {
		sh.entries[i].value = v
	} else {
		sh.entries = slices.Insert(sh.entries, i, entry[V]{name, v})
		next.n++
	}
	return next
}

// withoutEntry returns a copy of the map that lacks name.
func withoutEntry[V any](s shards[V], name string) shards[V] {
	if _, ok := lookup(s, name); !ok {
		return s
	}
	next, sh := cloneShardOf(s, name)
	i, _ := slices.BinarySearchFunc(sh.entries, name, compareEntry[V])
	sh.entries = slices.Delete(sh.entries, i, i+1)
	next.n--
	return next
}

// cloneShardOf returns a copy of the map, and the shard in it that holds name, which is safe to modify.
func cloneShardOf[V any](s shards[V], name string) (shards[V], *shard[V]) {
	if s.shards == nil {
		s = newShards(func(func(string, V) bool) {})
	}
	s.shards = slices.Clone(s.shards)
	i, sh := shardIndex(s, name), &shard[V]{}
	if old := s.shards[i]; old != nil {
		sh.entries = slices.Clone(old.entries)
	}
	s.shards[i] = sh
	return s, sh
}

// eachEntry yields the entries in no particular order.
func eachEntry[V any](s shards[V], yield func(string, V) bool) {
	for _, sh := range s.shards {
		if sh == nil {
			continue
		}
		for _, e := range sh.entries {
			if !yield(e.name, e.value) {
				return
			}
		}
	}
}
