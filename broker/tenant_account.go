package broker

import (
	"math"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
)

// tenantAccount holds what one tenant's clients on this node share: the limits under which the tenant counts as one
// user, and the traffic for its usage statement.
type tenantAccount struct {
	name                                       string
	shared                                     userAccount
	messagesIn, bytesIn, messagesOut, bytesOut atomic.Int64
}

// tenantAccount returns the account of a tenant, which it creates if necessary.
func (b *Broker) tenantAccount(name string) *tenantAccount {
	a, ok := b.tenantAccounts.Load(name)
	if !ok {
		a, _ = b.tenantAccounts.LoadOrStore(name, &tenantAccount{name: name, shared: userAccount{cores: make(chan struct{}, runtime.GOMAXPROCS(0))}})
	}
	return a.(*tenantAccount)
}

// TenantTraffic counts the messages and payload bytes from a tenant (in) and to its clients (out).
type TenantTraffic struct{ MessagesIn, BytesIn, MessagesOut, BytesOut int64 }

// TenantTraffic returns the traffic of a tenant on this node since the broker was opened.
func (b *Broker) TenantTraffic(name string) TenantTraffic {
	a := b.tenantAccount(name)
	return TenantTraffic{a.messagesIn.Load(), a.bytesIn.Load(), a.messagesOut.Load(), a.bytesOut.Load()}
}

// ChargeTenant charges a message that a tenant publishes through the API to its rates. If they do not allow it now, it
// charges nothing and returns the name of the quota, or problems.TenantFlood.
func (b *Broker) ChargeTenant(t *fsm.Tenant, size int) (exceeded string) {
	a := b.tenantAccount(t.Name)
	wait, why := a.chargeRates(ratesOf(t), size, int64(time.Since(b.start)))
	if wait <= 0 {
		return ""
	}
	a.shared.refund(size)
	b.deps.OnTenantQuota(t.Name, why)
	return why
}

// CountTenantMessage adds a message that a tenant has published through the API to its traffic.
func (b *Broker) CountTenantMessage(name string, payloadBytes int) {
	a := b.tenantAccount(name)
	a.messagesIn.Add(1)
	a.bytesIn.Add(int64(payloadBytes))
}

// tenantRates are the rates per second for all of a tenant's clients on this node. 0 means no limit.
type tenantRates struct {
	messages, bytes int
	floods          bool // they are lowered, because the tenant floods a queue or history of the park
}

func ratesOf(t *fsm.Tenant) tenantRates {
	if t == nil {
		return tenantRates{}
	}
	toInt := func(rate int64) int { return int(min(rate, math.MaxInt)) }
	r := tenantRates{messages: toInt(t.Quotas.GetMessageRate()), bytes: toInt(t.Quotas.GetByteRate())}
	if f := t.Flood(); f != nil {
		return tenantRates{minLimit(r.messages, toInt(f.MessageRate)), minLimit(r.bytes, toInt(f.ByteRate)), true}
	}
	return r
}

// chargeRates charges a message to the tenant's rates, and returns how long it must wait and the refusal reason for that.
func (a *tenantAccount) chargeRates(r tenantRates, size int, now int64) (wait time.Duration, why string) {
	if wait, why = a.shared.charge(r.messages, r.bytes, size, now); r.floods {
		why = problems.TenantFlood
	}
	return wait, why
}

// shareName returns the name under which the client competes with others for memory: that of its user, or for a tenant,
// which could otherwise multiply its share by adding users, the prefix of its client IDs.
func (c *client) shareName() string {
	if c.tenant != nil {
		return c.namespace.SystemPrefix
	}
	return c.user
}

// shareAccount returns the account with which the client competes for the Raft log and for CPU cores.
func (l *connLimiter) shareAccount() *userAccount {
	if l.tenant != nil {
		return &l.tenant.shared
	}
	return l.account
}

// countCommitted counts a message that the Raft log has accepted for the client's tenant, if it has one.
func (t *tenantClient) countCommitted(payloadBytes int) {
	if t != nil {
		t.messagesIn.Add(1)
		t.bytesIn.Add(int64(payloadBytes))
	}
}

// countPublished is countCommitted for a message that bypasses the Raft log. Only the reader calls it.
func (t *tenantClient) countPublished(payload []byte) {
	if t != nil {
		t.messages++
		t.bytes += int64(len(payload))
	}
}

// flushCounts adds the reader's counts to the account, and with freeBuffers drops any that have grown.
func (t *tenantClient) flushCounts(freeBuffers bool) {
	t.messagesIn.Add(t.messages)
	t.bytesIn.Add(t.bytes)
	if t.messages, t.bytes = 0, 0; freeBuffers && cap(t.topic)+cap(t.props) > 4*smallBufSize {
		t.topic, t.props = nil, nil
	}
}

// countSent counts messages that are written to the client for its tenant, if it has one.
func (t *tenantClient) countSent(messages, payloadBytes int) {
	if t != nil {
		t.messagesOut.Add(int64(messages))
		t.bytesOut.Add(int64(payloadBytes))
	}
}
