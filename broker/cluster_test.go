package broker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/mqtt/codec"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/memnet"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// cluster is several nodes in one process. Each has a real fsm.Store behind a fake Raft log, which has no faults
// except those that a test injects.
type cluster struct {
	applied atomic.Uint64 // the last index that every node has applied

	t       testing.TB
	network network
	nodes   []*node

	mu    sync.Mutex
	cond  sync.Cond
	queue []submitted
	stop  bool
	done  chan struct{}

	// applying is locked around the stores' apply locks. It is a channel, so that virtual time passes while Locked waits.
	applying chan struct{}

	index uint64
	stamp int64
	skew  atomic.Int64 // added to log time, ms

	losesAnswer atomic.Bool // to the next EndForTakeover

	// QoS 0 messages to delayedNode wait in delayedForwards until releaseForwards.
	delayedNode     atomic.Pointer[node]
	delayedForwards []func()
	flush           atomic.Pointer[func()]
}

// network is what clients reach the nodes over: a memnet.Host on virtual time, and otherwise tcpNetwork.
type network interface {
	Listen(ctx context.Context, network, address string) (net.Listener, error)
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

type tcpNetwork struct {
	net.ListenConfig
	net.Dialer
}

type submitted struct {
	n    *node
	item []byte
	done func(fsm.Result)
}

// node is one node of a cluster.
type node struct {
	c      *cluster
	id     string
	store  *fsm.Store
	broker *Broker
	ln     net.Listener
	wg     sync.WaitGroup

	beforeEvent  atomic.Pointer[func(fsm.Event)]
	awaitApplied atomic.Pointer[func(index uint64)] // what Routes.AwaitApplied does

	inc, pack         uint64
	pending           []func(fsm.Result) // of the pack that is being applied
	dead              atomic.Bool        // items are lost
	unleased          atomic.Bool
	claimError        atomic.Pointer[error] // if set, every claim fails with it
	held              *held                 // items that are kept from the log
	diskLow           atomic.Bool
	unrecorded        sync.Map // topic -> fsm.GapReason
	retainedFull      atomic.Bool
	heavyUser         atomic.Pointer[string] // the user who is refused more memory
	ended             atomic.Pointer[string] // the client ID whose access has ended
	denied            atomic.Pointer[func(publish bool, topic string) bool]
	quota             atomic.Pointer[auth.Quota]
	version           atomic.Uint64
	synced            atomic.Pointer[chan struct{}] // what Routes.Synced returns; nil: a closed one
	views             atomic.Int64                  // open
	hasLatePeer       atomic.Bool
	detour            atomic.Uint64
	probeSucceeds     atomic.Bool                             // AwaitProbes ends the detour
	afterRetainedRead atomic.Pointer[func()]                  // called once, after the next read of retained messages
	beforeViewClose   atomic.Pointer[func()]                  // called once, before the next view is closed
	credentialsSeen   atomic.Int32                            // calls of ConnInfo.OnCredentials
	wrap              atomic.Pointer[func(net.Conn) net.Conn] // wraps the server's end of new connections
	login             atomic.Pointer[ConnInfo]                // the certificate and user name settings of new connections
	serverLog         lines
	problemLog        lines
	history           testHistory
}

// withDefaults fills in the settings that a test leaves out.
func withDefaults(c Config) Config {
	set(&c.MaxPacketSize, 1<<20)
	set(&c.ReceiveMaximum, 1000)
	set(&c.MaxInflight, 1000)
	set(&c.MaxSubscriptions, 10_000)
	set(&c.MaxQueuedBytes, 8<<20)
	set(&c.MaxBacklog, 256<<20)
	set(&c.MaxLargePackets, 64<<20)
	set(&c.RetainedRate, 10_000)
	set(&c.TopicAliasMaximum, 64)
	set(&c.MaxSessionExpiry, session.Never)
	set(&c.ConnectTimeout, 2*waitTimeout())
	set(&c.StallTimeout, 30*time.Second)
	set(&c.NoLeaseTimeout, 10*time.Second)
	set(&c.DrainGrace, 60)
	set(&c.ShutdownTimeout, time.Millisecond) // a node that a test has crashed waits in vain
	return c
}

func set[T comparable](v *T, to T) { *v = cmp.Or(*v, to) }

func newCluster(t testing.TB, size int, cfg Config) *cluster {
	t.Helper()
	cfg = withDefaults(cfg)
	c := &cluster{t: t, network: new(tcpNetwork), done: make(chan struct{}), applying: make(chan struct{}, 1)}
	if isVirtualTime() {
		c.network = memnet.New(0, 0).NewHost("test")
	}
	c.cond.L = &c.mu
	for i := range size {
		n := &node{c: c, id: fmt.Sprintf("n%d", i+1), held: new(held)}
		var err error
		n.store, err = fsm.Open(t.Context(), fsm.Config{Dir: "state", Node: n.id, FS: vfs.NewMem(), TopicPlaces: 1 << 10}, fsm.Deps{
			Observe: n.observe,
			Halt:    func(err error) { panic(err) },
		})
		require.NoError(t, err)
		n.broker, err = Open(t.Context(), cfg, Deps{
			Log: n, Routes: (*testRoutes)(n), Auth: (*testAuth)(n), NodeID: n.id, ClusterTime: n.store.Stamp, DiskLow: n.diskLow.Load, EndForTakeover: c.endForTakeover,
			RetainedFull: n.retainedFull.Load, History: &n.history, Logger: slog.New(slog.NewTextHandler(&n.serverLog, nil)),
			OnUnrecorded: func(topic string, why fsm.GapReason) { n.unrecorded.Store(topic, why) },
			Receipts:     n.store.ReceiptFilters, SeparateCopies: n.store.SeparateCopies,
			Tenants: n.store.Tenants, OwnerOf: testOwnerOf, TenantOfName: func(string) string { return "" },
			CheckTenantClient: n.store.CheckTenantClient, OnTenantQuota: func(string, string) {},
			NoMemoryFor: func(user string) bool { u := n.heavyUser.Load(); return u != nil && *u == user },
			Problems:    problems.New(slog.New(slog.NewTextHandler(&n.problemLog, nil))), AuthMethods: map[string]AuthMethod{"ask": challenge{}},
		})
		require.NoError(t, err)
		c.nodes = append(c.nodes, n)
	}
	for i, n := range c.nodes {
		if i > 0 {
			c.admin(c.nodes[0], &logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: &logpb.MemberPut{Node: n.id, Store: "s"}}})
		}
		c.up(n)
	}
	c.admin(c.nodes[0], &logpb.Item{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{
		Subject: auth.Everyone, Rules: []*logpb.Rule{{Allow: true, Action: 3, Filter: "#"}},
	}}})
	go c.run()
	for _, n := range c.nodes {
		n.listen()
	}
	t.Cleanup(c.close)
	return c
}

