package loadgen

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/process"
)

// maxListed is the maximum number of errors, and of losses, that a report lists. All are counted.
const maxListed = 10

// maxDials is the number of connections that a run opens concurrently when it sets up or cleans up.
const maxDials = 32

// run is the state of one benchmark run: its clients, its counters and its report.
type run struct {
	cfg          Config
	name         string // a random part of its topics and client IDs
	pubs         []*publisher
	subs         []*subscriber
	groups       []*shareGroup
	nextAddr     atomic.Uint64 // round-robin counter of connectOnce
	readSize     int
	stallTimeout time.Duration // how long a full qos0Window waits for a delivery

	start       time.Time
	startCPU    time.Duration // the generator's CPU time at start
	refusals    atomic.Int64  // connection attempts that failed with a retryable error
	delivered   atomic.Int64  // deliveries, without duplicates
	acked       atomic.Int64
	lastArrival atomic.Int64

	publishStart atomic.Int64 // the run.now time from which cfg.Duration counts
	stopped      atomic.Bool  // publishers must stop; stop is closed at the same time
	stop         chan struct{}
	closing      atomic.Bool // the run is closing its connections, so their errors are expected

	cancel     context.CancelFunc // stops pingLoop
	workers    sync.WaitGroup     // the goroutines of publishers, subscribers and pingLoop
	beforeFill []process.Usage    // the sample taken at the start of fillPhase

	mu      sync.Mutex
	readers []*clientConn // the subscribers that readPhase has connected
	errs    []error
	nerrs   int
	report  Report
}

// Run runs the scenario in cfg against running brokers. It blocks until all expected messages have arrived,
// nothing has arrived for cfg.Wait, or ctx is cancelled. On an error, the report holds what was measured so
// far. Lost messages are an error only at QoS 1 and 2.
func Run(ctx context.Context, cfg Config) (Report, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return Report{}, err
	}
	if cfg.PubAddrs[0] == NullAddress || cfg.SubAddrs[0] == NullAddress {
		null, err := OpenNullBroker(ctx, NullConfig{Address: "127.0.0.1:0"})
		if err != nil {
			return Report{}, err
		}
		defer null.Close()
		cfg.PubAddrs = []string{null.Addr()}
		cfg.SubAddrs = cfg.PubAddrs
	}
	if cfg.TLS != nil {
		cfg.TLS = cfg.TLS.Clone()
		if len(cfg.Curves) > 0 {
			cfg.TLS.CurvePreferences = cfg.Curves
		}
		if cfg.MaxTLS != 0 {
			cfg.TLS.MinVersion, cfg.TLS.MaxVersion = min(cfg.TLS.MinVersion, cfg.MaxTLS), cfg.MaxTLS
		}
		if cfg.Resume {
			cfg.TLS.ClientSessionCache = tls.NewLRUClientSessionCache(64)
		}
	}
	var id [2]byte
	rand.Read(id[:])
	r := &run{cfg: cfg, name: hex.EncodeToString(id[:]), stop: make(chan struct{}), start: time.Now(),
		stallTimeout: min(maxStallTimeout, cfg.Wait/4)}
	if _, err := readUsage(cfg.PIDs); err != nil {
		return Report{}, err
	}
	r.report = newReport(&cfg, r.start)
	ctx, r.cancel = context.WithCancel(ctx)
	defer r.cancel()
	switch cfg.Scenario {
	case Connects:
		err = r.runConnects(ctx)
	case Idle:
		err = r.runIdle(ctx)
	case Offline, Broadcast:
		err = r.runOffline(ctx)
	case Retained:
		err = r.runRetained(ctx)
	case Filters:
		err = r.runFilters(ctx)
	default:
		err = r.runPubSub(ctx)
	}
	return r.report, err
}

// now returns the nanoseconds since the start of the run, which is the clock for all its timestamps.
func (r *run) now() int64 { return int64(time.Since(r.start)) }

// fail records an error and stops the publishers. It does nothing if err is nil.
func (r *run) fail(err error) {
	if err == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.nerrs++; r.nerrs <= maxListed {
		r.errs = append(r.errs, err)
	}
	if !r.stopped.Swap(true) {
		close(r.stop)
	}
}

func (r *run) firstError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.errs) == 0 {
		return nil
	}
	return r.errs[0]
}

// runPubSub runs a scenario in which publishers and subscribers are connected at the same time.
func (r *run) runPubSub(ctx context.Context) error {
	r.createClients()
	defer r.close()
	if err := r.openSubscribers(ctx); err != nil {
		return err
	}
	if err := r.openPublishers(ctx); err != nil {
		return err
	}
	before := r.sampleUsage()
	r.startClock()
	r.startReceiving()
	r.workers.Go(func() { pingLoop(ctx, r.conns) })
	warm := r.warmUpDeliveries()
	if warm > 0 {
		r.publishStart.Store(math.MaxInt64)
	}
	r.startPublishing(ctx)
	if warm > 0 {
		r.waitUntil(ctx, func() bool { return r.isPublishingDone() || r.delivered.Load() >= warm })
		before = r.sampleUsage()
		warm = r.delivered.Load()
		r.publishStart.Store(r.now())
	}
	r.waitUntil(ctx, func() bool { return r.isPublishingDone() && r.delivered.Load() >= r.expectedDeliveries() })
	after := r.sampleUsage()
	elapsed := time.Duration(r.lastArrival.Load())
	if r.cfg.isPaced() {
		elapsed = max(elapsed-time.Duration(r.publishStart.Load()), 0)
	}
	r.close()
	r.report.setUsage(before, after, r.delivered.Load()-warm)
	r.reportTotals(elapsed)
	r.removeSessions(len(r.subs), r.subscriberID)
	return r.checkResult(ctx)
}

