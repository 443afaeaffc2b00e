package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func sharePut(name string, s ShareStrategy) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_SharePut{SharePut: &logpb.SharePut{Name: name, Strategy: string(s)}}}
}

// pool is a share group whose members state a window, at the current feature level.
type pool struct {
	*crew
	qos, window uint32
}

func newPool(t testing.TB, strategy ShareStrategy, qos, window uint32, members ...string) *pool {
	p := &pool{crew: &crew{tape: newTape(t), epochs: map[string]uint64{}}, qos: qos, window: window}
	p.begin(qos)
	p.admin("a", sharePut("g", strategy))
	p.join(members...)
	return p
}

func (p *pool) join(members ...string) {
	for _, m := range members {
		_, p.epochs[m] = p.connect("a", &logpb.Claim{Client: m, Expiry: session.Never, Window: p.window})
		p.subscribe("a", m, p.epochs[m], p.qos, jobs)
	}
}

// held returns the messages in the queue of a member.
func (p *pool) held(member string) []Queued {
	p.t.Helper()
	v := p.store.View()
	defer v.Close()
	list, err := v.Queue(nil, member, 0, 1<<16)
	require.NoError(p.t, err)
	return list
}

func (p *pool) report(r *logpb.SessionProgress) {
	r.Epoch = p.epochs[r.Client]
	p.admin("a", &logpb.Item{Kind: &logpb.Item_Progress{Progress: &logpb.Progress{Sessions: []*logpb.SessionProgress{r}}}})
}

// finish acknowledges all that a member holds, and returns the payloads.
func (p *pool) finish(member string) (payloads []string) {
	list := p.held(member)
	for _, q := range list {
		payloads = append(payloads, string(q.Message.Payload))
	}
	if len(list) > 0 {
		p.report(&logpb.SessionProgress{Client: member, Cursor: uint64(list[len(list)-1].Pos)})
	}
	return payloads
}

// finishAll lets the members work until they get no more, and returns what each has done.
func (p *pool) finishAll(members ...string) map[string][]string {
	done := map[string][]string{}
	for busy := true; busy; {
		busy = false
		for _, m := range members {
			more := p.finish(m)
			done[m], busy = append(done[m], more...), busy || len(more) > 0
		}
	}
	return done
}

func (p *pool) unsubscribe(member string) Result {
	return p.admin("a", &logpb.Item{Kind: &logpb.Item_Unsubscribe{Unsubscribe: &logpb.Unsubscribe{
		Client: member, Epoch: p.epochs[member], Filters: []string{jobs},
	}}})
}

func (p *pool) markSent(member string, pos session.Pos) {
	p.admin("a", &logpb.Item{Kind: &logpb.Item_Outbound{Outbound: &logpb.Outbound{
		Client: member, Epoch: p.epochs[member], Marks: []*logpb.Out{{Pos: uint64(pos), PacketId: 1, State: uint32(session.OutSent)}},
	}}})
}

// tickWhenDue does what the leader does: it proposes an entry at the time that the state asks for.
func (p *pool) tickWhenDue(want int64) {
	p.t.Helper()
	due, ok := p.store.Due()
	if !ok || due != want {
		p.t.Fatalf("the next entry is due at %d (%t), want %d", due, ok, want)
	}
	p.stamp = due
	p.apply(&logpb.Entry{Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
}

func (p *pool) status() *ShareGroup {
	p.t.Helper()
	g, err := p.store.ShareGroup(jobs)
	require.NoError(p.t, err)
	return g
}

func TestHungMemberHoldsOnlyItsWindow(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 2, "hung", "busy")
	published := p.stamp
	p.send(100, 1)
	if g := p.status(); g.Waiting != 96 || g.Oldest != published || g.Members[0] != (ShareMember{Client: "busy", Node: "a", QoS: 1, Held: 2, Window: 2, Oldest: published}) {
		t.Errorf("status: %+v", g)
	}
	p.join("new")
	done := p.finishAll("busy", "new")
	if len(p.held("hung")) != 2 || len(done["busy"])+len(done["new"]) != 98 || len(done["new"]) < 48 {
		t.Errorf("hung holds %d; done: %v", len(p.held("hung")), done)
	}
}

func TestWindowCoversAllGroupsOfAMember(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 1, "m")
	p.subscribe("a", "m", p.epochs["m"], 1, "$share/h/job/1")
	p.send(20, 1)
	count := map[string]int{}
	for range 20 {
		list := p.held("m")
		if len(list) != 1 {
			t.Fatalf("the member holds %d messages", len(list))
		}
		count[list[0].Subscriptions[0].Filter]++
		p.finish("m")
	}
	if min(count[jobs], count["$share/h/job/1"]) < 5 {
		t.Errorf("one group is starved: %v", count)
	}
}

