// Package forward carries QoS 0 messages between nodes, without the Raft log. Each node sends its peers the
// distinct topic filters that its clients subscribe to (its routes), on a stream and through gossip. It sends each peer
// only the messages that match that peer's routes, on one ordered stream with a bounded queue.
//
// Only order and bounded memory are guaranteed. Messages that a dead or slow peer does not accept are dropped
// and counted, after a short wait at most. Messages that must arrive go through the Raft log instead.
package forward

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/bits"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/prometheus/client_golang/prometheus"
)

// Proto is the ALPN name of the forwarding protocol on the mesh.
const Proto = "mqc-forward/1"

// Network opens connections to peers. Each Write on them must have a timeout.
type Network interface {
	Dial(ctx context.Context, peer, proto string) (net.Conn, error)
}

// Config holds the limits of a Forwarder. A zero value selects the default.
type Config struct {
	// Node is this node's ID.
	Node string
	// MaxQueueMessages and MaxQueueBytes limit the send queue of one peer. The defaults are 65,536 and 16 MiB.
	MaxQueueMessages, MaxQueueBytes int
	// MaxFrame limits a received frame, in bytes. The sender drops larger messages. The default is 20 MiB.
	MaxFrame int
	// MaxRoutes limits the distinct filters of one peer. The default is 4,000,000.
	MaxRoutes int
	// MinRouteChanges is how many recent changes to this node's filters are kept, so that a peer that
	// reconnects needs no snapshot. The default is 65,536.
	MinRouteChanges int
	// MaxHeld limits one peer's messages that wait for this node to apply the Raft log. The default is 10,000.
	MaxHeld int
	// TopicSlots is the number of slots in each peer's topic cache, a power of two. The default is 262,144.
	TopicSlots int
}

func (c *Config) setDefaults() {
	c.MaxQueueMessages = cmp.Or(c.MaxQueueMessages, 65536)
	c.MaxQueueBytes = cmp.Or(c.MaxQueueBytes, 16<<20)
	c.TopicSlots = cmp.Or(c.TopicSlots, defaultTopicSlots)
	c.MaxFrame = cmp.Or(c.MaxFrame, 20<<20)
	c.MaxRoutes = cmp.Or(c.MaxRoutes, 4_000_000)
	c.MinRouteChanges = cmp.Or(c.MinRouteChanges, 65536)
	c.MaxHeld = cmp.Or(c.MaxHeld, 10_000)
}

const (
	// keepaliveInterval is how often an idle stream sends a frame, and how long a filter's removal may wait.
	keepaliveInterval = time.Second
	peerTimeout       = 5 * time.Second        // a stream that receives nothing for this long is closed
	dialTimeout       = 5 * time.Second        // for the dial and the handshake
	reconnectTimeout  = 5 * time.Second        // how long messages stay queued while a stream is down
	holdTimeout       = 5 * time.Second        // how long received messages wait for the Raft log to be applied
	syncTimeout       = 300 * time.Millisecond // how long Synced and AwaitApplied wait for peers
	routeLagTimeout   = 5 * time.Second        // how long a peer's routes may lag its digest before a resync
)

// Deps holds the dependencies of a Forwarder.
type Deps struct {
	Network Network
	// Logger and Registerer may be nil.
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// Deliver receives the messages that a peer forwarded, in order per publisher. Calls for one peer never
	// overlap. It must not block. It may keep the messages, but not the slice.
	Deliver func(from string, batch []Delivery)
	// Applied returns the last Raft index that this node has applied and delivered. If nil, no message is held.
	Applied func() uint64
	// MustHold reports whether no message may be delivered, however long it has waited, because this node lacks a change
	// that may forbid it. It can end only when Applied grows. nil means never.
	MustHold func() bool
	// Incarnation returns the number of a node's current run, or 0 if the node is not known to be running. nil means 0.
	// It must not block.
	Incarnation func(node string) uint64
	// CanDetour reports whether this node can write to the Raft log. nil means that it can. It must not block.
	CanDetour func() bool
}

