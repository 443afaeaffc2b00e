package manifest

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mqcluster/mqcluster/api"
)

// maxErrors is how many errors of a file are shown.
const maxErrors = 1000

// errorList keeps the errors of the first lines, and counts the others. Two bytes of a file can cause an error
// of several hundred bytes, so keeping all of them could fill a node's memory.
type errorList struct {
	kept    []api.FileError
	total   int // calls of add
	dropped int
}

func (l *errorList) add(e api.FileError) {
	l.total++
	if l.kept = append(l.kept, e); len(l.kept) >= 2*maxErrors {
		l.trim()
	}
}

// trim sorts the errors by line, removes duplicates, and drops those beyond maxErrors.
func (l *errorList) trim() {
	slices.SortStableFunc(l.kept, func(a, b api.FileError) int { return cmp.Compare(a.Line, b.Line) })
	l.kept = slices.CompactFunc(l.kept, func(a, b api.FileError) bool { return a.Line == b.Line && a.Message == b.Message })
	if excess := len(l.kept) - maxErrors; excess > 0 {
		l.kept, l.dropped = l.kept[:maxErrors], l.dropped+excess
	}
}

// sorted returns the errors to show, followed by the number of the others if there are any.
func (l *errorList) sorted() []api.FileError {
	if l.trim(); l.dropped == 0 {
		return l.kept
	}
	return append(slices.Clip(l.kept), api.FileError{Message: fmt.Sprintf("%d more errors are not shown", l.dropped)})
}

// SortErrors sorts errors by line, drops duplicates, and replaces those beyond maxErrors with a count.
func SortErrors(errs []api.FileError) []api.FileError {
	return (&errorList{kept: errs}).sorted()
}