func TestIdleMembersTakeTurns(t *testing.T) {
	members := []string{"m1", "m2", "m3"}
	p := newPool(t, ShareSpread, 1, 100, members...)
	count := map[string]int{}
	for range 30 {
		p.send(1, 1)
		for m, done := range p.finishAll(members...) {
			count[m] += len(done)
		}
	}
	if count["m1"] != 10 || count["m2"] != 10 || count["m3"] != 10 {
		t.Errorf("the members did %v", count)
	}
}

func TestSlowJobTakesOnePlaceInTheWindow(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 2, "m")
	p.send(5, 1)
	for _, next := range []string{"2", "3", "4"} {
		p.report(&logpb.SessionProgress{Client: "m", Acknowledged: []uint64{uint64(p.held("m")[1].Pos)}})
		p.has("m", "0", next)
	}
}

func TestQueueLimitSparesASlowJob(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 2, "m")
	p.admin("a", deviceSetting("queue.max_messages", "5"))
	p.send(1, 1)
	for range 10 {
		p.send(1, 1)
		p.report(&logpb.SessionProgress{Client: "m", Acknowledged: []uint64{uint64(p.held("m")[1].Pos)}})
	}
	p.goes("m")
	trimmer := p.store.NewTrimmer()
	if trims, err := trimmer.Plan(p.stamp); len(trims) > 0 || err != nil {
		t.Fatalf("planned %v, %v", trims, err)
	}
	p.send(7, 1) // The backlog has two too many.
	if trims, err := trimmer.Plan(p.stamp); len(trims) != 1 || trims[0].Dropped != 2 || err != nil {
		t.Fatalf("planned %v, %v", trims, err)
	}
}

func TestTrimOfAnotherSubscriptionSparesJobs(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 2, "m")
	p.subscribe("a", "m", p.epochs["m"], 1, "news")
	p.admin("a", deviceSetting("queue.max_messages", "1"))
	p.send(1, 1)
	p.publish("b", "pub", p.publisher, "news", "old", 1)
	p.publish("b", "pub", p.publisher, "news", "new", 1)
	trims, err := p.store.NewTrimmer().Plan(p.stamp)
	if len(trims) != 1 || err != nil {
		t.Fatalf("planned %v, %v", trims, err)
	}
	p.trim(trims[0])
	p.has("m", "new", "0")
}

// A recovery takes all sessions offline at once, and then publishes their wills one by one.
func TestWillForAGroupDuringARecovery(t *testing.T) {
	p := newPool(t, ShareTopic, 1, 2, "worker")
	p.connect("a", &logpb.Claim{Client: "device", Will: &logpb.Will{Topic: "job/1", Qos: 1}})
	require.NoError(t, p.store.Found(Founding{}))
	if g := p.status(); g.Waiting != 1 {
		t.Errorf("status: %+v", g)
	}
}

