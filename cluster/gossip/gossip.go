// Package gossip detects which nodes are alive, and spreads each node's QoS 0 routes: a record with their changes, and a digest.
// It runs memberlist over the mesh. TLS authenticates the sender, so nothing is encrypted or signed again. A
// node's address is derived from its ID, so that no packet can use a name other than the certificate's.
//
// Gossip tells a broken link from a dead node, but leases and membership are decided through Raft.
package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/prometheus/client_golang/prometheus"
)

// Proto is the ALPN name of the gossip protocol on the mesh.
const Proto = "mqc-gossip/1"

// Network opens streams to peers; Dial must give up when ctx ends.
type Network interface {
	Dial(ctx context.Context, peer, proto string) (net.Conn, error)
}

const (
	// One peer is probed per probeInterval. A node that does not respond is declared dead after suspicionMult
	// intervals, multiplied by the logarithm of the cluster's size.
	probeInterval = time.Second
	probeTimeout  = 500 * time.Millisecond
	suspicionMult = 4
	// indirectChecks is how many nodes are asked to probe a peer that does not respond. It means all of them, because the
	// leader may be the only one that reaches the peer.
	indirectChecks = 64
	// A node sends each record in retransmitMult packets, multiplied by the logarithm of the cluster's size, as memberlist does.
	retransmitMult = 4

	gossipInterval   = wakeup.BaseInterval // between rounds that spread updates
	pushPullInterval = time.Minute         // between full state exchanges with a peer
	contactInterval  = 4 * time.Second     // between the rounds of contactLoop, ±25%
	digestInterval   = time.Second         // minimum between announcements of this node's digest
	streamTimeout    = 5 * time.Second     // for each dial and each exchange
	leaveTimeout     = time.Second         // for Close to announce that this node leaves
)

// Deps holds the dependencies of a Gossip.
type Deps struct {
	Node    string // this node's id
	Network Network
	// Members returns the mesh address of each member by ID. Only the IDs are used, to ignore other nodes:
	// Network looks up addresses itself. It must not block.
	Members func() map[string]string
	// Logger and Registerer may be nil.
	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// OnDigest receives the digests of other nodes, one at a time. If a node's digest changes quickly, only
	// the latest is reported. It may block, which delays only other digests.
	OnDigest func(node string, d Digest)
	// Incarnation returns the number of this node's run, which is greater than that of each earlier run, or 0 while the node
	// has none. It must not block.
	Incarnation func() uint64
	// OnRecord receives what other nodes announce, each time something newer than before. It must not block or keep body. If
	// it returns an error, the record counts as malformed, and is not passed on.
	OnRecord func(node string, body []byte) error
}

// Gossip is this node's memberlist instance. It is safe for concurrent use.
type Gossip struct {
	deps      Deps
	log       *slog.Logger
	metrics   *metrics
	transport *transport
	list      *memberlist.Memberlist
	records   recordSet

	ctx       context.Context
	cancel    context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once

	membersChanged chan struct{} // wakes contactLoop; capacity 1

	mu             sync.Mutex
	digest         Digest
	digestChanged  chan struct{}     // capacity 1
	received       map[string]Digest // by node; not yet passed to OnDigest
	digestReceived chan struct{}     // capacity 1
}

// Open starts gossip and contacts the members in the background, without waiting for them.
func Open(deps Deps) (*Gossip, error) {
	deps.Logger = cmp.Or(deps.Logger, slog.New(slog.DiscardHandler))
	met, err := newMetrics(deps.Registerer)
	if err != nil {
		return nil, fmt.Errorf("register the gossip metrics: %w", err)
	}
	g := &Gossip{
		deps: deps, log: deps.Logger, metrics: met, received: map[string]Digest{},
		digestChanged: make(chan struct{}, 1), digestReceived: make(chan struct{}, 1), membersChanged: make(chan struct{}, 1),
	}
	g.records.newest, g.records.transmitsLeft = map[string]record{}, map[string]int{}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.transport = newTransport(g.ctx, deps, met)
	time.Sleep(wakeup.UntilNextTick(gossipInterval)) // aligns memberlist's tickers with ours, so the process wakes less often
	g.list, err = memberlist.Create(g.memberlistConfig())
	if err != nil {
		g.cancel()
		_ = g.transport.Shutdown()
		met.Unregister()
		return nil, fmt.Errorf("start gossip: %w", err)
	}
	if err := met.addMemberlistGauges(g); err != nil {
		return nil, errors.Join(fmt.Errorf("register the gossip metrics: %w", err), g.Close())
	}
	g.wg.Go(g.deliverLoop)
	g.wg.Go(g.contactLoop)
	g.wg.Go(g.announceLoop)
	return g, nil
}

