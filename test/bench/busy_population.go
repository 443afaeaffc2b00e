package main

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/mqcluster/mqcluster/test/support/rawmqtt"
)

const (
	busyPayloadSize = 64
	sessionExpiry   = 3600 // of a persistent session, in seconds
	// largeFleet is the number of clients from which the machine is taken to be saturated.
	largeFleet = 30_000
	// firstLogins is how many first connections a load process has in progress at a time.
	firstLogins = 16
	// handshakesPerSecond is how many handshakes a load process begins. That is more than HAProxy
	// admits. All at once would take the processors from the nodes just when they need them.
	handshakesPerSecond = 1000
)

// A garbage collection takes over half a second of a core from the nodes, and what it delays would be
// measured as their latency. So a load process collects seldom, and while it publishes only at memoryLimit.
const (
	gcPercent        = 1000
	memoryLimit      = 3 << 30
	garbagePerClient = 128 << 10 // in a whole run, on average
)

// busyPopulation is one load process's part of the busy fleet.
type busyPopulation struct {
	g          *generator
	plan       *busyPlan
	clients    []*busyClient
	logins     chan struct{} // has an element for each first connection in progress
	handshakes *rate.Limiter
	start      atomic.Pointer[time.Time] // of publishing; nil before

	restoreProcessors func() error // set from the first storm on, if this process yields to others
}

func newBusyPopulation(g *generator) (*busyPopulation, error) {
	runtime.GOMAXPROCS(1) // there are more load processes than cores
	debug.SetGCPercent(gcPercent)
	debug.SetMemoryLimit(memoryLimit)
	b := &busyPopulation{g: g, plan: &g.Busy.Plan, logins: make(chan struct{}, firstLogins),
		handshakes: rate.NewLimiter(handshakesPerSecond, handshakesPerSecond/20)}
	certificates, err := g.Busy.TLS.issuer()
	if err != nil {
		return nil, err
	}
	for n := range b.plan.all() {
		if b.plan.generator(n) != g.Number {
			continue
		}
		c := b.newClient(n)
		if c.tls, err = certificates.config(c.login.ClientID); err != nil {
			return nil, err
		}
		b.clients = append(b.clients, c)
	}
	return b, nil
}

func (b *busyPopulation) newClient(n int) *busyClient {
	p := b.plan
	name := p.name(n)
	password := p.password(name)
	c := &busyClient{population: b, storms: p.storms(n), client: client{
		g: b.g,
		login: rawmqtt.Connect{Version: 5, ClientID: name, KeepAlive: uint16(keepAlive / time.Second),
			Username: &name, Password: &password, CleanStart: !p.persistent(n)},
		source:           net.IPv4(127, 0, byte(10+b.g.Number), byte(1+n%2)),
		filters:          p.filters(n),
		inbox:            p.inbox(n),
		subscribeTimeout: connectTimeout,
		writeTimeout:     connectTimeout,
		buffer:           make([]byte, 2<<10),
	}}
	c.balancer = n / stormShare % len(b.g.Addrs) // so that each gets clients of the storms, and of all roles
	if p.persistent(n) {
		c.login.Properties = []rawmqtt.Property{{ID: rawmqtt.SessionExpiry, Int: sessionExpiry}}
	}
	if c.inbox != nil {
		b.g.ledger.subscribe(c.inbox)
	}
	for i, s := range p.publishes(n) {
		c.streams = append(c.streams, &scheduledStream{outbox: b.g.ledger.publishTo(s, p.topic(s)), id: uint16(i + 1),
			every: p.every(s), offset: rand.N(p.every(s))})
	}
	return c
}

// inbox returns an empty inbox for client n, or nil if it subscribes to nothing.
func (p *busyPlan) inbox(n int) *inbox {
	owed := p.owed(n)
	if len(owed) == 0 {
		return nil
	}
	in := &inbox{Name: p.name(n), Persistent: p.persistent(n), Streams: map[stream]*arrivals{}}
	for _, s := range owed {
		in.Streams[s] = &arrivals{topic: p.topic(s), storm: p.storms(n) || p.storms(int(s/2))}
	}
	return in
}

func (b *busyPopulation) follow(ctx context.Context, o order) error {
	switch {
	case o.Start:
		for _, c := range b.clients {
			go c.run(ctx)
		}
	case o.Prepare:
		b.reserveMemory()
	case o.Publish:
		now := time.Now()
		b.start.Store(&now)
		for _, c := range b.clients {
			c.interrupt()
		}
	case o.Drop:
		return b.storm()
	case o.StormOver && b.restoreProcessors != nil:
		return b.restoreProcessors()
	}
	return nil
}

// reserveMemory collects garbage for the last time, and gets the memory of the run from the system.
// Later, each new page would cost time that the nodes need.
func (b *busyPopulation) reserveMemory() {
	debug.SetGCPercent(-1)
	runtime.GC()
	pieces := make([][]byte, len(b.clients)) // small, to fill the gaps of the heap
	for i := range pieces {
		pieces[i] = bytes.Repeat([]byte{1}, garbagePerClient)
	}
	runtime.KeepAlive(pieces)
	runtime.GC()
}

func (b *busyPopulation) storm() (err error) {
	// A large fleet leaves no processor idle.
	if b.g.Number < b.plan.stormGenerators() && b.plan.Clients < largeFleet {
		if b.restoreProcessors, err = yieldProcessors(); err != nil {
			return err
		}
	}
	for _, c := range b.clients {
		if c.storms {
			c.dropped.Store(true)
			go c.drop() // Closing waits for the reader, so one after the other would take seconds.
		}
	}
	return nil
}
