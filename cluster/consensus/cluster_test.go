package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/test/support/memnet"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// virtual runs the body of a test on virtual time, in parallel with other tests. Time advances only while every
// goroutine waits for a channel, a timer or the network, so computing and disk writes take none.
func virtual(t *testing.T, body func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, body)
}

// runVirtual is t.Run on virtual time.
func runVirtual(t *testing.T, name string, body func(*testing.T)) {
	t.Run(name, func(t *testing.T) { virtual(t, body) })
}

// gate blocks its callers while it is paused. A mutex would keep virtual time from advancing.
type gate struct{ resumed atomic.Pointer[chan struct{}] }

// pause makes wait block until resume is called, which may be repeated.
func (g *gate) pause() (resume func()) {
	resumed := make(chan struct{})
	g.resumed.Store(&resumed)
	return sync.OnceFunc(func() { close(resumed) })
}

func (g *gate) wait() {
	if resumed := g.resumed.Load(); resumed != nil {
		<-*resumed
	}
}

// noNetwork is the Network of a node that reaches no peer.
type noNetwork struct{}

var errUnreachable = errors.New("the node is unreachable")

func (noNetwork) Dial(context.Context, string, string) (net.Conn, error) { return nil, errUnreachable }

// testNode is a Consensus with a fake state. It listens at one address for each protocol.
type testNode struct {
	name, dir string
	cluster   *cluster
	host      *memnet.Host
	cfg       Config
	due       atomic.Int64 // the state's only timer, which its first tick ends
	fatal     atomic.Pointer[error]
	secrets   atomic.Pointer[string]
	incoming  gate // holds up the requests of peers

	noSnapshots atomic.Bool // peers cannot fetch a snapshot

	*Consensus // nil while the node is down
	fsm        *fakeFSM
	wg         sync.WaitGroup
}

// dialer is the Network of one node.
type dialer struct {
	cluster *cluster
	host    *memnet.Host
}

func (d dialer) Dial(ctx context.Context, peer, proto string) (net.Conn, error) {
	conn, err := d.host.DialContext(ctx, "unix", peer+"/"+proto)
	if err == nil && d.cluster.isPartitioned(conn.(*memnet.Conn)) {
		return nil, errors.Join(errUnreachable, conn.Close())
	}
	return conn, err
}

// gatedConn returns from Read only while its gate is open.
type gatedConn struct {
	net.Conn
	gate *gate
}

func (c gatedConn) Read(p []byte) (int, error) {
	defer c.gate.wait()
	return c.Conn.Read(p)
}

// listen passes the connections of a protocol to handle, until the node stops.
func (n *testNode) listen(proto string, handle func(peer string, conn net.Conn)) {
	listener, err := n.host.Listen(context.Background(), "unix", n.name+"/"+proto)
	noError(n.cluster.t, err)
	n.wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			if proto == ProtoSnapshot && n.noSnapshots.Load() {
				_ = conn.Close()
				continue
			}
			n.wg.Go(func() { handle(conn.(*memnet.Conn).Peer(), gatedConn{conn, &n.incoming}) })
		}
	})
}

func testConfig(dir, name string) Config {
	return Config{
		Dir: dir, Node: name, Store: "store-" + name, Address: name + ".test:7883",
		HeartbeatTimeout: 200 * time.Millisecond, ElectionTimeout: 200 * time.Millisecond, CommitTimeout: time.Millisecond, Gather: 4 * time.Millisecond, Lease: time.Second,
		SnapshotInterval: 30 * time.Second, SnapshotThreshold: 16384, TrailingLogs: 8192,
		LeaderLease: 200 * time.Millisecond, JournalBytes: 256 << 10, GiveUpTimeout: 500 * time.Millisecond, ResendTimeout: 250 * time.Millisecond, DrainTimeout: time.Second,
	}
}

type cluster struct {
	t          testing.TB
	network    *memnet.Network
	isolated   sync.Map // true by node name
	began      time.Time
	nodes      []*testNode
	adjustDeps func(node string, d *Deps)
}

// networkLatency is the least time from one node to another. The jitter is as much again.
const networkLatency = 500 * time.Microsecond

// newCluster starts n voters.
func newCluster(t testing.TB, n int, adjust func(*Config)) *cluster {
	t.Helper()
	return newClusterWith(t, n, adjust, nil)
}

// newReadyCluster is newCluster, and waits until every node holds a lease.
func newReadyCluster(t testing.TB, n int, adjust func(*Config)) *cluster {
	t.Helper()
	c := newCluster(t, n, adjust)
	c.waitForLeases()
	return c
}

// newClusterWith also lets a test change the dependencies of each node.
func newClusterWith(t testing.TB, n int, adjust func(*Config), adjustDeps func(node string, d *Deps)) *cluster {
	t.Helper()
	c := &cluster{t: t, network: memnet.New(networkLatency, networkLatency), began: time.Now(), adjustDeps: adjustDeps}
	if _, onRealTime := t.(*testing.B); onRealTime {
		c.network = memnet.New(0, 0)
	}
	var servers []Server
	for i := range n {
		node := c.addNode(fmt.Sprintf("n%d", i+1))
		if adjust != nil {
			adjust(&node.cfg)
		}
		servers = append(servers, node.asServer())
	}
	noError(t, Bootstrap(c.nodes[0].cfg, servers))
	for _, node := range c.nodes {
		c.start(node)
	}
	return c
}

