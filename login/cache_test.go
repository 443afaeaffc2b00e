package login

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// cacheNode is an Authenticator with only its cache and guard, on a simulated network.
type cacheNode struct {
	Authenticator
	hung, removed atomic.Bool
	requests      atomic.Int64
}

const cacheLatency = time.Second

func cacheNodes(t *testing.T, limit int) (a, b, c *cacheNode) {
	nodes := map[string]*cacheNode{"a": {}, "b": {}, "c": {}}
	for name, n := range nodes {
		n.cache = auth.NewMemory(auth.MemoryConfig{Limit: limit, OnRemember: func(e auth.Entry) { n.cacheSync.queueForPeers(e.Credential) }})
		n.guard = &abuseGuard{throttle: auth.NewThrottle(auth.ThrottleConfig{PerUser: 1}), sync: &throttleSync{ctx: t.Context(), peers: func() []string { return nil }}}
		n.cacheSync = &cacheSync{
			cache: n.cache, log: slog.New(slog.DiscardHandler), ctx: t.Context(),
			peers: func() []string {
				return slices.DeleteFunc([]string{"a", "b", "c"}, func(p string) bool { return p == name || nodes[p].removed.Load() })
			},
			pull: func(_ context.Context, peer string, offset int) ([]auth.Entry, error) {
				return nodes[peer].cache.Page(offset, pullPageSize), nodes[peer].reach()
			},
			push: func(_ context.Context, peer string, batch []auth.Entry) error {
				if err := nodes[peer].reach(); err != nil {
					return err
				}
				for _, e := range batch {
					nodes[peer].cache.Learn(e)
				}
				return nil
			},
		}
		t.Cleanup(n.cacheSync.wait)
	}
	return nodes["a"], nodes["b"], nodes["c"]
}

func (n *cacheNode) reach() error {
	n.requests.Add(1)
	if n.hung.Load() {
		time.Sleep(cluster.Timeout)
		return cluster.ErrNoResponse
	}
	time.Sleep(cacheLatency)
	return nil
}

func giveKey(nodes ...*cacheNode) {
	for _, n := range nodes {
		n.cacheSync.setKey(1, []byte("key"))
	}
}

func (n *cacheNode) verified(users int) {
	for i := range users {
		n.cache.Remember(fmt.Sprint("user", i), 1, nil)
	}
}

func (n *cacheNode) connect(user, address string) broker.Credentials {
	c := broker.Credentials{Username: user, Address: netip.MustParseAddrPort(address)}
	n.conns.add(nil, broker.ConnInfo{Remote: c.Address}, nil)
	return c
}

// admit marks the connection as one that has logged in with the user's first password.
func (n *cacheNode) admit(c broker.Credentials) {
	p := n.conns.all[connKey{c.Listener, c.Address, c.Conn}]
	p.authResult, p.admitted = authResult{user: c.Username, passwordID: 1, version: 1}, true
}

func TestCacheReachesPeerAfterPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const users = 5 * maxPushBatch
		a, b, c := cacheNodes(t, 0)
		giveKey(a, b, c)
		time.Sleep(time.Minute)
		b.hung.Store(true)
		a.verified(users)
		time.Sleep(cluster.Timeout)
		if b.cache.Len() != 0 || c.cache.Len() != users {
			t.Fatalf("the hung peer has %d entries, the healthy one %d", b.cache.Len(), c.cache.Len())
		}
		b.hung.Store(false)
		time.Sleep(400 * 24 * time.Hour)
		if b.cache.Len() != users || !b.cache.Known("user0", 1, nil) {
			t.Errorf("after the partition, the peer has %d of %d entries", b.cache.Len(), users)
		}
	})
}

