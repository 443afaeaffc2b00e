package broker

import (
	"math"
	"time"
)

// rateBurst is the burst allowance of the publish rate limits, as time at the full rate.
const rateBurst = time.Second

// tokenBucket is a token bucket that can go into debt. The one in golang.org/x/time/rate refuses anything
// larger than its burst, but one message may cost minutes of a byte rate.
type tokenBucket struct {
	limit  int   // tokens per second, as of the last take
	paidAt int64 // ns since Broker.start at which all tokens taken are paid for
}

// cost returns how many nanoseconds the bucket needs to earn n tokens.
func (b *tokenBucket) cost(n int) int64 { return int64(n) * int64(time.Second) / int64(b.limit) }

// take removes n tokens at a rate of limit per second, and returns how long to wait before using them. The
// caller waits for earlier debt and for at most one burst of n. The rest of n delays the next caller.
func (b *tokenBucket) take(limit, n int, now int64) time.Duration {
	owed := max(b.paidAt-now, 0)
	if limit == 0 {
		*b = tokenBucket{}
		return 0
	}
	if limit != b.limit {
		owed = int64(min(float64(owed)*float64(b.limit)/float64(limit), math.MaxInt64/4))
		b.limit = limit
	}
	cost := b.cost(n)
	b.paidAt = now + owed + cost
	return time.Duration(owed+min(cost, int64(rateBurst))) - rateBurst
}

// refund returns n tokens that were taken but not used.
func (b *tokenBucket) refund(n int) {
	if b.limit != 0 {
		b.paidAt -= b.cost(n)
	}
}

// rateLimiter limits the messages and bytes per second that a client or a user publishes.
type rateLimiter struct {
	messages, bytes tokenBucket
}

// take charges a PUBLISH of size bytes, and returns how long it must wait and the refusal reason for that.
func (s *rateLimiter) take(messageRate, byteRate, size int, now int64) (wait time.Duration, why string) {
	wait = s.messages.take(messageRate, 1, now)
	if w := s.bytes.take(byteRate, size, now); w > wait {
		return w, refusedBytes
	}
	return wait, refusedRate
}

func (s *rateLimiter) refund(size int) {
	s.messages.refund(1)
	s.bytes.refund(size)
}

// debt returns the time until both buckets are out of debt, which is negative if they already are.
func (s *rateLimiter) debt(now int64) time.Duration {
	return time.Duration(max(s.messages.paidAt, s.bytes.paidAt) - now)
}

// publishRates are the rates that a client's messages are charged to. The zero value has no limit.
type publishRates struct {
	messages, bytes         int
	userMessages, userBytes int
	tenant                  tenantRates
}

// limitedReader is the reader of a client that may have to wait for its rate limits.
type limitedReader interface {
	permissions() *cachedPermissions
	recordRefusal(reason string, detail ...any)
	flushBatch()
	sleepReader(time.Duration)
	isClosing() bool
}

// rates returns the client's current rates. Those of a tenant are not cached, because a flood must stop at once.
func (l *connLimiter) rates(p *cachedPermissions) publishRates {
	own := &p.limits
	r := publishRates{messages: own.messages, bytes: own.bytes, userMessages: own.userMessages, userBytes: own.userBytes}
	if l.tenant != nil {
		r.tenant = ratesOf(l.b.deps.Tenants().Get(l.tenant.name))
	}
	return r
}

// waitForRateLimit blocks the reader until the rate limits allow a PUBLISH of size bytes. TCP holds the
// client back meanwhile, so nothing is lost. It returns false if the connection closes with much of the wait
// left. The message is then refunded and must be discarded, so that a client neither gains by reconnecting
// nor pays twice for resending.
func (l *connLimiter) waitForRateLimit(c limitedReader, p *cachedPermissions, size int) bool {
	// It repeats if the rates have changed during the wait.
	for b := l.rates(p); b != (publishRates{}); b = l.rates(c.permissions()) {
		wait, why := l.chargeRate(b, size)
		if wait <= 0 {
			break
		}
		c.recordRefusal(why)
		c.flushBatch()
		if l.sleepWhileLimited(c, wait, b) <= rateBurst {
			break
		}
		l.refundRate(b, size)
		if c.isClosing() {
			return false
		}
	}
	return true
}

// chargeRate charges a PUBLISH to the rate limiters of the client, its user and its tenant, and returns the longest wait.
func (l *connLimiter) chargeRate(b publishRates, size int) (wait time.Duration, why string) {
	now, a := int64(time.Since(l.b.start)), l.account
	wait, why = l.own.take(b.messages, b.bytes, size, now)
	if b.userMessages != 0 || b.userBytes != 0 {
		if w, reason := a.charge(b.userMessages, b.userBytes, size, now); w > wait {
			wait, why = w, reason
		}
	}
	if b.tenant != (tenantRates{}) {
		if w, reason := l.tenant.chargeRates(b.tenant, size, now); w > max(wait, 0) {
			wait, why = w, reason
			l.b.deps.OnTenantQuota(l.tenant.name, why)
		}
	}
	return wait, why
}

func (a *userAccount) charge(messageRate, byteRate, size int, now int64) (wait time.Duration, why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.limiter.take(messageRate, byteRate, size, now)
}

func (a *userAccount) refund(size int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.limiter.refund(size)
}

// refundRate undoes chargeRate for a PUBLISH that is not handled.
func (l *connLimiter) refundRate(b publishRates, size int) {
	l.own.refund(size)
	if b.userMessages != 0 || b.userBytes != 0 {
		l.account.refund(size)
	}
	if b.tenant != (tenantRates{}) {
		l.tenant.shared.refund(size)
	}
}

// sleepWhileLimited blocks the reader for d, or until the connection closes or its rates differ from b. It
// returns the rest of d.
func (l *connLimiter) sleepWhileLimited(c limitedReader, d time.Duration, b publishRates) time.Duration {
	for end := time.Now().Add(d); ; {
		c.sleepReader(min(d, rateBurst))
		if d = time.Until(end); d <= 0 || c.isClosing() || d > rateBurst && l.rates(c.permissions()) != b {
			return d
		}
	}
}

// sleepReader blocks the reader for d, or until the connection closes.
func (c *client) sleepReader(d time.Duration) {
	over := false
	timer := time.AfterFunc(d, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		over = true
		c.cond.Broadcast()
	})
	defer timer.Stop()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.blockReaderUntil(func() bool { return over })
}

func (c *client) isClosing() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.closing
}

func (c *client) isClosingLocked() bool { return c.out.closing }
