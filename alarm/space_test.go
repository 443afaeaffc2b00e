package alarm

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// plannedSpace is a cluster whose queues follow a plan, in percent of their limit.
type plannedSpace struct {
	percent  float64
	counting bool
	records  fsm.Alarms
	queues   []fsm.LargeQueue
	rooms    []fsm.ProtectedRoom
	measured int
}

const onePercent = 100 << 20

func (p *plannedSpace) Alarms() fsm.Alarms   { return p.records }
func (p *plannedSpace) Limits() fsm.Limits   { return fsm.Limits{TotalBytes: 100 * onePercent} }
func (p *plannedSpace) Tenants() fsm.Tenants { return fsm.Tenants{} }
func (p *plannedSpace) Stored() (messages, bytes int64, ok bool) {
	return 1, int64(p.percent * onePercent), !p.counting
}

func (p *plannedSpace) ProtectedRooms() []fsm.ProtectedRoom { return p.rooms }

func (p *plannedSpace) LargestQueues(bool) ([]fsm.LargeQueue, error) {
	p.measured++
	return slices.Clone(p.queues), nil
}

// spacePhase changes the use evenly to a percentage.
type spacePhase struct {
	to        float64
	over      time.Duration
	newLeader bool // it begins with a new leader, which counts its messages for a minute
}

// follow returns when the alarm starts and ends, and what it says first.
func (p *plannedSpace) follow(t *testing.T, phases []spacePhase) (changes []time.Duration, first api.Alarm) {
	const step = 20 * time.Second
	var w SpaceWatch
	began, elapsed := time.Unix(1e9, 0), time.Duration(0)
	for _, phase := range phases {
		if phase.newLeader {
			w = SpaceWatch{}
		}
		for from, at := p.percent, step; at <= phase.over; at += step {
			p.percent, p.counting = from+(phase.to-from)*float64(at)/float64(phase.over), phase.newLeader && at < time.Minute
			elapsed += step
			short, err := w.Poll(p, began.Add(elapsed))
			require.NoError(t, err)
			if (len(short) > 0) == (p.records != nil) {
				continue
			}
			all := spaceAlarms(Inputs{Fleet: &FleetCount{Space: short}})
			if changes, p.records = append(changes, elapsed), nil; len(short) > 0 {
				p.records = fsm.Alarms{toRecord(&all[0], began)}
			}
			if len(changes) == 1 {
				first = all[0]
			}
		}
	}
	return changes, first
}

func TestSpaceRule(t *testing.T) {
	const minute, hour, day = time.Minute, time.Hour, 24 * time.Hour
	to := func(percent float64, over time.Duration) spacePhase { return spacePhase{to: percent, over: over} }
	var batches []spacePhase
	for i := range 8 {
		batches = append(batches, to(float64(5*i+5), minute), to(float64(5*i+5), 59*minute))
	}
	for name, c := range map[string]struct {
		from   float64
		phases []spacePhase
		want   []time.Duration // the latest times of the start and the end, which come at most 5 minutes or 2% earlier
		says   string
	}{
		"a short burst":                {0, []spacePhase{to(0, hour), to(40, 4*minute), to(40, 4*hour)}, nil, ""},
		"a backend restarts":           {0, []spacePhase{to(0, hour), to(10, 5*minute), to(0, 20*minute), to(0, hour)}, nil, ""},
		"a nightly sleeper":            {0, slices.Repeat([]spacePhase{to(25, 12*hour), to(0, hour), to(0, 11*hour)}, 2), nil, ""},
		"a steady backlog":             {70, []spacePhase{to(70, day)}, nil, ""},
		"a new leader finds a backlog": {70, []spacePhase{to(70, hour), {70, hour, true}}, nil, ""},

		"a backend is gone":    {0, []spacePhase{to(0, hour), to(50, 5*hour)}, []time.Duration{hour + 15*minute}, "will fill it in about 10 hours"},
		"it comes back":        {0, []spacePhase{to(20, 2*hour), to(0, 10*minute), to(0, hour)}, []time.Duration{17 * minute, 2*hour + 2*minute}, ""},
		"a slow leak":          {60, []spacePhase{to(81, 21*day/10)}, []time.Duration{2*day + minute}, "take 80% of queue.total_bytes (9.8GiB), and will fill it in about"},
		"hourly batches":       {0, batches, []time.Duration{3*hour + 2*minute}, "in about 16 hours"},
		"a flood":              {0, []spacePhase{to(0, hour), to(90, 9*minute)}, []time.Duration{hour + 6*minute}, "take 50% of queue.total_bytes (9.8GiB), and will fill it in about 5 minutes"},
		"a burst on a backlog": {60, []spacePhase{to(60, hour), to(75, minute), to(75, hour)}, nil, ""},
		"nearly full":          {85, []spacePhase{to(85, hour)}, []time.Duration{minute}, "take 85% of queue.total_bytes (9.8GiB). When"},

		"it wavers around 80%":   {81, slices.Repeat([]spacePhase{to(81, minute), to(77, minute)}, 60), []time.Duration{minute}, ""},
		"its growth wavers":      {0, []spacePhase{to(5, hour), to(5, 10*minute), to(8, hour), to(13, hour)}, []time.Duration{17 * minute}, ""},
		"the leader changes":     {0, []spacePhase{to(10, hour), {20, hour, true}}, []time.Duration{17 * minute}, ""},
		"it ends under the next": {0, []spacePhase{to(10, hour), {10, hour, true}}, []time.Duration{17 * minute, hour + 8*minute}, ""},
	} {
		p := &plannedSpace{percent: c.from}
		got, first := p.follow(t, c.phases)
		if !slices.EqualFunc(got, c.want, func(got, want time.Duration) bool { return got <= want && got >= want-max(5*minute, want/50) }) {
			t.Errorf("%s: the alarm starts and ends at %v, want %v", name, got, c.want)
		}
		if !strings.Contains(first.Text, c.says) || (first.Level == api.AlarmCritical) != (name == "a flood") {
			t.Errorf("%s: %s: %s", name, first.Level, first.Text)
		}
	}
}