func (c *cluster) endForTakeover(ctx context.Context, node string, t Takeover) (*logpb.Release, error) {
	for _, n := range c.nodes {
		if n.id == node && !n.dead.Load() && ctx.Err() == nil {
			if r, err := n.broker.EndForTakeover(ctx, t); !c.losesAnswer.Swap(false) {
				return r, err
			}
		}
	}
	return nil, errors.New("nobody is there")
}

func (c *cluster) close() {
	for _, n := range c.nodes {
		n.ln.Close()
		n.broker.Close()
		n.wg.Wait()
	}
	c.mu.Lock()
	c.stop = true
	c.cond.Broadcast()
	c.mu.Unlock()
	<-c.done
	for _, n := range c.nodes {
		n.store.Close()
	}
}

func (c *cluster) up(n *node) {
	c.apply(&logpb.Entry{Command: &logpb.Entry_NodeUp{NodeUp: &logpb.NodeUp{
		Node: n.id, Store: c.storeOf(n), Nonce: fmt.Sprint(c.index), Level: fsm.Level,
	}}})
	for _, m := range c.nodes[0].store.Members() {
		if m.Node == n.id {
			n.inc, n.pack = m.Incarnation, 0
		}
	}
}

// storeOf is the store that the member was put with.
func (c *cluster) storeOf(n *node) string {
	for _, m := range c.nodes[0].store.Members() {
		if m.Node == n.id {
			return m.Store
		}
	}
	return "s"
}

// admin applies an item before the log runs.
func (c *cluster) admin(n *node, it *logpb.Item) { c.applyPack(n, []*logpb.Item{it}, nil) }

func (c *cluster) applyPack(n *node, items []*logpb.Item, done []func(fsm.Result)) {
	n.pack++
	n.pending = done
	c.apply(&logpb.Entry{Command: &logpb.Entry_Pack{Pack: &logpb.Pack{
		Node: n.id, Incarnation: n.inc, Number: n.pack, Items: items,
	}}})
	n.pending = nil
}

func (c *cluster) apply(e *logpb.Entry) {
	c.index++
	c.stamp = max(c.stamp, time.Now().UnixMilli()+c.skew.Load())
	e.Stamp = c.stamp
	data, err := proto.Marshal(e)
	if err != nil {
		panic(err)
	}
	c.applying <- struct{}{}
	defer func() { <-c.applying }()
	for _, n := range c.nodes {
		n.store.Apply(&raft.Log{Index: c.index, Type: raft.LogCommand, Data: data})
		n.broker.SetApplied(c.index)
	}
	c.applied.Store(c.index)
}

