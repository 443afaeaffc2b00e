package fsm

import (
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

func (r *tape) auditChanges(n int) {
	item := &logpb.Item{Kind: &logpb.Item_AuditPut{AuditPut: &logpb.AuditPut{By: &logpb.By{Operation: "user/add"}}}}
	for items := range slices.Chunk(slices.Repeat([]*logpb.Item{item}, n), 1000) {
		r.apply(r.pack("a", items...))
	}
}

func (r *tape) wantAudit(when string, records int, reach AuditReach) {
	r.t.Helper()
	stored := 0
	err := r.store.Audit(func(*logpb.Audit) bool { stored++; return true })
	if got := r.store.AuditReach(); err != nil || stored != records || got != reach {
		r.t.Fatalf("%s: %d records and %+v, want %d and %+v: %v", when, stored, got, records, reach, err)
	}
}

func TestAuditIsKeptByAge(t *testing.T) {
	const day = 24 * time.Hour
	r := newTape(t)
	r.auditChanges(maxAuditRecords + 1)
	r.stamp += day.Milliseconds()
	r.auditChanges(1)
	r.wantAudit("a burst without the setting", maxAuditRecords, AuditReach{day, minAuditAge})

	r.putSetting("audit.max_age", "200d")
	r.auditChanges(20_000)
	r.wantAudit("a burst with it", maxAuditRecords+20_000, AuditReach{})

	r.stamp += (200 * day).Milliseconds()
	r.auditChanges(1000)
	r.wantAudit("when the first day is too old", 21_001, AuditReach{})

	r.stamp += (1000 * day).Milliseconds()
	r.auditChanges(1000)
	r.wantAudit("the newest stay at any age", maxAuditRecords, AuditReach{})
	r.checkReplay(15)

	r.auditChanges(maxAgedAuditRecords)
	r.wantAudit("at the upper limit", maxAgedAuditRecords, AuditReach{0, 200 * day})
}

func TestAuditAgeWithAnOlderMember(t *testing.T) {
	r := newTape(t)
	r.putSetting("audit.max_age", "180d")
	r.auditChanges(maxAuditRecords + 100)
	r.level = levelV040 - 1
	r.up("b")
	r.auditChanges(5)
	r.wantAudit("each record deletes one", maxAuditRecords+100, AuditReach{0, minAuditAge})
	if _, err := CanonicalSetting("audit.max_age", "179d"); err == nil {
		t.Error("less than six months is accepted")
	}
}
