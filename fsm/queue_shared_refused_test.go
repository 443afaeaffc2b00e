package fsm

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

func (p *pool) endSession(member string) {
	p.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: member}}})
}

// groupLeftovers counts what the state holds for share groups.
func (r *tape) groupLeftovers() int {
	st := r.store.state
	return len(st.groups) + st.placeholders + len(st.groupIndex.byName) + len(st.groupIndex.ended) + st.groupIndex.allEnded
}

func (p *pool) retryAll() {
	for p.settle(0, math.MaxInt64, true) > 0 {
	}
}

func TestBacklogOfAnEndedGroupIsSetAside(t *testing.T) {
	for name, end := range map[string]func(p *pool){
		"session end": func(p *pool) { p.endSession("m") },
		"clean start": func(p *pool) { p.connect("a", &logpb.Claim{Client: "m", CleanStart: true}) },
		"disconnect": func(p *pool) {
			p.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "m", Epoch: p.epochs["m"], Expiry: new(uint32(0))}}})
		},
		"expiry": func(p *pool) {
			p.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: "m", Epoch: p.epochs["m"], Expiry: new(uint32(1))}}})
			p.stamp += 2000
			p.tick()
		},
		"node failure": func(p *pool) {
			p.connect("a", &logpb.Claim{Client: "m", Window: p.window})
			p.down("a")
			p.up("a")
			p.stamp += 3_600_000
			p.tick()
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPool(t, ShareTopic, 1, 2)
			var sent []string
			for range 2 {
				p.join("m")
				p.has("m")
				sent = append(sent, p.send(5, 1)...)
				end(p)
				p.send(1, 1) // Nobody subscribes.
			}
			if g := p.status(); g.Refused != 10 || g.Waiting != 0 || g.Cause != RefusedEnded || p.store.GroupsOf("job/#") != 0 || len(p.store.FailureQueues("g")) != 1 {
				t.Fatalf("status: %+v", g)
			}
			wantValue(t, p.settle(0, math.MaxInt64, true), 0)
			p.same()
			p.join("new")
			p.retryAll()
			equal(t, "done", p.finishAll("new")["new"], sent)
			p.unsubscribe("new")
			wantValue(t, p.groupLeftovers(), 0)
		})
	}
}

func TestLongBacklogIsSetAsideWithoutACopy(t *testing.T) {
	p := newPool(t, ShareFirst, 1, 1000, "m")
	const count = 3 * maxEndCopies
	for range 2 {
		p.apply(p.publishes(count/2, 1))
		p.endSession("m")
		if copied := p.store.state.posOffset; copied > maxEndCopies+10 {
			t.Errorf("the entry has used %d positions", copied)
		}
		p.join("m")
	}
	wantValue(t, p.status().Refused, count)
	p.same()
	p.retryAll()
	done := p.finishAll("m")["m"]
	wantValue(t, len(done), count)
	for i, payload := range done {
		wantValue(t, payload, fmt.Sprint(i))
	}
}

func TestEndedGroupGoesWithItsLastMessage(t *testing.T) {
	for name, remove := range map[string]func(p *pool){
		"discarded": func(p *pool) { p.settle(0, math.MaxInt64, false) },
		"too old":   func(p *pool) { p.trim(&logpb.Trim{Reason: TrimAge, All: math.MaxInt64}) },
	} {
		p := newPool(t, ShareSpread, 1, 2, "m")
		p.send(5, 1)
		p.endSession("m")
		if remove(p); p.groupLeftovers() > 0 {
			t.Errorf("%s: the group remains", name)
		}
	}
}

