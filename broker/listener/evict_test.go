package listener

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/test/support/seed"
)

func waiting(b *Budget) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.queue.n
}

// fleet is devices that connect through a Budget, and retry about a second after a failure.
type fleet struct {
	size, sources int
	network       byte          // tells the sources of two fleets apart
	needs         time.Duration // from getting a place to CONNECT; 0: it never comes
	patience      time.Duration // from the dial to giving up; 0: no limit
	sends         int           // bytes, spread over needs

	in, evicted atomic.Int64
}

const fleetTimeout = 90 * time.Second // the default of limits.connect_timeout

// start returns a function that waits until all devices are in or ctx has ended.
func (f *fleet) start(ctx context.Context, t *testing.T, b *Budget) (wait func()) {
	var all sync.WaitGroup
	base := seed.Get(t)
	for i := range f.size {
		n, random := i%f.sources, rand.New(rand.NewPCG(base, uint64(f.network)<<32|uint64(i)))
		source := netip.AddrFrom4([4]byte{10, f.network, byte(n >> 8), byte(n)})
		all.Go(func() {
			for sleep(ctx, time.Second/2+time.Duration(random.Int64N(int64(time.Second)))) {
				if f.try(ctx, b, source) {
					f.in.Add(1)
					return
				}
			}
		})
	}
	return all.Wait
}

func (f *fleet) try(ctx context.Context, b *Budget, source netip.Addr) bool {
	conn, hangUp := context.WithCancel(ctx)
	defer hangUp()
	if f.patience > 0 {
		defer time.AfterFunc(f.patience, hangUp).Stop()
	}
	s, err := b.acquire(conn, source, func(error) { f.evicted.Add(1); hangUp() })
	if err != nil {
		return false
	}
	defer s.release()
	if f.needs == 0 {
		sleep(conn, fleetTimeout)
		return false
	}
	const steps = 4
	for range steps {
		if !sleep(conn, f.needs/steps) || s.chargeBytes(f.sends/steps) != nil {
			return false
		}
	}
	return true
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

const (
	fleetPlaces = 100
	fleetBytes  = fleetPlaces * 16 << 10
)

// However slow a fleet is and however it is spread over addresses, all of it gets in.
func TestStormMakesProgress(t *testing.T) {
	for name, tt := range map[string]struct {
		fleet   *fleet
		within  time.Duration
		evicted bool // some may be
	}{
		"one address":          {&fleet{size: 1000, sources: 1, needs: 3 * time.Second}, time.Minute, false},
		"own addresses":        {&fleet{size: 1000, sources: 1000, needs: 8 * time.Second}, 2 * time.Minute, false},
		"four addresses":       {&fleet{size: 1000, sources: 4, needs: 8 * time.Second}, 2 * time.Minute, true},
		"nearly the timeout":   {&fleet{size: 500, sources: 1, needs: 85 * time.Second}, 20 * time.Minute, true},
		"slow, own addresses":  {&fleet{size: 500, sources: 500, needs: 40 * time.Second}, 10 * time.Minute, true},
		"impatient":            {&fleet{size: 1000, sources: 4, needs: 8 * time.Second, patience: 10 * time.Second}, 10 * time.Minute, true},
		"impatient, addresses": {&fleet{size: 1000, sources: 1000, needs: 8 * time.Second, patience: 10 * time.Second}, 10 * time.Minute, false},
		"large CONNECTs":       {&fleet{size: 500, sources: 500, needs: 8 * time.Second, sends: 60 << 10}, 10 * time.Minute, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), tt.within)
				defer cancel()
				f, b, start := tt.fleet, NewBudget(fleetPlaces, fleetBytes), time.Now()
				f.start(ctx, t, b)()
				t.Logf("%d in after %v, %d evictions", f.in.Load(), time.Since(start), f.evicted.Load())
				if f.in.Load() != int64(f.size) || f.evicted.Load() > 0 && !tt.evicted {
					t.Fail()
				}
				if n, bytes := b.Used(); n != 0 || bytes != 0 || b.silent.Len()+len(b.sources)+len(b.heavy)+b.queue.n != 0 {
					t.Errorf("left over: %d places, %d bytes, %d sources, %d crowds", n, bytes, len(b.sources), len(b.heavy))
				}
			})
		})
	}
}

// A flood of silent connections holds no more than the places and the queue, and devices get in
// beside it.
func TestFloodDoesNotKeepDevicesOut(t *testing.T) {
	for name, tt := range map[string]struct {
		flood, devices *fleet
		within         time.Duration
		evicted        bool // some devices may be
	}{
		"one source, quick devices": {&fleet{size: 600, sources: 1}, &fleet{size: 20, sources: 20, network: 1, needs: time.Millisecond}, 2 * time.Second, false},
		"one source, a slow site":   {&fleet{size: 600, sources: 1}, &fleet{size: 100, sources: 1, network: 1, needs: 8 * time.Second}, time.Minute, false},
		"one source, slow modems":   {&fleet{size: 600, sources: 1}, &fleet{size: 5, sources: 5, network: 1, needs: 40 * time.Second}, time.Minute, false},
		"four sources":              {&fleet{size: 800, sources: 4}, &fleet{size: 20, sources: 20, network: 1, needs: time.Second}, 5 * time.Second, false},
		"many sources":              {&fleet{size: 300, sources: 300}, &fleet{size: 20, sources: 20, network: 1, needs: time.Second}, 3 * time.Minute, false},
		"the devices' own source":   {&fleet{size: 300, sources: 1}, &fleet{size: 20, sources: 1, needs: time.Second}, 3 * time.Minute, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := NewBudget(fleetPlaces, fleetBytes)
				flooding, stop := context.WithCancel(t.Context())
				defer tt.flood.start(flooding, t, b)()
				defer stop()
				time.Sleep(3 * time.Second)
				most := maxWaitersPerSlot * fleetPlaces
				if tt.flood.sources == 1 {
					most /= 2
				}
				if n, _ := b.Used(); n != fleetPlaces || waiting(b) > most {
					t.Errorf("the flood has %d places and %d waiting", n, waiting(b))
				}
				ctx, cancel := context.WithTimeout(t.Context(), tt.within)
				defer cancel()
				f, start := tt.devices, time.Now()
				f.start(ctx, t, b)()
				t.Logf("%d in after %v, %d evictions", f.in.Load(), time.Since(start), f.evicted.Load())
				if f.in.Load() != int64(f.size) || f.evicted.Load() > 0 && !tt.evicted {
					t.Fail()
				}
			})
		})
	}
}

// A connection is not evicted while it waits for this node, and that wait is not held against it.
func TestWaitForNodeIsNoSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBudget(2, 1<<20)
		_, oldest := take(t, b)
		s, held := take(t, b)
		s.setWaitingForNode(true)
		time.AfterFunc(time.Minute, func() { s.setWaitingForNode(false) })
		start := time.Now()
		take(t, b)
		if d := time.Since(start); d != time.Minute+staleTimeout || oldest.why != nil {
			t.Errorf("after %v; the oldest: %v", d, oldest.why)
		}
		if synctest.Wait(); held.why != errEvicted {
			t.Errorf("the younger one: %v", held.why)
		}
	})
}
