package fsm

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"pgregory.net/rapid"
)

func (r *tape) ticks(n int) {
	for range n {
		r.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
	}
}

// The digest depends on the commands alone, not on batches or restarts. One missing command changes
// it from there on, even one that changes nothing else.
func TestEntryDigest(t *testing.T) {
	r := newTape(t)
	first := len(r.logs)
	r.ticks(20)
	seed.Check(t, func(rt *rapid.T) {
		logs, missing := slices.Clone(r.logs), r.index+1
		if rapid.Bool().Draw(rt, "diverges") {
			i := rapid.IntRange(first, len(logs)-2).Draw(rt, "at")
			missing = logs[i].Index
			logs = slices.Delete(logs, i, i+1)
		}
		restart := rapid.IntRange(first, len(logs)).Draw(rt, "restart")
		fs := vfs.NewMem()
		s := r.open(fs)
		s.ApplyBatch(logs[:restart])
		if err := s.Close(); err != nil {
			rt.Fatal(err)
		}
		s = r.open(fs)
		defer s.Close()
		for batch := range slices.Chunk(logs, rapid.IntRange(1, 9).Draw(rt, "batch")) {
			s.ApplyBatch(batch)
		}
		for index := range r.index + 2 {
			want, _ := r.store.EntryDigest(index)
			got, known := s.EntryDigest(index)
			if known != (index >= logs[restart-1].Index && index <= r.index) || known && (got == want) != (index < missing) {
				rt.Fatalf("index %d, without %d: %x (known %v), the other has %x", index, missing, got, known, want)
			}
		}
	})
}

func TestEntryDigestWaitsForAllMembers(t *testing.T) {
	r := newTape(t)
	for _, level := range []uint32{levelSelfCheck - 1, levelSelfCheck} {
		r.level = level
		r.up("b")
		if _, known := r.store.EntryDigest(r.index); known != (level == levelSelfCheck) {
			t.Errorf("with a member at level %d the digest is known: %v", level, known)
		}
	}
}

func TestEntryDigestsAreBounded(t *testing.T) {
	var d entryDigests
	for i := range uint64(5 * minKeptDigests) {
		d.setSum(i, i)
		if n := uint64(len(d.recent)); n > 2*minKeptDigests || n <= min(i, minKeptDigests) || d.recent[0].index != i+1-n {
			t.Fatalf("after %d commands %d digests are kept, from %d", i+1, n, d.recent[0].index)
		}
	}
}
