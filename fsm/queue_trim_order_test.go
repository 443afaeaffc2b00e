package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// budgetTape is a tape with a leader's Trimmer, and a total of 1,000 messages.
type budgetTape struct {
	*sinkTape
	trimmer *Trimmer
}

const testBudget = 1000

func newBudgetTape(t *testing.T, level uint32) budgetTape {
	r := budgetTape{sinkTape: newSinkTape(t, level)}
	r.set("queue.total_messages", strconv.Itoa(testBudget))
	r.becomeLeader()
	return r
}

func (r *budgetTape) becomeLeader() {
	r.store.gc, r.trimmer = newCollector(r.store), r.store.NewTrimmer()
	r.trimmer.OnlyStoredUsers = func() bool { return true }
}

// settle plans and collects until nothing more is trimmed, and returns how many messages were dropped.
func (r budgetTape) settle() (dropped int) {
	r.t.Helper()
	for range 100 {
		require.NoError(r.t, r.store.gc.collectRound())
		trims, n := r.plan(r.trimmer)
		if dropped += n; trims == 0 {
			return dropped
		}
	}
	r.t.Fatal("the trims do not end")
	return 0
}

// flood publishes n messages in one entry, whether or not a queue is full.
func (r budgetTape) flood(topic string, n int) {
	items := make([]*logpb.Item, n)
	for i := range items {
		items[i] = &logpb.Item{Kind: &logpb.Item_AdminPublish{AdminPublish: &logpb.AdminPublish{Topic: topic, Qos: 1, Payload: []byte("x")}}}
	}
	r.apply(r.pack("a", items...))
}

// awayAs is away for a user, which it creates.
func (r budgetTape) awayAs(user, client string, filters ...string) {
	r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: user}}})
	_, epoch := r.connect("a", &logpb.Claim{Client: client, User: user, Expiry: session.Never})
	r.subscribe("a", client, epoch, 1, filters...)
	r.leave("a", client, epoch)
}

func (r budgetTape) removeUser(name string) {
	r.mustApply(&logpb.Item{Kind: &logpb.Item_UserRemove{UserRemove: &logpb.UserRemove{Name: name}}})
}

// queued returns the number of messages that wait for a client, or for its share group while that is offline.
func (r budgetTape) queued(client string) int {
	total := 0
	for _, name := range r.store.visible.Load().withPlaceholders(client, func(g *group) bool { return len(g.availableMembers()) == 0 }) {
		n, _, err := r.store.Waiting(name, 1<<20)
		require.NoError(r.t, err)
		total += n
	}
	return total
}

func (r budgetTape) wantQueued(client string, least, most int) {
	r.t.Helper()
	if n := r.queued(client); n < least || n > most {
		r.t.Errorf("%s has %d messages, want %d to %d", client, n, least, most)
	}
}

func (r budgetTape) wantFull(want ...string) {
	r.t.Helper()
	equal(r.t, "full queues", sortedKeys(r.store.FullQueues()), want)
}

func TestNoDefaultLimitsAQueue(t *testing.T) {
	if l := DefaultLimits(); min(l.MaxMessages, l.MaxBytes, l.TotalMessages, l.TotalBytes) != NoLimit {
		t.Errorf("the defaults are %+v", l)
	}
	r := newSinkTape(t, Level)
	r.away("backend", "data/#")
	r.send("data/m", 1, "1")
	// The tallies stand for a backlog far beyond a million messages and a GiB.
	f := r.store.state.filters["data/#"]
	f.posted.Add(1 << 30)
	f.bytes.Add(1 << 40)
	r.send("data/m", 1, "2")
	before := r.store.SessionVisits()
	if trims, _ := r.plan(r.store.NewTrimmer()); trims > 0 || r.store.SessionVisits() != before {
		t.Errorf("%d trims, after %d visits to sessions", trims, r.store.SessionVisits()-before)
	}
	for _, put := range []*logpb.SettingPut{{Key: "queue.max_messages", Value: "0"}, {Key: settingFullQueues, Value: "{}"}} {
		if LevelOf(&logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: put}}) != LevelV070 {
			t.Errorf("%v is proposed to nodes that ignore it", put)
		}
	}
}