func TestSpaceAlarmNamesTheQueueThatGrows(t *testing.T) {
	var w SpaceWatch
	p, now := new(plannedSpace), time.Unix(1e9, 0)
	poll := func(steady, growing uint64) (name string) {
		p.percent, now = float64(steady+growing), now.Add(time.Minute)
		p.queues = []fsm.LargeQueue{
			{ID: fsm.QueueID{Connector: "steady"}, Held: fsm.SessionSet{Size: steady * onePercent}},
			{ID: fsm.QueueID{Connector: "growing"}, Held: fsm.SessionSet{Size: growing * onePercent}},
		}
		short, err := w.Poll(p, now)
		require.NoError(t, err)
		for _, s := range short {
			name = s.Queue.ID.Connector
		}
		return name
	}
	for range 60 {
		poll(60, 0)
	}
	if p.measured != 0 {
		t.Errorf("a steady backlog was measured %d times", p.measured)
	}
	for grown := range uint64(25) {
		if got := poll(60, grown); got == "steady" || got == "" && grown > 15 {
			t.Fatalf("after %d minutes, the alarm names %q", grown, got)
		}
	}
	for range 70 {
		poll(60, 24)
	}
	if got := poll(60, 24); got != "steady" {
		t.Errorf("when nothing grows, the alarm names %q", got)
	}
}

func TestRoomOfProtectedQueuesIsAnnouncedBeforeTheTotal(t *testing.T) {
	p := &plannedSpace{percent: 40, queues: []fsm.LargeQueue{
		{ID: fsm.QueueID{Session: "tablet"}, Held: fsm.SessionSet{Size: 900, Client: "tablet"}},
		{ID: fsm.QueueID{Tenant: "acme", Group: "jobs"}, Held: fsm.SessionSet{Size: 850}},
		{ID: fsm.QueueID{Connector: "db"}, Held: fsm.SessionSet{Size: 800}},
	}}
	p.rooms = []fsm.ProtectedRoom{{Used: 800, Limit: 1000}, {Tenant: "acme", Used: 850, Limit: 1000}, {Tenant: "beta", Used: 700, Limit: 1000}}
	short, err := new(SpaceWatch).Poll(p, time.Unix(1e9, 0))
	require.NoError(t, err)
	all := spaceAlarms(Inputs{Fleet: &FleetCount{Space: short}})
	if len(all) != 2 || recordKey(&all[0]) == recordKey(&all[1]) {
		t.Fatalf("the alarms are %+v", all)
	}
	for i, want := range [][2]string{{"80% of the room for the park's", "connector db"}, {"85% of the room for the share groups of tenant acme", "jobs"}} {
		if a := all[i]; a.Kind != queuesNearLimit || !strings.Contains(a.Text, want[0]) || !strings.Contains(a.Text, want[1]) {
			t.Errorf("%s: %s", a.Kind, a.Text)
		}
	}
}

// countedStore is a store without a collector, whose queues take nine tenths of their limit.
type countedStore struct{ *fsm.Store }

func (countedStore) Limits() fsm.Limits                       { return fsm.Limits{TotalBytes: 1000} }
func (countedStore) Stored() (messages, bytes int64, ok bool) { return 1, 900, true }

