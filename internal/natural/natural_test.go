package natural

import (
	"cmp"
	"testing"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/test/support/seed"
)

func TestCompare(t *testing.T) {
	sorted := []string{"", "0", "00", "1", "9", "10", "99999999999999999999998", "99999999999999999999999", "dev", "dev-3", "dev02", "dev2", "dev2a", "dev10", "dev10/1", "dev10/02", "deva"}
	for i, a := range sorted {
		for j, b := range sorted {
			if got := Compare(a, b); got != cmp.Compare(i, j) {
				t.Errorf("Compare(%q, %q) = %d", a, b, got)
			}
		}
	}
}

// Paging with a cursor skips or repeats items unless the order is total.
func TestCompareIsATotalOrder(t *testing.T) {
	name := rapid.StringOfN(rapid.RuneFrom([]rune("0019-a")), 0, 5, -1)
	seed.Check(t, func(t *rapid.T) {
		a, b, c := name.Draw(t, "a"), name.Draw(t, "b"), name.Draw(t, "c")
		if Compare(a, b) != -Compare(b, a) || (Compare(a, b) == 0) != (a == b) {
			t.Fatal("not antisymmetric")
		}
		if Compare(a, b) < 0 && Compare(b, c) < 0 && Compare(a, c) >= 0 {
			t.Fatal("not transitive")
		}
	})
}
