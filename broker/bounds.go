package broker

import (
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/routing"
)

// bounds are what one client may use: the configured limits, or those of its user where they
// are lower. 0 is no limit where a comment says so.
type bounds struct {
	subscriptions int
	packetSize    int
	inflight      int // messages towards us
	outgoing      int // messages towards the client; 0: none of the user's own
	levels        int
	connections   int // of the user; 0: none
	// Per second, for the client and for all clients of its user here; 0: no limit.
	messages, bytes         int
	userMessages, userBytes int
}

// filterBytes is how long all filters of one session may be together: 1 KiB for each that it
// may have, but enough for one of any length. Every node has them in memory, more than three
// times.
func (b *bounds) filterBytes() int { return max(b.subscriptions<<10, routing.MaxLength) }

// rated reports whether the client may send at a certain rate only.
func (b *bounds) rated() bool { return b.messages|b.bytes|b.userMessages|b.userBytes != 0 }

func (c *Config) bounds(q auth.Quota) bounds {
	return bounds{
		subscriptions: less(c.MaxSubscriptions, q.Subscriptions), packetSize: less(c.MaxPacketSize, q.PacketSize),
		inflight: less(c.ReceiveMaximum, q.Inflight), outgoing: q.Inflight, levels: less(routing.MaxLevels, less(c.TopicLevels, q.TopicLevels)), connections: q.Connections,
		messages: c.MessageRate, bytes: c.ByteRate, userMessages: q.MessageRate, userBytes: q.ByteRate,
	}
}

// less is the lower of two limits, of which 0 is none.
func less(a, b int) int {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// tooDeep reports whether a topic or filter has more levels than the client may use.
func (c *client) tooDeep(topic string) bool {
	return strings.Count(topic, "/") >= c.may().bounds.levels
}

// speed is how fast a client may send. Only its reader uses it.
type speed struct {
	messages, bytes *rate.Limiter
}

// slow keeps a client that has sent a PUBLISH of so many bytes to its rates. While it
// waits, nothing is read from the connection: TCP holds the client up, and nothing is lost.
func (c *client) slow(b *bounds, size int) {
	now := time.Now()
	wait, why := take(&c.speed.messages, b.messages, 1, now), refusedRate
	if w := take(&c.speed.bytes, b.bytes, size, now); w > wait {
		wait, why = w, refusedBytes
	}
	if b.userMessages != 0 || b.userBytes != 0 {
		if w, bytes := c.account.take(b, size, now); w > wait {
			wait, why = w, refusedRate
			if bytes {
				why = refusedBytes
			}
		}
	}
	if wait <= 0 {
		return
	}
	c.refused(why)
	c.flush()
	over := false
	timer := time.AfterFunc(wait, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		over = true
		c.cond.Broadcast()
	})
	defer timer.Stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waitFor(func() bool { return over })
}

// take takes n from a limiter and returns how long to wait for them. It makes the limiter,
// and adapts it when the limit has changed.
func take(l **rate.Limiter, limit, n int, now time.Time) time.Duration {
	if limit == 0 {
		return 0
	}
	if *l == nil {
		*l = rate.NewLimiter(rate.Limit(limit), limit)
	} else if (*l).Burst() != limit {
		(*l).SetLimitAt(now, rate.Limit(limit))
		(*l).SetBurstAt(now, limit)
	}
	// A packet larger than a second's worth takes a whole second's.
	return (*l).ReserveN(now, min(n, limit)).DelayFrom(now)
}

// account is what the clients of one user on this node share.
type account struct {
	user  string
	conns atomic.Int32 // written under accounts.mu
	turns turns
	cores chan struct{} // taken by clients that send much, see takeCore

	mu              sync.Mutex
	messages, bytes *rate.Limiter
}

func (a *account) take(b *bounds, size int, now time.Time) (wait time.Duration, bytes bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	wait = take(&a.messages, b.userMessages, 1, now)
	if w := take(&a.bytes, b.userBytes, size, now); w > wait {
		return w, true
	}
	return wait, false
}

// accounts are those of the users who have clients here.
type accounts struct {
	mu     sync.Mutex
	byUser map[string]*account
}

// open counts a connection of c's user, and reports whether the user may have it: most is
// how many (0: any number). One that replaces former, if not nil, is not one more.
func (s *accounts) open(c *client, most int, former *client) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.byUser[c.user]
	if a == nil {
		a = &account{user: c.user, cores: make(chan struct{}, runtime.GOMAXPROCS(0))}
	}
	if most > 0 && int(a.conns.Load()) >= most && (former == nil || former.account != a || !former.counted) {
		return false
	}
	if s.byUser == nil {
		s.byUser = map[string]*account{}
	}
	s.byUser[c.user] = a
	a.conns.Add(1)
	c.account, c.counted = a, true
	return true
}

// close ends what open began. It may be called more than once.
func (s *accounts) close(c *client) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !c.counted {
		return
	}
	c.counted = false
	if c.account.conns.Add(-1) == 0 {
		delete(s.byUser, c.account.user)
	}
}

// briefly shortens a name for lists that keep thousands of them.
func briefly(name string) string { return auth.Shorten(name, 1<<10) }

// shown shortens a topic or filter for the log.
func shown(topic string) string { return auth.Shorten(topic, 128) }
