package fsm

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// readRules returns a command that lets a user read all but some filters.
func readRules(user string, denied ...string) *logpb.Item {
	put := &logpb.AclPut{Subject: auth.UserSubject(user)}
	for _, filter := range denied {
		put.Rules = append(put.Rules, &logpb.Rule{Action: uint32(auth.Subscribe), Filter: filter})
	}
	put.Rules = append(put.Rules, &logpb.Rule{Allow: true, Action: uint32(auth.Subscribe), Filter: "#"})
	return &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: put}}
}

// joinAs connects a member with a Reader, and subscribes it.
func (p *pool) joinAs(member string, r *logpb.Reader, sub *logpb.Subscription) {
	_, p.epochs[member] = p.connect("a", &logpb.Claim{Client: member, Expiry: session.Never, Window: p.window, Reader: r})
	p.admin("a", &logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{
		Client: member, Epoch: p.epochs[member], Subscriptions: []*logpb.Subscription{sub}, Reader: r,
	}}})
}

// joinDenied connects a member whose user may read all but some filters.
func (p *pool) joinDenied(member string, denied ...string) {
	p.admin("a", readRules(member, denied...))
	p.joinAs(member, &logpb.Reader{User: member}, &logpb.Subscription{Filter: jobs, Qos: p.qos})
}

func (p *pool) tick() { p.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}}) }

// refused returns the payload and the cause of each message that is set aside.
func (p *pool) refused() (all []string) {
	for _, q := range p.failed() {
		all = append(all, fmt.Sprint(string(q.Message.Payload), " ", CauseOfRefusal(q.Failure)))
	}
	return all
}

func forEachStrategy(t *testing.T, f func(t *testing.T, strategy ShareStrategy)) {
	for _, strategy := range ShareStrategies() {
		t.Run(string(strategy), func(t *testing.T) { f(t, strategy) })
	}
}

// forEachPassingStrategy omits ShareFirst, with which no job passes one that waits for an offline member.
func forEachPassingStrategy(t *testing.T, f func(t *testing.T, strategy ShareStrategy)) {
	for _, strategy := range []ShareStrategy{ShareSpread, ShareTopic, ShareClient} {
		t.Run(string(strategy), func(t *testing.T) { f(t, strategy) })
	}
}

func TestFirstKeepsTheOrderBehindAnOfflineMember(t *testing.T) {
	for _, wasHeld := range []bool{false, true} {
		p := newPool(t, ShareFirst, 1, 5)
		p.joinDenied("all")
		p.joinDenied("some", "job/lab")
		if !wasHeld {
			p.goes("all")
		}
		p.job("open.1", "lab.1", "open.2")
		p.goes("all")
		equal(t, "done meanwhile", p.finishAll("some")["some"], []string{"open.1"})
		p.job("open.3")
		p.has("some")
		if g := p.status(); g.Waiting != 3 || g.Deferred != 1 {
			t.Errorf("status: %+v", g)
		}
		if due, ok := p.store.Due(); ok && due <= p.stamp {
			t.Error("the waiting jobs keep the leader busy")
		}
		p.joinDenied("all")
		p.has("some")
		equal(t, "done on its return", p.finish("all"), []string{"lab.1"})
		p.has("some", "open.2", "open.3")
		p.same()
	}
}

func TestJobWaitsForTheMemberThatMayReadIt(t *testing.T) {
	forEachPassingStrategy(t, func(t *testing.T, strategy ShareStrategy) {
		p := newPool(t, strategy, 2, 2)
		p.joinDenied("all")
		p.job("lab.1")
		p.goes("all")
		p.joinDenied("some", "job/lab")
		p.job("lab.2", "open.1", "lab.3", "open.2")
		equal(t, "done meanwhile", p.finishAll("some")["some"], []string{"open.1", "open.2"})
		if g := p.status(); g.Waiting != 3 || g.Deferred < 2 || g.Refused != 0 {
			t.Errorf("status: %+v", g)
		}
		if due, ok := p.store.Due(); ok && due <= p.stamp {
			t.Error("the waiting jobs keep the leader busy")
		}
		p.joinDenied("all")
		for _, q := range p.held("all") {
			wantValue(t, q.Failure.GetAttempts(), 0)
		}
		equal(t, "done on its return", p.finishAll("all")["all"], []string{"lab.1", "lab.2", "lab.3"})
		p.same()
	})
}