// The default budget is a third of the volume, and has no count beside it.
func TestEmptyMessagesTakeNoMoreDiskThanTheyCount(t *testing.T) {
	r := newBudgetTape(t, Level)
	r.away("one", "t")
	r.away("two", "#")
	for range 10 {
		r.flood("t", 1000)
	}
	db := r.store.gen.Load().db
	require.NoError(t, db.Flush())
	if _, counted, _ := r.store.Stored(); db.Metrics().Total().TablesSize > counted {
		t.Errorf("%d counted bytes take %d on the disk", counted, db.Metrics().Total().TablesSize)
	}
}

func TestRemovedUsersLoseTheirQueuesFirst(t *testing.T) {
	for name, tt := range map[string]struct {
		prepare     func(r budgetTape)
		isAbandoned bool
	}{
		"removed": {func(r budgetTape) { r.removeUser("old") }, true},
		"disabled": {func(r budgetTape) {
			r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: "old", Disabled: new(true)}}})
		}, false},
		"a node admits unknown users": {func(r budgetTape) {
			r.removeUser("old")
			r.trimmer.OnlyStoredUsers = func() bool { return false }
		}, false},
		"during a migration": {func(r budgetTape) { r.removeUser("old"); r.mustApply(sinkOf(MoveConnector, "other")) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newBudgetTape(t, Level)
			r.awayAs("old", "old", "old")
			r.away("anonymous", "data")
			tt.prepare(r)
			r.flood("old", 300)
			r.flood("data", 600)
			if r.settle() > 0 {
				t.Fatal("messages are dropped although there is room")
			}
			r.flood("data", 200)
			if dropped := r.settle(); dropped != 1100-r.queued("old")-r.queued("anonymous") {
				t.Errorf("%d messages are counted as dropped", dropped)
			}
			if tt.isAbandoned {
				r.wantQueued("old", 0, 0)
				r.wantQueued("anonymous", 800, 800)
			} else {
				r.wantQueued("old", 300, 300)
				r.wantQueued("anonymous", 650, 700)
			}
		})
	}
}

func TestImportedSessionIsAbandonedOnceItsUserIsRemoved(t *testing.T) {
	r := newBudgetTape(t, Level)
	for _, name := range []string{"removed", "kept"} {
		r.mustApply(&logpb.Item{Kind: &logpb.Item_UserPut{UserPut: &logpb.UserPut{Name: name}}})
		r.mustApply(&logpb.Item{Kind: &logpb.Item_SessionPut{SessionPut: &logpb.SessionPut{
			Client: name, User: name, Expiry: session.Never, Subscriptions: []*logpb.Subscription{{Filter: name, Qos: 1}},
			Deposits: []*logpb.Deposit{{Topic: name, Qos: 1}},
		}}})
	}
	r.removeUser("removed")
	r.away("backend", "data")
	r.flood("removed", 300)
	r.flood("kept", 100)
	r.flood("data", 700)
	r.settle()
	r.wantQueued("removed", 0, 0)
	r.wantQueued("kept", 101, 101)
	r.wantQueued("backend", 700, 700)
}

func TestAbandonedSessionThatKeepsFillingDelaysNoTrim(t *testing.T) {
	r := newBudgetTape(t, Level)
	r.awayAs("old", "old", "data")
	r.removeUser("old")
	r.away("tablet", "data")
	for range 30 {
		r.flood("data", 100)
		require.NoError(t, r.store.gc.collectRound())
		r.plan(r.trimmer)
	}
	r.wantQueued("tablet", 900, 1200)
}

