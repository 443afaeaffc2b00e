package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// clientHost is the machine that the clients run on.
const clientHost = "clients"

// load is who is there and what they do.
type load struct {
	publishers  []transcript.PublisherConfig
	opening     []transcript.PublisherConfig // these finish before the others begin
	subscribers []transcript.SubscriberConfig
	acts        []act // of the subscriber with the same number
	writers     []transcript.RetainedWriterConfig
	readers     []transcript.RetainedReaderConfig
	bearers     []transcript.WillBearerConfig
	rivals      []transcript.RivalConfig
	devices     []transcript.DeviceConfig
	inflight    int
	progress    time.Duration
}

// act is what a subscriber does besides receiving.
type act int

const (
	stays act = iota
	roams     // disconnects and comes back elsewhere
	taken     // another connection takes its client id over, again and again
)

func (a act) String() string { return [...]string{"stays", "roams", "is taken over"}[a] }

func (l load) String() string {
	var b strings.Builder
	for _, p := range l.publishers {
		fmt.Fprintf(&b, "  %s: v%d QoS %d to %v, %.0f of %d bytes a second, window %d, expiry %d\n",
			p.Name, p.Version, p.QoS, p.Topics, p.Rate, p.Size, p.Window, p.Expiry)
	}
	for i, s := range l.subscribers {
		fmt.Fprintf(&b, "  %s: v%d to %s, expiry %d, %v\n", s.Name, s.Version, filters(s.Subscriptions), s.Expiry, l.acts[i])
		if s.Work != nil {
			fmt.Fprintf(&b, "    window %d, up %v, away %v, %+v\n", min(int(s.ReceiveMaximum), l.inflight), s.Up, s.Away, *s.Work)
		}
	}
	for _, w := range l.writers {
		fmt.Fprintf(&b, "  %s: v%d writes retained messages with QoS %d\n", w.Name, w.Version, w.QoS)
	}
	for _, w := range l.readers {
		fmt.Fprintf(&b, "  %s: v%d reads them with QoS %d, clean %v\n", w.Name, w.Version, w.QoS, w.Clean)
	}
	for _, w := range l.bearers {
		fmt.Fprintf(&b, "  %s: v%d bears wills of QoS %d, retained %v, delay %d, expiry %d\n", w.Name, w.Version, w.QoS, w.Retain, w.Delay, w.Expiry)
	}
	for _, w := range l.rivals {
		fmt.Fprintf(&b, "  %s: v%d fights for %s with QoS %d, expiry %d\n", w.Name, w.Version, w.ClientID, w.QoS, w.Expiry)
	}
	for _, d := range l.devices {
		fmt.Fprintf(&b, "  %s: v%d is a device with a will of QoS %d, expiry %d, its connections end by %v\n", d.Name, d.Version, d.QoS, d.Expiry, d.Ends)
	}
	return b.String()
}

func filters(subs []rawmqtt.Subscription) string {
	var all []string
	for _, s := range subs {
		all = append(all, fmt.Sprintf("%s (%d)", s.Filter, s.Options&3))
	}
	return strings.Join(all, ", ")
}

// crew draws clients.
type crew struct {
	*rand.Rand
	load load
}

func drawLoad(r *rand.Rand) load {
	w := crew{Rand: r}
	w.load.inflight = []int{1, 5, 1000}[r.IntN(3)]
	w.load.progress = []time.Duration{5, 75}[r.IntN(2)] * time.Millisecond
	for i := range 2 + r.IntN(2) {
		w.publisher(i)
	}
	for i := range 2 + r.IntN(2) {
		w.subscriber(i)
	}
	// Each of these is in some of the schedules.
	if r.IntN(3) == 0 {
		w.group()
	}
	if r.IntN(3) == 0 {
		w.retained()
	}
	if r.IntN(3) == 0 {
		w.wills()
	}
	if r.IntN(5) == 0 {
		w.fight()
	}
	return w.load
}