// leave leaves a session behind that subscribes to filter.
func (w *world) leave(client, user, filter string) {
	w.mustPropose(&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: client, User: user, Expiry: session.Never}}})
	epoch := w.store.Session(client).Epoch
	w.mustPropose(&logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{Client: client, Epoch: epoch, Subscriptions: []*logpb.Subscription{{Filter: filter, Qos: 1}}}}})
	w.mustPropose(&logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: client, Epoch: epoch}}})
}

func (w *world) publish(topic string) {
	w.mustPropose(&logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: "publisher"}}})
	w.mustPropose(&logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
		Client: "publisher", Epoch: w.store.Session("publisher").Epoch, Topic: topic, Qos: 1, Payload: make([]byte, 10_000),
	}}})
}

func TestSpaceAlarmGivesTheCommand(t *testing.T) {
	const topic = "tenants/acme/t"
	crowd := func(w *world, filter func(client string) string) {
		for i := range 40 {
			client := fmt.Sprint("random-", i)
			w.leave(client, "my app", filter(client))
		}
		time.Sleep(3 * time.Hour) // advances synctest's clock
		for i := range 40 {
			w.publish(filter(fmt.Sprint("random-", i)))
		}
	}
	const ofCrowd, endCrowd = `40 sessions of user "my app", all offline, the first since 2000-01-01T00:00:00Z.`, "session end --user 'my app' --away-for 1h"
	for name, c := range map[string]struct {
		prepare        func(w *world)
		about, command string
	}{
		"a session":     {func(w *world) { w.leave("erp", "", topic) }, "session erp, offline since 2000-01-01T00:00:00Z.", "session end erp"},
		"an odd name":   {func(w *world) { w.leave("-it's $HOME", "", topic) }, `session "-it's $HOME"`, `session end -- '-it'\''s $HOME'`},
		"a group":       {func(w *world) { w.leave("w1", "", "$share/pool/"+topic) }, "share group pool.", "share purge pool"},
		"one backlog":   {func(w *world) { crowd(w, func(string) string { return topic }) }, ofCrowd, endCrowd},
		"many backlogs": {func(w *world) { crowd(w, func(client string) string { return client }) }, ofCrowd, endCrowd},
		"a connector": {func(w *world) {
			w.mustPropose(&logpb.Item{Kind: &logpb.Item_ConnectorPut{ConnectorPut: &logpb.ConnectorPut{Name: "db", Subscriptions: []*logpb.Subscription{{Filter: topic, Qos: 1}}}}})
		}, "connector db.", "connector remove --force db"},
		"a tenant": {func(w *world) {
			w.mustPropose(&logpb.Item{Kind: &logpb.Item_TenantPut{TenantPut: &logpb.TenantPut{Name: "acme", Prefix: "tenants/acme/", Quotas: &logpb.TenantQuotas{QueueBytes: 12_000}}}})
			w.leave("$tenant/acme/erp", "erp", topic)
		}, "session erp of tenant acme,", "session end --tenant acme erp"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				c.prepare(w)
				w.publish(topic)
				_, err := w.store.NewTrimmer().Plan(0) // It measures the tenants' queues.
				require.NoError(t, err)
				short, err := new(SpaceWatch).Poll(countedStore{w.store}, time.Now())
				require.NoError(t, err)
				reported, err := json.Marshal(FleetCount{Space: short}) // The other nodes get it in this form.
				require.NoError(t, errors.Join(err, json.Unmarshal(reported, &w.facts.Fleet)))
				w.run(time.Minute)
				want := []string{"started queues_near_limit"}
				if name == "a tenant" {
					want = append(want, "started tenant_quota//acme/queue_bytes")
				}
				w.wantPublished(want...)
				for _, rec := range w.store.Alarms() {
					if !strings.Contains(rec.Text, " is that of "+c.about) || !strings.Contains(rec.Text, "(mqcluster "+c.command+")") ||
						!strings.Contains(rec.TextZh, "（mqcluster "+c.command+"）") || strings.Contains(rec.TextZh, "%!") {
						t.Errorf("got %s\n%s", rec.Text, rec.TextZh)
					}
				}
				// A leader that has not counted, or cannot tell yet, ends nothing.
				for i := range short {
					short[i].Undecided = true
				}
				for _, count := range []*FleetCount{nil, {Space: short}} {
					w.facts.Fleet, w.facts.Records = count, w.store.Alarms()
					w.run(time.Minute)
					w.wantPublished()
					o, _ := w.overview("a")
					wantNoCommand(t, o.Alarms, len(want))
				}
				wantNoCommand(t, WithClearing(nil, w.store.Alarms(), nil, time.Now()), len(want))
			})
		})
	}
}

// wantNoCommand checks that alarms which nobody has confirmed repeat nothing from their records.
func wantNoCommand(t *testing.T, all []api.Alarm, count int) {
	t.Helper()
	if len(all) != count {
		t.Errorf("got %d alarms, want %d", len(all), count)
	}
	for _, a := range all {
		if strings.Contains(a.Text+a.TextZH, "mqcluster") || a.Level != api.AlarmWarning || len(a.Devices) > 0 || !hasChinese(a.TextZH) {
			t.Errorf("got %+v", a)
		}
	}
}

