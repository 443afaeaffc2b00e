package login

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// refreshInterval is how often an open connection is recorded as a fresh login. It must be well below the
// hour for which the throttle treats an address as in use.
const refreshInterval = 10 * time.Minute

// maxCacheEntries returns the capacity of the password cache for a memory limit in bytes. An entry takes
// about 200 bytes, so a full cache takes about 5% of the limit.
func maxCacheEntries(memoryLimit uint64) int {
	return int(min(max(memoryLimit/4096, 10_000), 4_000_000))
}

// pageRequest requests the page of a peer's password cache that begins at the offset After.
type pageRequest struct {
	After int `json:"after"`
}

// openCache creates the password cache, and registers its metric and the RPCs that share it with the peers.
func (a *Authenticator) openCache(memoryLimit uint64) error {
	a.cache = auth.NewMemory(auth.MemoryConfig{
		Limit: maxCacheEntries(memoryLimit), OnRemember: func(e auth.Entry) { a.cacheSync.queueForPeers(e.Credential) },
	})
	push := cluster.Serve(a.cluster, "/v1/remember", func(_ context.Context, batch []auth.Entry) (cluster.None, error) {
		for _, e := range batch {
			a.cache.Learn(e)
		}
		return cluster.None{}, nil
	})
	pull := cluster.Serve(a.cluster, "/v1/recall", func(_ context.Context, r pageRequest) ([]auth.Entry, error) {
		return a.cache.Page(r.After, pullPageSize), nil
	})
	a.cacheSync = &cacheSync{
		cache: a.cache, peers: a.cluster.OtherNodes, log: a.log, ctx: a.ctx,
		pull: func(ctx context.Context, peer string, offset int) ([]auth.Entry, error) {
			return pull.CallNode(ctx, peer, pageRequest{offset})
		},
		push: func(ctx context.Context, peer string, batch []auth.Entry) error {
			_, err := push.CallNode(ctx, peer, batch)
			return err
		},
	}
	return a.reg.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "mqcluster_node_password_cache_entries", Help: "Verified passwords that are cached on this node.",
	}, func() float64 { return float64(a.cache.Len()) }))
}

// CachesReady reports whether the password cache and the login throttle have been copied from the peers, or
// waiting has timed out. A load balancer sends a restarted node most new connections, and each would
// otherwise cost a hash and count as an unknown client. Call it only while the node has a lease.
func (a *Authenticator) CachesReady() bool {
	cache, throttle := a.cacheSync.isReady(), a.guard.sync.isReady() // call both, because the first call starts copying
	return cache && throttle
}

// refreshLoop periodically prunes the password cache and the stored logins, and calls refreshConnected.
func (a *Authenticator) refreshLoop() {
	for backoff.Sleep(a.ctx, refreshInterval) {
		applied := a.store.AppliedIndex() // read before the policy, which is then at least as new
		a.dropOutdatedPasswords(applied, a.store.Policy())
		a.refreshConnected()
		if a.cluster.IsLeader() {
			a.Backends.forgetLogins(a.ctx)
		}
	}
}

// dropOutdatedPasswords removes the cache entries of changed passwords and removed users, which already match
// no login. It keeps entries from peers that have applied more of the Raft log than this node.
func (a *Authenticator) dropOutdatedPasswords(applied uint64, policy *auth.Policy) {
	ofClients := map[auth.Credential]bool{}
	for l := range policy.EachClientLogin {
		for _, p := range (auth.User{Passwords: l.Passwords}).ValidPasswords() {
			ofClients[auth.Credential{User: l.User, Version: p.ID}] = true
		}
	}
	a.cache.DeleteFunc(func(e auth.Entry) bool {
		u, _ := policy.User(e.User)
		valid := ofClients[e.Credential] || slices.ContainsFunc(u.ValidPasswords(), func(p auth.Password) bool { return p.ID == e.Version })
		return !valid && session.Pos(e.Version).Index() < applied
	})
}

// refreshConnected renews the throttle and password cache entries of every connected client, as a new login
// would. Otherwise the most stable clients would be the first to be forgotten.
func (a *Authenticator) refreshConnected() {
	var passwords []auth.Credential
	for _, c := range a.conns.connectedUsers() {
		a.guard.throttle.Succeeded(problems.Source(c.address), c.User, c.client)
		if _, ok := a.cache.Touch(c.Credential); ok {
			passwords = append(passwords, c.Credential)
		}
	}
	a.cacheSync.queueForPeers(passwords...)
}

const (
	// A page of pullPageSize entries is about 2 MB. The size is part of the protocol: a shorter page is the last.
	pullPageSize = 10_000
	maxPushBatch = 1024
	// The delay after a failed RPC doubles from minRetryDelay to maxRetryDelay.
	minRetryDelay = 20 * time.Millisecond
	maxRetryDelay = 2 * time.Second
	// pullTimeout is how long a starting node keeps clients waiting while no data arrives from its peers.
	pullTimeout = 3 * time.Second
)

