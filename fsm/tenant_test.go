package fsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

func tenantItem(name string, q *logpb.TenantQuotas) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: name, Prefix: name + "/", Quotas: q}}}
}

func tenantUser(tenant, name string) *logpb.Item {
	return &logpb.Item{Tenant: tenant, Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: name}}}
}

func suspendItem(name string, suspended bool) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_TenantSuspend{TenantSuspend: &logpb.TenantSuspend{Name: name, Suspended: suspended}}}
}

func moveItem(name string, discard bool, users ...string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_TenantMove{TenantMove: &logpb.TenantMove{Name: name, Users: users, DiscardQueues: discard}}}
}

func usageItem(name, day string, messages int64) *logpb.Item {
	days := []*logpb.UsageDay{{Tenant: name, Day: day, MessagesIn: messages, PeakSessions: messages}}
	return &logpb.Item{Kind: &logpb.Item_TenantUsage{TenantUsage: &logpb.TenantUsage{Days: days}}}
}

func sizedMessage(topic string, size int, retain bool) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: topic, Payload: make([]byte, size), Qos: 1, Retain: retain}}}
}

func tenantClaim(tenant, id string) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: tenancy.ClientID(tenant, id), Expiry: 60}}}
}

func (r *tape) wantRefusal(it *logpb.Item, want fault.Code) {
	r.t.Helper()
	if err := r.admin("a", it).Err; err == nil || fault.From(err).Code != want {
		r.t.Errorf("%v: got %v, want %s", it, err, want)
	}
}

// removeTenant applies the steps of a removal, and returns their number.
func (r *tape) removeTenant(name string) (steps int) {
	r.t.Helper()
	r.admin("a", suspendItem(name, true))
	for t := r.store.Tenants().Get(name); t != nil && !t.Removed; t = r.store.Tenants().Get(name) {
		step, err := r.store.NextRemovalStep(t)
		if steps++; err != nil || steps > 100 {
			r.t.Fatalf("step %d: %v", steps, err)
		}
		r.mustApply(&logpb.Item{Kind: &logpb.Item_TenantRemove{TenantRemove: step}})
	}
	return steps
}

// furnishTenant creates a tenant with a record of each kind.
func (r *tape) furnishTenant(name string) {
	delayed := delayedPut(0, 4_000_000, "waits")
	delayed.GetDelayedPut().Message.Tenant = name
	for _, it := range []*logpb.Item{
		tenantItem(name, &logpb.TenantQuotas{Users: 500}), tenantUser(name, name+".u"), tenantClaim(name, "d"), delayed,
		sizedMessage(name+"/r", 5, true), sizedMessage(tenancy.ClientID(name, "$r"), 5, true), usageItem(name, "2027-01-01", 3),
		{Tenant: name, Kind: &logpb.Item_TokenPut{TokenPut: &logpb.TokenPut{Id: name, ExpiresAt: 1 << 60, Enrolment: &logpb.Enrolment{}}}},
		{Tenant: name, Kind: &logpb.Item_ApiTokenPut{ApiTokenPut: &logpb.ApiTokenPut{Id: name, Role: "admin"}}},
	} {
		r.mustApply(it)
	}
}

// goldenTenants has a tenant with a moved user, and a removed one.
func goldenTenants(r *tape) {
	r.furnishTenant("acme")
	r.mustApply(tenantUser("", "mover"))
	r.mustApply(moveItem("acme", false, "mover"))
	r.furnishTenant("gone")
	r.removeTenant("gone")
}