// run applies what is submitted, in packs.
func (c *cluster) run() {
	defer close(c.done)
	for {
		c.mu.Lock()
		for len(c.queue) == 0 && !c.stop {
			c.cond.Wait()
		}
		if len(c.queue) == 0 {
			c.mu.Unlock()
			return
		}
		q := c.queue
		c.queue = nil
		c.mu.Unlock()
		for len(q) > 0 {
			k := 0
			for k < len(q) && k < 64 && q[k].n == q[0].n {
				k++
			}
			c.applySubmitted(q[:k])
			q = q[k:]
		}
	}
}

func (c *cluster) applySubmitted(q []submitted) {
	if q[0].n == nil { // a function that wants to run between entries
		for _, s := range q {
			s.done(fsm.Result{})
		}
		return
	}
	var items []*logpb.Item
	var done []func(fsm.Result)
	for _, s := range q {
		it := new(logpb.Item)
		if err := proto.Unmarshal(s.item, it); err != nil {
			panic(err)
		}
		items = append(items, it)
		done = append(done, s.done)
	}
	c.applyPack(q[0].n, items, done)
}

// do runs f where entries are applied.
func (c *cluster) do(f func()) {
	ready := make(chan struct{})
	c.submit(submitted{done: func(fsm.Result) { f(); close(ready) }})
	<-ready
}

// commit applies an item between two entries of the running log.
func (c *cluster) commit(it *logpb.Item) { c.do(func() { c.admin(c.nodes[0], it) }) }

func (c *cluster) submit(s submitted) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queue = append(c.queue, s)
	c.cond.Signal()
}

// settle waits until the cluster has done all that it can do before time passes, such as applying what was submitted.
func (c *cluster) settle() { synctest.Wait() }

// crash marks a node as down. What it submits is lost, and its connections close without a DISCONNECT.
func (c *cluster) crash(n *node) {
	n.dead.Store(true)
	n.ln.Close()
	for _, cl := range n.broker.connectedClients() {
		cl.sock.close()
	}
	c.do(func() {
		c.apply(&logpb.Entry{Command: &logpb.Entry_NodeDown{NodeDown: &logpb.NodeDown{Node: n.id, Incarnation: n.inc}}})
	})
}

func (n *node) observe(evs []fsm.Event) {
	n.history.observe(evs)
	for _, ev := range evs {
		if f := n.beforeEvent.Load(); f != nil {
			(*f)(ev)
		}
		if ev.Kind == fsm.EventResult && ev.Item < len(n.pending) {
			n.pending[ev.Item](ev.Result)
			continue
		}
		if n.broker != nil {
			n.broker.Apply(ev)
		}
	}
}

// The node is its broker's Log.

func (n *node) SubmitUnless(broken *atomic.Bool, item *logpb.Item, done func(fsm.Result)) {
	if broken.Load() {
		done(fsm.Result{Err: fsm.ErrNotProposed})
		return
	}
	n.Submit(item, done)
}

func (n *node) Submit(item *logpb.Item, done func(fsm.Result)) {
	refused := n.claimError.Load()
	switch {
	case refused != nil && item.GetClaim() != nil:
		done(fsm.Result{Err: *refused})
	case n.dead.Load():
		done(fsm.Result{Err: fsm.ErrUnknown})
	case n.unleased.Load():
		done(fsm.Result{Err: fsm.ErrNotProposed})
	default:
		data, err := proto.Marshal(item)
		if err != nil {
			panic(err)
		}
		s := submitted{n, data, done}
		if !n.held.keep(item, s) {
			n.c.submit(s)
		}
	}
}

// held keeps the items that match a predicate from reaching the log.
type held struct {
	mu   sync.Mutex
	is   func(*logpb.Item) bool
	kept []submitted
}

// hold keeps items of a node back until releaseHeld.
func (n *node) hold(is func(*logpb.Item) bool) {
	n.held.mu.Lock()
	defer n.held.mu.Unlock()
	n.held.is = is
}

func isQoS2State(it *logpb.Item) bool { return it.GetOutbound() != nil }

func (n *node) releaseHeld() {
	n.held.mu.Lock()
	defer n.held.mu.Unlock()
	for _, s := range n.held.kept {
		n.c.submit(s)
	}
	n.held.is, n.held.kept = nil, nil
}