func TestJobThatNobodyMayReadIsSetAside(t *testing.T) {
	forEachStrategy(t, func(t *testing.T, strategy ShareStrategy) {
		p := newPool(t, strategy, 1, 2)
		p.joinDenied("away")
		p.goes("away")
		p.joinDenied("m", "job/lab")
		p.job("lab.1")
		p.admin("a", readRules("away", "job/lab"))
		p.job("lab.2", "open.1")
		equal(t, "set aside", p.refused(), []string{"lab.1 denied", "lab.2 denied"})
		wantValue(t, p.settle(0, math.MaxInt64, true), 2)
		wantValue(t, p.status().Cause, RefusedDenied)
		p.admin("a", readRules("m"))
		wantValue(t, p.settle(0, math.MaxInt64, true), 2)
		equal(t, "done", p.finishAll("m")["m"], []string{"open.1", "lab.1", "lab.2"})
		p.same()
	})
}

func TestRuleThatDeniesTheWholeGroupSetsNothingAside(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 2)
	p.joinDenied("m")
	p.admin("a", readRules("m", "job/#"))
	p.job("a.1")
	p.has("m")
	p.admin("a", readRules("m"))
	p.has("m", "a.1")
}

func TestReturningMemberGivesBackWhatItMayNoLongerRead(t *testing.T) {
	p := newPool(t, ShareFirst, 1, 5)
	p.joinDenied("m")
	p.job("open.1", "lab.1", "open.2")
	p.goes("m")
	deny := &logpb.Rule{Action: uint32(auth.Subscribe), Filter: "job/lab"}
	p.admin("a", &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{Subject: auth.UserSubject("m")}}})
	token := &logpb.Bearer{Rules: []*logpb.Rule{deny, {Allow: true, Action: uint32(auth.Subscribe), Filter: "#"}}}
	p.joinAs("m", &logpb.Reader{User: "m", Bearer: token}, &logpb.Subscription{Filter: jobs, Qos: 1})
	p.has("m", "open.1", "open.2")
	equal(t, "set aside", p.refused(), []string{"lab.1 denied"})
	p.same()
}

func TestReturningMemberIsJudgedByItsNewConnection(t *testing.T) {
	token := &logpb.Bearer{Rules: readRules("m", "job/lab").GetAclPut().Rules}
	for name, old := range map[string]*logpb.Reader{"token": {User: "m", Bearer: token}, "packet size": {User: "m", MaxPacket: 10}} {
		t.Run(name, func(t *testing.T) {
			p := newPool(t, ShareSpread, 1, 5)
			p.joinAs("m", old, &logpb.Subscription{Filter: jobs, Qos: 1})
			p.goes("m")
			p.job("lab.1")
			token := &logpb.Bearer{Rules: readRules("m").GetAclPut().Rules}
			p.connect("a", &logpb.Claim{Client: "m", Expiry: session.Never, Reader: &logpb.Reader{User: "m", Bearer: token}})
			equal(t, "set aside", p.refused(), nil)
			p.has("m", "lab.1")
			p.same()
		})
	}
}

func TestJobIsSetAsideOnlyAboveTheMaximumPacketSize(t *testing.T) {
	// The PUBLISH has a fixed header of 2 or 3 bytes, 7 for the topic, 2 for the packet ID and 7 for the properties.
	for size, limit := range map[int]uint32{20: 2 + 16 + 22, 200: 3 + 16 + 202} {
		p, fits := newPool(t, ShareSpread, 1, 5), "a."+strings.Repeat("x", size)
		p.admin("a", readRules("m"))
		p.joinAs("m", &logpb.Reader{User: "m", MaxPacket: limit, TopicAliases: true}, &logpb.Subscription{Filter: jobs, Qos: 1, Id: 300})
		p.job(fits+"x", fits)
		p.has("m", fits)
		equal(t, "set aside", p.refused(), []string{fits + "x too_large"})
	}
}

