package virtualtime

import (
	"strings"
	"testing"
	"time"
)

func TestClockBeginsAtStart(t *testing.T) {
	start := time.Date(2030, 1, 2, 3, 4, 0, 0, time.UTC)
	Test(t, start, func(t *testing.T) {
		time.Sleep(time.Hour) // It takes no real time.
		if got := time.Since(start); got != time.Hour {
			t.Errorf("%v have passed", got)
		}
	})
}

func TestProblemsAreNamed(t *testing.T) {
	for name, tt := range map[string]struct {
		test func(*testing.T)
		want string
	}{
		"deadlock": {func(*testing.T) { select {} }, "still waits after 24h"},
		"leak":     {func(*testing.T) { go func() { select {} }() }, "blocked goroutines remain"},
	} {
		t.Run(name, func(t *testing.T) {
			problem := run(t, time.Time{}, tt.test)
			if !strings.Contains(problem, tt.want) || !strings.Contains(problem, "virtualtime_test.go") {
				t.Errorf("want %q and a line of this file, got:\n%s", tt.want, problem)
			}
		})
	}
}