func TestStalledConnectorRefusesAndLosesNothing(t *testing.T) {
	r, k := newBudgetTape(t, Level), ConnectorClient("k")
	r.mustApply(sinkOf("k", "plant/#"))
	r.mustApply(sinkOf("healthy", "other"))
	r.away("valve", "cmd")
	r.away("backend", "plant/#")
	r.away("tablet", "video")
	r.flood("cmd", 1)
	r.flood("video", 500)
	r.flood("other", 5)
	r.flood("plant/a", 600)
	r.settle()
	r.wantFull()
	r.wantQueued("tablet", 350, 400)
	r.flood("plant/a", 400)
	r.settle()
	r.wantFull(k)
	r.wantQueued("valve", 1, 1)
	r.wantQueued("tablet", 55, 62)
	r.wantQueued("backend", 1000, 1000) // Trimming it would free nothing.

	r.send("plant/a", 0, "dropped")
	r.wantCounts(0, 1000, 0, 0, 1)
	r.reopen()
	r.becomeLeader()
	r.settle()
	for topic, want := range map[string]string{"plant/b": k, "other": "", "cmd": ""} {
		if got := r.store.FullQueueFor(topic, "p", ""); got != want {
			t.Errorf("after a restart, %s is refused for %q", topic, got)
		}
	}

	epoch := r.run()
	deliver := func(n int) {
		var at session.Pos
		f := r.store.state.sessions[k].findSub(k).filter
		require.NoError(t, eachPosting(r.store.gen.Load().db, f.id, r.store.Cursor(k), func(p session.Pos, _ []byte) (bool, error) {
			at, n = p, n-1
			return n > 0, nil
		}))
		r.acknowledge(epoch, uint64(at))
		r.settle()
	}
	deliver(72)
	r.wantFull(k) // It is below the limit, but only just.
	deliver(20)
	r.wantFull()
}

func TestMessagesOfTwoConnectorsCountOnce(t *testing.T) {
	r := newBudgetTape(t, Level)
	r.mustApply(sinkOf("k", "a"))
	r.mustApply(sinkOf("twin", "a"))
	r.away("tablet", "video")
	r.flood("a", 600)
	r.flood("video", 600)
	r.settle()
	r.wantFull()
	r.wantQueued("tablet", 350, 400)
}

func TestMemberLosesItsOwnMessagesButNoJob(t *testing.T) {
	for _, level := range []uint32{levelV060, Level} {
		r := newBudgetTape(t, level)
		_, epoch := r.connect("a", &logpb.Claim{Client: "worker", Expiry: session.Never})
		r.subscribe("a", "worker", epoch, 1, "$share/g/jobs", "news")
		r.mustApply(sinkOf("k", "plant"))
		r.send("jobs", 1, "job", "job")
		r.flood("news", 500)
		r.flood("plant", 1100)
		dropped := r.settle()
		queue := r.queue("worker", 0)
		if jobs := len(slices.DeleteFunc(queue, func(m string) bool { return m != "job" })); jobs != 2 || (dropped > 0) != (level == Level) {
			t.Errorf("level %d: %d jobs are left, and %d messages were dropped", level, jobs, dropped)
		}
		r.wantQueued(ConnectorClient("k"), 1100, 1100)
		if full := r.store.FullQueues(); (len(full) == 1) != (level == Level) {
			t.Errorf("level %d: %v are full", level, full)
		}
	}
}

func TestTenantCausesNoRefusalOutsideItself(t *testing.T) {
	const group = "$share/$acme:g/acme/jobs"
	for quota, room := range map[int64]int{0: 234, 7400: 93} { // A message counts 74 bytes.
		r := newBudgetTape(t, Level)
		r.mustApply(tenantItem("acme", &logpb.TenantQuotas{QueueBytes: quota}))
		r.mustApply(tenantItem("beta", nil))
		r.mustApply(sinkOf("k", "plant", "beta/#"))
		r.away("$tenant/acme/worker", group)
		r.flood("plant", 400)
		r.flood("acme/jobs", room-5)
		r.settle()
		r.wantFull()
		r.flood("acme/jobs", 2*testBudget)
		r.settle()
		r.wantFull(group)
		r.wantQueued("$tenant/acme/worker", room-5+2*testBudget, 1<<20)
		for tenant, want := range map[string]string{"acme": group, "beta": "", "": ""} {
			if got := r.store.FullQueueFor("acme/jobs", "p", tenant); got != want {
				t.Errorf("tenant %q is refused for %q", tenant, got)
			}
		}
		r.flood("plant", 100)
		r.settle()
		if got := r.store.FullQueueFor("beta/x", "p", "beta"); got != "(the park's)" {
			t.Errorf("a tenant is refused for %q by the park's connector", got)
		}
	}
}