// Each job is stored once when it is published, at most once when it is deferred, and once for its member.
func TestDeniedJobsCostNoMoreThanTwoMoves(t *testing.T) {
	forEachPassingStrategy(t, func(t *testing.T, strategy ShareStrategy) {
		const count = 600
		p := newPool(t, strategy, 1, 50)
		p.joinDenied("all")
		p.joinDenied("some", "job/lab")
		p.goes("all")
		filters := map[*filter]bool{}
		for i := range count / 2 {
			p.job(fmt.Sprint("lab.", i), fmt.Sprint("open.", i))
		}
		for i := range 6 {
			p.goes("some") // A member that returns with the same access is no reason to read the deferred jobs again.
			if p.joinDenied("some", "job/lab"); i == 5 {
				wantValue(t, len(p.finishAll("some")["some"]), count/2)
			}
			for _, m := range p.store.state.groups[jobs].memberList() {
				filters[m.sub.filter] = m.sess.rec.Deferral != nil
			}
		}
		deferred := uint64(0)
		for f, isDeferred := range filters {
			if isDeferred && f.posted.Load() > 50 { // The others had the jobs of the member that went.
				deferred += f.posted.Load()
			}
		}
		wantValue(t, deferred, count/2)
		p.joinDenied("all")
		wantValue(t, len(p.finishAll("all")["all"]), count/2)
	})
}

func TestQoS0GoesToAMemberThatMayReadIt(t *testing.T) {
	forEachStrategy(t, func(t *testing.T, strategy ShareStrategy) {
		p := newPool(t, strategy, 0, 2)
		p.joinDenied("some", "job/lab/#")
		p.joinDenied("all")
		for i := range 20 {
			topic := fmt.Sprint("job/lab/", i)
			wantValue(t, p.store.PickMembers(topic, topic, func(string) bool { return true })[0].Client, "all")
			p.publish("b", "pub", p.publisher, topic, "", uint32(i%2))
			for _, e := range p.events {
				if e.Kind == EventMessage {
					wantValue(t, e.Picks[0].Client, "all")
				}
			}
		}
	})
}

func TestDowngradedMemberGivesItsJobsBack(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 2, "m1")
	sent := p.send(2, 1)
	p.join("m2")
	p.subscribe("a", "m1", p.epochs["m1"], 0, jobs)
	p.has("m2", sent...)
	p.same()
}

func TestRulesThatDifferInsideATenant(t *testing.T) {
	const filter = "$share/$acme:g/acme/job/#"
	p := newPool(t, ShareSpread, 1, 10)
	p.mustApply(tenantItem("acme", nil))
	join := func(user string, denied ...string) string {
		rules, client := readRules(user, denied...), tenancy.ClientID("acme", user)
		rules.Tenant, rules.GetAclPut().Subject = "acme", tenancy.Subject("acme", auth.UserSubject(user))
		p.mustApply(tenantUser("acme", user))
		p.mustApply(rules)
		p.joinAs(client, &logpb.Reader{User: user}, &logpb.Subscription{Filter: filter, Qos: 1})
		return client
	}
	all := join("acme.all")
	if st := p.store.state; st.applier.planOf(st.groups[filter]).isSelective {
		t.Error("each job is checked for a worker that may read all")
	}
	p.goes(all)
	some := join("acme.some", "job/lab")
	for _, key := range []string{"lab", "open"} {
		p.publish("b", "pub", p.publisher, "acme/job/"+key, key, 1)
	}
	equal(t, "done meanwhile", p.finishAll(some)[some], []string{"open"})
	join("acme.all")
	equal(t, "done on its return", p.finishAll(all)[all], []string{"lab"})
	p.same()
}
