package routes

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/mqcluster/mqcluster/cluster/gossip"
	"github.com/mqcluster/mqcluster/cluster/mesh/forward"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// site is a cluster of forwarders with real memberlist gossip, on virtual time. It stands in for the Raft log, which
// numbers the incarnations and delivers every message that takes the detour.
type site struct {
	t       *testing.T
	network *memnet.Network
	members map[string]string // the address of each node
	nodes   []*member

	noStreams atomic.Bool // no stream can be opened
	faulty    atomic.Bool // gossip packets are lost, repeated and delayed
	wg        sync.WaitGroup

	mu           sync.Mutex
	rand         *rand.Rand
	incarnations map[string]uint64
	logIndex     uint64
	streams      map[[2]string]*memnet.Conn // the newest, by dialling and accepting node
}

// member is one run of a node of a site.
type member struct {
	*forward.Forwarder
	id          string
	site        *site
	host        *memnet.Host
	gossip      *gossip.Gossip
	stop        func()
	isOlder     atomic.Bool // it neither sends records nor passes them on
	received    sync.Map    // the payloads that were delivered
	applied     atomic.Uint64
	metrics     *prometheus.Registry
	recordBytes atomic.Int64 // of its newest record
}

// onSite runs f with a site of n nodes that know each other. prepare may change the site before they start.
func onSite(t *testing.T, n int, prepare func(*site), f func(t *testing.T, s *site)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &site{
			t: t, network: memnet.New(time.Millisecond, time.Millisecond), members: map[string]string{}, nodes: make([]*member, n),
			rand: rand.New(rand.NewPCG(1, 1)), incarnations: map[string]uint64{}, streams: map[[2]string]*memnet.Conn{},
		}
		for i := range n {
			s.members[nodeName(i)] = fmt.Sprintf("127.0.1.%d", i+1)
		}
		if prepare != nil {
			prepare(s)
		}
		defer s.close()
		for i := range n {
			s.start(i)
		}
		time.Sleep(10 * time.Second) // until every node has contacted every other
		f(t, s)
	})
}

func nodeName(i int) string { return fmt.Sprint("n", i) }

// The ports are those of the two protocols.
var ports = map[string]string{forward.Proto: "7001", gossip.Proto: "7002"}

// start runs node i, and returns when it may serve clients.
func (s *site) start(i int) *member {
	m := &member{id: nodeName(i), site: s, host: s.network.NewHost(nodeName(i)), metrics: prometheus.NewRegistry()}
	var own atomic.Uint64
	incarnation := func(node string) uint64 {
		if node == m.id {
			return own.Load()
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.incarnations[node]
	}
	var err error
	m.Forwarder, err = forward.Open(s.t.Context(), forward.Config{Node: m.id, MinRouteChanges: 1000, TopicSlots: 64}, forward.Deps{
		Network: m, Incarnation: incarnation, Applied: m.applied.Load, Registerer: m.metrics,
		Deliver: func(_ string, batch []forward.Delivery) {
			for _, d := range batch {
				m.received.Store(string(d.Message.Payload), true)
			}
		},
	})
	s.check(err)
	m.gossip, err = gossip.Open(gossip.Deps{
		Node: m.id, Network: m, Members: func() map[string]string { return s.members }, Incarnation: own.Load,
		OnDigest: func(node string, d gossip.Digest) { m.CheckDigest(node, d.LogID, d.Version, d.Hash) },
		OnRecord: func(node string, body []byte) error {
			if m.isOlder.Load() {
				return errors.ErrUnsupported
			}
			return m.ReceiveRecord(node, body)
		},
	})
	s.check(err)
	m.StartGossip(func(record []byte, urgent bool) bool {
		m.recordBytes.Store(int64(len(record)))
		return !m.isOlder.Load() && m.gossip.Announce(record, urgent)
	})
	m.SetPeers(slices.Collect(maps.Keys(s.members)))
	m.accept(forward.Proto, m.HandleConn)
	m.accept(gossip.Proto, m.gossip.HandleConn)
	time.Sleep(300 * time.Millisecond) // stands for catching up with the Raft log

	s.mu.Lock()
	s.logIndex++
	own.Store(s.logIndex)
	s.incarnations[m.id] = s.logIndex
	s.mu.Unlock()
	m.runPeriodicTasks()
	s.nodes[i] = m
	return m
}

func (s *site) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// runPeriodicTasks does what a node does with its forwarder and its gossip.
func (m *member) runPeriodicTasks() {
	ctx, cancel := context.WithCancel(context.Background())
	checkLinks := func(context.Context) { m.CheckLinks(func(string, int) {}) }
	checkLinks(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { wakeup.Every(ctx, wakeup.BaseInterval, checkLinks) })
	wg.Go(func() {
		wakeup.Every(ctx, time.Second, func(context.Context) {
			logID, version, hash := m.Digest()
			m.gossip.SetDigest(gossip.Digest{LogID: logID, Version: version, Hash: hash})
		})
	})
	m.stop = func() { cancel(); wg.Wait() }
}

func (m *member) accept(proto string, handle func(peer string, c net.Conn)) {
	l, err := m.host.Listen(m.site.t.Context(), "tcp", net.JoinHostPort(m.site.members[m.id], ports[proto]))
	m.site.check(err)
	m.site.wg.Go(func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			m.site.wg.Go(func() { handle(c.(*memnet.Conn).Peer(), c) })
		}
	})
}