func (w *crew) endpoint() transcript.Endpoint {
	// MQTT 3.1 does not tell whether there was a session, which the judge must know.
	at := transcript.Endpoint{Version: []byte{4, 5, 5}[w.IntN(3)], Timeout: 2 * time.Second}
	for _, k := range w.Perm(5) {
		at.Addresses = append(at.Addresses, nodes()[k])
	}
	return at
}

func (w *crew) qos() byte { return byte(1 + w.IntN(2)) }

func (w *crew) publisher(i int) {
	p := transcript.PublisherConfig{
		Endpoint: w.endpoint(), Name: fmt.Sprintf("p%d", i), QoS: w.qos(), Rate: float64(5 + w.IntN(30)),
		Window: []int{1, 5, 50}[w.IntN(3)], Size: 16, Expiry: []uint32{0, 3600, 3600}[w.IntN(3)],
	}
	if w.IntN(4) == 0 {
		// Large ones fill packs, and a node has many full packs under way.
		p.Size, p.Window, p.Rate = 6_500, 150, 100
	}
	for range 1 + w.IntN(2) {
		p.Topics = append(p.Topics, fmt.Sprintf("t/%d", w.IntN(3)))
	}
	p.Mixed = i > 0 && w.IntN(2) == 0
	w.load.publishers = append(w.load.publishers, p)
}

func (w *crew) subscriber(i int) {
	filters := []string{"t/#", "t/+", "#", "t/0", "t/1"}
	if i == 0 {
		filters = filters[:3] // somebody gets everything, whatever becomes of his node
	}
	s := transcript.SubscriberConfig{
		Endpoint: w.endpoint(), Name: fmt.Sprintf("s%d", i), Expiry: []uint32{3600, 3600, 3600, 0}[w.IntN(4)],
		Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub(filters[w.IntN(len(filters))], w.qos())},
	}
	if i == 0 {
		s.Expiry = 3600
	}
	a := stays
	if s.Expiry > 0 {
		a = act(w.IntN(3))
	}
	w.listen(s, a)
}

func (w *crew) listen(s transcript.SubscriberConfig, a act) {
	w.load.subscribers, w.load.acts = append(w.load.subscribers, s), append(w.load.acts, a)
}

const groupFilter = "$share/g/t/#"

func (w *crew) group() {
	qos := w.qos()
	for i := range 2 + w.IntN(2) {
		w.listen(transcript.SubscriberConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprintf("g%d", i), Expiry: 3600,
			Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub(groupFilter, qos)},
		}, act(w.IntN(2)))
	}
}

func (w *crew) retained() {
	topics := []string{"r/0", "r/1"}
	for i := range 1 + w.IntN(2) {
		w.load.writers = append(w.load.writers, transcript.RetainedWriterConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprintf("w%d", i), Topics: topics, QoS: w.qos(), Rate: 8, ClearEvery: 4,
		})
		w.load.readers = append(w.load.readers, transcript.RetainedReaderConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprintf("r%d", i), Topics: topics, QoS: w.qos(), Rate: 5, Clean: w.IntN(2) == 0,
		})
	}
}

func (w *crew) wills() {
	for i := range 1 + w.IntN(2) {
		b := transcript.WillBearerConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprintf("b%d", i), Topic: fmt.Sprintf("will/%d", i), QoS: w.qos(),
			Delay: uint32(w.IntN(2)), Stay: between(w.Rand, 50*time.Millisecond, 500*time.Millisecond),
		}
		b.Expiry = []uint32{0, b.Delay + 1, 3600}[w.IntN(3)]
		for range 5 {
			b.Ends = append(b.Ends, transcript.End(w.IntN(5)))
		}
		w.load.bearers = append(w.load.bearers, b)
	}
	w.listen(transcript.SubscriberConfig{
		Endpoint: w.endpoint(), Name: "heir", Expiry: 3600, Subscriptions: []rawmqtt.Subscription{rawmqtt.Sub("will/#", 2)},
	}, act(w.IntN(2)))
}

