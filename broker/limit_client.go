package broker

import (
	"cmp"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// limits are the effective limits of one client: its user's quota, or the configured value where that has
// none.
type limits struct {
	subscriptions int
	packetSize    int
	inflight      int // QoS 1 and 2 messages in flight from the client
	outgoing      int // the same to the client
	levels        int
	connections   int // of the user; 0 means no limit
	// Rates per second, for the client and for all of its user's clients on this node. 0 means no limit.
	messages, bytes         int
	userMessages, userBytes int
}

// maxFilterBytes returns the limit on the total length of a session's filters, which every node holds in
// memory more than three times. It allows 1 KiB per permitted subscription, down to 256 bytes if those are
// very many, and always one filter of the maximum length.
func (b *limits) maxFilterBytes() int {
	return max(min(b.subscriptions<<10, 16<<20), b.subscriptions<<8, topics.MaxLength)
}

// limitsFor combines a user's quota with the configured defaults into the limits of one client.
func (c *Config) limitsFor(q auth.Quota) limits {
	b := limits{
		subscriptions: cmp.Or(q.Subscriptions, c.MaxSubscriptions), packetSize: cmp.Or(q.PacketSize, c.MaxPacketSize),
		inflight: cmp.Or(q.Inflight, c.ReceiveMaximum), outgoing: cmp.Or(q.Inflight, c.MaxInflight),
		levels: minLimit(topics.MaxLevels, cmp.Or(q.TopicLevels, c.TopicLevels)), connections: q.Connections,
		userMessages: q.MessageRate, userBytes: q.ByteRate,
	}
	if q.MessageRate == 0 {
		b.messages = c.MessageRate
	}
	if q.ByteRate == 0 {
		b.bytes = c.ByteRate
	}
	return b
}

// minLimit returns the lower of two limits, where 0 means unlimited.
func minLimit(a, b int) int {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// hasTooManyLevels reports whether a topic or filter exceeds the client's limit on levels, or with its
// tenant's prefix, the limits of MQTT.
func (c *client) hasTooManyLevels(topic string) bool {
	if c.tenant != nil && (len(topic) > topics.MaxLength || strings.Count(topic, "/") >= topics.MaxLevels) {
		return true
	}
	return strings.Count(c.shortName(topic), "/") >= c.permissions().limits.levels
}

// connLimiter charges what one client sends to its own rates, and to the rates and quotas of its user and its tenant. The
// handshake sets the accounts, which have their own locks.
type connLimiter struct {
	b       *Broker
	account *userAccount   // nil until the client is admitted
	tenant  *tenantAccount // nil for a client of the park
	counted bool           // included in account.conns; under userAccounts.mu

	// Only the reader uses these.
	holdsCore bool // see acquireCore
	own       rateLimiter
}

// userAccount holds the connection count, quotas and rate limiter that one user's clients on this node share.
type userAccount struct {
	user  string
	conns atomic.Int32 // written under userAccounts.mu
	quota inflightQuota
	cores chan struct{} // a semaphore; see acquireCore

	removalScheduled bool // a timer will call removeIfIdle; under userAccounts.mu

	mu      sync.Mutex
	limiter rateLimiter
}

// userAccounts holds the accounts of the users with clients on this node.
type userAccounts struct {
	mu     sync.Mutex
	byUser map[string]*userAccount
}

// addConn counts a connection for user and sets l.account. It returns false if the user already has maxConns
// connections (0 means no limit), unless it replaces previous, which may be nil.
func (s *userAccounts) addConn(l *connLimiter, user string, maxConns int, previous *connLimiter) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.byUser[user]
	if a == nil {
		a = &userAccount{user: user, cores: make(chan struct{}, runtime.GOMAXPROCS(0))}
	}
	if maxConns > 0 && int(a.conns.Load()) >= maxConns && (previous == nil || previous.account != a || !previous.counted) {
		return false
	}
	if s.byUser == nil {
		s.byUser = map[string]*userAccount{}
	}
	s.byUser[user] = a
	a.conns.Add(1)
	l.account, l.counted = a, true
	return true
}

// removeConn undoes addConn. It may be called more than once.
func (s *userAccounts) removeConn(l *connLimiter) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !l.counted {
		return
	}
	l.counted = false
	l.account.conns.Add(-1)
	s.removeIfIdle(l.account, l.b.start)
}

// removeIfIdle removes an account without connections. It defers that until any rate limit debt is paid, so
// that a user cannot clear the debt by reconnecting. The caller holds mu.
func (s *userAccounts) removeIfIdle(a *userAccount, start time.Time) {
	if a.conns.Load() > 0 || a.removalScheduled {
		return
	}
	a.mu.Lock()
	debt := a.limiter.debt(int64(time.Since(start)))
	a.mu.Unlock()
	if debt <= 0 {
		delete(s.byUser, a.user)
		return
	}
	a.removalScheduled = true
	time.AfterFunc(debt, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		a.removalScheduled = false
		s.removeIfIdle(a, start)
	})
}

// shortenName truncates a client ID or user name to 1 KiB, for lists that keep thousands of them.
func shortenName(name string) string { return auth.Shorten(name, 1<<10) }

// shortenTopic truncates a topic or filter for the server log.
func shortenTopic(topic string) string { return auth.Shorten(topic, 128) }