// Whether or not it counts as a flood, a tenant's traffic stops before the park's queue refuses anybody else.
func TestTenantCannotFillAQueueOfThePark(t *testing.T) {
	for name, stall := range map[string]func(budgetTape){
		"connector":          func(r budgetTape) { r.mustApply(sinkOf("k", "#")) },
		"connector for acme": func(r budgetTape) { r.mustApply(sinkOf("k", "acme/#")) },
		"share group":        func(r budgetTape) { r.away("worker", "$share/g/#") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newBudgetTape(t, Level)
			r.mustApply(tenantItem("acme", nil))
			r.mustApply(tenantItem("beta", nil))
			stall(r)
			r.mustApply(sinkOf("other", "plant"))
			r.flood("plant", 40)
			r.publishAs("beta", 1, 1)
			sent := 0
			for ; sent < testBudget && r.store.FullQueueFor("acme/m", "", "acme") == ""; sent += 10 {
				r.publishAs("acme", 1, 10)
				r.settle()
			}
			if sent < 300 || sent > 330 { // The park has 469, and tenants may fill it to 352.
				t.Errorf("acme is refused after %d messages", sent)
			}
			for _, c := range [][2]string{{"beta/m", "beta"}, {"acme/m", ""}, {"plant", ""}} {
				if queue := r.store.FullQueueFor(c[0], "", c[1]); queue != "" {
					t.Errorf("%s refuses %s from tenant %q", queue, c[0], c[1])
				}
			}
			if rooms := r.store.ProtectedRooms(); len(rooms) != 1 || rooms[0].Limit != 352 || rooms[0].Used < 352 {
				t.Errorf("the rooms are %+v", rooms)
			}
			r.set("queue.total_messages", "2000")
			r.settle()
			r.wantFull()
		})
	}
}

// A message counts for its tenant wherever the park moves it, and the park's own messages count for no tenant.
func TestMovedMessagesStayTheirTenants(t *testing.T) {
	const group, step = "$share/g/#", 10
	publish := func(r budgetTape, publisher string) (all []*logpb.Rejection) {
		for range step {
			it := sizedMessage("acme/m", floodCheckBytes/8, false)
			it.GetAdminPublish().Publisher = publisher
			refused := proto.CloneOf(it.GetAdminPublish())
			refused.Topic = RefusedTopic("k") + "/acme/m"
			all = append(all, &logpb.Rejection{At: uint64(r.admin("a", it).Pos), Refused: refused})
		}
		return all
	}
	reject := func(r budgetTape, publisher string) {
		all := publish(r, publisher)
		r.note("k", &logpb.ConnectorNote{Settlement: &logpb.Settlement{UpTo: all[step-1].At, Rejected: all}})
	}
	for name, move := range map[string]func(r budgetTape, publisher string){
		"rejected": reject,
		"set aside": func(r budgetTape, publisher string) {
			r.away("worker", group)
			publish(r, publisher)
			r.mustApply(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: &logpb.SessionEnd{Client: "worker"}}})
			r.away("worker", group)
		},
	} {
		for publisher, isTenant := range map[string]bool{"$tenant/acme/d": true, APIPublisherPrefix + "acme.admin": true, "service": false} {
			t.Run(name+" "+publisher, func(t *testing.T) {
				r := newBudgetTape(t, Level)
				r.set("queue.total_messages", "200") // The park has 94, and tenants may fill it to 71.
				r.mustApply(tenantItem("acme", nil))
				queue := group
				if name == "rejected" {
					queue = ConnectorClient("k")
					r.mustApply(sinkOf("k", "acme/#"))
				}
				if isTenant {
					queue = tenancy.ClientID("acme", queue)
				}
				sent := 0
				for ; sent < 200 && len(r.store.FullQueues()) == 0; sent += step {
					move(r, publisher)
					r.settle()
				}
				r.wantFull(queue)
				wantValue(t, sent, map[bool]int{true: 80, false: 100}[isTenant])
				if flood := r.store.Tenants().Get("acme").Flood(); flood != nil {
					t.Errorf("moved messages are a flood: %+v", flood)
				}
			})
		}
	}
}

