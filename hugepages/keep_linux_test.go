package hugepages

import (
	"bytes"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestWanted(t *testing.T) {
	for _, tt := range []struct {
		mode, godebug string
		want          bool
	}{
		{"always [madvise] never\n", "", true},
		{"[always] madvise never\n", "gctrace=1", true},
		{"always madvise [never]\n", "", false},
		{"always [madvise] never\n", "gctrace=1,disablethp=1", false},
		{"", "", false},
	} {
		if got := wanted(tt.mode, tt.godebug); got != tt.want {
			t.Errorf("%q, GODEBUG=%s: %v", tt.mode, tt.godebug, got)
		}
	}
}

func TestTheHeapIsAmongTheMappings(t *testing.T) {
	at := reflect.ValueOf(make([]byte, huge)).Pointer()
	if all := mappings(); !slices.ContainsFunc(all, func(s span) bool { return s.from <= at && at < s.to }) {
		t.Errorf("%#x is in none of %x", at, all)
	}
}

// What was given back to the system is not taken again.
func TestOnlyFullPagesMove(t *testing.T) {
	if !available() {
		t.Skip("memory cannot be moved to huge pages here")
	}
	all, err := syscall.Mmap(-1, 0, 4*huge, syscall.PROT_NONE, syscall.MAP_PRIVATE|syscall.MAP_ANON)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Munmap(all) }()
	two := all[huge-reflect.ValueOf(all).Pointer()%huge:][:2*huge]
	if err := syscall.Mprotect(two, syscall.PROT_READ|syscall.PROT_WRITE); err != nil { // a mapping of its own
		t.Fatal(err)
	}
	want := bytes.Repeat([]byte("park"), len(two)/4)
	copy(two, want)
	const kept = huge + huge/2
	if err := syscall.Madvise(two[kept:], syscall.MADV_DONTNEED); err != nil {
		t.Fatal(err)
	}
	at := reflect.ValueOf(two).Pointer()
	move(t.Context(), span{at, at + 2*huge}, func(time.Duration) {})
	if got := used(at + huge); got != huge/small/2 {
		t.Errorf("%d pages of the half that was in use are there, want %d", got, huge/small/2)
	}
	if !bytes.Equal(two[:kept], want[:kept]) {
		t.Error("the memory holds something else")
	}
	// The system may have no huge page to give.
	if got := hugeKiB(t, at); got != huge>>10 && collapse(at, huge) == 0 {
		t.Errorf("%d KiB are on huge pages, want %d", got, huge>>10)
	}
}

func TestMovesAreRareWhileMessagesFlow(t *testing.T) {
	const ms = time.Millisecond
	for _, tt := range []struct {
		name              string
		took, flows, want time.Duration
	}{
		{"no messages", 3 * ms, 0, 30 * ms},
		{"messages", 3 * ms, time.Hour, 600 * ms},
		{"they end", 3 * ms, 100 * ms, 430 * ms},
		{"a move that was held up", time.Second, time.Hour, interval},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			rest(t.Context(), tt.took, func() int64 { return int64(min(time.Since(began), tt.flows)) })
			if got := time.Since(began); got != tt.want {
				t.Errorf("%s: a rest of %v, want %v", tt.name, got, tt.want)
			}
		})
	}
}

// hugeKiB is how much is on huge pages of the mapping that begins at an address.
func hugeKiB(t *testing.T, at uintptr) (n int) {
	t.Helper()
	text, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), fmt.Sprintf("\n%x-", at))
	_, rest, _ = strings.Cut(rest, "AnonHugePages:")
	if _, err := fmt.Sscan(rest, &n); err != nil {
		t.Fatal(err)
	}
	return n
}
