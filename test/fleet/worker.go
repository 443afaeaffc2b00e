package main

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/internal/seqcheck"
	mtls "github.com/mqcluster/mqcluster/tls"
)

// order is what a worker is told first.
type order struct {
	Plan      plan
	Worker    int // it has the clients that Plan.worker gives it
	Balancers []string
	Sources   []string // addresses that it connects from
	Roots     []byte   // PEM of the cluster's CA
	Devices   authority
}

// The requests to a worker. Each has one reply.
const (
	opOpen    = "open"    // connect all
	opTidy    = "tidy"    // collect garbage, for the last time
	opStart   = "start"   // publish
	opStatus  = "status"  // the reply has Status
	opStorm   = "storm"   // reconnect those that storm
	opCalm    = "calm"    // the storm is over
	opHalt    = "halt"    // publish nothing new
	opAccount = "account" // the reply has Account
	opSamples = "samples" // the reply has Samples and Outages
)

// A generator collects its garbage seldom: the time for it, more than half a second of a
// core, is taken from the nodes, and what it delays is measured as if they had. Once it
// publishes it does not, unless it has garbageLimit bytes.
const (
	garbage      = 1000 // GOGC
	garbageLimit = 3 << 30
)

// What a client takes in a run, on average: samples, and bytes of garbage.
const (
	clientSamples = 500
	clientGarbage = 128 << 10
)

// openers is how many first connections a generator has under way at a time.
const openers = 16

// hellosPerSecond is how many handshakes a generator begins: more than the balancers let in,
// so that nobody waits for it. All at once would take what thousands of devices compute
// each for itself out of the nodes' first seconds.
const hellosPerSecond = 1000

type request struct {
	Op    string
	Order *order
}

type reply struct {
	Error   string
	Status  status
	Account account
	Samples samples
	Outages []outage
}

// status is how the clients of a worker are, and what they did so far.
type status struct {
	Up, Downs                    int // connected now; connections that ended
	Pending                      int // messages without an acknowledgement
	Resumed, Connects, Forgotten int
	Failures                     map[string]int // why connections ended or did not begin
}

func (s *status) add(o status) {
	s.Up, s.Downs, s.Pending = s.Up+o.Up, s.Downs+o.Downs, s.Pending+o.Pending
	s.Resumed, s.Connects, s.Forgotten = s.Resumed+o.Resumed, s.Connects+o.Connects, s.Forgotten+o.Forgotten
	if s.Failures == nil {
		s.Failures = map[string]int{}
	}
	for why, n := range o.Failures {
		s.Failures[why] += n
	}
}

// outage is a time without a connection of one client.
type outage struct {
	Client   int
	Down, Up int64 // Unix nanoseconds
}

// worker runs the clients of one generator process.
type worker struct {
	order   *order
	clients []*client
	topics  []string // by stream
	openers chan struct{}
	hellos  *rate.Limiter
	spread  func() error // ends crowd
	wg      sync.WaitGroup

	start                       atomic.Int64 // Unix nanoseconds, 0: not yet
	halted                      atomic.Bool
	pending, resumed, forgotten atomic.Int64

	mu      sync.Mutex
	counts  status // but for what is counted above
	outages []outage
	samples samples
}

// work serves requests until in ends.
func work(in io.Reader, out io.Writer) error {
	ctx, cancel := context.WithCancel(context.Background())
	w := &worker{counts: status{Failures: map[string]int{}}}
	defer func() {
		cancel()
		for _, c := range w.clients {
			c.end() // it may wait in a read
		}
		w.wg.Wait()
	}()
	runtime.GOMAXPROCS(1) // there are more generators than cores
	debug.SetGCPercent(garbage)
	debug.SetMemoryLimit(garbageLimit)
	decoder, encoder := gob.NewDecoder(in), gob.NewEncoder(out)
	for {
		var q request
		if err := decoder.Decode(&q); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("a request is not understood: %w", err)
		}
		var r reply
		if err := w.serve(ctx, q, &r); err != nil {
			r.Error = err.Error()
		}
		if err := encoder.Encode(&r); err != nil {
			return fmt.Errorf("nobody hears a reply: %w", err)
		}
	}
}

func (w *worker) serve(ctx context.Context, q request, r *reply) error {
	switch q.Op {
	case opOpen:
		return w.open(ctx, q.Order)
	case opTidy:
		w.tidy()
	case opStart:
		w.start.Store(time.Now().UnixNano())
		w.poke()
	case opHalt:
		w.halted.Store(true)
		w.poke()
	case opStorm:
		// A large fleet leaves no processor idle.
		if p := &w.order.Plan; w.order.Worker < p.stormy() && p.Clients < largeFleet {
			var err error
			if w.spread, err = crowd(); err != nil {
				return err
			}
		}
		for _, c := range w.clients {
			if c.storms {
				go c.kick() // closing waits for its reader: one after the other takes seconds
			}
		}
	case opCalm:
		if w.spread != nil {
			return w.spread()
		}
	case opStatus:
		r.Status = w.status()
	case opAccount:
		r.Account = w.account()
	case opSamples:
		w.mu.Lock()
		defer w.mu.Unlock()
		r.Samples, r.Outages = w.samples, slices.Clone(w.outages)
	default:
		return fmt.Errorf("request %q is not known", q.Op)
	}
	return nil
}

