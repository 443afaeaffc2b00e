// Package virtualclock lets tests and benchmarks move the clocks of a running mqcluster. The
// program's source is unchanged: it is built with an overlay on the standard library, which adds
// offsets from a file. A time namespace does not shift CLOCK_REALTIME, and a static program that
// asks the vDSO cannot be given another time from outside.
package virtualclock

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// wallVariable names the file with a node's clock offsets, two little-endian int64 of
// seconds: the shift of the wall clock alone, and the time that Advance has skipped. The
// process maps the file, so a change acts at once.
const wallVariable = "MQCLUSTER_TEST_WALL"

// shiftGo is added to package time of the program under test.
const shiftGo = `package time

import (
	"sync/atomic"
	"syscall"
	"unsafe"
)

var shift = mapShift()

//go:linkname setSkipped
func setSkipped(*int64)

func mapShift() *[2]int64 {
	path, _ := syscall.Getenv("` + wallVariable + `")
	if path == "" {
		return new([2]int64)
	}
	fd, err := syscall.Open(path, syscall.O_RDONLY, 0)
	if err != nil {
		panic("` + wallVariable + `: " + err.Error())
	}
	m, err := syscall.Mmap(fd, 0, 16, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic("` + wallVariable + `: " + err.Error())
	}
	syscall.Close(fd)
	offsets := (*[2]int64)(unsafe.Pointer(&m[0]))
	setSkipped(&offsets[1])
	return offsets
}

func shifted(sec int64, nsec int32, mono int64) (int64, int32, int64) {
	skipped := atomic.LoadInt64(&shift[1])
	return sec + atomic.LoadInt64(&shift[0]) + skipped, nsec, mono + skipped*1e9
}
`

// skipGo is added to package runtime, whose clock drives timers and deadlines.
const skipGo = `package runtime

import (
	"internal/runtime/atomic"
	_ "unsafe"
)

var noSkip int64
var skippedSeconds = &noSkip

//go:linkname setSkipped time.setSkipped
func setSkipped(p *int64) { skippedSeconds = p }

//go:nosplit
func skippedNanos() int64 { return atomic.Loadint64(skippedSeconds) * 1e9 }
`

// Overlay writes the changes to the standard library into dir, and returns the file for
// go build -overlay.
func Overlay(dir string) (string, error) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOROOT: %w", err)
	}
	src := filepath.Join(strings.TrimSpace(string(root)), "src")
	files := map[string]string{"time/shift.go": shiftGo, "runtime/skip.go": skipGo}
	for _, p := range []struct{ name, old, replacement string }{
		{"time/time.go", ":= runtimeNow()", ":= shifted(runtimeNow())"},
		{"runtime/time_nofake.go", "return nanotime1()", "return nanotime1() + skippedNanos()"},
	} {
		text, err := os.ReadFile(filepath.Join(src, p.name))
		if err != nil {
			return "", err
		}
		if strings.Count(string(text), p.old) != 1 {
			return "", fmt.Errorf("this Go's %s does not have %q once: adapt virtualclock.Overlay", p.name, p.old)
		}
		files[p.name] = strings.Replace(string(text), p.old, p.replacement, 1)
	}
	replace := map[string]string{}
	for name, content := range files {
		path := filepath.Join(dir, filepath.Base(name))
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			return "", err
		}
		replace[filepath.Join(src, name)] = path
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	list := filepath.Join(dir, "overlay.json")
	return list, os.WriteFile(list, text, 0o600)
}

// Create writes a file of offsets and returns the environment of a process that uses it.
func Create(path string, ahead time.Duration) ([]string, error) {
	offsets := append(binary.LittleEndian.AppendUint64(nil, uint64(ahead/time.Second)), make([]byte, 8)...)
	return []string{wallVariable + "=" + path}, os.WriteFile(path, offsets, 0o600)
}

// ShiftWall sets the wall clock alone to d ahead of the machine's.
func ShiftWall(path string, d time.Duration) error { return setOffset(path, 0, d) }

// Advance moves the wall clock, the monotonic clock and all timers to d ahead of the machine's;
// d must only grow. CLOCK_BOOTTIME, which leases and log time use, does not move.
func Advance(path string, d time.Duration) error { return setOffset(path, 1, d) }

// setOffset stores atomically: a torn write could move the monotonic clock backwards.
func setOffset(path string, i int, d time.Duration) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	m, err := syscall.Mmap(int(f.Fd()), 0, 16, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		return err
	}
	atomic.StoreInt64((*int64)(unsafe.Pointer(&m[8*i])), int64(d/time.Second))
	return syscall.Munmap(m)
}
