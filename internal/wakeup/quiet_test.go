package wakeup

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestTicksFallTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		midnight := time.Now()
		time.Sleep(30 * time.Millisecond) // of synctest
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		var got []int64
		for now := range Ticks(ctx, 100*time.Millisecond) {
			got = append(got, now.Sub(midnight).Milliseconds())
		}
		if !slices.Equal(got, []int64{100, 200, 300}) {
			t.Errorf("ticks at %v ms", got)
		}
	})
}

func TestOnSignalSkipsIdleTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		midnight, wake := time.Now(), make(chan struct{}, 1)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Second)
		defer cancel()
		time.AfterFunc(10300*time.Millisecond, func() { Signal(wake) })
		var got []float64
		OnSignal(ctx, time.Second, wake, func(context.Context) time.Duration {
			if got = append(got, time.Since(midnight).Seconds()); len(got) == 2 {
				return 0
			}
			return time.Minute
		})
		// The start, the tick after the signal, a retry, and the end of an idle minute.
		if want := []float64{0, 11, 12, 72}; !slices.Equal(got, want) {
			t.Errorf("calls at %v s, want %v", got, want)
		}
	})
}