func (g *Gossip) memberlistConfig() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = g.deps.Node
	c.Transport = g.transport
	ip := virtualIP(g.deps.Node)
	c.BindAddr, c.BindPort = ip.String(), virtualPort
	c.AdvertiseAddr, c.AdvertisePort = c.BindAddr, virtualPort
	c.ProbeInterval, c.ProbeTimeout, c.SuspicionMult = probeInterval, probeTimeout, suspicionMult
	c.GossipInterval, c.PushPullInterval, c.TCPTimeout = gossipInterval, pushPullInterval, streamTimeout
	c.IndirectChecks, c.UDPBufferSize = indirectChecks, maxBroadcastBytes
	c.EnableCompression = false
	c.RequireNodeNames = true
	c.Events, c.Alive, c.Delegate = eventDelegate{g}, memberFilter{g.transport}, delegate{g}
	c.Logger = slog.NewLogLogger(g.log.Handler(), slog.LevelDebug)
	c.Logger.SetPrefix("gossip: ")
	return c
}

// HandleConn is the mesh's handler for incoming gossip connections. It takes ownership of c.
func (g *Gossip) HandleConn(peer string, c net.Conn) { g.transport.handleConn(peer, c) }

// SetDigest sets the digest that this node announces. The others receive it within digestInterval plus a few
// gossip intervals. It does not block.
func (g *Gossip) SetDigest(d Digest) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.digest == d {
		return
	}
	g.digest = d
	wakeup.Signal(g.digestChanged)
}

// announceLoop broadcasts this node's digest when it changes, at most once per digestInterval.
func (g *Gossip) announceLoop() {
	for {
		select {
		case <-g.digestChanged:
		case <-g.ctx.Done():
			return
		}
		// A node that misses the broadcast gets the digest in the next full state exchange.
		if err := g.list.UpdateNode(digestInterval); err != nil {
			g.log.Debug("gossip: failed to send a digest", "err", err)
		}
		if !backoff.Sleep(g.ctx, digestInterval) {
			return
		}
	}
}

// contactLoop periodically exchanges the full state with the members of membersToContact.
func (g *Gossip) contactLoop() {
	var contacting sync.Map // A member that hangs must not delay the contact with another.
	for {
		for _, id := range g.membersToContact() {
			if _, busy := contacting.LoadOrStore(id, true); busy {
				continue
			}
			g.wg.Go(func() {
				defer contacting.Delete(id)
				if !g.IsAlive(id) {
					g.metrics.rejoins.Inc()
				}
				if _, err := g.list.Join([]string{joinTarget(id)}); err != nil {
					g.log.Debug("gossip: no contact", "member", id, "err", err)
				}
			})
		}
		quarter := contactInterval / 4
		select {
		case <-time.After(3*quarter + rand.N(2*quarter+1)):
		case <-g.membersChanged:
		case <-g.ctx.Done():
			return
		}
	}
}

// MembersChanged makes gossip contact new members at once. After a crash, a node learns of all members only from the Raft
// log, and would otherwise serve clients for seconds before it knows which of them are alive. It does not block.
func (g *Gossip) MembersChanged() { wakeup.Signal(g.membersChanged) }

// membersToContact returns the members that memberlist does not consider alive. Contacting them is needed at start-up, and
// after a network partition, which memberlist never heals by itself.
//
// It adds the others while a lost broadcast would lose messages: a missing member may be running behind a broken link.
// memberlist's queue can overwrite a broadcast with another of the same length (hashicorp/memberlist#263), and its own
// exchange would repair that only after minutes.
func (g *Gossip) membersToContact() (ids []string) {
	alive := g.alivePeers()
	for id := range g.transport.refreshMembers() {
		if id != g.deps.Node && !slices.Contains(alive, id) {
			ids = append(ids, id)
		}
	}
	if len(ids) > 0 {
		return append(ids, alive...)
	}
	return nil
}

// IsAlive reports whether a peer has not been found dead. Other nodes probe it on this node's behalf, so it stays
// alive while only the link between the two is broken.
func (g *Gossip) IsAlive(node string) bool { return slices.Contains(g.alivePeers(), node) }

// alivePeers returns the IDs of the other nodes that memberlist has not declared dead.
func (g *Gossip) alivePeers() (ids []string) {
	for _, n := range g.list.Members() {
		if n.Name != g.deps.Node {
			ids = append(ids, n.Name)
		}
	}
	return ids
}

// Close announces that this node leaves, stops gossip and waits for its goroutines. It blocks for at most
// leaveTimeout plus one dial, and is idempotent. A running probe ends harmlessly within a few intervals.
func (g *Gossip) Close() error {
	var err error
	g.closeOnce.Do(func() {
		if g.ctx.Err() == nil {
			if e := g.list.Leave(leaveTimeout); e != nil {
				g.log.Debug("gossip: failed to announce leaving", "err", e)
			}
		}
		g.cancel()
		err = g.list.Shutdown()
		g.wg.Wait()
		g.metrics.Unregister()
	})
	if err != nil {
		return fmt.Errorf("stop gossip: %w", err)
	}
	return nil
}

// Abort makes Close return without announcing that the node leaves.
func (g *Gossip) Abort() { g.cancel() }