func TestTenantRefusals(t *testing.T) {
	r := newTape(t)
	r.mustApply(tenantClaim("early", "d"))
	r.wantRefusal(tenantItem("acme", nil), fault.TenantClientID)
	r.mustApply(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "$tenant/early/d"}}})
	r.mustApply(tenantItem("acme", &logpb.TenantQuotas{Connections: 1, Users: 1}))
	r.furnishTenant("beta")
	r.wantRefusal(tenantClaim("early", "d"), fault.TenantClientID)

	r.mustApply(tenantClaim("acme", "d"))
	r.wantRefusal(tenantClaim("acme", "e"), fault.TenantQuota)
	r.mustApply(tenantClaim("acme", "d")) // A client can replace its own connection.

	both := &logpb.Apply{Changes: []*logpb.ObjectChange{
		{Kind: KindUser, Name: "one", Items: []*logpb.Item{tenantUser("acme", "one")}},
		{Kind: KindUser, Name: "two", Items: []*logpb.Item{tenantUser("acme", "two")}},
	}}
	if r.wantRefusal(&logpb.Item{Kind: &logpb.Item_Apply{Apply: both}}, fault.TenantQuota); r.store.User("one") != nil {
		t.Error("a refused file was applied in part")
	}
	r.wantRefusal(tenantUser("acme", "beta.u"), fault.TenantDiffers)
	r.wantRefusal(moveItem("acme", true, "beta.u"), fault.TenantDiffers)
	r.wantRefusal(tenantUser("none", "x"), fault.TenantNotFound)
	r.wantRefusal(&logpb.Item{Tenant: "acme", Kind: &logpb.Item_ApiTokenRemove{ApiTokenRemove: &logpb.ApiTokenRemove{Id: "beta"}}}, fault.APITokenNotFound)
	r.wantRefusal(&logpb.Item{Tenant: "acme", Kind: &logpb.Item_TokenRevoke{TokenRevoke: &logpb.TokenRevoke{Id: "beta"}}}, fault.TokenNotFound)
	r.wantRefusal(&logpb.Item{Kind: &logpb.Item_TenantRemove{TenantRemove: &logpb.TenantRemove{Name: "beta"}}}, fault.TenantActive)
	inside := tenantItem("inside", nil)
	inside.GetTenantPut().Prefix = "acme/x/"
	r.wantRefusal(inside, fault.TenantPrefixTaken)
	r.mustApply(suspendItem("acme", true))
	r.wantRefusal(tenantClaim("acme", "d"), fault.TenantSuspended)
}

func TestTenantMoveKeepsQueuedMessages(t *testing.T) {
	r := newTape(t)
	r.mustApply(tenantItem("acme", nil))
	r.mustApply(tenantUser("", "idle"))
	r.mustApply(tenantUser("", "u"))
	_, epoch := r.connect("a", &logpb.Claim{Client: "d", User: "u", Expiry: 60})
	r.subscribe("a", "d", epoch, 1, "cmd")
	r.mustApply(sizedMessage("cmd", 1, false))
	if r.wantRefusal(moveItem("acme", false, "idle", "u"), fault.TenantMoveQueued); r.store.User("idle").Tenant != "" {
		t.Error("a refused move has moved a user")
	}
	r.mustApply(moveItem("acme", true, "idle", "u"))
	r.wantRefusal(&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: "d", User: "u"}}}, fault.TenantDiffers)
	r.checkReplay(2)
}

func TestTenantRemovalLeavesOnlyItsRecordAndUsage(t *testing.T) {
	r := newTape(t)
	r.furnishTenant("acme")
	r.furnishTenant("beta")
	for i := range tenantRemovalStep + 10 {
		r.mustApply(tenantClaim("acme", fmt.Sprint(i)))
	}
	beta := r.store.Tenants().Get("beta").Used()
	if steps := r.removeTenant("acme"); steps < 4 || r.store.Tenants().Get("beta").Used() != beta {
		t.Errorf("%d steps, after which the neighbour uses %v", steps, r.store.Tenants().Get("beta").Used())
	}
	for kind := range byte(255) {
		err := eachRecord(r.store.gen.Load().db, kind, func(k, v []byte) error {
			stays := slices.Contains([]byte{keyTenant, keyTenantUsage, keyRevocation, keyRecord}, kind)
			if !stays && bytes.Contains(slices.Concat(k, v), []byte("acme")) {
				t.Errorf("%s %q is left", kindOf(kind).name, k)
			}
			return nil
		})
		require.NoError(t, err)
	}
	r.wantRefusal(tenantItem("acme", nil), fault.TenantRemoved)
	r.mustApply(tenantItem("typo", nil))
	r.removeTenant("typo")
	r.mustApply(tenantItem("typo", nil))
}

func TestRemovedUsersNameStaysItsTenants(t *testing.T) {
	r := newTape(t)
	r.mustApply(tenantItem("acme", nil))
	for _, name := range []string{"meter", "acme.m", "reused"} {
		r.mustApply(tenantUser("acme", name))
		r.mustApply(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: name}}})
	}
	r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "reused", TakeName: true}}})
	r.mustApply(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: "reused"}}})
	r.mustApply(tenantItem("unused", nil))
	r.mustApply(tenantUser("unused", "unused.m"))
	r.removeTenant("unused")
	for s := range r.beforeAndAfterRestart {
		for name, want := range map[string]string{"meter": "acme", "acme.m": "acme", "acme.new": "acme", "unused.m": "unused", "reused": "", "acme": ""} {
			if got := s.Policy().TenantOfName(name); got != want {
				t.Errorf("%s is a name of %q, want %q", name, got, want)
			}
		}
	}
}

