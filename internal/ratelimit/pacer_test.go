package ratelimit

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// TestPacerHoldsInEveryWindow has concurrent senders that pause at random, and replaces the Pacer as an edit does.
func TestPacerHoldsInEveryWindow(t *testing.T) {
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			count := []int{1, 2, 20, 100, 500}[seed%5]
			period := []time.Duration{time.Second, time.Minute, time.Hour}[seed%3]
			var mu sync.Mutex
			var times []time.Time
			for range 3 {
				p := NewPacer(count, period)
				var senders sync.WaitGroup
				for range 4 {
					pauseAt, pause := random.IntN(count), time.Duration(random.Int64N(int64(3*period)))
					senders.Go(func() {
						for i := range count {
							if i == pauseAt {
								time.Sleep(pause) // An idle Pacer must not save up a burst.
							}
							if err := p.Take(t.Context()); err != nil {
								t.Error(err)
							}
							mu.Lock()
							times = append(times, time.Now())
							mu.Unlock()
						}
					})
				}
				senders.Wait()
			}
			for i := count; i < len(times); i++ {
				if span := times[i].Sub(times[i-count]); span <= period {
					t.Fatalf("seed %d: %d events within %v, at a rate of %d in %v", seed, count+1, span, count, period)
				}
			}
		})
	}
}

func TestPacerMakesUpForLateTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, sent := NewPacer(10_000, time.Second), 0
		for range 1000 {
			time.Sleep(time.Millisecond) // the resolution of a real timer
			for ; p.Delay(0) == 0; sent++ {
				p.Record()
			}
		}
		if sent < 9500 || sent > 10_000 {
			t.Errorf("%d events in a second", sent)
		}
	})
}

func TestPacerReportsAndEndsAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		none, p := NewPacer(0, time.Second), NewPacer(1, time.Hour)
		if none.Record(); none.Take(t.Context()) != nil || none.Delay(5) != 0 || none.IsDelaying() || p.IsDelaying() {
			t.Fatal("a Pacer without a limit or without events delays")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := p.Take(ctx); !errors.Is(err, context.DeadlineExceeded) || !p.IsDelaying() {
			t.Errorf("%v, delaying: %v", err, p.IsDelaying())
		}
	})
}
