package main

import (
	"errors"
	"fmt"
	"math/bits"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// yieldProcessors confines this process to one processor until restore is called, and from now on
// lets it run only when no other process wants to. Linux does not always treat a processor as idle
// when only such a process runs on it, so without the confinement others queue for the remaining one.
func yieldProcessors() (restore func() error, err error) {
	var all, one unix.CPUSet
	if err := unix.SchedGetaffinity(0, &all); err != nil {
		return nil, fmt.Errorf("ask for the processors: %w", err)
	}
	for n := range len(all) * bits.UintSize {
		if all.IsSet(n) {
			one.Zero()
			one.Set(n)
		}
	}
	return func() error { return runWhenIdle(&all) }, runWhenIdle(&one)
}

// runWhenIdle has all threads run on some processors when those are idle; later ones do as those that start them.
func runWhenIdle(set *unix.CPUSet) error {
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		return fmt.Errorf("list the threads: %w", err)
	}
	for _, t := range threads {
		n, err := strconv.Atoi(t.Name())
		if err == nil {
			err = errors.Join(unix.SchedSetaffinity(n, set), unix.SchedSetAttr(n, &unix.SchedAttr{Policy: unix.SCHED_IDLE, Nice: 19}, 0))
		}
		if err != nil && !errors.Is(err, unix.ESRCH) { // one may have ended
			return fmt.Errorf("choose processors: %w", err)
		}
	}
	return nil
}
