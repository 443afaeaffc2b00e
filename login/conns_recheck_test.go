package login

import (
	"math/rand/v2"
	"net/netip"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/broker"
)

// The schedules find the same connections as a scan would, also when the settings change or a backend is down.
func TestRechecksMatchAScan(t *testing.T) {
	for seed := range uint64(30) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var s connRegistry
		now, ttl := time.Now(), time.Minute
		for step := range 600 {
			now = now.Add(time.Duration(rng.IntN(2000)) * time.Millisecond)
			if step%20 == 0 {
				if err := s.logIn(step, "", func() accessState { return factsOf(now) }); err != nil {
					t.Fatal(err)
				}
			}
			if rng.IntN(100) == 0 {
				ttl = time.Duration(rng.IntN(4)) * time.Minute
			}
			before, since := now.Add(-ttl), now.Add(-recheckRetryDelay)
			want := map[*connRecord]bool{}
			for _, p := range s.all {
				if p.confirmed.Before(before) && p.rechecked.Before(since) {
					want[p] = true
				}
			}
			due := s.startRechecks(before, since, now)
			for p := range due {
				if !want[p] {
					t.Fatalf("seed %d, step %d: client %s is not due", seed, step, p.client)
				}
				if rng.IntN(3) > 0 {
					s.finishRecheck(p, now, nil)
				}
			}
			if len(due) != len(want) {
				t.Fatalf("seed %d, step %d: %d are rechecked, want %d", seed, step, len(due), len(want))
			}
		}
	}
}

func TestConfirmedConnectionsAreNotVisited(t *testing.T) {
	var s connRegistry
	now, remote := time.Now(), netip.MustParseAddrPort("192.0.2.1:1")
	forget := s.add(nil, broker.ConnInfo{Remote: remote}, nil)
	login := authResult{confirmed: now, expires: now.Add(time.Hour)}
	read := func() accessState { return factsOf(now) }
	if err := s.admit(broker.Credentials{Address: remote}, login, read); err != nil {
		t.Fatal(err)
	}
	runTasks := func(step time.Duration) {
		for range 100 {
			now = now.Add(step)
			s.startRechecks(now.Add(-time.Hour), now.Add(-recheckRetryDelay), now)
			s.sweepExpired(read)
		}
	}
	if runTasks(time.Second); s.visits.Load() != 1 {
		t.Errorf("%d visits, want only the one after the login", s.visits.Load())
	}
	forget()
	if runTasks(time.Hour); s.visits.Load() != 1 {
		t.Error("a closed connection is still scheduled")
	}
}