func (h *held) keep(item *logpb.Item, s submitted) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.is == nil || !h.is(item) {
		return false
	}
	h.kept = append(h.kept, s)
	return true
}

func (n *node) Locked(f func(session.Pos, func() fsm.View)) {
	n.c.applying <- struct{}{}
	defer func() { <-n.c.applying }()
	n.store.Locked(f)
}

func (n *node) View() fsm.View                                { n.views.Add(1); return countedView{n.store.View(), n} }
func (n *node) Holder(client string) fsm.Holder               { return n.store.Holder(client) }
func (n *node) Leased() bool                                  { return !n.unleased.Load() }
func (n *node) Queues(topic string) bool                      { return n.store.Queues(topic) }
func (n *node) Groups(topic string, last *fsm.GroupCount) int { return n.store.Groups(topic, last) }
func (n *node) Reached() uint32                               { return n.store.Reached() }
func (n *node) TooManyEndedGroups(filter string) bool         { return n.store.TooManyEndedGroups(filter) }
func (n *node) GroupsOf(filter string) int                    { return n.store.GroupsOf(filter) }

func (n *node) HasUnreachableMember(topic string, reachable func(string) bool) bool {
	return n.store.HasUnreachableMember(topic, reachable)
}

func (n *node) PickMembers(topic, publisher string, reachable func(string) bool) []fsm.Pick {
	return n.store.PickMembers(topic, publisher, reachable)
}

// countedView tells how many views are open.
type countedView struct {
	fsm.View
	n *node
}

func (v countedView) Retained(filter string, after []byte, upTo session.Pos, yield func(session.Pos, *session.Message) bool) error {
	err := v.View.Retained(filter, after, upTo, yield)
	if f := v.n.afterRetainedRead.Swap(nil); f != nil {
		(*f)()
	}
	return err
}

func (v countedView) Close() error {
	if f := v.n.beforeViewClose.Swap(nil); f != nil {
		(*f)()
	}
	v.n.views.Add(-1)
	return v.View.Close()
}

type testRoutes node

func (r *testRoutes) AddFilter(string)    {}
func (r *testRoutes) RemoveFilter(string) {}
func (r *testRoutes) Synced() <-chan struct{} {
	if c := r.synced.Load(); c != nil {
		return *c
	}
	c := make(chan struct{})
	close(c)
	return c
}

func (r *testRoutes) AwaitApplied(index uint64) {
	if f := r.awaitApplied.Load(); f != nil {
		(*f)(index)
	}
}

func (r *testRoutes) Reachable(id string) bool {
	return !slices.ContainsFunc(r.c.nodes, func(n *node) bool { return n.id == id && n.dead.Load() })
}

// Version is of the edits on all other nodes.
func (r *testRoutes) Version() (v uint64) {
	for _, n := range r.c.nodes {
		if n.id != r.id {
			v += n.broker.subVersion.Load()
		}
	}
	return v
}

func (r *testRoutes) MatchPeers(topic string) (peers uint64) {
	for i, n := range r.c.nodes {
		if n.id != r.id && len(n.broker.trie.Load().Match(nil, topic)) > 0 {
			peers |= 1 << i
		}
	}
	return peers
}

func (r *testRoutes) Forward(_ Sender, msgs []*session.Message, peers []uint64, index, asOf uint64) {
	for i, n := range r.c.nodes {
		var own []*session.Message
		for j, m := range msgs {
			if peers[j]&(1<<i) != 0 {
				c := *m
				c.Payload, c.Properties = bytes.Clone(m.Payload), bytes.Clone(m.Properties)
				own = append(own, &c)
			}
		}
		deliver := func() {
			// Like the real mesh, wait for the publisher's earlier messages: its own node applies them first.
			poll.Until(waitTimeout(), 100*time.Microsecond, func() bool { return r.c.applied.Load() >= index })
			for _, m := range own {
				n.broker.DeliverRemote(m, RemoteOrder{AsOf: asOf, Index: index}, new(any))
			}
		}
		switch {
		case len(own) == 0:
		case r.c.delayedNode.Load() != n:
			deliver()
		default:
			r.c.mu.Lock()
			r.c.delayedForwards = append(r.c.delayedForwards, deliver)
			r.c.mu.Unlock()
		}
	}
}

// releaseForwards delivers the delayed QoS 0 batches, stops delaying, and returns their number.
func (c *cluster) releaseForwards() int {
	c.delayedNode.Store(nil)
	c.mu.Lock()
	delayed := c.delayedForwards
	c.delayedForwards = nil
	c.mu.Unlock()
	for _, deliver := range delayed {
		deliver()
	}
	return len(delayed)
}

