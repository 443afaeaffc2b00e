//go:build linux

package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/test/harness"
	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
	"github.com/mqcluster/mqcluster/test/support/transcript/judge"
)

// crowd is the clients of a plan, some hundreds of messages a second in all.
type crowd struct {
	x    *chaos
	subs []*transcript.Subscriber
	pubs []*transcript.Publisher
	// others are retained writers and readers, bearers of wills, rivals, and who
	// changes users.
	others     []stopper
	devices    []*transcript.Device
	tenants    []*transcript.Tenant
	states     []string // topics of the devices
	minDelayed int      // how many delayed messages must arrive
}

type stopper interface{ Stop(context.Context) error }

// startLoad starts clients of every kind on every node: subscribers first, so
// that everything is owed to them.
func startLoad(x *chaos, p plan) *crowd {
	l := &crowd{x: x}
	l.recordHistory()
	l.subscribers()
	l.publishers()
	l.cameras()
	l.delayed(p)
	l.startTenants()
	l.retained()
	l.wills()
	l.device()
	l.rivals()
	l.users()
	return l
}

// at is an endpoint whose first address is that of one of the nodes, in turn, and
// whose version is 5 or 3.1.1.
func (l *crowd) at(i int, version byte) transcript.Endpoint {
	e := l.x.Endpoint(l.x.Nodes[i%3])
	e.Version = version
	return e
}

func (l *crowd) subscribe(name string, e transcript.Endpoint, expiry uint32, subs []rawmqtt.Subscription, how ...func(*transcript.SubscriberConfig)) {
	c := transcript.SubscriberConfig{Endpoint: e, Name: name, Expiry: expiry, Subscriptions: subs}
	for _, set := range how {
		set(&c)
	}
	l.subs = append(l.subs, l.x.run.Subscribe(c))
}

func (l *crowd) subscribers() {
	for i := range 3 {
		l.subscribe(fmt.Sprintf("keep-%d", i), l.at(i, 5), 3600, harness.Subscriptions("chaos/#", 2))
		l.subscribe(fmt.Sprintf("keep-old-%d", i), l.at(i, 4), 3600, harness.Subscriptions(fmt.Sprintf("chaos/+/%d/#", i), 2))
		l.subscribe(fmt.Sprintf("clean-%d", i), l.at(i, 5-byte(i%2)), 0, harness.Subscriptions("chaos/#", byte(1+i%2)))
	}
	away := func(c *transcript.SubscriberConfig) { c.Up, c.Away = 4*time.Second, 3*time.Second }
	roam := func(c *transcript.SubscriberConfig) { c.Roam = true }
	l.subscribe("offline", l.at(0, 5), 3600, harness.Subscriptions("chaos/#", 1), away)
	l.subscribe("offline-old", l.at(1, 4), 3600, harness.Subscriptions("chaos/+/2/#", 2), away)
	l.subscribe("roaming", l.at(2, 5), 3600, harness.Subscriptions("chaos/#", 2), away, roam)
	one := func(c *transcript.SubscriberConfig) { c.ReceiveMaximum = 1 }
	// One at a time is two commits for each message: it gets few.
	l.subscribe("one-at-a-time", l.at(1, 5), 3600, harness.Subscriptions("few/#", 2), one, roam)
	for _, qos := range []byte{1, 2} {
		for i := range 4 {
			expiry := uint32(3600)
			if i == 3 {
				expiry = 0
			}
			l.subscribe(fmt.Sprintf("shared-%d-%d", qos, i), l.at(i, 5-byte(i%2)), expiry,
				harness.Subscriptions(fmt.Sprintf("$share/g%d/chaos/#", qos), qos))
		}
	}
}

func (l *crowd) publishers() {
	l.pubs = append(l.pubs, l.x.run.Publish(transcript.PublisherConfig{Endpoint: l.at(2, 5), Name: "pub-few", Expiry: 3600, QoS: 2, Rate: 2, Window: 30,
		Size: 64, IDs: 40, Topics: []string{"few/a"}}))
	for i := range 3 {
		for qos, rate := range []float64{15, 40, 25} {
			for version := byte(4); version <= 5; version++ {
				l.pubs = append(l.pubs, l.x.run.Publish(transcript.PublisherConfig{Endpoint: l.at(i, version),
					Name: fmt.Sprintf("pub-%d-%d-v%d", i, qos, version), Expiry: 3600, QoS: byte(qos), Mixed: i == 2, Rate: rate, Window: 30, Size: 64,
					Topics: []string{fmt.Sprintf("chaos/%d/%d/a", i, qos), fmt.Sprintf("chaos/%d/%d/b", i, qos)}}))
			}
		}
	}
}