// cacheSync replicates the password cache between nodes. For each peer, a goroutine pulls that peer's cache
// once and then pushes the passwords that this node verifies. Both are retried for as long as the peer is a
// member, and a peer that hangs delays no other.
type cacheSync struct {
	cache *auth.Memory
	peers func() []string
	pull  func(ctx context.Context, peer string, offset int) ([]auth.Entry, error)
	push  func(ctx context.Context, peer string, batch []auth.Entry) error
	log   *slog.Logger

	ctx context.Context //nolint:containedctx // it ends the links
	wg  sync.WaitGroup

	mu           sync.Mutex
	links        map[string]*cachePeer // nil until the cache has its key
	lastProgress time.Time             // when the last page arrived, or isReady was first called
	warm         bool
}

// cachePeer is the state of password cache replication with one peer. It is guarded by cacheSync.mu.
type cachePeer struct {
	peer          string
	unsent        map[auth.Credential]struct{}
	tried, pulled bool
	wake          chan struct{}
	stop          context.CancelFunc
}

// setKey sets the cache's HMAC key. A new key empties the cache, so replication with all peers restarts.
func (s *cacheSync) setKey(id uint32, key []byte) {
	if !s.cache.SetKey(id, key) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.links {
		l.stop()
	}
	s.links = map[string]*cachePeer{}
	s.updateLinks()
}

// updateLinks starts and stops goroutines so that each current peer has one. The caller holds mu.
func (s *cacheSync) updateLinks() {
	if s.links == nil || s.ctx.Err() != nil {
		return
	}
	peers := s.peers()
	for peer, l := range s.links {
		if !slices.Contains(peers, peer) {
			l.stop()
			delete(s.links, peer)
		}
	}
	for _, peer := range peers {
		if s.links[peer] == nil {
			ctx, stop := context.WithCancel(s.ctx) //nolint:gosec // the link keeps stop
			l := &cachePeer{peer: peer, unsent: map[auth.Credential]struct{}{}, wake: make(chan struct{}, 1), stop: stop}
			s.links[peer] = l
			s.wg.Go(func() { s.syncPeer(ctx, l) })
		}
	}
}

// wait blocks until all per-peer goroutines have exited. s.ctx must have been cancelled.
func (s *cacheSync) wait() {
	s.mu.Lock() // updateLinks may be starting one
	s.links = nil
	s.mu.Unlock()
	s.wg.Wait()
}

// isReady reports whether the cache has been pulled from the peers, or waiting has timed out. Once true, it
// stays true. Call it only with a lease: before that, the node may not know its peers.
func (s *cacheSync) isReady() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.warm {
		return true
	}
	if s.lastProgress.IsZero() {
		s.lastProgress = time.Now()
	}
	s.updateLinks()
	allTried, anyPulled := s.links != nil, len(s.links) == 0
	for _, l := range s.links {
		allTried, anyPulled = allTried && l.tried, anyPulled || l.pulled
	}
	s.warm = allTried && anyPulled || time.Since(s.lastProgress) > pullTimeout
	return s.warm
}

// queueForPeers queues the cache entries of these passwords to be pushed to all peers. It does not block.
func (s *cacheSync) queueForPeers(passwords ...auth.Credential) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.updateLinks()
	for _, l := range s.links {
		for _, p := range passwords {
			if len(l.unsent) < s.cache.Limit() {
				l.unsent[p] = struct{}{}
			}
		}
		wakeup.Signal(l.wake)
	}
}

// syncPeer pulls a peer's whole cache once, and then pushes new entries to it until ctx ends.
func (s *cacheSync) syncPeer(ctx context.Context, l *cachePeer) {
	s.retryUntilDone(ctx, l, func() error {
		err := s.pullAll(ctx, l.peer)
		s.mu.Lock()
		defer s.mu.Unlock()
		l.tried, l.pulled = true, err == nil
		return err
	})
	for ctx.Err() == nil {
		if batch := s.takeBatch(l); len(batch) > 0 {
			s.retryUntilDone(ctx, l, func() error { return s.push(ctx, l.peer, batch) })
			continue
		}
		select {
		case <-ctx.Done():
		case <-l.wake:
		}
	}
}

func (s *cacheSync) retryUntilDone(ctx context.Context, l *cachePeer, request func() error) {
	retry := backoff.Policy{First: minRetryDelay, Max: maxRetryDelay}
	for n := 0; ctx.Err() == nil; n++ {
		err := request()
		if err == nil {
			return
		}
		s.log.Debug("the password cache was not synchronised; retrying", "member", l.peer, "err", err)
		retry.Wait(ctx, n)
		s.mu.Lock()
		s.updateLinks() // the peer may have been removed
		s.mu.Unlock()
	}
}

func (s *cacheSync) pullAll(ctx context.Context, peer string) error {
	for offset := 0; ; offset += pullPageSize {
		page, err := s.pull(ctx, peer, offset)
		if err != nil {
			return err
		}
		for _, e := range page {
			s.cache.Learn(e)
		}
		if len(page) < pullPageSize {
			return nil
		}
		s.mu.Lock()
		s.lastProgress = time.Now()
		s.mu.Unlock()
	}
}

func (s *cacheSync) takeBatch(l *cachePeer) (batch []auth.Entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for p := range l.unsent {
		if len(batch) == maxPushBatch {
			return batch
		}
		delete(l.unsent, p)
		if e, ok := s.cache.Touch(p); ok {
			batch = append(batch, e)
		}
	}
	l.unsent = map[auth.Credential]struct{}{} // an emptied map keeps its memory
	return batch
}
