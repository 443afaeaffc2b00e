package fsm

import (
	"slices"
	"strings"
	"sync"

	"github.com/mqcluster/mqcluster/mqtt/topics"
)

const (
	// blockRecords is how many consecutive records are indexed as one. Reading them costs about one seek.
	blockRecords = 32
	// An index takes new topics while it is smaller than both its records plus minIndexBytes, and maxIndexBytes.
	minIndexBytes = 64 << 10
	maxIndexBytes = 16 << 20
	// topicOverhead estimates the memory of an indexed topic, without its text and its blocks.
	topicOverhead = 96
	// indexedHeads times maxOpenBytes bounds the closed segments that keep their index. Any number can wait to be
	// sealed, so the others are read without one.
	indexedHeads = 3
)

// headIndex maps each topic of an unsealed history segment to the blocks of records that contain it. It is only
// in memory, and apply never reads it. Its slices are append-only, so they can be read after unlocking.
type headIndex struct {
	mu     sync.Mutex
	blocks []indexBlock
	byName map[string]*indexedTopic
	topics []*indexedTopic
	// others lists the blocks with topics for which the index had no space. Every lookup reads them.
	others indexedTopic

	records, recordBytes, bytes uint64
}

// indexBlock describes the first record of a block.
type indexBlock struct {
	first Offset
	time  int64
}

type indexedTopic struct {
	name   string
	blocks []uint32
}

func newHeadIndex() *headIndex { return &headIndex{byName: map[string]*indexedTopic{}} }

// mayIndexClosed reports whether the segment that was last added to closedBytes may have an index.
func (all *streamSet) mayIndexClosed() bool { return all.closedBytes <= indexedHeads*all.maxOpen }

// IsIndexed reports whether a scan of an unsealed segment can skip the records of other topics without reading them.
func (s *Segment) IsIndexed() bool { return s.index != nil }

// scanIndex returns the index of an unsealed segment, or else one with a single block that every lookup reads.
func (s *Segment) scanIndex() *headIndex {
	if s.IsIndexed() {
		return s.index
	}
	return &headIndex{blocks: []indexBlock{{s.First, s.FirstTime}}, others: indexedTopic{blocks: []uint32{0}}}
}

func (x *headIndex) add(r Record, size uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.records%blockRecords == 0 {
		x.blocks = append(x.blocks, indexBlock{r.Offset, r.Time})
		x.bytes += 24
	}
	x.records++
	x.recordBytes += size
	t := x.byName[r.Topic]
	switch {
	case t != nil:
	case x.bytes >= min(minIndexBytes+x.recordBytes, maxIndexBytes):
		t = &x.others
	default:
		t = &indexedTopic{name: strings.Clone(r.Topic)}
		x.byName[t.name] = t
		x.topics = append(x.topics, t)
		x.bytes += uint64(topicOverhead + len(t.name))
	}
	if block := uint32(len(x.blocks) - 1); len(t.blocks) == 0 || t.blocks[len(t.blocks)-1] != block {
		t.blocks = append(t.blocks, block)
		x.bytes += 6 // including the slice's spare capacity
	}
}

func (x *headIndex) memoryBytes() uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.bytes
}

func (x *headIndex) snapshot() ([]indexBlock, []*indexedTopic) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.blocks, x.topics
}

// candidateBlocks reports for each block in [lo, hi) whether it may contain a topic that q selects.
func (x *headIndex) candidateBlocks(q *Scan, lo, hi int) []bool {
	found := make([]bool, hi-lo)
	mark := func(t *indexedTopic) {
		x.mu.Lock()
		blocks := t.blocks
		x.mu.Unlock()
		i, _ := slices.BinarySearch(blocks, uint32(lo))
		for ; i < len(blocks) && int(blocks[i]) < hi; i++ {
			found[int(blocks[i])-lo] = true
		}
	}
	mark(&x.others)
	if q.Topic != "" {
		x.mu.Lock()
		t := x.byName[q.Topic]
		x.mu.Unlock()
		if t != nil {
			mark(t)
		}
		return found
	}
	_, all := x.snapshot()
	for _, t := range all {
		if topics.Match(q.Filter, t.name) {
			mark(t)
		}
	}
	return found
}
