package loadgen

import (
	"runtime"
	"syscall"
)

// sleeper sleeps with nanosleep on a locked OS thread, because Go's timers wake up to a millisecond late,
// which is longer than a message's latency.
type sleeper struct{}

func newSleeper() sleeper {
	runtime.LockOSThread()
	return sleeper{}
}

func (sleeper) sleep(ns int64) {
	ts := syscall.NsecToTimespec(ns)
	_ = syscall.Nanosleep(&ts, nil) // an interrupted sleep only sends one message early
}

func (sleeper) close() { runtime.UnlockOSThread() }