func TestTenantsMessagesThatGrowRefuseNobodyElse(t *testing.T) {
	r := newBudgetTape(t, Level)
	r.set("queue.total_bytes", "200000")
	r.mustApply(tenantItem("acme", nil))
	r.mustApply(sinkOf("k", "acme/#"))
	all := new(logpb.Settlement)
	for range 10 {
		it := sizedMessage("acme/m", 10, false)
		it.GetAdminPublish().Publisher = "$tenant/acme/d"
		all.UpTo = uint64(r.admin("a", it).Pos)
		grown := &logpb.AdminPublish{Topic: RefusedTopic("k") + "/acme/m", Qos: 1, Payload: make([]byte, 15_000), Publisher: "$tenant/acme/d"}
		all.Rejected = append(all.Rejected, &logpb.Rejection{At: all.UpTo, Refused: grown})
	}
	note := &logpb.ConnectorNote{Settlement: all}
	r.note("k", note)
	r.settle()
	r.wantFull("$tenant/acme/" + ConnectorClient("k"))
	wantValue(t, LevelOf(&logpb.Item{Kind: &logpb.Item_ConnectorNote{ConnectorNote: note}}), LevelV070)
}

// publishAs publishes n messages for a tenant. They are large enough for its intakes to be checked now and then.
func (r budgetTape) publishAs(tenant string, qos uint32, n int) {
	for range n {
		it := sizedMessage(tenant+"/m", floodCheckBytes/64, false)
		it.Tenant, it.GetAdminPublish().Qos = tenant, qos
		r.admin("a", it)
	}
}

func TestQoS0MissesOnlyAConnectorThatIsFullForItsTenant(t *testing.T) {
	r := newBudgetTape(t, Level)
	r.mustApply(tenantItem("acme", nil))
	r.mustApply(tenantItem("beta", nil))
	r.mustApply(sinkOf("k", "#"))
	r.publishAs("acme", 1, 360)
	r.settle()
	r.publishAs("acme", 0, 1)
	r.publishAs("beta", 0, 2)
	r.wantCounts(0, 362, 0, 0, 1)
}

func TestRoomsAreListedIfTenantsMakeThemSmall(t *testing.T) {
	r := newBudgetTape(t, Level)
	r.mustApply(tenantItem("acme", nil))
	r.mustApply(sinkOf("k", "plant"))
	r.mustApply(sinkOf("twin", "plant"))
	r.away("$tenant/acme/worker", "$share/$acme:g/acme/jobs")
	r.flood("plant", 100)
	r.flood("acme/jobs", 200)
	r.settle()
	got := slices.SortedFunc(slices.Values(r.store.ProtectedRooms()), func(a, b ProtectedRoom) int { return len(a.Tenant) - len(b.Tenant) })
	if want := []ProtectedRoom{{"", true, 100, 469}, {"acme", true, 200, 469}}; !slices.Equal(got, want) {
		t.Errorf("the rooms are %+v, want %+v", got, want)
	}
}

