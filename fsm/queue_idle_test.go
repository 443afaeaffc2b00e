package fsm

import (
	"fmt"
	"testing"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// fleet is a store with idle devices, each subscribed to its own topic and to "all", and one busy subscriber.
type fleet struct {
	*tape
	trimmer *Trimmer
	epochs  map[string]uint64
	trims   int
}

func newFleet(t testing.TB, devices int) *fleet {
	f := &fleet{tape: newTape(t), epochs: map[string]uint64{}}
	f.store.gc, f.trimmer = newCollector(f.store), f.store.NewTrimmer()
	var claims, subs []*logpb.Item
	for i := range devices {
		client := fmt.Sprint("d", i)
		f.epochs[client] = uint64(session.At(f.index+1, i))
		claims = append(claims, &logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: client, Expiry: session.Never}}})
		subs = append(subs, &logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{
			Client: client, Epoch: f.epochs[client],
			Subscriptions: []*logpb.Subscription{{Filter: client, Qos: 1}, {Filter: "all", Qos: 1}},
		}}})
	}
	f.apply(f.pack("a", claims...))
	f.apply(f.pack("a", subs...))
	_, f.epochs["busy"] = f.connect("a", &logpb.Claim{Client: "busy", Expiry: session.Never})
	f.subscribe("a", "busy", f.epochs["busy"], 1, "readings")
	return f
}

func (f *fleet) send(topics ...string) {
	var items []*logpb.Item
	for _, topic := range topics {
		items = append(items, &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
			Client: "busy", Epoch: f.epochs["busy"], Topic: topic, Qos: 1, Payload: make([]byte, 100),
		}}})
	}
	f.apply(f.pack("a", items...))
}

func (f *fleet) acknowledge(clients ...string) {
	progress := new(logpb.Progress)
	for _, client := range clients {
		progress.Sessions = append(progress.Sessions, &logpb.SessionProgress{
			Client: client, Epoch: f.epochs[client], Cursor: uint64(session.At(f.index+1, 0) - 1),
		})
	}
	f.admin("a", &logpb.Item{Kind: &logpb.Item_Progress{Progress: progress}})
}

// runBackground runs a round of the collector and of the trimmer.
func (f *fleet) runBackground() {
	collectAll(f.t, f.store)
	trims, _ := f.plan(f.trimmer)
	f.trims += trims
}

func deviceNames(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint("d", i))
	}
	return names
}

func TestIdleSessionsAreNotVisited(t *testing.T) {
	command := func(f *fleet) { f.send("d0"); f.acknowledge("d0") }
	fill := func(f *fleet) { f.send("d0", "d0", "d0", "d0", "d0") }
	for _, tt := range []struct {
		name, setting, value string
		prepare              func(f *fleet, devices []string)
		step                 func(*fleet)
		wantTrims            bool
	}{
		{name: "readings only"},
		{name: "a low limit", setting: "queue.max_messages", value: "20"},
		{name: "all acknowledged a command", step: command, prepare: func(f *fleet, devices []string) {
			f.send(devices...)
			f.acknowledge(devices...)
		}},
		{name: "broadcasts that wait", step: func(f *fleet) { f.send("all") }},
		{name: "one has not acknowledged a broadcast", step: command, prepare: func(f *fleet, devices []string) {
			f.send("all")
			f.acknowledge(devices[:len(devices)-1]...)
		}},
		{
			name: "all have a backlog and one is full", setting: "queue.max_messages", value: "20", step: fill, wantTrims: true,
			prepare: func(f *fleet, devices []string) { f.send(devices...) },
		},
		{name: "the age limit", setting: "queue.max_age", value: "2s", step: fill, wantTrims: true},
		{name: "the cluster-wide limit", setting: "queue.total_messages", value: "30", step: fill, wantTrims: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			visits := func(devices int) uint64 {
				f := newFleet(t, devices)
				if tt.setting != "" {
					f.set(tt.setting, tt.value)
				}
				if tt.prepare != nil {
					tt.prepare(f, deviceNames(devices))
				}
				f.runBackground()
				before := f.store.SessionVisits()
				for range 40 {
					f.stamp += 500
					f.send("readings", "readings", "readings")
					f.acknowledge("busy")
					if tt.step != nil {
						tt.step(f)
					}
					f.runBackground()
				}
				if tt.wantTrims != (f.trims > 0) {
					t.Errorf("%d trims with %d devices", f.trims, devices)
				}
				return f.store.SessionVisits() - before
			}
			few, many := visits(1000), visits(3000)
			if t.Logf("%d and %d visits", few, many); few == 0 || many > few+few/10 {
				t.Errorf("%d visits with 1,000 idle sessions and %d with 3,000", few, many)
			}
		})
	}
}

// With tenants, the leader measures backlogs although no limit is near. One device keeps a broadcast to all queued.
func TestTenantsBacklogsAreMeasuredAtAPace(t *testing.T) {
	const devices, plans = scansPerSession * sessionsPerPlanPause, 8
	f := newFleet(t, devices)
	f.mustApply(tenantItem("acme", nil))
	f.send("all")
	f.acknowledge(deviceNames(devices - 1)...)
	f.runBackground()
	before := f.store.SessionVisits()
	for range plans {
		f.send("readings")
		f.plan(f.trimmer)
	}
	if visits := f.store.SessionVisits() - before; visits > plans/2*(devices+1) {
		t.Errorf("%d plans have visited %d sessions", plans, visits)
	}
}

// BenchmarkQuietFleet measures one second of 250 messages, with the collector's rounds and the leader's plans.
func BenchmarkQuietFleet(b *testing.B) {
	f := newFleet(b, 15_000)
	for b.Loop() {
		for i := range 50 {
			f.send("readings", "readings", "readings", "readings", "readings")
			f.queue("busy", 0)
			f.acknowledge("busy")
			if i%10 == 9 {
				collectAll(b, f.store)
			}
			if i%25 == 24 {
				f.plan(f.trimmer)
			}
		}
		f.logs = nil
	}
}