func TestSpaceAlarmFollowsTheQueuesAtOnce(t *testing.T) {
	var w SpaceWatch
	p, now := new(plannedSpace), time.Unix(1e9, 0)
	poll := func(name string, size float64) (text string) {
		p.percent, now = size, now.Add(PollInterval)
		p.queues = []fsm.LargeQueue{{ID: fsm.QueueID{Connector: name}, Held: fsm.SessionSet{Size: uint64(size * onePercent)}}}
		short, err := w.Poll(p, now)
		require.NoError(t, err)
		for _, a := range spaceAlarms(Inputs{Fleet: &FleetCount{Space: short}}) {
			text, p.records = a.Level+" "+a.Text, fsm.Alarms{toRecord(&a, now)}
		}
		return text
	}
	for i := range 99 { // This ends between two samples.
		poll("hook", float64(i))
	}
	if got := poll("db", 99); !strings.Contains(got, "connector db") || !strings.Contains(got, "will fill") {
		t.Errorf("when another queue has the messages: %s", got)
	}
	for range time.Hour / PollInterval {
		if got := poll("db", 82); !strings.HasPrefix(got, "warning Queued messages take 82%") || strings.Contains(got, "will fill") {
			t.Fatalf("after the use has fallen: %s", got)
		}
	}
	if got := poll("db", 6); got != "" {
		t.Errorf("after the delivery: %s", got)
	}
}

func TestCulpritHasGrownFromItsLowestSize(t *testing.T) {
	queues := func(pool, session uint64) []fsm.LargeQueue {
		return []fsm.LargeQueue{{ID: fsm.QueueID{Group: "pool"}, Held: fsm.SessionSet{Size: pool}}, {ID: fsm.QueueID{Session: "s"}, Held: fsm.SessionSet{Size: session}}}
	}
	at := time.Unix(1e9, 0)
	h := spaceHistory{{at: at, sizes: sizesOf(queues(2000, 1))}, {at: at.Add(time.Minute), sizes: sizesOf(queues(100, 30))}}
	if got := h.findCulprit(queues(1200, 63), true); got.ID.Group != "pool" {
		t.Errorf("got %+v", got)
	}
}

func TestMemoryAlarmNamesAbandonedSessions(t *testing.T) {
	o := healthy(time.Unix(1e9, 0))
	o.Nodes[0].Refusing = "new clients are refused"
	set := &fsm.SessionSet{Count: 5608, Size: 30 << 20, User: "app", Since: 1e12, AwayFor: 50 * time.Hour}
	all := evaluate(o, Inputs{Nodes: []NodeStatus{{Abandoned: set}, {}, {}}})
	const want = "Node a is low on memory: new clients are refused. On every node, 30MiB is taken by 5608 sessions of user app, all offline, " +
		"the first since 2001-09-09T01:46:40Z. See whether they are abandoned (mqcluster session list --state offline --user app --away-for 1d), " +
		"and if so, end them (mqcluster session end --user app --away-for 1d). Otherwise add memory, or raise limits.memory."
	if len(all) != 1 || all[0].Text != want || !strings.Contains(all[0].TextZH, "用户 app 的 5608 个会话") {
		t.Errorf("got %+v", all)
	}
}

func TestAdvisedCommandSelectsTheSessionsOfTheAlarm(t *testing.T) {
	for away, want := range map[time.Duration]string{0: "1s", 5 * time.Second: "1s", 59 * time.Second: "1s", time.Minute: "1m", 11 * time.Minute: "10m"} {
		_, remedy := DescribeSessions(&fsm.SessionSet{Count: 40, User: "dev", Since: 1e12, AwayFor: away})
		if !strings.Contains(remedy, "(mqcluster session end --user dev --away-for "+want+")") {
			t.Errorf("away for %v: %s", away, remedy)
		}
	}
}

func TestSessionLimitIsWatchedOnlyIfSet(t *testing.T) {
	inWorld(t, func(w *world) {
		w.leave("erp", "", "t")
		for range 9 {
			w.publish("t")
		}
		for _, limit := range []int{0, 10} {
			if limit > 0 {
				w.mustPropose(&logpb.Item{Kind: &logpb.Item_SettingPut{SettingPut: &logpb.SettingPut{Key: "queue.max_messages", Value: fmt.Sprint(limit)}}})
			}
			if full := w.wantOverdue(0).FullQueues; full.Count != limit/10 {
				t.Errorf("with the limit %d, %+v are nearly full", limit, full)
			}
		}
	})
}
