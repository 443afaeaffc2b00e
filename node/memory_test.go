package node

import (
	"bytes"
	"log/slog"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Memory is low above one threshold and recovers only below a lower one. Each change is logged once.
func TestMemoryIsShort(t *testing.T) {
	var out bytes.Buffer
	m := &memoryMonitor{limit: 1000, log: slog.New(slog.NewTextHandler(&out, nil))}
	for _, step := range []struct {
		used  uint64
		short bool
	}{{700, false}, {800, false}, {801, true}, {900, true}, {760, true}, {749, false}, {790, false}, {900, true}} {
		if m.setUsed(step.used); m.low.Load() != step.short {
			t.Errorf("short is %v at %d of 1000, want %v", m.low.Load(), step.used, step.short)
		}
	}
	if n := strings.Count(out.String(), "memory is low"); n != 2 {
		t.Errorf("it was said %d times, want 2:\n%s", n, out.String())
	}
}

// Memory is low only if it stays so in a collection during which no client reads from disk.
func TestGarbageOfReadsDoesNotMakeMemoryLow(t *testing.T) {
	const room = 128 << 20
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for _, tt := range []struct{ isReading, isGarbage, low bool }{{true, true, false}, {true, false, true}, {false, true, true}} {
		m, err := newMemoryMonitor(1<<40, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
		if err != nil {
			t.Fatal(err)
		}
		runtime.GC()
		m.sample()
		m.limit = uint64(float64(m.used.Load()+room) / lowMemoryAbove)
		held := new(make([]byte, 2*room))
		runtime.GC()
		m.setPauseReads(func(during func()) bool {
			if tt.isGarbage {
				*held = nil
			}
			if tt.isReading {
				during()
			}
			return tt.isReading
		})
		if m.sample(); m.low.Load() != tt.low {
			t.Errorf("%+v: low is %v", tt, !tt.low)
		}
		runtime.KeepAlive(held)
	}
}

// The runtime has every figure that is asked for, and what is there can be read.
func TestMemoryInUse(t *testing.T) {
	m, err := newMemoryMonitor(1<<40, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	m.sample()
	if used := m.used.Load(); used < 1<<20 || used > 1<<38 {
		t.Errorf("%d bytes are in use", used)
	}
	for _, s := range m.samples {
		if s.Value.Kind() == 0 {
			t.Errorf("the runtime does not know %s", s.Name)
		}
	}
	if availableMemory(os.DirFS("/")) == 0 {
		t.Error("nothing is known of the memory there is")
	}
}

// What the process has outside of Go's runtime is taken off the runtime's limit at once, and
// given back slowly.
func TestMemoryOutside(t *testing.T) {
	was := debug.SetMemoryLimit(-1)
	defer debug.SetMemoryLimit(was)
	m := &memoryMonitor{limit: 512 << 20}
	for _, step := range []struct{ outside, most, least int64 }{ // MiB
		{0, 480, 480}, {100, 380, 380}, {0, 385, 381}, {400, 224, 224},
	} {
		m.setRuntimeLimit(uint64(step.outside) << 20)
		for range 2 {
			m.setRuntimeLimit(0)
		}
		if soft := debug.SetMemoryLimit(-1) >> 20; soft > step.most || soft < step.least {
			t.Errorf("%d MiB outside: the runtime may have %d, want %d to %d", step.outside, soft, step.least, step.most)
		}
	}
}

// A node with little in use collects seldom, one with much holds little beside it.
func TestGarbagePercent(t *testing.T) {
	for _, tt := range []struct {
		live, limit uint64 // MiB
		want        int
	}{
		{0, 8192, maxGCPercent}, {4, 8192, maxGCPercent}, {160, 8192, 120}, {176, 8192, 100}, {220, 8192, 60}, {1024, 8192, minGCPercent},
		{64, 512, 100}, {128, 512, minGCPercent},
	} {
		if got := gcPercent(tt.live<<20, tt.limit<<20, 0); got != tt.want {
			t.Errorf("%d MiB of %d in use: %d %%, want %d", tt.live, tt.limit, got, tt.want)
		}
	}
}

func TestTrafficAllowsMoreGarbage(t *testing.T) {
	if got := gcPercent(24<<20, 8<<30, 5<<10); got != 1000 {
		t.Errorf("5,120 clients in 24 MiB: %d %%, want 1000", got)
	}
	synctest.Test(t, func(t *testing.T) {
		var m memoryMonitor
		for _, tt := range []struct {
			what     string
			after    time.Duration
			messages int64
			hashes   int64
			limit    uint64
			want     int
		}{
			{"silent clients", time.Second, 10, 0, 8 << 30, minGCPercent},
			{"traffic", time.Second, 1000, 0, 8 << 30, 200},
			{"a pause", 10 * time.Second, 1000, 0, 8 << 30, 200},
			{"a small machine", time.Second, 2000, 0, 1 << 30, minGCPercent},
			{"silence", 2 * time.Minute, 2000, 0, 8 << 30, minGCPercent},
			{"one login", time.Second, 2000, 1, 8 << 30, minGCPercent},
			{"the first logins of a fleet", time.Second, 2000, 11, 8 << 30, 200},
		} {
			time.Sleep(tt.after) // moves the bubble's clock, by which traffic ends
			m.recordTraffic(tt.messages, tt.hashes, 16<<10)
			if got := gcPercent(384<<20, tt.limit, m.clients.Load()); got != tt.want {
				t.Errorf("%s: %d %%, want %d", tt.what, got, tt.want)
			}
		}
	})
}
