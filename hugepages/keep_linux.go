package hugepages

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"
	"unsafe"

	"github.com/mqcluster/mqcluster/quiet"
)

const (
	small = 4 << 10
	huge  = 2 << 20
	// full is how many of the small pages of a huge one must be in use. The others come with it,
	// so this bounds what the process grows by.
	full = huge / small * 31 / 32
	// someFaults is how many new pages are worth another look.
	someFaults = 1024
	interval   = 10 * quiet.Step
	// A move takes a core, and holds up who touches its memory. Keep then rests so many times as
	// long, and while messages flow so long that fewer than one in a hundred meet a move.
	restIdle = 10
	restBusy = 200

	madvCollapse = 25 // Linux 6.1
)

// Keep moves memory as the process grows, until ctx ends. It returns at once where huge pages
// are switched off or cannot be had. messages counts those of the process.
func Keep(ctx context.Context, messages func() int64) {
	if !available() {
		return
	}
	var seen syscall.Rusage
	for range quiet.Ticks(ctx, interval) {
		var u syscall.Rusage
		if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil || u.Minflt-seen.Minflt < someFaults {
			continue
		}
		seen = u
		for _, m := range mappings() {
			move(ctx, m, func(took time.Duration) { rest(ctx, took, messages) })
		}
	}
}

// rest lets messages catch up after a move that took so long.
func rest(ctx context.Context, took time.Duration, messages func() int64) {
	end, pause := time.Now().Add(min(restBusy*took, interval)), min(restIdle*took, quiet.Step)
	for pause > 0 && ctx.Err() == nil {
		before := messages()
		time.Sleep(pause) // in pieces, to notice when messages end or the node stops
		if messages() == before {
			return
		}
		pause = min(time.Until(end), quiet.Step)
	}
}

// Move moves what the process has now, as fast as it can.
func Move(ctx context.Context) {
	if !available() {
		return
	}
	for _, m := range mappings() {
		move(ctx, m, func(time.Duration) {})
	}
}

func available() bool {
	mode, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled") // none: there are none
	return wanted(string(mode), os.Getenv("GODEBUG")) && os.Getpagesize() == small && collapse(0, 0) == 0
}

// wanted reports whether neither the system nor Go's own switch says no.
func wanted(mode, godebug string) bool {
	return mode != "" && !strings.Contains(mode, "[never]") && !strings.Contains(godebug, "disablethp=1")
}

// span is a range of addresses.
type span struct{ from, to uintptr }

// mappings are the parts of this process that are its own memory, and no file's.
func mappings() (all []span) {
	text, _ := os.ReadFile("/proc/self/maps") // it is only slower without
	for line := range bytes.Lines(text) {
		var s span
		if bytes.Contains(line, []byte(" rw-p 00000000 00:00 0")) {
			if _, err := fmt.Sscanf(string(line), "%x-%x", &s.from, &s.to); err == nil {
				all = append(all, s)
			}
		}
	}
	return all
}

// move moves the full pages of s, and calls moved after each. What fails stays as it is, until
// the next look.
func move(ctx context.Context, s span, moved func(took time.Duration)) {
	for at := (s.from + huge - 1) / huge * huge; at+huge <= s.to && ctx.Err() == nil; at += huge {
		if used(at) < full {
			continue
		}
		began := time.Now()
		_ = collapse(at, huge)
		if took := time.Since(began); took > 100*time.Microsecond { // or else it was there already
			moved(took)
		}
	}
}

// used counts the small pages in use of the huge one at an address.
func used(at uintptr) (n int) {
	var pages [huge / small]byte
	if _, _, errno := syscall.Syscall(syscall.SYS_MINCORE, at, huge, uintptr(unsafe.Pointer(&pages))); errno != 0 { //nolint:gosec // a byte for each page
		return 0
	}
	for _, p := range pages {
		n += int(p & 1)
	}
	return n
}

// collapse changes where memory is, and not what it holds.
func collapse(at, size uintptr) syscall.Errno {
	_, _, errno := syscall.Syscall(syscall.SYS_MADVISE, at, size, madvCollapse)
	return errno
}