func TestFloodCostsOnlyItsTenant(t *testing.T) {
	for _, quota := range []int64{40_000, 0} {
		r := newTape(t)
		if quota == 0 {
			r.set("queue.total_bytes", "44KiB")
		}
		r.mustApply(tenantItem("acme", &logpb.TenantQuotas{QueueBytes: quota}))
		r.mustApply(tenantItem("beta", nil))
		r.away("$tenant/beta/d", "beta/#")
		r.mustApply(sizedMessage("beta/x", 5000, false)) // This is the oldest and the largest backlog.
		for i := range 512 {
			r.away(fmt.Sprint("$tenant/acme/", i), fmt.Sprint("acme/", i))
			r.mustApply(sizedMessage(fmt.Sprint("acme/", i), 100, false))
		}
		c, trimmer := newCollector(r.store), r.store.NewTrimmer()
		r.store.gc = c
		for range 10 {
			require.NoError(t, c.collectRound())
			r.plan(trimmer)
		}
		r.wantQueue("$tenant/beta/d", string(make([]byte, 5000)))
		if left := r.store.Tenants().Get("acme").Used().QueueBytes; left < 37_000 || left > 40_000 {
			t.Errorf("quota %d: the flooding tenant keeps %d bytes", quota, left)
		}
	}
}

func TestUsageAddsUpAndKeepsItsDays(t *testing.T) {
	r := newTape(t)
	r.mustApply(tenantItem("acme", nil))
	for day := range maxUsageDays + 1 {
		r.mustApply(usageItem("acme", fmt.Sprint(1000+day), 2))
	}
	r.mustApply(usageItem("acme", "1001", 3))
	if days := r.store.Usage()["acme"]; len(days) != maxUsageDays || days[0].MessagesIn != 5 || days[0].PeakSessions != 3 {
		t.Errorf("%d days, beginning with %v", len(days), days[0])
	}
	r.checkReplay(150)
}

// The counts decide refusals, so they must equal the records, however the entries were batched and the node restarted.
func TestTenantCountsFollowTheRecords(t *testing.T) {
	for seed := range seed.Cases(uint64(8)) {
		r, random := newTape(t), rand.New(rand.NewPCG(seed, 0))
		for range 300 {
			r.randomTenantStep(random)
			r.checkTenantCounts()
		}
		r.checkReplay(37)
	}
}

func (r *tape) randomTenantStep(random *rand.Rand) {
	name, id := fmt.Sprint("t", random.IntN(3)), fmt.Sprint(random.IntN(5))
	switch s, n := r.store.Session(tenancy.ClientID(name, id)), random.IntN(200); {
	case n == 0:
		r.removeTenant(name)
	case n < 20:
		r.admin("a", tenantItem(name, &logpb.TenantQuotas{Connections: 2, Sessions: 4, Users: 2}))
	case n < 60 && r.store.Tenants().Any():
		r.admin("a", tenantClaim(name, id))
	case n < 90 && s.GetOwner() != "":
		r.leave("a", s.Client, s.Epoch)
	case n < 110:
		r.admin("a", tenantUser([]string{name, ""}[n%2], id))
	case n < 120:
		r.admin("a", moveItem(name, false, id))
	case n < 130:
		r.admin("a", &logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: id}}})
	case n < 140:
		r.elapse(40 * time.Second)
	default:
		m := sizedMessage(name+"/"+id, random.IntN(4), true)
		m.GetAdminPublish().Expiry = []*uint32{nil, new(uint32(30))}[n%2]
		r.admin("a", m)
	}
}

func (r *tape) checkTenantCounts() {
	r.t.Helper()
	view := r.store.View()
	defer view.Close()
	for _, t := range r.store.Tenants().List() {
		var want TenantAmounts
		for s := range r.store.SessionsWithPrefix(tenancy.ClientID(t.Name, "")) {
			if want.Sessions++; s.Node != "" {
				want.Connections++
			}
		}
		want.Users = int64(len(slices.Collect(r.store.Policy().Within(t.Name).EachUser)))
		err := view.Retained(t.Prefix+"#", nil, view.Pos(), func(at session.Pos, m *session.Message) bool {
			if uint64(at) > t.Created {
				want.RetainedBytes += RetainedSize(m)
			}
			return true
		})
		if err != nil || t.Used() != want || want.Connections > 2 || want.Sessions > 4 || want.Users > 2 {
			r.t.Fatalf("%s counts %+v, and has %+v: %v", t.Name, t.Used(), want, err)
		}
	}
}