// addNode returns a new node that is neither started nor a member. It is stopped when the test ends.
func (c *cluster) addNode(name string) *testNode {
	n := &testNode{name: name, dir: c.t.TempDir(), cluster: c}
	n.cfg = testConfig(n.dir, name)
	c.nodes = append(c.nodes, n)
	c.t.Cleanup(n.shutDown)
	return n
}

func (n *testNode) asServer() Server {
	return Server{Node: n.name, Store: n.cfg.Store, Address: n.cfg.Address, Voter: true}
}

func (c *cluster) start(n *testNode) {
	c.t.Helper()
	n.host = c.network.NewHost(n.name)
	if n.fsm == nil {
		n.fsm = newFakeFSM(n.name)
	}
	if files, _ := os.ReadDir(n.dir); len(files) == 0 { // as a join leaves it
		noError(c.t, raftlog.Create(n.dir))
	}
	var opened atomic.Pointer[Consensus]
	n.fsm.observe = func(e fsm.Event) {
		if c := opened.Load(); c != nil {
			c.HandleEvent(e)
		}
	}
	deps := Deps{
		FSM: n.fsm, State: n.fsm, Network: dialer{c, n.host}, Logger: testLogger(n.name), Registerer: prometheus.NewRegistry(),
		Now:       func() time.Duration { return time.Hour + time.Since(c.began) },
		Fatal:     func(err error) { n.fatal.CompareAndSwap(nil, &err) },
		NextDue:   func() (int64, bool) { d := n.due.Load(); return d, d != 0 && n.fsm.ticks() == 0 },
		OnSecrets: func(b []byte) { s := string(b); n.secrets.Store(&s) },
	}
	if c.adjustDeps != nil {
		c.adjustDeps(n.name, &deps)
	}
	var err error
	n.Consensus, err = Open(context.Background(), n.cfg, deps)
	noError(c.t, err)
	opened.Store(n.Consensus)
	n.listen(ProtoRaft, n.AcceptRaft)
	n.listen(ProtoBatch, n.AcceptBatches)
	n.listen(ProtoLease, n.AcceptLease)
	n.listen(ProtoSnapshot, n.AcceptSnapshot)
}

// shutDown stops a node gracefully, if it is running.
func (n *testNode) shutDown() {
	if n.Consensus != nil {
		_ = n.Close()
		n.crash()
	}
}

// crash stops a node, if it is running, without draining or transferring leadership.
func (n *testNode) crash() {
	if n.Consensus != nil {
		n.host.Kill()
		n.closeOnce.Do(func() { _ = n.stop() })
		n.wg.Wait()
		n.Consensus = nil
	}
}

// isolate resets the connections of a node, and makes new ones fail until reconnect.
func (c *cluster) isolate(n *testNode) {
	c.isolated.Store(n.name, true)
	c.resetConnections(n)
}

func (c *cluster) reconnect(n *testNode) { c.isolated.Delete(n.name) }

func (c *cluster) isPartitioned(conn *memnet.Conn) bool {
	_, near := c.isolated.Load(conn.Host())
	_, far := c.isolated.Load(conn.Peer())
	return near || far
}

func (c *cluster) resetConnections(n *testNode) {
	for _, conn := range c.network.Conns(n.name, "") {
		conn.Reset()
	}
}

// restartTime is the virtual time that a restart takes. Snapshots are named by the millisecond.
const restartTime = 10 * time.Millisecond

// restart brings a stopped node back, with its state or, as after a crash that
// lost what was not flushed, without.
func (c *cluster) restart(n *testNode, keep bool) {
	if !keep {
		n.fsm = nil
	}
	time.Sleep(restartTime)
	c.start(n)
}

func testLogger(name string) *slog.Logger {
	level := slog.LevelError
	if os.Getenv("CONSENSUS_LOG") != "" {
		level = slog.LevelDebug
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})).With("node", name)
}

// eventually waits for a condition.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	if !poll.Until(15*time.Second, 2*time.Millisecond, cond) {
		t.Fatalf("timed out waiting until: %s", what)
	}
}

func (c *cluster) leader() *testNode {
	c.t.Helper()
	var l *testNode
	eventually(c.t, "a leader", func() bool {
		for _, n := range c.nodes {
			if n.Consensus != nil && n.IsLeader() {
				l = n
				return true
			}
		}
		return false
	})
	return l
}

func (c *cluster) followers() []*testNode {
	l := c.leader()
	var out []*testNode
	for _, n := range c.nodes {
		if n != l && n.Consensus != nil {
			out = append(out, n)
		}
	}
	return out
}

func (c *cluster) waitForLeases() {
	c.t.Helper()
	eventually(c.t, "every node holds a lease", func() bool {
		for _, n := range c.nodes {
			if n.Consensus != nil && !n.HasLease() {
				return false
			}
		}
		return true
	})
}

func publish(client string, n int) *logpb.Item {
	return &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{
		Client: client, Topic: "t", Qos: 1, Payload: fmt.Appendf(nil, "%06d", n),
	}}}
}

// counts tells how often each item is among what a node applied.
func counts(items []string) map[string]int {
	m := map[string]int{}
	for _, it := range items {
		m[it]++
	}
	return m
}