// Forwarder exchanges routes and QoS 0 messages with the other nodes. It is safe for concurrent use. Each
// peer has a slot number, and a set of peers is a uint64 with one bit per slot.
type Forwarder struct {
	cfg     Config
	deps    Deps
	log     *slog.Logger
	metrics *metrics
	routes  *routeLog
	table   *routeTable
	batches sync.Pool // of *batch
	tracer  atomic.Pointer[DropTracer]

	slots        atomic.Pointer[[maxPeers]*peer]
	appliedIndex atomic.Uint64 // the last Raft index that the node reported as applied
	held         atomic.Int64
	latePeers    atomic.Uint64 // set of connected peers that Flush does not wait for
	detourPeers  atomic.Uint64 // the results of Detour
	detourAll    atomic.Bool
	probed       atomic.Pointer[chan struct{}] // closed when no link is in doubt any longer; nil if none is
	opened       time.Time
	checkHeld    chan struct{} // wakes releaseLoop; capacity 1
	cacheResets  atomic.Uint64 // counts the calls of ForgetTopics

	linkMu    sync.Mutex // guards the fields below, and the plain fields of each linkState
	warned    bool       // a broken link has been logged
	linksDown uint64     // the last recordDraft.down
	announce  Announcer  // nil before StartGossip
	announced []byte     // the last record that announce accepted

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu        sync.Mutex
	closed    bool
	peers     map[string]*peer
	usedSlots uint64 // bit mask
}

// Open starts a forwarder without peers.
func Open(_ context.Context, cfg Config, deps Deps) (*Forwarder, error) {
	cfg.setDefaults()
	deps.Logger = cmp.Or(deps.Logger, slog.New(slog.DiscardHandler))
	if deps.MustHold == nil {
		deps.MustHold = func() bool { return false }
	}
	if deps.Applied == nil {
		deps.Applied = func() uint64 { return ^uint64(0) }
	}
	if deps.Incarnation == nil {
		deps.Incarnation = func(string) uint64 { return 0 }
	}
	if deps.CanDetour == nil {
		deps.CanDetour = func() bool { return true }
	}
	met, err := newMetrics(deps.Registerer)
	if err != nil {
		return nil, fmt.Errorf("register the forward metrics: %w", err)
	}
	f := &Forwarder{
		cfg: cfg, deps: deps, opened: time.Now(), log: deps.Logger, metrics: met,
		table: newRouteTable(cfg.MaxRoutes, met), peers: map[string]*peer{}, checkHeld: make(chan struct{}, 1),
	}
	f.routes = newRouteLog(rand.Uint64()|1, cfg.MinRouteChanges, met)
	f.batches.New = func() any { return &batch{} }
	f.slots.Store(&[maxPeers]*peer{})
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.wg.Go(f.releaseLoop)
	return f, nil
}

// AddFilter announces to the peers that this node wants messages that match filter. It ignores duplicates and
// shared subscriptions, and does not block. Use Synced to wait until the peers know.
func (f *Forwarder) AddFilter(filter string) { f.routes.add(filter) }

// RemoveFilter announces to the peers, within about a second, that this node no longer wants messages that match
// filter. It does not block.
func (f *Forwarder) RemoveFilter(filter string) { f.routes.remove(filter) }

// Synced returns a channel that is closed when the peers have confirmed every filter added so far, on their streams or
// through gossip, or after syncTimeout. It waits for a peer without a stream only while that peer responds to gossip.
func (f *Forwarder) Synced() <-chan struct{} {
	synced := f.routes.synced()
	if synced != f.routes.alreadySynced && f.detourPeers.Load() != 0 {
		wakeup.Signal(f.routes.wakeGossip)
	}
	return synced
}

// MatchPeers returns the set of peers that have a filter matching topic, as a bit mask. It does not block.
func (f *Forwarder) MatchPeers(topic string) (peers uint64) {
	var found [8]uint64
	for _, mask := range f.table.trie.Load().Match(found[:0], topic) {
		peers |= mask
	}
	return peers
}

// Reachable reports whether node is this one, or a peer with a connected stream that needs no detour. It takes no lock.
func (f *Forwarder) Reachable(node string) bool {
	for p := range f.eachPeer {
		if p.id == node {
			return p.out.isUp() && f.detourPeers.Load()&p.in.routes.bit == 0
		}
	}
	return node == f.cfg.Node
}

// eachPeer iterates over the peers. It takes no lock.
func (f *Forwarder) eachPeer(yield func(*peer) bool) {
	for _, p := range f.slots.Load() {
		if p != nil && !yield(p) {
			return
		}
	}
}

// Version returns a counter that grows whenever the peers' filters change, which invalidates cached matches.
func (f *Forwarder) Version() uint64 { return f.table.trie.Load().Version() }