// The pages take longer than pullTimeout in all, and the other peer is empty or hangs.
func TestStartingNodeWaitsForWholeCache(t *testing.T) {
	for _, hung := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			const users = 4*pullPageSize + 1
			a, b, c := cacheNodes(t, 0)
			giveKey(a)
			a.verified(users)
			time.Sleep(time.Hour)
			if c.CachesReady() {
				t.Fatal("ready without a key")
			}
			b.hung.Store(hung)
			giveKey(c)
			ctx, cancel := context.WithTimeout(t.Context(), cluster.Timeout-time.Second)
			defer cancel()
			if err := cluster.Await(ctx, minRetryDelay, c.CachesReady); err != nil || c.cache.Len() != users {
				t.Errorf("hung %v: ready with %d of %d entries: %v", hung, c.cache.Len(), users, err)
			}
		})
	}
}

func TestRemovedPeerIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, _ := cacheNodes(t, 0)
		b.hung.Store(true)
		giveKey(a)
		b.removed.Store(true)
		time.Sleep(time.Hour)
		if n := b.requests.Load(); n != 1 {
			t.Errorf("%d requests went to the removed peer", n)
		}
	})
}

func TestConnectedUserIsNotEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := cacheNodes(t, 5)
		giveKey(a, b, c)
		a.cache.Remember("connected", 1, nil)
		a.cache.Remember("gone", 1, nil)
		a.admit(a.connect("connected", "192.0.2.1:1"))
		for i := range 50 {
			a.refreshConnected()
			b.cache.Remember(fmt.Sprint("visitor", i), 1, nil)
			time.Sleep(refreshInterval)
		}
		for i, n := range []*cacheNode{a, b, c} {
			if !n.cache.Known("connected", 1, nil) || n.cache.Known("gone", 1, nil) || n.cache.Len() != 5 {
				t.Errorf("node %d has %v", i, n.cache.Page(0, 10))
			}
		}
	})
}

func TestConnectedClientStaysTrusted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _, _ := cacheNodes(t, 0)
		device, guesser := a.connect("device", "192.0.2.1:1"), a.connect("device", "192.0.2.2:1")
		a.admit(device)
		for range 40 * 24 * time.Hour / refreshInterval {
			a.refreshConnected()
			time.Sleep(refreshInterval)
		}
		trial, err := a.guard.throttle.Begin(t.Context(), auth.Login{Address: guesser.Address.Addr(), User: "device", Secret: 1})
		if err != nil {
			t.Fatal(err)
		}
		trial.End(auth.Wrong)
		for address, want := range map[netip.Addr]bool{device.Address.Addr(): true, guesser.Address.Addr(): false} {
			_, err := a.guard.throttle.Begin(t.Context(), auth.Login{Address: address, User: "device", Secret: 2})
			allowed, spared := err == nil, a.guard.throttle.InUse(address)
			if allowed != want || spared != want {
				t.Errorf("%v: may log in %v, exempt from bans %v, want %v", address, allowed, spared, want)
			}
		}
	})
}

func TestOutdatedEntriesAreErased(t *testing.T) {
	a := &Authenticator{shared: shared{cache: auth.NewMemory(auth.MemoryConfig{})}}
	a.cache.SetKey(1, []byte("key"))
	at := func(index uint64) uint64 { return uint64(session.At(index, 0)) }
	for user, index := range map[string]uint64{"same": 3, "changed": 3, "removed": 3, "ahead": 11} {
		a.cache.Remember(user, at(index), nil)
	}
	a.dropOutdatedPasswords(10, auth.NewPolicy(1, slices.Values([]auth.User{{Name: "same", Hash: "h", Version: at(3)}, {Name: "changed", Hash: "h", Version: at(10)}}), nil))
	if a.cache.Len() != 2 || !a.cache.Known("same", at(3), nil) || !a.cache.Known("ahead", at(11), nil) {
		t.Error(a.cache.Page(0, 10))
	}
}

func TestCacheLimit(t *testing.T) {
	for memory, want := range map[uint64]int{0: 10_000, 400 << 20: 102_400, 4 << 30: 1 << 20, math.MaxInt64: 4_000_000} {
		if got := maxCacheEntries(memory); got != want {
			t.Errorf("%d bytes: %d entries, want %d", memory, got, want)
		}
	}
}