func TestEndedGroupsAreLimited(t *testing.T) {
	for name, c := range map[string]struct {
		prefix, otherOwner string
		limit              int
	}{
		"park":           {"", "$acme:", maxEndedGroups},
		"tenant":         {"$acme:", "", maxEndedGroupsOfTenant},
		"no such tenant": {"$other:", "$acme:", maxEndedGroups},
	} {
		t.Run(name, func(t *testing.T) {
			const count = 50
			p := newPool(t, ShareSpread, 1, 2*count)
			p.mustApply(tenantItem("acme", nil))
			// With this name, count groups reach the limit.
			padding := strings.Repeat("g", (c.limit/count-1)*endedGroupBytes)
			filter := func(i int) string { return fmt.Sprint("$share/", c.prefix, i, padding, "/job/#") }
			for i := range count {
				wantValue(t, p.store.TooManyEndedGroups(filter(i)), false)
				_, epoch := p.connect("a", &logpb.Claim{Client: "m"})
				p.subscribe("a", "m", epoch, 1, filter(i))
				p.job("a.1")
				p.endSession("m")
			}
			wantValue(t, len(p.store.ShareFilters()), 0)
			p.tape = restoreTape(t, p.backup(), restoreTime, restoreSkip)
			wantValue(t, p.store.TooManyEndedGroups("$share/"+c.prefix+"new/job/#"), true)
			wantValue(t, p.store.TooManyEndedGroups("$share/"+c.otherOwner+"new/job/#"), false)
			wantValue(t, p.store.TooManyEndedGroups(filter(0)), false)
			first, _, _ := topics.SplitShared(filter(0))
			p.mustApply(&logpb.Item{Kind: &logpb.Item_ShareSettle{ShareSettle: &logpb.ShareSettle{Name: first, To: math.MaxInt64}}})
			wantValue(t, p.store.TooManyEndedGroups(filter(count)), false)
		})
	}
}

func TestSkippedJobOutlivesItsGroup(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 2, "m")
	p.job("a.1")
	p.admin("a", skipItem("m", p.epochs["m"], p.held("m")[0].Pos, session.OutSent))
	p.unsubscribe("m")
	p.endSession("m")
	equal(t, "set aside", p.refused(), []string{"a.1 ended"})
	p.same()
}

func TestTenantRemovalDeletesWhatItsGroupsSetAside(t *testing.T) {
	r := newTape(t)
	r.furnishTenant("acme")
	worker := tenantClaim("acme", "worker").GetClaim()
	_, epoch := r.connect("a", worker)
	r.subscribe("a", worker.Client, epoch, 1, "$share/$acme:g/jobs")
	_, epoch = r.connect("a", &logpb.Claim{Client: "pub"})
	r.publish("a", "pub", epoch, "jobs", "job", 1)
	r.mustApply(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: worker.Client}}})
	wantValue(t, len(r.store.ShareFiltersWithRefused()), 1)
	r.removeTenant("acme")
	wantValue(t, r.groupLeftovers(), 0)
}

func TestEndedGroupSurvivesARestore(t *testing.T) {
	for _, count := range []int{3, maxEndCopies + 100} { // The longer backlog is set aside without a copy.
		p := newPool(t, ShareFirst, 1, 1000, "m")
		p.apply(p.publishes(count, 1))
		p.endSession("m")
		p.tape = restoreTape(t, p.backup(), restoreTime, restoreSkip)
		if g := p.status(); g.Refused != uint64(count) || g.Cause != RefusedEnded || p.store.GroupsOf("job/#") != 0 {
			t.Fatalf("status: %+v", g)
		}
		p.join("new")
		p.retryAll()
		done := p.finishAll("new")["new"]
		wantValue(t, len(done), count)
		for i, payload := range done {
			wantValue(t, payload, fmt.Sprint(i))
		}
	}
}

// The broker sends no request after its deadline, and needs both times for that.
func TestRetriedRequestKeepsItsDeadline(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 2, "m")
	p.mustApply(&logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: "job/a", Qos: 1, Expiry: new(uint32(5)), Deadline: 1234}}})
	before := p.held("m")[0].Message
	p.endSession("m")
	p.stamp += 60_000
	p.join("new")
	p.retryAll()
	if m := p.held("new")[0].Message; m.Deadline != 1234 || m.ExpiresAt == 0 || m.ExpiresAt != before.ExpiresAt {
		t.Errorf("%+v has become %+v", before, m)
	}
}

func TestEndedGroupTakesRoomButIsNotFull(t *testing.T) {
	r := newBudgetTape(t, Level)
	r.away("worker", jobs)
	r.flood("job/a", testBudget)
	r.settle()
	r.wantFull(jobs)
	r.mustApply(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "worker"}}})
	r.away("other", "$share/h/data")
	r.flood("data", testBudget/10)
	wantValue(t, r.settle(), 0)
	r.wantFull("$share/h/data")
	r.away("worker", jobs)
	wantValue(t, r.settle(), 0)
	r.wantFull(jobs, "$share/h/data")
}