// Dial is the network for the forwarder and for gossip.
func (m *member) Dial(ctx context.Context, peer, proto string) (net.Conn, error) {
	s := m.site
	if proto == forward.Proto && s.noStreams.Load() {
		return nil, errors.New("the streams are switched off")
	}
	c, err := m.host.DialContext(ctx, "tcp", net.JoinHostPort(s.members[peer], ports[proto]))
	if err != nil {
		return nil, err
	}
	if proto != forward.Proto {
		return &faultyPackets{Conn: c, site: s}, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.streams[[2]string{m.id, peer}] = c.(*memnet.Conn)
	return c, nil
}

// kill ends the node's process. With powerOff, no peer is told, and kill returns when the machine has booted again.
func (m *member) kill(powerOff bool) {
	if powerOff {
		m.host.PowerOff()
		defer time.Sleep(3 * time.Second) // the shortest boot
	} else {
		m.host.Kill()
	}
	m.stop()
	m.gossip.Abort()
	m.site.check(errors.Join(m.gossip.Close(), m.Close()))
}

func (s *site) close() {
	s.network.Heal()
	for _, m := range s.nodes {
		if m != nil {
			m.kill(false)
		}
	}
	s.wg.Wait()
	time.Sleep(time.Minute) // memberlist ends a probe in its own time
}

func (s *site) intN(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rand.IntN(n)
}

// cut breaks or repairs the link between two nodes, in both directions and without a reset.
func (s *site) cut(a, b *member, cut bool) {
	s.network.Link(a.id, b.id).SetCut(cut)
	s.network.Link(b.id, a.id).SetCut(cut)
}

// stream returns the newest stream that one node has opened to another.
func (s *site) stream(from, to *member) *memnet.Conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.streams[[2]string{from.id, to.id}]
}

// faultyPackets is a gossip connection that loses, repeats and delays packets while its site is faulty.
type faultyPackets struct {
	net.Conn
	site           *site
	carriesPackets bool
}

