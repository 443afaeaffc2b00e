package process

import (
	"time"

	"golang.org/x/sys/unix"
)

// exactCPU reads a process's CPU clock. /proc counts in steps of 10 ms, which are a twentieth
// of what a broker uses in a short run at ordinary load.
func exactCPU(pid int) (time.Duration, bool) {
	const onCore = 2 // the clock's id is made as in clock_getcpuclockid(3)
	var t unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|onCore), &t)
	return time.Duration(t.Nano()), err == nil
}
