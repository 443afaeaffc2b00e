package quiet

import (
	"runtime"
	"syscall"
	"testing"
)

func TestAThreadAtWorkTakesItsSlackBack(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	own := slack()
	if punctual(); slack() != own {
		t.Errorf("before CalmMonitor: %d ns, want %d", slack(), own)
	}
	if _, _, errno := syscall.AllThreadsSyscall(syscall.SYS_GETPID, 0, 0, 0); errno != 0 || own == 0 || own >= uintptr(monitorSlack) {
		t.Skip("built with cgo, or the slack was chosen already")
	}
	if CalmMonitor(); slack() != uintptr(monitorSlack) {
		t.Errorf("after CalmMonitor: %d ns, want %d", slack(), monitorSlack)
	}
	if punctual(); slack() != own {
		t.Errorf("after punctual: %d ns, want %d", slack(), own)
	}
}