// warmUpDeliveries returns how many initial deliveries are excluded from the CPU time and the duration: one
// for each topic in a timed, full-speed run with several topics per publisher, and otherwise none.
func (r *run) warmUpDeliveries() int64 {
	if c := &r.cfg; c.Topics > 1 && !c.isPaced() && c.Duration > 0 {
		return int64(c.Topics) * int64(c.Clients)
	}
	return 0
}

func (r *run) openSubscribers(ctx context.Context) error {
	return forEach(ctx, len(r.subs), maxDials, func(ctx context.Context, i int) error { return r.subs[i].open(ctx) })
}

func (r *run) openPublishers(ctx context.Context) error {
	return forEach(ctx, len(r.pubs), maxDials, func(ctx context.Context, i int) error { return r.pubs[i].open(ctx) })
}

// startClock resets the run's clock and CPU baseline. No goroutine that calls now may be running yet.
func (r *run) startClock() {
	r.start = time.Now()
	r.startCPU = generatorCPU()
}

func (r *run) startReceiving() {
	for _, s := range r.subs {
		r.workers.Go(func() { r.fail(s.readLoop()) })
	}
}

func (r *run) startPublishing(ctx context.Context) {
	paced := r.cfg.isPaced()
	for _, p := range r.pubs {
		if p.sender != nil {
			r.workers.Go(func() { r.fail(p.sender.run()) })
			continue
		}
		r.workers.Go(func() { r.fail(p.discardInput()) })
		if !paced {
			r.workers.Go(func() { r.fail(p.publishQoS0()) })
		}
	}
	if paced {
		r.workers.Go(func() { r.fail(r.paceLoop(ctx)) })
	}
}

// conns yields the connection of every connected subscriber and publisher.
func (r *run) conns(yield func(*clientConn) bool) {
	for _, s := range r.subs {
		if s.conn != nil && !yield(s.conn) {
			return
		}
	}
	for _, p := range r.pubs {
		if p.conn != nil && !yield(p.conn) {
			return
		}
	}
}

// isPublishingDone reports whether all publishers have finished.
func (r *run) isPublishingDone() bool {
	for _, p := range r.pubs {
		select {
		case <-p.done:
		default:
			return false
		}
	}
	return true
}

// expectedDeliveries returns how many deliveries the messages sent so far should cause.
func (r *run) expectedDeliveries() (n int64) {
	for _, p := range r.pubs {
		n += int64(p.sent.Load()) * int64(p.receivers)
	}
	return n
}

// maxPollGap is the most that the time between two polls counts as time without progress. A longer gap means
// that this process did not run, and the messages that wait in its sockets must not be reported as lost.
const maxPollGap = 20 * time.Millisecond

// waitUntil polls until done returns true or the run has made no progress for cfg.Wait. If ctx is cancelled
// first, the run fails.
func (r *run) waitUntil(ctx context.Context, done func() bool) {
	tick := time.Tick(2 * time.Millisecond)
	var progress int64 = -1
	var idle time.Duration
	var polledAt time.Time
	for !done() {
		select {
		case <-ctx.Done():
			r.fail(fmt.Errorf("the run was interrupted: %w", context.Cause(ctx)))
			return
		case <-tick:
		}
		if p := r.delivered.Load() + r.acked.Load() + r.expectedDeliveries(); p != progress {
			progress, idle = p, 0
		} else if idle += min(time.Since(polledAt), maxPollGap); idle > r.cfg.Wait {
			return
		}
		polledAt = time.Now()
	}
}

// close disconnects all clients and waits for the run's goroutines. It is idempotent.
func (r *run) close() {
	r.closing.Store(true)
	if !r.stopped.Swap(true) {
		close(r.stop)
	}
	deadline := time.Now().Add(time.Second)
	for l := range r.conns {
		l.SetWriteDeadline(deadline) // also interrupts blocked writes
	}
	for l := range r.conns {
		l.Write([]byte{packetDisconnect << 4, 0})
		l.Close()
	}
	r.cancel()
	r.workers.Wait()
}

// removeSessions deletes the persistent sessions of clients 0 to n-1, by connecting each with a clean start.
func (r *run) removeSessions(n int, clientID func(i int) string) {
	if !r.cfg.Persistent {
		return
	}
	ctx := context.Background() // clean up even if the run was cancelled
	err := forEach(ctx, n, maxDials, func(ctx context.Context, i int) error {
		_, err := r.connectOnce(ctx, clientID(i), false)
		return err
	})
	if err != nil {
		r.fail(fmt.Errorf("remove the persistent sessions of the run: %w", err))
	}
}

func (r *run) subscriberID(i int) string { return r.subs[i].id }