// cameras publishes payloads that are large enough to stay in the Raft log. Some are delivered at once, some
// move between workers, and some wait across several snapshots.
func (l *crowd) cameras() {
	l.subscribe("doorman", l.at(0, 5), 3600, harness.Subscriptions("camera/#", 2))
	l.subscribe("archive", l.at(1, 5), 3600, harness.Subscriptions("camera/1", 1), func(c *transcript.SubscriberConfig) {
		c.Up, c.Away, c.Roam = time.Second, 8*time.Second, true
	})
	for i, size := range []int{100_000, 10_000} {
		l.subscribe(fmt.Sprint("recognizer-", i), l.at(i+1, 5), 3600, harness.Subscriptions("$share/faces/camera/#", 1))
		l.pubs = append(l.pubs, l.x.run.Publish(transcript.PublisherConfig{Endpoint: l.at(i, 5), Name: fmt.Sprint("camera-", i), Expiry: 3600,
			QoS: byte(1 + i), Rate: float64(2 + 6*i), Window: 4, Size: size, Noise: true, Topics: []string{fmt.Sprint("camera/", i)}}))
	}
}

// delayed publishes delayed messages on every node. stop waits longer for wills than these take. They follow the wall
// clocks, so they cannot be judged in a plan that steps all of them.
func (l *crowd) delayed(p plan) {
	if slices.ContainsFunc(p.faults, func(f fault) bool { return f.kind.name == "clocks of all step" }) {
		return
	}
	l.minDelayed = 50
	l.subscribe("later", l.at(0, 5), 3600, harness.Subscriptions("later/#", 2))
	for i, qos := range []byte{2, 2, 1} {
		l.pubs = append(l.pubs, l.x.run.Publish(transcript.PublisherConfig{Endpoint: l.at(i, 5-byte(i%2)), Name: fmt.Sprint("pub-later-", i),
			Expiry: 3600, QoS: qos, Delay: uint32(1 + 2*i), Rate: 5, Window: 30, Size: 64, Topics: []string{fmt.Sprint("later/", i)}}))
	}
}

const retainedTopics = 4

// retained has few topics written and read on every node.
func (l *crowd) retained() {
	var topics []string
	for i := range retainedTopics {
		topics = append(topics, fmt.Sprintf("state/%d", i))
	}
	l.subscribe("watcher", l.at(0, 5), 3600, harness.Subscriptions("state/#", 1))
	l.subscribe("watcher-clean", l.at(1, 5), 0, harness.Subscriptions("state/#", 2))
	for i := range 3 {
		l.others = append(l.others,
			transcript.StartRetainedWriter(l.x.T.Context(), l.x.run.Recorder, transcript.RetainedWriterConfig{Endpoint: l.at(i, 5-byte(i%2)),
				Name: fmt.Sprintf("writer-%d", i), Topics: topics, QoS: byte(1 + i%2), Rate: 4}),
			transcript.StartRetainedReader(l.x.T.Context(), l.x.run.Recorder, transcript.RetainedReaderConfig{Endpoint: l.at(i+1, 5),
				Name: fmt.Sprintf("reader-%d", i), Topics: topics, QoS: 1, Rate: 3, Clean: i == 2}))
	}
}

// wills has clients die in every way.
func (l *crowd) wills() {
	for i := range 2 {
		l.subscribe(fmt.Sprintf("witness-%d", i), l.at(i, 5), 3600, harness.Subscriptions("will/#", byte(1+i)))
	}
	for i := range 6 {
		l.others = append(l.others, transcript.StartWillBearer(l.x.T.Context(), l.x.run.Recorder, transcript.WillBearerConfig{Endpoint: l.at(i, 5-byte(i/5)),
			Name: fmt.Sprintf("bearer-%d", i), Topic: fmt.Sprintf("will/%d", i), QoS: byte(i % 3),
			Delay: uint32(i%2) * willDelay, Expiry: uint32(i/2) * 5, Stay: 2 * time.Second}))
	}
}

// device has devices come and go, and come to other nodes.
func (l *crowd) device() {
	for qos := range byte(2) {
		l.subscribe(fmt.Sprintf("viewer-%d", qos), l.at(int(qos), 5), 3600, harness.Subscriptions("device/#", qos))
	}
	for i := range 5 {
		cfg := transcript.DeviceConfig{Endpoint: l.at(i, 5-byte(i/3)), Name: fmt.Sprintf("device-%d", i), State: fmt.Sprintf("device/%d/state", i),
			Value: fmt.Sprintf("device/%d/value", i), QoS: byte(i % 2), Expiry: uint32(i%3/2) * 600, Stay: time.Second / 2}
		cfg.Roam = i > 1
		l.devices = append(l.devices, transcript.StartDevice(l.x.T.Context(), l.x.run.Recorder, cfg))
		l.states = append(l.states, cfg.State, cfg.Value)
	}
}

// lastStates reads on every node what is retained of the devices, which stay.
func (l *crowd) lastStates() {
	l.x.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	for _, n := range l.x.Running() {
		e := l.x.Endpoint()
		e.Addresses = []string{n.TLS}
		if err := transcript.ReadRetained(ctx, l.x.run.Recorder, transcript.RetainedReaderConfig{Endpoint: e, Name: "last-" + n.ID, Topics: l.states, QoS: 1}); err != nil {
			l.x.T.Error(err)
		}
	}
	for _, d := range l.devices {
		if err := d.Stop(ctx); err != nil {
			l.x.T.Error(err)
		}
	}
}