func (r *testRoutes) ForwardTo(_ Sender, to, client string, m *session.Message, sub session.Subscription, _ uint64) uint64 {
	for _, n := range r.c.nodes {
		if n.id == to {
			n.broker.DeliverRemoteTo(client, m, sub)
		}
	}
	return 0
}

func (r *testRoutes) Detour() (uint64, bool) { return r.detour.Load(), false }

func (r *testRoutes) AwaitProbes(Sender) {
	if r.probeSucceeds.Load() {
		r.detour.Store(0)
	}
}

func (r *testRoutes) HasLatePeer() bool { return r.hasLatePeer.Load() }

// Flush returns at once, as it does for a peer that hangs, unless a test has set cluster.flush.
func (r *testRoutes) Flush(uint64) {
	if f := r.c.flush.Load(); f != nil {
		(*f)()
	}
}

type testAuth node

func (a *testAuth) Authenticate(_ context.Context, c Credentials) (string, error) {
	if !c.HasUsername {
		return "", nil
	}
	return c.Username, map[string]error{
		"wrong": auth.ErrWrongPassword, "late": auth.ErrBusy, "slow": context.DeadlineExceeded, "throttled": auth.ErrThrottled, "no keys": auth.ErrUnavailable,
	}[string(c.Password)]
}

func (a *testAuth) Version() uint64 { return a.version.Load() }

func (a *testAuth) Quota(string) auth.Quota {
	if q := (*node)(a).quota.Load(); q != nil {
		return *q
	}
	return auth.Quota{}
}

func (a *testAuth) Rights(c Credentials, _ string) Rights {
	if ended := a.ended.Load(); ended != nil && *ended == c.ClientID {
		return AccessEnded(KickReason{Code: codec.ReasonNotAuthorized, Reason: fsm.ReasonAccessRevoked})
	}
	if f := a.denied.Load(); f != nil {
		return fakeRights{*f}
	}
	return fakeRights{func(bool, string) bool { return false }}
}

type fakeRights struct{ denied func(bool, string) bool }

func (r fakeRights) MayPublish(t string) bool     { return !r.denied(true, t) }
func (r fakeRights) MaySubscribe(f string) bool   { return !r.denied(false, f) }
func (r fakeRights) MayReceiveFrom(f string) bool { return r.MayReceive(f) }
func (r fakeRights) MayJoin(g string) bool        { return !r.denied(false, "join "+g) }
func (r fakeRights) MayReceive(t string) bool {
	return !r.denied(false, t) && !r.denied(false, "receive "+t)
}

// deny changes the policy of a node.
func (n *node) deny(f func(publish bool, topic string) bool) {
	n.denied.Store(&f)
	n.version.Add(1)
	n.broker.Apply(fsm.Event{Kind: fsm.EventPolicy})
}

func (n *node) listen() {
	ln, err := n.c.network.Listen(n.c.t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(n.c.t, err)
	n.ln = ln
	info := ConnInfo{Listener: "test", Addr: ln.Addr().String(), Remote: netip.MustParseAddrPort("127.0.0.1:1"), AllowAnonymous: true, OnCredentials: func() { n.credentialsSeen.Add(1) }}
	n.wg.Go(func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				if !errors.Is(err, net.ErrClosed) {
					panic(err)
				}
				return
			}
			if wrap := n.wrap.Load(); wrap != nil {
				conn = (*wrap)(conn)
			}
			info := info
			if l := n.login.Load(); l != nil {
				info.Certificates, info.UserFromCert = l.Certificates, l.UserFromCert
				info.IgnoreUsername, info.UsernameAsClientID = l.IgnoreUsername, l.UsernameAsClientID
				info.AwaitTurn, info.Remote = l.AwaitTurn, cmp.Or(l.Remote, info.Remote)
			}
			n.wg.Go(func() {
				if rest := n.broker.Serve(context.Background(), conn, info); rest != nil {
					rest()
				}
			})
		}
	})
}

// dial opens a connection to the node, which is closed when the test ends.
func (n *node) dial() net.Conn {
	conn, err := n.c.network.DialContext(n.c.t.Context(), "tcp", n.ln.Addr().String())
	require.NoError(n.c.t, err)
	n.c.t.Cleanup(func() { conn.Close() })
	return conn
}

func ignore(fsm.Result) {}

func counterValue(t testing.TB, c prometheus.Counter) float64 {
	t.Helper()
	reg := prometheus.NewRegistry()
	reg.MustRegister(c)
	all, err := reg.Gather()
	require.NoError(t, err)
	return all[0].GetMetric()[0].GetCounter().GetValue()
}