func (w *crew) fight() {
	expiry := []uint32{0, 3600}[w.IntN(2)]
	for i := range 2 {
		w.load.rivals = append(w.load.rivals, transcript.RivalConfig{
			Endpoint: w.endpoint(), Name: fmt.Sprintf("x%d", i), ClientID: "x", Topic: "t/x", QoS: w.qos(), Expiry: expiry,
			Rate: 20, Stay: between(w.Rand, 50*time.Millisecond, 500*time.Millisecond),
		})
	}
}

// dial opens a client's connection to a node.
func (c *cluster) dial(ctx context.Context, node string) (net.Conn, error) {
	return dialNode(ctx, c.net.clients, node, protoMQTT)
}

// crowd is the clients of a run.
type crowd struct {
	c        *cluster
	pubs     []worker
	devices  []*transcript.Device
	subs     []*transcript.Subscriber
	acts     sync.WaitGroup
	quit     context.CancelFunc
	careless *carelessPool
}

// willLate is how long a will may take that is due: a node that is gone is found
// out after a lease, a claim that nobody waits for after two looks.
const willLate = 6 * time.Second

// worker is a client that works until it is stopped.
type worker interface{ Stop(context.Context) error }

// patience is how long anything may take in a cluster that is whole.
const patience = 20 * time.Second

// gather lets the subscribers come, and then the publishers.
func (c *cluster) gather() (*crowd, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	w := &crowd{c: c}
	l := &c.plan.load
	run, quit := context.WithCancel(context.Background())
	w.quit = quit
	var subs []*transcript.Subscriber
	for _, cfg := range l.subscribers {
		cfg.Dial = c.dial
		s, err := transcript.StartSubscriber(ctx, c.rec, cfg)
		if err != nil {
			w.leave()
			return nil, err
		}
		subs = append(subs, s)
	}
	w.subs = subs
	for i, cfg := range l.subscribers {
		cfg.Dial = c.dial
		switch l.acts[i] {
		case roams:
			w.acts.Go(func() { w.roam(run, subs[i], uint64(i)) })
		case taken:
			w.acts.Go(func() { w.takeOver(run, i, cfg) })
		}
	}
	if err := c.openPool(); err != nil {
		c.fail("the pool gets no jobs: %v", err)
	}
	w.startTenants(ctx)
	if c.plan.careless != nil {
		var err error
		if w.careless, err = c.startCarelessPool(ctx); err != nil {
			c.fail("the careless pool gets no strategy: %v", err)
		}
	}
	w.work(l)
	return w, nil
}

// work starts everybody who publishes.
func (w *crowd) work(l *load) {
	ctx, rec := context.Background(), w.c.rec
	for _, cfg := range l.publishers {
		cfg.Dial = w.c.dial
		w.pubs = append(w.pubs, transcript.StartPublisher(ctx, rec, cfg))
	}
	for _, cfg := range l.writers {
		cfg.Dial = w.c.dial
		w.pubs = append(w.pubs, transcript.StartRetainedWriter(ctx, rec, cfg))
	}
	for _, cfg := range l.readers {
		cfg.Dial = w.c.dial
		w.pubs = append(w.pubs, transcript.StartRetainedReader(ctx, rec, cfg))
	}
	for _, cfg := range l.bearers {
		cfg.Dial = w.c.dial
		w.pubs = append(w.pubs, transcript.StartWillBearer(ctx, rec, cfg))
	}
	for _, cfg := range l.rivals {
		cfg.Dial = w.c.dial
		w.pubs = append(w.pubs, transcript.StartRival(ctx, rec, cfg))
	}
	for _, cfg := range l.devices {
		cfg.Dial = w.c.dial
		w.devices = append(w.devices, transcript.StartDevice(ctx, rec, cfg))
	}
}

