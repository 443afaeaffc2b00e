package quiet

import (
	"sync/atomic"
	"syscall"
	"time"
)

// monitorSlack is how much longer than it asks for the monitor thread may sleep.
const monitorSlack = 3 * time.Millisecond

// ownSlack is the timer slack that the process began with, in ns; 0 before CalmMonitor.
var ownSlack atomic.Uintptr

// CalmMonitor lets the runtime's monitor thread oversleep. After each write to the disk it would
// wake fifty times, 20 µs apart, and take the core from who works.
//
// Linux lets a thread set its own timer slack only. So all threads get a long one, and those that
// run goroutines take theirs back in punctual. The monitor runs none.
func CalmMonitor() {
	own := slack()
	if own == 0 || own >= uintptr(monitorSlack) {
		return // real time, or the operator has chosen
	}
	// A program that is built with cgo is refused, and stays as it is.
	if _, _, errno := syscall.AllThreadsSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, uintptr(monitorSlack), 0); errno == 0 {
		ownSlack.Store(own)
	}
}

// punctual gives the calling thread its timer slack back. Once is not enough: threads that the
// monitor starts inherit its slack.
func punctual() {
	if own := ownSlack.Load(); own != 0 {
		_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_TIMERSLACK, own, 0) // it worked in CalmMonitor
	}
}

// slack is that of the calling thread, in ns; very long where it cannot be read.
func slack() uintptr {
	ns, _, _ := syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_GET_TIMERSLACK, 0, 0)
	return ns
}
