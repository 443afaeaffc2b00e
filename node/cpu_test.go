package node

import (
	"runtime"
	"strings"
	"testing"
)

func TestBusyMachine(t *testing.T) {
	var p cpuMonitor
	var messages, claims int64
	now := cpuTime{spare: 5000, all: 10_000}
	for i, look := range []struct {
		messages, claims int64
		spare            uint64 // of 100
		want             bool
	}{
		{1000, 0, 0, false}, // the time before the traffic may have been spent on logins
		{1000, 0, 25, false},
		{1000, 0, 0, false}, // a storm begins
		{1000, 50, 0, false},
		{1000, 500, 0, false},
		{1000, 500, 0, false},
		{1000, 10, 15, false},
		{1000, 10, 15, false},
		{1000, 10, 15, true},
		{1000, 500, 0, true}, // a storm on a machine that was busy
		{1000, 0, 30, true},
		{1000, 0, 40, false},
		{1000, 0, 0, false},
		{1000, 0, 25, false},
		{1000, 0, 0, false},
		{1000, 0, 0, false},
		{1000, 0, 0, true},
		{10, 0, 0, false},
		{1000, 0, 0, false},
		{1000, 0, 0, false},
	} {
		messages, claims, now = messages+look.messages, claims+look.claims, cpuTime{now.spare + look.spare, now.all + 100}
		got := p.poll(activity{messages, claims, 0}, func() cpuTime {
			if look.messages < minTraffic && !p.saturated {
				t.Errorf("look %d: a node without traffic asks the kernel", i)
			}
			return now
		})
		if got != look.want {
			t.Errorf("look %d, %d%% spare: busy is %v", i, look.spare, got)
		}
	}
	if p.poll(activity{messages + 1000, claims, 0}, func() cpuTime { return cpuTime{} }) {
		t.Error("a machine that does not tell is busy")
	}
}

func TestSaturationNeedsLoginsAndABusyMachine(t *testing.T) {
	var p cpuMonitor
	var counts activity
	now := cpuTime{spare: 5000, all: 10_000}
	for i, poll := range []struct {
		attempts int64
		spare    uint64 // of 100
		want     bool
	}{
		{500, 0, false}, {500, 90, false}, {500, 30, false}, {500, 5, true}, {500, 30, true}, {500, 50, false}, {500, 0, true},
		// A pause between two waves of logins counts only while the machine stays busy, and not without limit.
		{10, 0, true}, {10, 50, false}, {10, 0, false}, {500, 0, false}, {500, 0, true},
		{0, 0, true}, {0, 0, true}, {0, 0, true}, {0, 0, true}, {0, 0, true}, {0, 0, true}, {0, 0, true}, {0, 0, true}, {0, 0, false},
	} {
		counts.attempts, now = counts.attempts+poll.attempts, cpuTime{now.spare + poll.spare, now.all + 100}
		if p.poll(counts, func() cpuTime { return now }); p.saturated != poll.want {
			t.Errorf("poll %d, %+v: saturated is %v", i, poll, p.saturated)
		}
	}
}

func TestCPUTime(t *testing.T) {
	for text, want := range map[string]cpuTime{
		"cpu  1 2 4 8 16 32 64 128 256 512\ncpu0 1 2 4 8 16 32 64 128 256 512\n": {2 + 8 + 16, 127},
		"cpu  1 2 4 8\n": {},
		"":               {},
	} {
		if got := parseCPUTime(strings.NewReader(text)); got != want {
			t.Errorf("%q: %+v, want %+v", text, got, want)
		}
	}
	if got := readCPUTime(); runtime.GOOS == "linux" && (got.all == 0 || got.spare > got.all) {
		t.Errorf("this machine: %+v", got)
	}
}
