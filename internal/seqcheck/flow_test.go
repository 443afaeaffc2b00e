package seqcheck

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/test/support/seed"
)

func TestFlow(t *testing.T) {
	for _, tt := range []struct {
		name                         string
		seqs                         []uint32
		sent                         uint32
		unique, duplicates, disorder uint64
		lost                         []Span
	}{
		{"in order", []uint32{0, 1, 2}, 3, 3, 0, 0, nil},
		{"nothing", nil, 2, 0, 0, 0, []Span{{0, 1}}},
		{"gap", []uint32{0, 3}, 5, 2, 0, 0, []Span{{1, 2}, {4, 4}}},
		{"twice", []uint32{0, 0, 1, 0}, 2, 2, 2, 0, nil},
		{"more than was sent", []uint32{0, 4}, 2, 2, 0, 0, []Span{{1, 1}}},
		{"late", []uint32{0, 2, 1}, 3, 3, 0, 1, nil},
		{"late, twice", []uint32{0, 2, 1, 1}, 3, 3, 1, 1, nil},
		{"inside a gap", []uint32{9, 4, 4, 0, 8}, 10, 4, 1, 3, []Span{{1, 3}, {5, 7}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var f Flow
			for _, s := range tt.seqs {
				f.Record(s)
			}
			if f.Unique != tt.unique || f.Duplicates != tt.duplicates || f.Disorder != tt.disorder {
				t.Errorf("%d unique, %d duplicates, %d disorder; want %d, %d, %d", f.Unique, f.Duplicates, f.Disorder,
					tt.unique, tt.duplicates, tt.disorder)
			}
			if d := cmp.Diff(tt.lost, f.Lost(tt.sent), cmpopts.EquateEmpty()); d != "" {
				t.Errorf("lost (-want +got):\n%s", d)
			}
		})
	}
}

// A flow agrees with a map, whatever arrives in whatever order.
func TestFlowIsExact(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		const sent = 40
		var f Flow
		seen := map[uint32]int{}
		var duplicates, disorder uint64
		high := -1
		for _, seq := range rapid.SliceOf(rapid.Uint32Range(0, sent-1)).Draw(t, "seqs") {
			fresh := f.Record(seq)
			if fresh != (seen[seq] == 0) {
				t.Fatalf("Arrive(%d) is %t", seq, fresh)
			}
			if !fresh {
				duplicates++
			} else if int(seq) < high {
				disorder++
			}
			high = max(high, int(seq))
			seen[seq]++
			if other := rapid.Uint32Range(0, sent-1).Draw(t, "other"); f.Has(other) != (seen[other] > 0) {
				t.Fatalf("Has(%d) is %t", other, f.Has(other))
			}
		}
		lost := 0
		for _, s := range f.Lost(sent) {
			for seq := s.From; seq <= s.To; seq++ {
				if seen[seq] > 0 {
					t.Fatalf("%d is lost and arrived", seq)
				}
				lost++
			}
		}
		if int(f.Unique)+lost != sent || int(f.Unique) != len(seen) || f.Duplicates != duplicates || f.Disorder != disorder {
			t.Fatalf("%+v, want %d unique, %d duplicates, %d disorder", f, len(seen), duplicates, disorder)
		}
	})
}
