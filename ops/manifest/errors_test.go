package manifest

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

func TestErrorListKeepsOnlyTheFirstLines(t *testing.T) {
	const lines = 10*maxErrors + 7
	var list errorList
	for _, i := range rand.New(rand.NewPCG(seed.Get(t), 0)).Perm(lines) {
		if list.add(api.FileError{Line: i + 1, Message: "wrong"}); len(list.kept) > 2*maxErrors {
			t.Fatalf("%d errors are in memory", len(list.kept))
		}
	}
	list.add(api.FileError{Line: 1, Message: "wrong"}) // a duplicate is neither shown nor counted
	shown := list.sorted()
	if len(shown) != maxErrors+1 {
		t.Fatalf("%d errors are shown", len(shown))
	}
	for i, e := range shown[:maxErrors] {
		if e.Line != i+1 {
			t.Fatalf("error %d is in line %d", i+1, e.Line)
		}
	}
	if got, want := shown[maxErrors].Message, fmt.Sprintf("%d more errors are not shown", lines-maxErrors); got != want {
		t.Errorf("the last error is %q, want %q", got, want)
	}
}
