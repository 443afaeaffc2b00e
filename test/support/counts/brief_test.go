package main

import (
	"strings"
	"testing"
)

func TestBriefLeavesOutServerLogs(t *testing.T) {
	s := newSummary()
	if err := s.read(strings.NewReader(lines("start p",
		"run p A", "output p A     a_test.go:1: fine", "pass p A",
		"run p B", "output p B     b_test.go:7: want 1, got "+strings.Repeat("2", 400),
		"output p B     setup.go:9: the last lines of n1:", "output p B         level=INFO msg=elected", "fail p B", "fail p"))); err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	s.brief(&got)
	want := "failed: p B\n    b_test.go:7: want 1, got " + strings.Repeat("2", 275) + "\n    setup.go:9: the last lines of n1:\n"
	if got.String() != want {
		t.Errorf("got %q, want %q", got.String(), want)
	}
}
