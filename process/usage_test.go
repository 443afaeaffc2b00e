package process

import (
	"os"
	"runtime"
	"syscall"
	"testing"
	"time"
)

func TestStatusBytes(t *testing.T) {
	if got := statusBytes([]byte("VmPeak:\t 9 kB\nVmRSS:\t  12 kB\n"), "VmRSS"); got != 12<<10 {
		t.Errorf("VmRSS %d", got)
	}
}

func TestCPUTimeIsExact(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has /proc")
	}
	own := func() time.Duration {
		var r syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
			t.Fatal(err)
		}
		return time.Duration(r.Utime.Nano() + r.Stime.Nano())
	}
	before := own()
	u, err := UsageOf(os.Getpid())
	// Getrusage cuts off what is below a microsecond.
	if after := own() + 2*time.Microsecond; err != nil || u.CPU < before || u.CPU > after {
		t.Errorf("CPU time %v, %v; want %v to %v", u.CPU, err, before, after)
	}
}
