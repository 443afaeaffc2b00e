package consensus

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// logOfTerms returns a log whose entry i has terms[i-1].
func logOfTerms(t rapid.TB, terms []uint64) raft.LogStore {
	log := raft.NewInmemStore()
	for i, term := range terms {
		require.NoError(t, log.StoreLog(&raft.Log{Index: uint64(i + 1), Term: term, AppendedAt: time.Unix(0, int64(1000+i))}))
	}
	return log
}

// drawTerms continues a log with terms that never decrease and are at least from.
func drawTerms(t *rapid.T, prefix []uint64, from uint64) []uint64 {
	terms := slices.Clone(prefix)
	for _, step := range rapid.SliceOfN(rapid.SampledFrom([]uint64{0, 0, 0, 1, 2}), 1, 30).Draw(t, "steps") {
		from += step
		terms = append(terms, from)
	}
	return terms
}

// drawHistory reads a log in several steps, and skips entries if gaps is true.
func drawHistory(t *rapid.T, terms []uint64, gaps bool) (h TermHistory) {
	log, end := logOfTerms(t, terms), uint64(len(terms))
	for h.lastIndex() < end {
		first, last := uint64(1), rapid.Uint64Range(h.lastIndex()+1, end).Draw(t, "last")
		if gaps {
			first = rapid.Uint64Range(1, last).Draw(t, "first")
		}
		h = h.extendFromLog(log, first, last)
	}
	return h
}

func TestPartsOfOneLogNeverConflict(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		terms := drawTerms(t, nil, 1)
		ours := drawHistory(t, terms[:rapid.IntRange(1, len(terms)).Draw(t, "ours")], true)
		theirs := drawHistory(t, terms[:rapid.IntRange(1, len(terms)).Draw(t, "theirs")], true)
		for _, s := range ours {
			if terms[s.First-1] != s.Term || terms[s.Last-1] != s.Term {
				t.Fatalf("%+v is not a part of %v", s, terms)
			}
		}
		if index, found := ours.firstConflict(theirs); found {
			t.Fatalf("%v conflicts with %v at %d", ours, theirs, index)
		}
	})
}

func TestForkIsFoundWhereItBegins(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		common := drawTerms(t, nil, 1)
		a := drawTerms(t, common, common[len(common)-1])
		b := drawTerms(t, common, a[len(a)-1]+1)
		ours, theirs := drawHistory(t, a, false), drawHistory(t, b, false)
		for _, pair := range [][2]TermHistory{{ours, theirs}, {theirs, ours}} {
			if index, found := pair[0].firstConflict(pair[1]); !found || index != uint64(len(common)+1) {
				t.Fatalf("%v against %v: conflict %v at %d, want %d", pair[0], pair[1], found, index, len(common)+1)
			}
		}
	})
}

func TestTwoLeadersOfOneTermConflict(t *testing.T) {
	ours := TermHistory{{Term: 2, First: 1, Last: 9, Began: 1}, {Term: 3, First: 10, Last: 50, Began: 2}}
	for began, want := range map[int64]bool{2: false, 0: false, 7: true} {
		theirs := TermHistory{ours[0], {Term: 3, First: 10, Last: 90, Began: began}}
		if index, found := ours.firstConflict(theirs); found != want || found && index != 10 {
			t.Errorf("a term that began at %d: conflict %v at %d", began, found, index)
		}
	}
}

func TestHistoryForgetsTheOldestTerms(t *testing.T) {
	var h TermHistory
	for i := uint64(1); i <= 2*maxTermSpans; i++ {
		h = h.extend(TermSpan{Term: i, First: i, Last: i})
	}
	if len(h) != maxTermSpans || h.lastIndex() != 2*maxTermSpans {
		t.Errorf("%d terms up to entry %d", len(h), h.lastIndex())
	}
}
