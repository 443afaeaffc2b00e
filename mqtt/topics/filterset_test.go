package topics

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestFilterSetAgreesWithOverlaps(t *testing.T) {
	filter := rapid.StringMatching(`((a|b|\$s|\+|)/){0,3}(a|b|\$s|\+|#|)`).Filter(func(f string) bool { return f != "" })
	rapid.Check(t, func(t *rapid.T) {
		all := rapid.SliceOfN(filter, 0, 4).Draw(t, "set")
		set := NewFilterSet(all)
		for _, q := range rapid.SliceOfN(filter, 20, 40).Draw(t, "questions") {
			if want := slices.ContainsFunc(all, func(f string) bool { return Overlaps(f, q) }); set.Overlaps(q) != want {
				t.Fatalf("%q overlaps one of %q: want %t", q, all, want)
			}
		}
	})
}

// BenchmarkFilterSet asks as many questions as there are filters. Each has a + where the filters differ, and overlaps none.
func BenchmarkFilterSet(b *testing.B) {
	for _, n := range []int{1000, 10_000} {
		var filters, questions []string
		for i := range n {
			filters, questions = append(filters, fmt.Sprint("site/", i, "/data/#")), append(questions, fmt.Sprint("site/+/config/", i))
		}
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				if slices.ContainsFunc(questions, NewFilterSet(filters).Overlaps) {
					b.Fatal("a question overlaps")
				}
			}
		})
	}
}
