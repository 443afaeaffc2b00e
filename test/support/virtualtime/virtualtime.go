// Package virtualtime runs a test under testing/synctest, and reports why it does not end.
package virtualtime

import (
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const (
	// stallTimeout is for how long, in real time, the virtual clock may stand still. The real length of the whole test
	// has no limit, because that depends on how busy the machine is.
	stallTimeout = 2 * time.Minute
	// maxDuration is how long a test may take in virtual time. Synctest finds no deadlock while any ticker runs.
	maxDuration  = 24 * time.Hour
	tickInterval = 100 * time.Millisecond
)

// Test is synctest.Test, except that it fails with the stacks of the goroutines at fault if they outlive f, wait for
// ever, or stop the virtual clock. The clock begins at start, if that is after the year 2000.
func Test(t *testing.T, start time.Time, f func(*testing.T)) {
	if problem := run(t, start, f); problem != "" {
		t.Fatal(problem)
	}
	if t.Failed() {
		t.FailNow()
	}
}

// run runs f, and returns what kept it from ending in order, or "".
func run(t *testing.T, start time.Time, f func(*testing.T)) (problem string) {
	var ticks atomic.Int64
	var id atomic.Value
	ended, overdue := make(chan any, 1), make(chan string, 1)
	describe := func(what any, durablyBlocked bool) string {
		return fmt.Sprintf("%v:\n%s", what, goroutinesOf(id.Load().(string), durablyBlocked))
	}
	go func() {
		defer func() { ended <- recover() }()
		synctest.Test(t, func(t *testing.T) {
			id.Store(bubbleID.FindString(stacks(false)))
			time.Sleep(time.Until(start)) // The virtual clock jumps there.
			countTicks(t, &ticks, func() {
				overdue <- describe(fmt.Sprintf("the test still waits after %v of virtual time", maxDuration), true)
			})
			f(t)
		})
	}()
	for last := int64(-1); ; last = ticks.Load() {
		select {
		case problem := <-overdue:
			return problem
		case cause := <-ended:
			if len(overdue) > 0 { // Without the ticker, synctest has found the deadlock too.
				return <-overdue
			}
			if cause == nil {
				return ""
			}
			return describe(cause, true)
		case <-time.After(stallTimeout):
		}
		if last == ticks.Load() {
			return describe("virtual time stands still, because a goroutine spins, or waits for a mutex, a real socket or a program", false)
		}
	}
}

// countTicks increments ticks while virtual time advances, until t ends. If that takes maxDuration, it calls overdue.
func countTicks(t *testing.T, ticks *atomic.Int64, overdue func()) {
	ended := make(chan struct{})
	t.Cleanup(func() { close(ended) })
	go func() {
		ticker := time.NewTicker(tickInterval)
		for ticks.Add(1) < int64(maxDuration/tickInterval) {
			select {
			case <-ticker.C:
			case <-ended:
				return
			}
		}
		overdue()
	}()
}

var bubbleID = regexp.MustCompile(`synctest bubble \d+[\],]`)

func stacks(all bool) string {
	text := make([]byte, 1<<10)
	if all {
		text = make([]byte, 64<<20)
	}
	return string(text[:runtime.Stack(text, all)])
}

// goroutinesOf returns the stacks of a bubble's goroutines: of those that let the clock advance, or of the others.
// The stack of the test function comes first in either case.
func goroutinesOf(bubble string, durablyBlocked bool) string {
	var found []string
	for stack := range strings.SplitSeq(stacks(true), "\n\n") {
		switch header, _, _ := strings.Cut(stack, "\n"); {
		case !strings.Contains(header, bubble):
		case strings.Contains(stack, "created by testing/synctest."):
			found = slices.Insert(found, 0, stack)
		case strings.Contains(header, "(durable)") == durablyBlocked:
			found = append(found, stack)
		}
	}
	return strings.Join(found[:min(len(found), 20)], "\n\n")
}
