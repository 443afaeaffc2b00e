package consensus

import (
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// boottime is a monotonic clock that also counts while the machine is suspended:
// a lease must not outlive a closed lid.
func boottime() time.Duration {
	var ts unix.Timespec
	// unix.ClockGettime is announced to the scheduler: see quiet.Socket.
	if _, _, err := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0); err != 0 { //nolint:gosec // the kernel fills ts
		// It cannot fail on a kernel that Go supports.
		panic(err)
	}
	return time.Duration(ts.Nano())
}
