package node

import (
	"math"
	"testing"
)

func TestLoginBudgetFollowsMemory(t *testing.T) {
	for _, tt := range []struct {
		memory             uint64
		configured, places int
		bytes              int64
	}{
		{32 << 20, 0, 250, 4 << 20},
		{512 << 20, 0, 1024, 16 << 20},
		{6 << 30, 0, 12288, 192 << 20},
		{math.MaxInt64, 0, 100_000, 100_000 * 16 << 10},
		{512 << 20, 7, 7, 16 << 20},
		{512 << 20, 10240, 10240, 40 << 20},
	} {
		if places, bytes := loginBudget(tt.memory, tt.configured); places != tt.places || bytes != tt.bytes {
			t.Errorf("%d bytes of memory, %d configured: %d places and %d bytes, want %d and %d", tt.memory, tt.configured, places, bytes, tt.places, tt.bytes)
		}
	}
}
