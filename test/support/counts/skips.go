package main

import (
	"fmt"
	"io"
	"os"
	"strings"
)

const module = "github.com/mqcluster/mqcluster/"

// skipList holds the tests that may be skipped, each in one phase.
type skipList struct {
	path  string
	skips map[skip]bool
}

type skip struct{ phase, pkg, test string }

// readSkips reads lines of the form "TARGET PACKAGE TEST REASON".
func readSkips(path string) (*skipList, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read the allowed skips: %w", err)
	}
	list := &skipList{path, map[skip]bool{}}
	for i, line := range strings.Split(string(text), "\n") {
		switch f := strings.Fields(line); {
		case len(f) == 0 || strings.HasPrefix(f[0], "#"):
		case len(f) < 4:
			return nil, fmt.Errorf("%s:%d is incomplete: write TARGET PACKAGE TEST REASON", path, i+1)
		default:
			list.skips[skip{f[0], f[1], f[2]}] = true
		}
	}
	return list, nil
}

// allows reports whether a skip is listed. "* *" does not cover a test that has a line of its
// own in any phase: that line relies on the test running in the other phases.
func (l *skipList) allows(s skip) bool {
	if l.skips[s] {
		return true
	}
	for listed := range l.skips {
		if listed.pkg == s.pkg && listed.test == s.test {
			return false
		}
	}
	return l.skips[skip{s.phase, "*", "*"}]
}

// skip ends a skipped test, as a failure unless it is listed. An event without a test name is
// a package that has no test files.
func (r *run) skip(key id) {
	s := skip{r.phase, strings.TrimPrefix(key.pkg, module), key.test}
	if r.allowed == nil || key.test == "" || r.allowed.allows(s) {
		if r.allowed != nil && key.test != "" && !r.allowed.skips[s] {
			r.deferred = append(r.deferred, key)
		}
		r.finish(key, skipped)
		return
	}
	r.output[key] = append(r.output[key],
		fmt.Sprintf("unexpected skip: provide what the test needs, or add \"%s %s %s REASON\" to %s\n", s.phase, s.pkg, s.test, r.allowed.path))
	r.finish(key, failed)
}

// failNeverRun fails the tests that were skipped under "* *" and that no other phase ran.
func (s *summary) failNeverRun(w io.Writer) {
	for _, key := range s.deferred {
		if s.outcomes[key] == skipped {
			s.outcomes[key] = failed
			fmt.Fprintf(w, "%s %s was skipped and ran in no other step: provide what it needs\n", key.pkg, key.test)
		}
	}
}
