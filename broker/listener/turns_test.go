package listener

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"github.com/mqcluster/mqcluster/test/support/require"
)

// Clients arrive far faster than turns end, and some give up while they wait.
func TestTurnsAreLimitedAndNeverLost(t *testing.T) {
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			within := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
			var turns turnSemaphore
			var holding, served, dropped atomic.Int32
			var all sync.WaitGroup
			for i := range 2000 {
				arrival, patience, claim := within(3*time.Second), within(30*time.Second), within(2*time.Second)
				all.Go(func() {
					time.Sleep(arrival) // of synctest: spreads the arrivals
					began := time.Now()
					granted := turns.acquire(netip.AddrFrom4([4]byte{127, 0, 0, byte(i)}), func() bool { return time.Since(began) > patience })
					if waited := time.Since(began); granted == (waited > patience) || waited > patience+turnPollInterval {
						t.Errorf("seed %d: granted: %v after %v, to a client that waits for %v", seed, granted, waited, patience)
					}
					if !granted {
						dropped.Add(1)
						return
					}
					if n := holding.Add(1); n > maxTurns {
						t.Errorf("seed %d: %d turns at once", seed, n)
					}
					time.Sleep(claim) // of synctest: the cluster applies the claim
					holding.Add(-1)
					served.Add(1)
					turns.release()
				})
			}
			time.Sleep(3 * time.Second) // of synctest: until all have arrived
			if !turns.isBacklogged() {
				t.Errorf("seed %d: the storm is not reported to the pacer", seed)
			}
			all.Wait()
			if turns.taken != 0 || turns.waiting.n != 0 || turns.isBacklogged() || served.Load() <= maxTurns || dropped.Load() == 0 {
				t.Errorf("seed %d: %d turns taken, %d waiting, %d served, %d dropped", seed, turns.taken, turns.waiting.n, served.Load(), dropped.Load())
			}
		})
	}
}

// takeAllTurns returns a function that ends the turns again.
func takeAllTurns(a *Admission) (release func()) {
	for range maxTurns {
		a.turns.acquire(netip.Addr{}, nil)
	}
	return func() {
		for range maxTurns {
			a.turns.release()
		}
	}
}

func TestAcceptWaitsWhileClientsDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var struggling atomic.Bool
		a := NewAdmission(AdmissionConfig{Struggling: struggling.Load})
		timeToAccept := func(n int) time.Duration {
			began := time.Now()
			for range n {
				a.paceAccept(t.Context())
			}
			return time.Since(began).Round(time.Second)
		}
		release := takeAllTurns(a)
		if d := timeToAccept(10_000); d != 0 {
			t.Errorf("a node that keeps up took %v", d)
		}
		for range maxTurns + 1 {
			go a.turns.acquire(netip.Addr{}, func() bool { return false })
		}
		synctest.Wait()
		time.AfterFunc(3*time.Second, release)
		if d := timeToAccept(1); d != 3*time.Second {
			t.Errorf("accepted after %v, but the queue of clients moved after 3 s", d)
		}
		struggling.Store(true)
		if d := timeToAccept(12 * slowAcceptRate * runtime.GOMAXPROCS(0)); d != 10*time.Second {
			t.Errorf("a struggling node took %v for its burst and 10 s of connections", d)
		}
		a.turns.release() // for the last one
	})
}

// Closing a WebSocket leaves its socket open for a moment.
func TestClosedWebSocketGetsNoTurn(t *testing.T) {
	admission, granted := NewAdmission(AdmissionConfig{}), make(chan bool)
	h := open(t, Config{Kind: KindWS}, func(h *harness, d *Deps) {
		d.Admission = admission
		h.serve = func(_ context.Context, c net.Conn, info Info) {
			_ = c.Close()
			granted <- info.AwaitTurn(func() bool { return false }) != nil
		}
	})
	release := takeAllTurns(admission)
	c, _, err := h.dialWeb(t, KindWS, &websocket.DialOptions{Subprotocols: []string{"mqtt"}})
	require.NoError(t, err)
	defer func() { _ = c.CloseNow() }()
	eventually(t, "the client waits for its turn", func() bool {
		admission.turns.mu.Lock()
		defer admission.turns.mu.Unlock()
		return admission.turns.waiting.n == 1
	})
	if release(); <-granted {
		t.Error("a connection that the node has closed got a turn")
	}
}
