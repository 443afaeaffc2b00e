// Package ratelimit limits rates: per key, such as an address or a token, in bounded memory, or by pacing.
package ratelimit

import (
	"context"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/time/rate"
)

// Keyed holds one token bucket per key. When it is full, the least recently used key is
// evicted and starts again with a full bucket. It is safe for concurrent use.
type Keyed[K comparable] struct {
	limit rate.Limit
	burst int

	mu      sync.Mutex
	buckets simplelru.LRUCache[K, *rate.Limiter]
}

// New returns buckets of size burst that refill at limit, for at most keys keys.
func New[K comparable](limit rate.Limit, burst, keys int) *Keyed[K] {
	buckets, _ := simplelru.NewLRU[K, *rate.Limiter](max(keys, 1), nil) // fails only for a size below 1
	return &Keyed[K]{limit: limit, burst: burst, buckets: buckets}
}

// Allow takes one token from the bucket of k, if it has one.
func (l *Keyed[K]) Allow(k K) bool { return l.Bucket(k).Allow() }

// Wait blocks until it has taken n tokens, at most a full bucket, from the bucket of k.
func (l *Keyed[K]) Wait(ctx context.Context, k K, n int) error {
	return l.Bucket(k).WaitN(ctx, min(n, l.burst))
}

// Bucket returns the token bucket of k, and creates a full one if there is none.
func (l *Keyed[K]) Bucket(k K) *rate.Limiter {
	l.mu.Lock()
	defer l.mu.Unlock()
	b, ok := l.buckets.Get(k)
	if !ok {
		b = rate.NewLimiter(l.limit, l.burst)
		l.buckets.Add(k, b)
	}
	return b
}

// TrackedKeys is how many addresses, tokens or devices a rate limit of a port tracks.
const TrackedKeys = 4096