func TestDeletedMessagesAreReported(t *testing.T) {
	p := newPool(t, ShareSpread, 2, 2, "m1", "m2")
	p.send(10, 2)
	p.markSent("m1", p.held("m1")[0].Pos)
	// The first member takes its unconfirmed message with it, and the last one leaves all the others set aside.
	for i, want := range []uint64{1, 9} {
		p.admin("a", &logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: fmt.Sprint("m", i+1)}}})
		for _, e := range p.events {
			if e.Kind == []EventKind{EventShareDropped, EventShareEnded}[i] && e.Client == jobs {
				want -= e.Number
			}
		}
		if want != 0 {
			t.Errorf("member %d: the report is off by %d", i+1, int64(want))
		}
	}
}

func TestLeavingMemberKeepsWhatItHolds(t *testing.T) {
	for _, finishes := range []bool{true, false} {
		p := newPool(t, ShareSpread, 2, 2, "leaves")
		p.send(4, 2)
		p.join("stays")
		if r := p.unsubscribe("leaves"); !r.Found[0] || p.unsubscribe("leaves").Found[0] || len(p.store.Session("leaves").Subscriptions) > 0 {
			t.Fatal("the subscription is still visible")
		}
		p.send(2, 2)
		equal(t, "done by the other", p.finishAll("stays")["stays"], []string{"2", "3", "4", "5"})
		if finishes {
			equal(t, "done after UNSUBSCRIBE", p.finish("leaves"), []string{"0", "1"})
			p.has("stays")
		} else {
			p.goes("leaves")
			p.has("stays", "0", "1")
		}
		if g := p.status(); len(g.Members) != 1 {
			t.Errorf("members: %+v", g.Members)
		}
	}
}

// The members have large windows, as MQTT 3.1.1 clients do.
func TestRestartingPoolSharesTheBacklog(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 1024, "m1", "m2", "m3")
	p.goes("m1", "m2", "m3")
	p.send(300, 1)
	p.join("m1")
	if n := len(p.held("m1")); n != restartWindow {
		t.Fatalf("the first member holds %d", n)
	}
	end := p.stamp + restartPeriod
	p.stamp += 1000
	p.join("m2")
	p.tickWhenDue(end) // m3 does not return.
	if a, b := len(p.held("m1")), len(p.held("m2")); a != 150 || b != 150 {
		t.Errorf("the members hold %d and %d", a, b)
	}
}

func TestEachSharedCopyHasItsOwnPosition(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 10, "m")
	p.subscribe("a", "m", p.epochs["m"], 1, "$share/h/job/+", "job/1")
	p.subscribe("a", "m", p.epochs["m"], 0, "#")
	p.send(1, 1)
	var got []string
	for _, q := range p.held("m") {
		var filters []string
		for _, s := range q.Subscriptions {
			if s.QoS > 0 {
				filters = append(filters, s.Filter)
			}
		}
		got = append(got, strings.Join(filters, " "))
	}
	slices.Sort(got)
	equal(t, "copies", got, []string{jobs, "$share/h/job/+", "job/1"})
}

// owners publishes one message for each of many keys, and returns which member gets each.
func (p *pool) owners(members ...string) map[string]string {
	for i := range 200 {
		p.publish("b", "pub", p.publisher, fmt.Sprint("job/", i), fmt.Sprint(i), 1)
	}
	all := map[string]string{}
	for m, keys := range p.finishAll(members...) {
		for _, k := range keys {
			all[k] = m
		}
	}
	return all
}

func TestOnlyTheKeysOfAChangedMemberMove(t *testing.T) {
	p := newPool(t, ShareTopic, 1, 5, "m1", "m2", "m3")
	before := p.owners("m1", "m2", "m3")
	p.join("m4")
	joined := p.owners("m1", "m2", "m3", "m4")
	p.goes("m2")
	left, count := p.owners("m1", "m3", "m4"), map[string]int{}
	for key, m := range joined {
		if count[m]++; m != before[key] && m != "m4" || m != left[key] && m != "m2" {
			t.Errorf("key %s went to %s, %s and %s", key, before[key], m, left[key])
		}
		// QoS 0 messages bypass the Raft log, and must reach the same member.
		if picks := p.store.PickMembers("job/"+key, "pub", func(string) bool { return true }); picks[0].Client != left[key] {
			t.Errorf("key %s belongs to %s, but goes to %s at QoS 0", key, left[key], picks[0].Client)
		}
	}
	if len(left) != 200 || min(count["m1"], count["m2"], count["m3"], count["m4"]) < 25 {
		t.Errorf("%d keys; distribution %v", len(left), count)
	}
}

