package fsm

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// MaxTenants limits the tenants that have not been removed.
const MaxTenants = 200

// Tenant is a tenant's record with its counts. It is read-only, and safe for concurrent use.
type Tenant struct {
	*logpb.Tenant
	Namespace *tenancy.Namespace
	counts    *tenantCounts // shared by all versions of the record
}

// Tenants is an immutable set of tenants, including the removed ones whose names stay taken.
type Tenants struct {
	byName   map[string]*Tenant
	prefixes tenancy.Prefixes
}

// tenantTable holds the tenants, and enforces their boundaries and quotas.
type tenantTable struct {
	*common
	batch *batch
	Tenants
	usage map[string][]*logpb.UsageDay // by tenant, oldest first; the slices are never changed in place
	// dueIntakes has the intakes of each tenant that have grown since its last check for a flood; not stored.
	dueIntakes map[*tenantCounts][]*intake
	retained   map[retainedOfTenant]countedRetained // the tenants' retained messages that this batch sets

	sessions  map[string]*sess
	objects   *objectRecords
	histories *historyTable
	tokens    *tokenTable
	delayed   *delayedQueue
	editor    interface {
		beginBulkChange(changes int)
		endBulkChange()
		storeUserAndUpdatePolicy(u *logpb.User)
		applyUserRemove(c *logpb.UserRemove) error
		setACLs(puts ...*logpb.AclPut) (changes []*logpb.AclChange)
		disown(o Object)
	}
	clients interface {
		scanSessions() map[string]*sess
		backloggedSessions(pause func(subs int)) map[*sess]struct{}
		catchUpSession(it *logpb.Item)
		applySessionEnd(c *logpb.SessionEnd, r *Result)
	}
	devices interface{ removeDeviceIfAny(client string) }
}

// Tenants returns the cluster's tenants. It does not block.
func (s *Store) Tenants() Tenants { return s.visible.Load().tenants }

// Any reports whether the cluster has tenants.
func (ts Tenants) Any() bool { return len(ts.byName) > 0 }

// Get returns the tenant of that name, which may be removed, or nil.
func (ts Tenants) Get(name string) *Tenant { return ts.byName[name] }

// List returns the tenants that have not been removed, by name.
func (ts Tenants) List() (all []*Tenant) {
	for _, name := range sortedKeys(ts.byName) {
		if t := ts.byName[name]; !t.Removed {
			all = append(all, t)
		}
	}
	return all
}

// OfTopic returns the tenant in whose namespace a stored topic lies, or nil.
func (ts Tenants) OfTopic(topic string) *Tenant {
	if !ts.Any() {
		return nil
	}
	return ts.byName[ts.prefixes.TenantOf(topic)]
}

// OfClient returns the tenant of a stored client ID, or nil.
func (ts Tenants) OfClient(client string) *Tenant {
	name, _ := tenancy.SplitClientID(client)
	return ts.byName[name]
}

// HasDeviceRecord is like the function of that name, but takes a stored client ID.
func (ts Tenants) HasDeviceRecord(client string) bool {
	if ts.Any() {
		_, client = tenancy.SplitClientID(client)
	}
	return HasDeviceRecord(client)
}

// with returns a copy in which the tenant of that name has the record rec, or does not exist if that is nil.
func (ts Tenants) with(name string, rec *logpb.Tenant) Tenants {
	next := Tenants{map[string]*Tenant{}, tenancy.Prefixes{}}
	maps.Copy(next.byName, ts.byName)
	switch old := ts.byName[name]; {
	case rec == nil:
		delete(next.byName, name)
	case old == nil:
		next.byName[name] = &Tenant{rec, tenancy.NewNamespace(name, rec.Prefix), new(tenantCounts)}
	default:
		next.byName[name] = &Tenant{rec, old.Namespace, old.counts}
	}
	for _, t := range next.byName {
		next.prefixes[t.Prefix] = t.Name
	}
	return next
}

// After returns the tenants as they would be after c, or why apply would refuse it.
func (ts Tenants) After(c *logpb.TenantPut) (Tenants, error) {
	rec := &logpb.Tenant{Name: c.Name, Prefix: c.Prefix}
	switch old := ts.byName[c.Name]; {
	case old == nil && len(ts.List()) >= MaxTenants:
		return ts, refused(fault.TenantLimit, MaxTenants)
	case old == nil:
		for _, prefix := range sortedKeys(ts.prefixes) {
			if strings.HasPrefix(prefix, c.Prefix) || strings.HasPrefix(c.Prefix, prefix) {
				return ts, refused(fault.TenantPrefixTaken, c.Prefix, ts.prefixes[prefix])
			}
		}
	case old.Removing:
		return ts, refused(fault.TenantRemoved, c.Name)
	case old.Prefix != c.Prefix:
		return ts, refused(fault.TenantPrefixFixed, c.Name, old.Prefix)
	default:
		rec = proto.CloneOf(old.Tenant)
	}
	rec.Quotas = c.Quotas
	return ts.with(c.Name, rec), nil
}

