// Package virtualtime runs a test under testing/synctest, and reports a virtual clock that stands still.
package virtualtime

import (
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// stallTimeout is for how long, in real time, the virtual clock may stand still. The length of the whole test has no
// limit, because that depends on how busy the machine is.
const stallTimeout = 2 * time.Minute

// Test is synctest.Test, except that it fails with the stacks of the goroutines at fault if they outlive f, or if they
// stop the virtual clock by spinning or by waiting for a mutex. The clock begins at start, if that is after the year 2000.
func Test(t *testing.T, start time.Time, f func(*testing.T)) {
	var ticks atomic.Int64
	var id atomic.Value
	passed, ended := false, make(chan any, 1)
	go func() {
		defer func() { ended <- recover() }()
		synctest.Test(t, func(t *testing.T) {
			id.Store(bubbleID.FindString(stacks(false)))
			time.Sleep(time.Until(start)) // The virtual clock jumps there.
			countTicks(t, &ticks)
			f(t)
		})
		passed = true
	}()
	for last := int64(-1); ; {
		select {
		case problem := <-ended:
			if problem != nil {
				t.Fatalf("%v:\n%s", problem, goroutinesOf(id.Load().(string), true))
			}
			if !passed {
				t.FailNow()
			}
			return
		case <-time.After(stallTimeout):
		}
		if last == ticks.Load() {
			t.Fatalf("virtual time stands still because of these goroutines:\n%s", goroutinesOf(id.Load().(string), false))
		}
		last = ticks.Load()
	}
}

// countTicks increments ticks while virtual time advances, until t ends.
func countTicks(t *testing.T, ticks *atomic.Int64) {
	ended := make(chan struct{})
	t.Cleanup(func() { close(ended) })
	go func() {
		for ticker := time.NewTicker(100 * time.Millisecond); ; ticks.Add(1) {
			select {
			case <-ticker.C:
			case <-ended:
				return
			}
		}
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
func goroutinesOf(bubble string, durablyBlocked bool) string {
	var found []string
	for stack := range strings.SplitSeq(stacks(true), "\n\n") {
		if header, _, _ := strings.Cut(stack, "\n"); strings.Contains(header, bubble) && strings.Contains(header, "(durable)") == durablyBlocked {
			found = append(found, stack)
		}
	}
	return strings.Join(found[:min(len(found), 20)], "\n\n")
}