func TestHungMemberDelaysOnlyItsOwnKeys(t *testing.T) {
	p := newPool(t, ShareTopic, 1, 1, "hung", "busy")
	want := 0
	for _, m := range p.owners("hung", "busy") {
		if m == "busy" {
			want++
		}
	}
	if got := len(p.owners("busy")); got != want || len(p.held("hung")) != 1 {
		t.Errorf("busy did %d of its %d keys, and hung holds %d", got, want, len(p.held("hung")))
	}
}

func TestStandbyTakesOverAndStaysActive(t *testing.T) {
	p := newPool(t, ShareFirst, 1, 2, "m1", "m2")
	p.send(3, 1)
	p.has("m2")
	p.goes("m1")
	p.join("m1")
	done := p.finishAll("m1", "m2")
	equal(t, "done by the standby", done["m2"], []string{"0", "1", "2"})
	equal(t, "done by the former active member", done["m1"], nil)
}

func TestKeysWaitForAnUnfinishedQoS2Message(t *testing.T) {
	p := newPool(t, ShareFirst, 2, 2, "m1", "m2")
	p.send(3, 2)
	p.markSent("m1", p.held("m1")[0].Pos)
	p.stamp += restartPeriod
	p.goes("m1")
	p.has("m2")
	p.tickWhenDue(p.stamp + qos2ReturnTimeout)
	p.has("m2", "1", "2")
	p.has("m1", "0")
}

func TestUnwrittenQoS2MessageGoesToAnotherMember(t *testing.T) {
	p := newPool(t, ShareSpread, 2, 2, "m1")
	p.send(2, 2)
	p.join("m2")
	list := p.held("m1")
	p.markSent("m1", list[0].Pos)
	p.markSent("m1", list[1].Pos)
	p.admin("a", &logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{
		Client: "m1", Epoch: p.epochs["m1"], Unsent: []uint64{uint64(list[1].Pos)},
	}}})
	p.has("m2", "1")
}

func TestNewStrategyAppliesToTheBacklog(t *testing.T) {
	p := newPool(t, ShareSpread, 1, 3, "m1", "m2")
	p.goes("m1", "m2")
	want := p.send(2*maxReassignMessages, 1)
	p.admin("a", sharePut("g", ShareTopic))
	want = append(want, p.send(10, 1)...)
	p.join("m1", "m2")
	p.stamp += restartPeriod
	done := p.finishAll("m1", "m2")
	// If m2 owns the topic, m1 has had it until m2 joined.
	equal(t, "the messages of one topic", append(done["m1"], done["m2"]...), want)
}

// A backlog that an older version has queued for one member is shared out once all nodes are upgraded.
func TestUpgradeSharesOutAnOldBacklog(t *testing.T) {
	p := &pool{crew: newCrew(t, 1, "m1"), qos: 1, window: 10}
	p.send(100, 1)
	p.level = Level
	p.up("b")
	p.goes("m1")
	p.join("m2", "m3")
	done := p.finishAll("m2", "m3")
	if len(done["m2"]) < 40 || len(done["m3"]) < 40 || len(done["m2"])+len(done["m3"]) != 100 {
		t.Errorf("done: %v", done)
	}
}

func TestHasUnreachableMember(t *testing.T) {
	p := newPool(t, ShareTopic, 1, 5, "m1")
	has := func(topic, cutOff string) bool {
		return p.store.HasUnreachableMember(topic, func(node string) bool { return node != cutOff })
	}
	equal(t, "on its node, on another, and for another topic",
		[]bool{has("job/1", "a"), has("job/1", "b"), has("other", "a")}, []bool{true, false, false})
	if p.goes("m1"); has("job/1", "a") {
		t.Error("an offline member counts")
	}
}
