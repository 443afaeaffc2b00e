package fsm

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// abandon leaves sessions of a user behind, each subscribed to what filter returns for its client ID.
func (r *tape) abandon(user string, count int, filter func(client string) string) {
	var claims, rest []*logpb.Item
	for i := range count {
		client, epoch := fmt.Sprint(user, i), uint64(session.At(r.index+1, i))
		claims = append(claims, &logpb.Item{Kind: &logpb.Item_Claim{Claim: &logpb.Claim{Client: client, User: user, Expiry: session.Never}}})
		rest = append(rest,
			&logpb.Item{Kind: &logpb.Item_Subscribe{Subscribe: &logpb.Subscribe{Client: client, Epoch: epoch, Subscriptions: []*logpb.Subscription{{Filter: filter(client), Qos: 1}}}}},
			&logpb.Item{Kind: &logpb.Item_Release{Release: &logpb.Release{Client: client, Epoch: epoch}}})
	}
	r.apply(r.pack("a", claims...))
	r.apply(r.pack("a", rest...))
}

const exactFilters = 64

func ownTopic(client string) string { return client }

func (r *tape) largestQueues() []LargeQueue {
	r.t.Helper()
	all, err := r.store.largestQueues(true, exactFilters)
	if err != nil {
		r.t.Fatal(err)
	}
	return all
}

func TestLargestQueuesNameTheirOwners(t *testing.T) {
	f := newFleet(t, 50)
	f.abandon("app", 100, func(string) string { return "news" })
	f.abandon("tablet", 1, func(string) string { return "all" })
	f.abandon("worker", 2, func(string) string { return "$share/pool/jobs" })
	f.send(slices.Concat(slices.Repeat([]string{"news"}, 400), slices.Repeat([]string{"all"}, 300), slices.Repeat([]string{"jobs"}, 200))...)
	f.acknowledge(deviceNames(50)...)
	f.send("all") // The devices wait for this one, but only the tablet keeps the backlog.
	var got []string
	for _, q := range f.largestQueues() {
		got = append(got, fmt.Sprintf("%s/%s: %d, %d %s %s", q.ID.Session, q.ID.Group, q.Held.Size, q.Held.Count, q.Held.User, q.Held.Client))
	}
	if want := []string{"/: 400, 100 app ", "tablet0/: 301, 1 tablet tablet0", "/pool: 200, 0  worker0"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLargestQueuesVisitNoIdleSession(t *testing.T) {
	f := newFleet(t, 500)
	f.send("readings")
	before := f.store.SessionVisits()
	if all := f.largestQueues(); len(all) != 1 || all[0].ID.Session != "busy" || all[0].Held.Since != 0 || f.store.SessionVisits() != before+1 {
		t.Errorf("%d visits found %+v", f.store.SessionVisits()-before, all)
	}
}

func TestLargestQueuesSampleALargeFleet(t *testing.T) {
	const devices = 10 * exactFilters
	f := newFleet(t, 0)
	f.abandon("d", devices, ownTopic)
	f.send(append(deviceNames(devices), slices.Repeat([]string{"readings"}, 100)...)...)
	before := f.store.SessionVisits()
	all := f.largestQueues()
	if visits := f.store.SessionVisits() - before; visits > 2*exactFilters {
		t.Errorf("%d sessions were visited", visits)
	}
	if len(all) != 2 || !all[0].IsSample || all[0].Held.Size != devices || all[0].Held.User != "d" || all[1].ID.Session != "busy" || all[1].Held.Size != 100 {
		t.Errorf("got %+v", all)
	}
}

func TestOfflineSessions(t *testing.T) {
	f := newFleet(t, 300) // These are connected.
	f.abandon("app", 40, ownTopic)
	left := f.store.Wall(f.store.Stamp())
	f.elapse(48 * time.Hour)
	f.abandon("meter", 10, ownTopic)
	f.elapse(time.Hour)
	set := f.store.OfflineSessions(0)
	if set.Count != 40 || set.User != "app" || set.Size < 40*(sessionSize+subscriptionSize) || set.Since != left.UnixMilli() || set.AwayFor.Round(time.Hour) != 49*time.Hour {
		t.Errorf("with one large user: %+v", set)
	}
	f.abandon("valve", 35, ownTopic)
	if set := f.store.OfflineSessions(0); set.Count != 85 || set.User != "" || set.AwayFor.Round(time.Hour) != time.Hour {
		t.Errorf("with several users: %+v", set)
	}
	if set := f.store.OfflineSessions(50 * time.Hour); set != (SessionSet{}) {
		t.Errorf("none has been away for that long: %+v", set)
	}
}