// Sender is the publishing client whose messages are forwarded. It is an alias, so that callers can declare
// the same type without importing this package.
type Sender = interface {
	// Blocked reports that the client is blocked on a peer's full queue, until resume is called.
	Blocked() (resume func())
	// Dropped reports that some of its messages were dropped, because a queue was full or they were too large.
	Dropped(messages int)
}

// Forward queues each msgs[i], in order, for the set peers[i]. A peer delivers them once it has applied the
// Raft log up to index. asOf is the Raft index that this node had applied. Forward blocks only while a peer's
// queue is full, and keeps no reference to the messages.
func (f *Forwarder) Forward(from Sender, msgs []*session.Message, peers []uint64, index, asOf uint64) {
	b := f.batches.Get().(*batch)
	for i, m := range msgs {
		if peers[i] != 0 {
			b.add(m, peers[i])
		}
	}
	f.dispatch(from, b, raftIndexes{index, asOf, true})
}

// ForwardTo queues m for the chosen client of a shared subscription on one node, which delivers it once it
// has applied the Raft log up to index. It returns that node as a set of peers, and blocks like Forward.
func (f *Forwarder) ForwardTo(from Sender, node, client string, m *session.Message, sub session.Subscription, index uint64) uint64 {
	p := f.peer(node)
	if p == nil {
		f.metrics.countMessages(0, 0, 1)
		return 0
	}
	b := f.batches.Get().(*batch)
	b.buf = appendTargeted(b.buf, m, client, sub)
	b.records = append(b.records, record{0, len(b.buf), p.in.routes.bit})
	b.peers = p.in.routes.bit
	f.dispatch(from, b, raftIndexes{index: index})
	return p.in.routes.bit
}

// dispatch queues each message of b for its destination peers, and returns b to the pool.
func (f *Forwarder) dispatch(from Sender, b *batch, at raftIndexes) {
	slots := f.slots.Load()
	for wanted := b.peers; wanted != 0; wanted &= wanted - 1 {
		bit := wanted & -wanted
		if p := slots[slotOf(bit)]; p != nil {
			p.enqueue(from, b, bit, at)
		}
	}
	b.reset()
	f.batches.Put(b)
}

// AllRoutes returns a copy of all known routes: for each filter, the IDs of the nodes that subscribe to it,
// including this node.
func (f *Forwarder) AllRoutes() map[string][]string {
	all, _, _ := f.routes.snapshot()
	out := make(map[string][]string, len(all))
	for _, filter := range all {
		out[filter] = []string{f.cfg.Node}
	}
	f.mu.Lock()
	names := make(map[uint64]string, len(f.peers))
	for id, p := range f.peers {
		names[p.in.routes.bit] = id
	}
	f.mu.Unlock()
	for filter, mask := range f.table.trie.Load().All() {
		for ; mask != 0; mask &= mask - 1 {
			if id := names[mask&-mask]; id != "" {
				out[filter] = append(out[filter], id)
			}
		}
	}
	return out
}

// Digest summarises this node's filters for gossip: the route log's random ID, its version and their hash.
func (f *Forwarder) Digest() (logID, version, hash uint64) { return f.routes.digest() }

// CheckDigest compares a peer's gossiped digest with this node's copy of its routes. It requests a full snapshot if
// the hashes differ at the same version, or if the copy has lagged for routeLagTimeout. It does not block.
func (f *Forwarder) CheckDigest(node string, logID, version, hash uint64) {
	p := f.peer(node)
	if p == nil {
		return
	}
	p.link.digest.Store(&routeState{logID, version, hash})
	have := p.copyState()
	in := &p.in
	in.mu.Lock()
	defer in.mu.Unlock()
	if have.logID == logID && have.version >= version {
		in.behindSince = time.Time{}
		if have.version == version && have.hash != hash {
			in.resync.Store(true)
		}
		return
	}
	if now := time.Now(); in.behindSince.IsZero() {
		in.behindSince = now
	} else if now.Sub(in.behindSince) > routeLagTimeout {
		in.behindSince = now
		in.resync.Store(true)
	}
}

