package gossip

import (
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"time"
)

// repairLimit allows for one round of contacts on each of the two links around a broken one.
const repairLimit = 2*(contactInterval+contactInterval/4) + time.Second

// restartBehindABrokenLink restarts node b many times while it reaches only c, and while all nodes change their digests. That is
// when memberlist loses broadcasts. After each restart it calls check with the digest that all have.
func restartBehindABrokenLink(t *testing.T, p *park, check func(a *Gossip, d Digest)) {
	t.Helper()
	// The race detector can crash if two threads run timers of one bubble at once, which so many timers make likely.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	restarts := 1000
	if testing.Short() {
		restarts = 50
	}
	a, b, c := met(t, p)
	p.breakLink("a", "b")
	random, d := rand.New(rand.NewPCG(1, 2)), Digest{LogID: 1}
	changeDigests := func(nodes ...*Gossip) {
		d.Version++
		for _, i := range random.Perm(len(nodes)) {
			time.Sleep(time.Duration(random.Int64N(int64(gossipInterval / 2)))) // Several changes share a round of gossip.
			nodes[i].SetDigest(d)
		}
	}
	for range restarts {
		if err := b.Close(); err != nil {
			t.Fatal(err)
		}
		within(t, time.Minute, "a knows that b has left", func() bool { return !a.IsAlive("b") })
		changeDigests(a, c)
		b = p.open("b")
		changeDigests(a, b, c)
		check(a, d)
	}
}

func TestRestartIsNoticedAcrossABrokenLink(t *testing.T) {
	bubble(t, func(t *testing.T, p *park) {
		restartBehindABrokenLink(t, p, func(a *Gossip, _ Digest) {
			within(t, repairLimit, "a knows that b is alive", func() bool { return a.IsAlive("b") })
		})
	})
}

func TestWholeClusterMakesNoContacts(t *testing.T) {
	bubble(t, func(t *testing.T, p *park) {
		a, _, _ := met(t, p)
		if members := a.membersToContact(); len(members) > 0 {
			t.Errorf("a contacts %v", members)
		}
		p.isolate(1, "c")
		within(t, 20*time.Second, "a has found c dead", func() bool { return !a.IsAlive("c") })
		if members := a.membersToContact(); !slices.Equal(members, []string{"c", "b"}) {
			t.Errorf("without c, a contacts %v", members)
		}
	})
}