// rest waits or reports that the acts are to end.
func rest(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

func (w *crowd) roam(ctx context.Context, s *transcript.Subscriber, n uint64) {
	r := rand.New(rand.NewPCG(w.c.plan.seed, 100+n))
	for rest(ctx, between(r, 100*time.Millisecond, time.Second)) {
		s.Disconnect()
		rest(ctx, between(r, time.Millisecond, 500*time.Millisecond))
		_ = s.Resume(ctx) // it goes on trying
	}
}

// takeOver lets other connections claim the client id of a subscriber. What the
// last of them holds in the end is judged.
func (w *crowd) takeOver(ctx context.Context, i int, cfg transcript.SubscriberConfig) {
	r := rand.New(rand.NewPCG(w.c.plan.seed, 200+uint64(i)))
	cfg.ClientID = cfg.Name
	for n := 1; rest(ctx, between(r, 100*time.Millisecond, time.Second)); n++ {
		cfg.Name = fmt.Sprintf("%s.%d", cfg.ClientID, n)
		cfg.Addresses = append(cfg.Addresses[1:len(cfg.Addresses):len(cfg.Addresses)], cfg.Addresses[0])
		// One that cannot come in time leaves the id to the one before.
		wait, cancel := context.WithTimeout(context.Background(), patience)
		s, err := transcript.StartSubscriber(wait, w.c.rec, cfg)
		cancel()
		if err != nil {
			continue
		}
		w.subs[i].Disconnect()
		w.subs[i] = s
	}
	// One that got no answer to a CONNECT of its own takes the id back when it is taken
	// over; so it goes first. And a CONNECT of one that has gone may still win: not for
	// longer than a node waits for the outcome of a claim.
	w.subs[i].Disconnect()
	time.Sleep(2 * time.Second)
	cfg.Name = cfg.ClientID + ".last"
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	s, err := transcript.StartSubscriber(ctx, w.c.rec, cfg)
	if err != nil {
		w.c.fail("nobody holds the client id in the end: %v", err)
		return
	}
	w.subs[i] = s
}

// finish lets the publishers have everything acknowledged and the subscribers
// receive it, in a cluster that is whole, and sends all of them home.
func (w *crowd) finish() error {
	w.quit()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var errs []error
	for _, p := range w.pubs {
		if err := p.Stop(ctx); err != nil {
			errs = append(errs, fmt.Errorf("a publisher gets no answer: %w", err))
		}
	}
	w.acts.Wait()
	if w.c.plan.minDelayed > 0 || len(w.c.tenants) > 0 {
		time.Sleep(delayedWait) // The last delayed messages must become due before the subscribers stop.
	}
	switch {
	case len(w.devices) > 0:
		errs = append(errs, w.settle())
	case len(w.c.plan.load.bearers) > 0:
		time.Sleep(willLate) // wills that are due
	}
	errs = append(errs, w.recall(), w.c.drainGroups(), w.c.readHistories())
	ctx, rested := context.WithTimeout(context.Background(), patience)
	defer rested()
	if err := transcript.AwaitQuiet(ctx, time.Second, w.subs...); err != nil {
		errs = append(errs, fmt.Errorf("a subscriber does not come to rest: %w", err))
	}
	errs = append(errs, w.c.recordAllSetAside())
	for _, s := range w.subs {
		s.Stop()
	}
	for _, t := range w.c.tenants {
		errs = append(errs, t.Finish(ctx, time.Second))
	}
	if w.careless != nil {
		errs = append(errs, w.careless.finish())
	}
	return errors.Join(errs...)
}

// recall makes the subscribers stay that come and go on their own.
func (w *crowd) recall() error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var errs []error
	for i, s := range w.subs {
		if w.c.plan.load.subscribers[i].Away > 0 {
			errs = append(errs, s.Stay(ctx))
		}
	}
	return errors.Join(errs...)
}

// leave is the end where there was no beginning.
func (w *crowd) leave() {
	w.quit()
	for _, s := range w.subs {
		s.Disconnect()
	}
}