// tidy collects garbage for the last time, and gets the memory of the run from the system. Later
// each new page would cost time that the nodes need.
func (w *worker) tidy() {
	debug.SetGCPercent(-1)
	runtime.GC()
	w.mu.Lock()
	w.samples.reserve(clientSamples * len(w.clients))
	w.mu.Unlock()
	pieces := make([][]byte, len(w.clients)) // small, to fill the gaps of the heap
	for i := range pieces {
		pieces[i] = bytes.Repeat([]byte{1}, clientGarbage)
	}
	runtime.KeepAlive(pieces)
	runtime.GC()
}

// open makes the clients and starts them.
func (w *worker) open(ctx context.Context, o *order) error {
	w.order, w.openers = o, make(chan struct{}, openers)
	w.hellos = rate.NewLimiter(hellosPerSecond, hellosPerSecond/20)
	roots, err := rootsOf(o.Roots)
	if err != nil {
		return err
	}
	signer, err := mtls.ParseCA(o.Devices.Cert, o.Devices.Key)
	if err != nil {
		return err
	}
	for n := range o.Plan.all() {
		w.topics = append(w.topics, o.Plan.topic(readings(n)), o.Plan.topic(states(n)))
		if o.Plan.worker(n) != o.Worker {
			continue
		}
		c, err := w.client(n, signer, roots)
		if err != nil {
			return err
		}
		w.clients = append(w.clients, c)
	}
	for _, c := range w.clients {
		w.wg.Go(func() { c.run(ctx) })
	}
	return nil
}

func (w *worker) client(n int, signer *mtls.CA, roots *x509.CertPool) (*client, error) {
	p := &w.order.Plan
	c := &client{w: w, n: n, name: p.name(n), storms: p.storms(n), buf: make([]byte, readBuffer)}
	var err error
	if c.tls, err = clientConfig(signer, c.name, roots); err != nil {
		return nil, err
	}
	for i, s := range p.publishes(n) {
		every := p.every(s)
		c.outbound = append(c.outbound, &outbound{stream: s, topic: p.topic(s), id: uint16(i + 1), every: every, offset: rand.N(every)})
	}
	for _, s := range p.owed(n) {
		if c.inbound == nil {
			c.inbound = map[stream]*seqcheck.Flow{}
		}
		c.inbound[s] = &seqcheck.Flow{}
	}
	return c, nil
}

func (w *worker) poke() {
	for _, c := range w.clients {
		c.poke()
	}
}

// startedAt is when publishing began, zero if it did not.
func (w *worker) startedAt() time.Time {
	if ns := w.start.Load(); ns != 0 {
		return time.Unix(0, ns)
	}
	return time.Time{}
}

func (w *worker) sample(k kind, storm bool, sent int64, now time.Time) {
	if storm {
		k |= inStorm
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.samples.add(k, sent, time.Duration(now.UnixNano()-sent))
}

// served notes that a client is connected and subscribed. down is when its last
// connection ended.
func (w *worker) served(c *client, down time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.counts.Up++
	w.counts.Connects++
	if !down.IsZero() {
		w.outages = append(w.outages, outage{c.n, down.UnixNano(), time.Now().UnixNano()})
	}
}

// ended notes that a connection ended, or did not come to serve.
func (w *worker) ended(err error, up bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if up {
		w.counts.Up--
		w.counts.Downs++
	}
	w.counts.Failures[why(err)]++
}

func (w *worker) status() status {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.counts
	s.Failures = maps.Clone(s.Failures)
	s.Pending, s.Resumed, s.Forgotten = int(w.pending.Load()), int(w.resumed.Load()), int(w.forgotten.Load())
	return s
}

// account copies what the clients know. Those that are still at work may know more
// the next time.
func (w *worker) account() account {
	a := account{Acked: map[stream]uint32{}}
	for _, c := range w.clients {
		c.mu.Lock()
		for _, o := range c.outbound {
			a.Acked[o.stream] = o.acked
		}
		if c.inbound != nil {
			r := received{Client: c.n, Broken: c.broken, Misrouted: c.misroute, Streams: map[stream]*seqcheck.Flow{}}
			for s, got := range c.inbound {
				copied := *got
				copied.Missing = slices.Clone(got.Missing)
				r.Streams[s] = &copied
			}
			a.Received = append(a.Received, r)
		}
		c.mu.Unlock()
	}
	return a
}

// why sorts errors into kinds, without addresses.
func why(err error) string {
	text := err.Error()
	if op, ok := errors.AsType[*net.OpError](err); ok {
		text = strings.ReplaceAll(text, op.Error(), op.Op+": "+op.Err.Error())
	}
	return text
}