func (c *faultyPackets) Write(b []byte) (int, error) {
	if !c.carriesPackets || !c.site.faulty.Load() {
		c.carriesPackets = c.carriesPackets || string(b) == "p"
		return c.Conn.Write(b)
	}
	for rest := b; len(rest) > 0; {
		packet := slices.Clone(rest[:2+binary.BigEndian.Uint16(rest)])
		rest = rest[len(packet):]
		fate := c.site.intN(20)
		if fate >= 1 && fate <= 4 { // Two of these are delayed, and two are repeated later.
			time.AfterFunc(time.Duration(c.site.intN(3000))*time.Millisecond, func() { _, _ = c.Conn.Write(packet) })
		}
		if fate < 3 {
			continue
		}
		if _, err := c.Conn.Write(packet); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// subscribe adds filters, and returns how long their SUBACK takes.
func (m *member) subscribe(filters ...string) time.Duration {
	start := time.Now()
	for _, f := range filters {
		m.AddFilter(f)
	}
	<-m.Synced()
	return time.Since(start)
}

// detours reports whether a QoS 0 message to topic goes through the Raft log.
func (m *member) detours(topic string) bool {
	needsDetour := func() bool {
		peers, all := m.Detour()
		return all || peers&m.MatchPeers(topic) != 0
	}
	if !needsDetour() {
		return false
	}
	m.AwaitProbes(publisher{})
	return needsDetour()
}

// publisher is a client that needs no word of waits and drops.
type publisher struct{}

func (publisher) Blocked() func() { return func() {} }
func (publisher) Dropped(int)     {}

func (m *member) publish(topic string) {
	message := &session.Message{Topic: topic, Payload: []byte(m.id + topic)}
	m.Forward(publisher{}, []*session.Message{message}, []uint64{m.MatchPeers(topic)}, 0, 0)
}

// counter returns a counter of the forwarder, with the value of its label if it has one.
func (m *member) counter(name, label string) float64 {
	families, err := m.metrics.Gather()
	m.site.check(err)
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			if family.GetName() == "mqcluster_forward_"+name && (label == "" || metric.GetLabel()[0].GetValue() == label) {
				return metric.GetCounter().GetValue()
			}
		}
	}
	m.site.t.Fatalf("there is no counter %s %s", name, label)
	return 0
}

func (m *member) filtersBy(path string) float64 { return m.counter("received_filters_total", path) }

// missedBy publishes to topic on every other node at once, and returns the nodes whose message does not reach m.
func (s *site) missedBy(m *member, topic string) (missed []string) {
	var wg sync.WaitGroup
	var mu sync.Mutex
	for _, from := range s.nodes {
		wg.Go(func() {
			if from != m && !from.detours(topic) {
				from.publish(topic)
				mu.Lock()
				defer mu.Unlock()
				missed = append(missed, from.id)
			}
		})
	}
	wg.Wait()
	poll.Until(5*time.Second, 10*time.Millisecond, func() bool {
		missed = slices.DeleteFunc(missed, func(from string) bool {
			_, arrived := m.received.Load(from + topic)
			return arrived
		})
		return len(missed) == 0
	})
	return missed
}

// wantSubscribed subscribes on m, and fails unless SUBACK comes within limit and the next message from every node arrives.
func (s *site) wantSubscribed(m *member, filter string, limit time.Duration) {
	s.t.Helper()
	if took := m.subscribe(filter); took > limit {
		s.t.Errorf("SUBACK for %.20s takes %v, want at most %v", filter, took, limit)
	}
	if missed := s.missedBy(m, filter); len(missed) > 0 {
		s.t.Errorf("after SUBACK, %s misses the message to %.20s from %v", m.id, filter, missed)
	}
}

// filtersOf returns the filters that m knows a node to have, in order.
func (m *member) filtersOf(node string) (filters []string) {
	for filter, nodes := range m.AllRoutes() {
		if slices.Contains(nodes, node) {
			filters = append(filters, filter)
		}
	}
	slices.Sort(filters)
	return filters
}

// wrongCopies returns the pairs of nodes of which the first has other filters for the second than that one has itself.
func (s *site) wrongCopies() (wrong []string) {
	for _, owner := range s.nodes {
		own := owner.filtersOf(owner.id)
		for _, holder := range s.nodes {
			if !slices.Equal(own, holder.filtersOf(owner.id)) {
				wrong = append(wrong, holder.id+" of "+owner.id)
			}
		}
	}
	return wrong
}

func (s *site) wantConverged(limit time.Duration) {
	s.t.Helper()
	if !poll.Until(limit, wakeup.BaseInterval, func() bool { return len(s.wrongCopies()) == 0 }) {
		s.t.Errorf("after %v, these copies of filters are wrong: %v", limit, s.wrongCopies())
	}
}

func numbered(prefix string, n int) (filters []string) {
	for i := range n {
		filters = append(filters, fmt.Sprintf("%s/device-%d/command", prefix, i))
	}
	return filters
}