// How long wills may wait, in seconds: by themselves, and when a node is stopped
// in good order.
const (
	willDelay = 2
	willGrace = 4
)

// rivals fight for one client id.
func (l *crowd) rivals() {
	for i := range 2 {
		l.others = append(l.others, transcript.StartRival(l.x.T.Context(), l.x.run.Recorder, transcript.RivalConfig{Endpoint: l.at(i, 5),
			Name: fmt.Sprintf("rival-%d", i), ClientID: "rival", Topic: "chaos/rival/2/a", QoS: byte(1 + l.x.random.IntN(2)), Expiry: 600, Rate: 20}))
	}
}

// users has a user changed at one node after the other.
func (l *crowd) users() {
	turn := 0
	l.others = append(l.others, transcript.StartUserDriver(l.x.T.Context(), l.x.run.Recorder, transcript.UserDriverConfig{Endpoint: l.at(0, 5),
		Name: "users", User: "guest", Rate: 0.5, Run: func(ctx context.Context, stdin string, args ...string) error {
			turn++
			_, err := harness.RunProgram(ctx, l.x.T, "", nil, stdin, append(args, "--data-dir", l.x.Nodes[turn%3].Dir, "--timeout", "10s")...)
			return err
		}}))
}

// await waits until the publishers have so many more messages acknowledged.
func (l *crowd) await(more int) {
	l.x.T.Helper()
	acked := func() (sum int) {
		for _, p := range l.pubs {
			sum += p.Acked()
		}
		return sum
	}
	want := acked() + more
	harness.Await(l.x.T, harness.Patience, func() bool { return acked() >= want }, func() string {
		return fmt.Sprintf("%d of the publishers' messages are acknowledged, not %d", acked(), want)
	})
}

// stop ends the clients: who sends first, then who waits for it.
func (l *crowd) stop() {
	l.x.T.Helper()
	all := l.others
	for _, p := range l.pubs {
		all = append(all, p)
	}
	var wg sync.WaitGroup
	for _, s := range all {
		wg.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
			defer cancel()
			if err := s.Stop(ctx); err != nil {
				l.x.T.Error(err)
			}
		})
	}
	wg.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	for _, d := range l.devices {
		if err := d.Settle(ctx); err != nil {
			l.x.T.Error(err)
		}
	}
	time.Sleep(willLate + max(willDelay, willGrace)*time.Second) // for wills that are due
	l.lastStates()
	// Together, so that a cluster that does not come back is not waited for by each.
	ctx, cancel = context.WithTimeout(context.Background(), harness.Patience)
	defer cancel()
	for _, s := range l.subs {
		if err := s.Stay(ctx); err != nil {
			l.x.T.Error(err)
		}
	}
	// A job whose workers went away twice waits before its next attempt. None may be set aside, because every group
	// keeps a member that may read all jobs. So the judge needs no list of those, and demands that each job is done.
	harness.Await(l.x.T, 3*harness.Patience, func() bool {
		groups, err := l.x.Leader().AdminOf("").ListShares(context.Background(), api.ShareQuery{})
		return err == nil && !slices.ContainsFunc(groups.Items, func(g api.ShareGroup) bool { return g.Retrying+g.Refused > 0 })
	}, func() string { return "a share group still has failed jobs" })
	ctx, cancel = context.WithTimeout(context.Background(), 2*harness.Patience)
	defer cancel()
	for _, t := range l.tenants {
		wg.Go(func() {
			if err := t.Finish(ctx, quietEnough); err != nil {
				l.x.T.Error(err)
			}
		})
	}
	if err := transcript.AwaitQuiet(ctx, quietEnough, l.subs...); err != nil {
		l.x.T.Error(err)
	}
	wg.Wait()
	for _, s := range l.subs {
		s.Stop()
	}
}

// quietEnough is how long nothing may come to who is owed more: on a busy machine
// a subscriber that takes one message at a time waits a second for each.
const quietEnough = 5 * time.Second

// willLate is how much later than due a will may come where anything was wrong: a
// leader that is new waits a whole lease before it ends those of others, and its
// predecessor may have died when it was about to.
const willLate = 12 * time.Second

// options are what the checker has to know of the run.
func (l *crowd) options(p plan) judge.Options {
	seconds := int(p.duration / time.Second)
	var maxSilence time.Duration // not checked
	if harness.ChecksTime(l.x.T) || os.Getenv("CHAOS_PLANS") != "" {
		maxSilence = 3 * time.Second
	}
	return judge.Options{MinAcked: 50 * seconds, MinOwed: 150 * seconds, MinShare: 0.5, MinDelayed: l.minDelayed,
		MinStored: 100, MinReplayed: 10 * seconds, MinYes: 100, MinNo: 100, MinTimelines: 15,
		// Between two faults is gap, and the clients have had time to come back.
		FaultGrace: gap / 2, MaxSilence: maxSilence,
		// A node that does not hear of a takeover closes the loser when its lease ends.
		TakeoverGrace: 2 * time.Second, FaultTakeover: lease,
		DrainGrace: willGrace * time.Second, WillLate: willLate,
		// Acknowledgements are written down ten times a second.
		Settled: 2 * time.Second}
}
