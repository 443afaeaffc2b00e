package fsm

import (
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// These name a tenant's quotas in errors and metrics.
const (
	QuotaConnections   = "connections"
	QuotaSessions      = "sessions"
	QuotaUsers         = "users"
	QuotaRetainedBytes = "retained_bytes"
	QuotaQueueBytes    = "queue_bytes"
)

// tenantCounts is what a tenant uses of its quotas. Only retained is stored; the others follow from the records.
type tenantCounts struct {
	connections, sessions, users, retained, delayed gauge
	rules                                           int64  // under the apply lock
	delayedBytes                                    uint64 // likewise
	// queued is set by the leader's Trimmer. It differs between nodes, so apply must not read it.
	queued gauge
	// These differ between nodes too. They are written under the apply lock.
	floods    floodWatch
	throttled atomic.Pointer[Flood]
}

// gauge is a number with one writer, and the highest value that it has had since takePeak.
type gauge struct{ now, peak atomic.Int64 }

func (g *gauge) add(delta int64) { g.set(g.now.Load() + delta) }

func (g *gauge) set(n int64) {
	if g.now.Store(n); n > g.peak.Load() {
		g.peak.Store(n)
	}
}

func (g *gauge) takePeak() int64 {
	n := g.now.Load()
	return max(n, g.peak.Swap(n))
}

// exceeds reports whether more would raise the gauge above limit, where 0 means no limit.
func (g *gauge) exceeds(limit, more int64) bool {
	return limit > 0 && more > 0 && g.now.Load()+more > limit
}

// TenantAmounts has an amount for each quota that is counted in the whole cluster.
type TenantAmounts struct{ Connections, Sessions, Users, RetainedBytes, QueueBytes int64 }

// Used returns what the tenant uses now. QueueBytes is valid only on the leader.
func (t *Tenant) Used() TenantAmounts {
	c := t.counts
	return TenantAmounts{c.connections.now.Load(), c.sessions.now.Load(), c.users.now.Load(), c.retained.now.Load(), c.queued.now.Load()}
}

// Delayed returns how many delayed messages of the tenant are waiting.
func (t *Tenant) Delayed() int64 { return t.counts.delayed.now.Load() }

// TakePeaks returns the highest values of Used since the previous call.
func (t *Tenant) TakePeaks() TenantAmounts {
	c := t.counts
	return TenantAmounts{c.connections.takePeak(), c.sessions.takePeak(), c.users.takePeak(), c.retained.takePeak(), c.queued.takePeak()}
}

// ForgetQueued discards the QueueBytes that this node measured while it was the leader.
func (t *Tenant) ForgetQueued() {
	t.counts.queued.now.Store(0)
	t.counts.queued.peak.Store(0)
}

// CheckUsers returns the refusal if the tenant cannot have this many more users. A nil Tenant is the park.
func (t *Tenant) CheckUsers(more int64) error {
	if t != nil && t.counts.users.exceeds(t.Quotas.GetUsers(), more) {
		return refused(fault.TenantQuota, t.Name, QuotaUsers, t.Quotas.Users)
	}
	return nil
}

// CheckClient returns the refusal if the tenant is suspended, or has no room for a client's session or connection.
func (t *Tenant) CheckClient(addsSession, addsConnection bool) error {
	switch q := t.Quotas; {
	case t.Suspended:
		return refused(fault.TenantSuspended, t.Name)
	case addsConnection && t.counts.connections.exceeds(q.GetConnections(), 1):
		return refused(fault.TenantQuota, t.Name, QuotaConnections, q.Connections)
	case addsSession && t.counts.sessions.exceeds(q.GetSessions(), 1):
		return refused(fault.TenantQuota, t.Name, QuotaSessions, q.Sessions)
	}
	return nil
}

// RetainedRoom reports whether the tenant may retain a message on a new topic, and whether it may replace one.
// Replacements continue up to twice the quota, so that the values of existing topics stay current. A nil Tenant is the park.
func (t *Tenant) RetainedRoom() (forNewTopic, forReplacement bool) {
	if t == nil || t.Quotas.GetRetainedBytes() == 0 {
		return true, true
	}
	used := t.counts.retained.now.Load()
	return used < t.Quotas.RetainedBytes, used/2 < t.Quotas.RetainedBytes
}

// recountTenants computes the counts of a state that has just been loaded.
func (tt *tenantTable) recountTenants() {
	if !tt.Any() {
		return
	}
	for _, s := range tt.sessions {
		if t := tt.OfClient(s.client); t != nil {
			t.counts.sessions.add(1)
		}
		tt.countTenantConnection(s, 1)
	}
	for _, u := range tt.objects.users {
		tt.countTenantUser(u, 1)
	}
	for subject, acl := range tt.objects.acls {
		tt.countTenantRules(subject, countRules(acl.Rules))
	}
}

func (tt *tenantTable) countTenantSession(client string, delta int64) {
	t := tt.OfClient(client)
	if t == nil {
		return
	}
	if t.counts.sessions.add(delta); !t.HadSession {
		rec := proto.CloneOf(t.Tenant)
		rec.HadSession = true
		tt.storeTenant(t.Name, rec)
	}
}

// countTenantConnection adds delta to the connections of the tenant of s, if s is connected.
func (tt *tenantTable) countTenantConnection(s *sess, delta int64) {
	if t := tt.OfClient(s.client); t != nil && s.rec.Owner != "" {
		t.counts.connections.add(delta)
	}
}

func (tt *tenantTable) countTenantUser(u *logpb.User, delta int64) {
	if t := tt.Get(u.GetTenant()); t != nil {
		t.counts.users.add(delta)
	}
}

func (tt *tenantTable) countTenantRules(subject string, delta int64) {
	if name, _ := tenancy.SplitSubject(subject); tt.Get(name) != nil {
		tt.Get(name).counts.rules += delta
	}
}
