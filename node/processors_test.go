package node

import (
	"runtime"
	"strings"
	"testing"
)

func TestBusyMachine(t *testing.T) {
	var p processors
	var messages int64
	now := cpuTime{spare: 5000, all: 10_000}
	for i, second := range []struct {
		messages int64
		spare    uint64 // of 100
		want     bool
	}{
		{1000, 0, false}, // the second in which traffic began may have been spent on logins
		{1000, 25, false},
		{1000, 15, true},
		{1000, 30, true},
		{1000, 40, false},
		{1000, 25, false},
		{1000, 0, true},
		{10, 0, false},
		{1000, 0, false},
		{1000, 0, true},
	} {
		messages, now = messages+second.messages, cpuTime{now.spare + second.spare, now.all + 100}
		got := p.look(messages, func() cpuTime {
			if second.messages < trafficMessages {
				t.Errorf("second %d: a node without traffic asks the kernel", i)
			}
			return now
		})
		if got != second.want {
			t.Errorf("second %d, %d%% spare: busy is %v", i, second.spare, got)
		}
	}
	if p.look(messages+1000, func() cpuTime { return cpuTime{} }) {
		t.Error("a machine that does not tell is busy")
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
	if got := machineTime(); runtime.GOOS == "linux" && (got.all == 0 || got.spare > got.all) {
		t.Errorf("this machine: %+v", got)
	}
}