func TestTrimSparesMoreJobsThanOneEntryReturns(t *testing.T) {
	const jobs = 6
	r := newBudgetTape(t, Level)
	_, epoch := r.connect("a", &logpb.Claim{Client: "worker", Expiry: session.Never})
	r.subscribe("a", "worker", epoch, 1, "$share/g/jobs", "news")
	for range jobs {
		r.mustApply(sizedMessage("jobs", maxBulkBytes/4, false))
	}
	if held := len(r.queue("worker", 0)); held != jobs {
		t.Fatalf("the member holds only %d jobs", held)
	}
	r.flood("news", 2*testBudget)
	r.settle()
	g, err := r.store.ShareGroup("$share/g/jobs")
	require.NoError(t, err)
	held := len(slices.DeleteFunc(r.queue("worker", 0), func(m string) bool { return len(m) < maxBulkBytes/4 }))
	if int(g.Waiting)+held != jobs {
		t.Errorf("%d jobs wait, and the member holds %d", g.Waiting, held)
	}
	r.wantQueued("worker", 900, testBudget)
}

const topicCount = 8

// Queues of every kind fill at random, from publishers that obey refusals.
func TestOrderAtTheTotalLimit(t *testing.T) {
	const maxBurst = 40
	for seed := range seed.Cases(uint64(6)) {
		r, random := newBudgetTape(t, Level), rand.New(rand.NewPCG(seed, 0))
		topicOf, protected, removed := map[string]string{}, map[string]bool{}, map[string]bool{}
		for i := range 10 {
			client, topic := fmt.Sprint("c", i), fmt.Sprint("t", random.IntN(topicCount))
			switch random.IntN(6) {
			case 0:
				r.mustApply(sinkOf(client, topic))
				client = ConnectorClient(client)
				protected[client] = true
			case 1:
				r.away(client, "$share/"+client+"/"+topic)
				protected[client] = true
			case 2:
				r.awayAs(client, client, topic)
				r.removeUser(client)
				removed[client] = true
			default:
				r.away(client, topic)
			}
			topicOf[client] = topic
		}
		r.away("valve", "cmd")
		r.flood("cmd", 1)
		for step := range 150 {
			topic, burst := fmt.Sprint("t", random.IntN(1+random.IntN(topicCount))), 1+random.IntN(maxBurst)
			if r.store.FullQueueFor(topic, "p", "") != "" {
				continue
			}
			r.flood(topic, burst)
			before := map[string]int{}
			for client := range topicOf {
				before[client] = r.queued(client)
			}
			isTrimmed := r.settle() > 0
			for client, had := range before {
				if has := r.queued(client); isTrimmed && has < had && !removed[client] {
					r.checkLoss(fmt.Sprintf("seed %d, step %d", seed, step), client, topicOf, protected, removed)
				}
			}
			// Each protected queue may take one burst before it is refused.
			if stored, _, _ := r.store.Stored(); stored > int64(testBudget+testBudget/8+len(protected)*maxBurst) {
				t.Fatalf("seed %d, step %d: %d messages are stored", seed, step, stored)
			}
		}
		r.wantQueued("valve", 1, 1)
	}
}

// checkLoss fails unless the order allows that a client has just lost messages.
func (r budgetTape) checkLoss(when, client string, topicOf map[string]string, protected, removed map[string]bool) {
	r.t.Helper()
	isHeld := func(topic string) bool {
		return slices.ContainsFunc(sortedKeys(protected), func(c string) bool { return topicOf[c] == topic })
	}
	if isHeld(topicOf[client]) {
		r.t.Fatalf("%s: %s has lost messages that a protected queue holds", when, client)
	}
	for other, topic := range topicOf {
		switch has := r.queued(other); {
		case removed[other] && has > 0:
			r.t.Fatalf("%s: %s has lost messages before %s, whose user was removed", when, client, other)
		case !isHeld(topic) && has >= r.queued(client)+topicCount:
			// The common size is rounded down, so each of the other topics can free one message too many in place of this one.
			r.t.Fatalf("%s: %s is trimmed to %d messages, while %s has %d", when, client, r.queued(client), other, has)
		}
	}
}