// SetPeers replaces the set of peers with ids, ignoring this node's own ID. It starts streams to new peers.
// It stops those of removed peers, whose routes are deleted shortly afterwards. It does not block.
func (f *Forwarder) SetPeers(ids []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return
	}
	slots := *f.slots.Load()
	for id, p := range f.peers {
		if !slices.Contains(ids, id) {
			delete(f.peers, id)
			slots[slotOf(p.in.routes.bit)] = nil
			p.cancel()
		}
	}
	for _, id := range ids {
		if id == f.cfg.Node || f.peers[id] != nil {
			continue
		}
		slot := bits.TrailingZeros64(^f.usedSlots)
		if slot == maxPeers {
			f.log.Error("forward: too many peers for QoS 0 forwarding; this peer will receive no QoS 0 messages",
				"member", id, "limit", maxPeers)
			continue
		}
		slots[slot] = f.startPeer(id, slot)
	}
	f.slots.Store(&slots)
}

// startPeer registers a peer in a free slot, and starts the goroutine that sends to it. f.mu is held.
func (f *Forwarder) startPeer(id string, slot int) *peer {
	ctx, cancel := context.WithCancel(f.ctx)
	p := &peer{
		id: id, f: f, log: f.log, cancel: cancel,
		work: make(chan struct{}, 1), redial: make(chan struct{}, 1),
	}
	p.in.routes.bit = 1 << slot
	p.barriers.init()
	p.in.readLock = make(chan struct{}, 1)
	p.out = outbox{
		maxBytes: f.cfg.MaxQueueBytes, maxMessages: f.cfg.MaxQueueMessages,
		maxRecord: f.cfg.MaxFrame - maxFrameOverhead, metrics: f.metrics, accepting: true,
		peer: id, tracer: &f.tracer, link: &p.link,
	}
	p.recordResponse() // Its silence counts from now.
	p.link.probing.Store(true)
	f.peers[id] = p
	f.usedSlots |= p.in.routes.bit
	f.wg.Go(func() {
		p.run(ctx)
		f.freePeerSlot(p)
	})
	return p
}

// freePeerSlot deletes the routes and held messages of a removed peer, so that its slot can be reused.
func (f *Forwarder) freePeerSlot(p *peer) {
	if f.ctx.Err() != nil {
		return // the whole Forwarder is closing
	}
	f.table.removePeer(&p.in.routes)
	p.in.hold.close(f)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.usedSlots &^= p.in.routes.bit
}

func (f *Forwarder) peer(id string) *peer {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.peers[id]
}

// beginHandler adds the caller to f.wg, for which Close waits. It returns false after Close.
func (f *Forwarder) beginHandler() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return false
	}
	f.wg.Add(1)
	return true
}

// SetApplied reports that this node has applied the Raft log up to index. Messages held for that index are then
// delivered on another goroutine. It does not block, and is very cheap if none are held.
func (f *Forwarder) SetApplied(index uint64) {
	f.appliedIndex.Store(index)
	if f.held.Load() > 0 {
		wakeup.Signal(f.checkHeld)
	}
}

// ForgetTopics makes each incoming stream clear its topic cache before its next message. That also frees what
// Deps.Deliver has stored in the cache.
func (f *Forwarder) ForgetTopics() { f.cacheResets.Add(1) }

// applied returns the highest Raft index that this node is known to have applied.
func (f *Forwarder) applied() uint64 { return max(f.appliedIndex.Load(), f.deps.Applied()) }

// countHeld adjusts the number of messages that wait for this node to apply the Raft log, and its gauge.
func (f *Forwarder) countHeld(delta int) { f.metrics.held.Set(float64(f.held.Add(int64(delta)))) }

// releaseLoop delivers held messages when their Raft index has been applied or their deadline has passed.
func (f *Forwarder) releaseLoop() {
	overdue := time.NewTimer(time.Hour)
	defer overdue.Stop()
	for {
		select {
		case <-f.checkHeld:
		case <-overdue.C:
		case <-f.ctx.Done():
			return
		}
		var next time.Time
		for p := range f.eachPeer {
			if t := p.in.hold.releaseDue(p); !t.IsZero() && (next.IsZero() || t.Before(next)) {
				next = t
			}
		}
		overdue.Stop()
		if !next.IsZero() {
			overdue.Reset(time.Until(next))
		}
	}
}

// Close closes all streams, waits for their goroutines, and releases the callers of Synced. It is idempotent.
func (f *Forwarder) Close() error {
	f.mu.Lock()
	first := !f.closed
	f.closed = true
	f.mu.Unlock()
	f.cancel() // stops each peer's goroutine, which also closes its incoming stream
	f.routes.close()
	f.wg.Wait()
	if first {
		f.metrics.Unregister()
	}
	return nil
}