// find returns a tenant that can still be changed, or the refusal.
func (ts Tenants) find(name string) (*Tenant, error) {
	if t := ts.byName[name]; t != nil && !t.Removing {
		return t, nil
	}
	return nil, refused(fault.TenantNotFound, name)
}

func (ts Tenants) forPolicy() map[string]auth.Tenant {
	all := map[string]auth.Tenant{}
	for name, t := range ts.byName {
		all[name] = auth.Tenant{Namespace: t.Namespace, Suspended: t.Suspended, Removed: t.Removing}
	}
	return all
}

// DefaultTenantRules returns the rules that a new tenant has for the subject *.
func DefaultTenantRules() []auth.Rule {
	return []auth.Rule{{Allow: true, Action: auth.Subscribe, Filter: tenancy.BroadcastFilter}, {Action: auth.Both, Filter: "#"}}
}

func (tt *tenantTable) applyTenantPut(c *logpb.TenantPut, at session.Pos) error {
	next, err := tt.After(c)
	if err = cmp.Or(err, tt.checkFirstTenant()); err != nil {
		return err
	}
	rec, isNew := next.Get(c.Name).Tenant, tt.Get(c.Name) == nil
	if rec.Version = uint64(at); isNew {
		rec.Created, rec.CreatedAt = uint64(at), tt.now
	}
	tt.storeTenantAndUpdatePolicy(c.Name, rec)
	if isNew && !c.NoDefaultRules {
		tt.editor.setACLs(&logpb.AclPut{Subject: tenancy.Subject(c.Name, auth.Everyone), Rules: RuleRecords(DefaultTenantRules())})
	}
	return nil
}

// checkFirstTenant refuses the first tenant while a client of the park has an ID that tenants reserve. From then on, no
// such session can be created.
func (tt *tenantTable) checkFirstTenant() error {
	if tt.Any() {
		return nil
	}
	var reserved []string
	for client := range tt.clients.scanSessions() {
		if strings.HasPrefix(client, tenancy.Root) {
			reserved = append(reserved, client)
		}
	}
	if len(reserved) > 0 {
		return refused(fault.TenantClientID, slices.Min(reserved))
	}
	return nil
}

func (tt *tenantTable) applyTenantSuspend(c *logpb.TenantSuspend, at session.Pos) error {
	t, err := tt.find(c.Name)
	if err != nil {
		return err
	}
	rec := proto.CloneOf(t.Tenant)
	rec.Suspended, rec.Version = c.Suspended, uint64(at)
	tt.storeTenantAndUpdatePolicy(c.Name, rec)
	return nil
}

func (tt *tenantTable) storeTenantAndUpdatePolicy(name string, rec *logpb.Tenant) {
	tt.storeTenant(name, rec)
	tt.objects.policy = tt.objects.policy.WithTenants(tt.forPolicy())
	tt.batch.emit(Event{Kind: EventPolicy})
}

// storeTenant stores the record of a tenant, or deletes it if rec is nil.
func (tt *tenantTable) storeTenant(name string, rec *logpb.Tenant) {
	if tt.setTenant(name, rec); rec == nil {
		tt.batch.del(namedKey(keyTenant, name))
	} else {
		tt.batch.setProto(namedKey(keyTenant, name), rec)
	}
}

func (tt *tenantTable) setTenant(name string, rec *logpb.Tenant) {
	if old := tt.Get(name); old != nil && rec == nil {
		delete(tt.dueIntakes, old.counts)
	}
	tt.Tenants = tt.with(name, rec)
	tt.updateVisible(func(t *visibleState) { t.tenants = tt.Tenants })
}

// A version without tenants ignores fields that it does not know, and would take a tenant's users, codes and API tokens
// for the park's. It also ignores unknown kinds of records, so these have keys of their own.

func userKey(u *logpb.User) []byte {
	if u.Tenant != "" {
		return namedKey(keyTenantUser, u.Name)
	}
	return namedKey(keyUser, u.Name)
}

func tokenKey(t *logpb.Token) []byte {
	if t.Tenant != "" {
		return namedKey(keyTenantToken, t.Id)
	}
	return namedKey(keyToken, t.Id)
}

func apiTokenKey(t *logpb.ApiToken) []byte {
	if t.Tenant != "" {
		return namedKey(keyTenantAPIToken, t.Id)
	}
	return namedKey(keyAPIToken, t.Id)
}
