package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	handle "github.com/mqcluster/mqcluster/cluster" // cluster is the simulated one
	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/cluster/mesh"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	segments "github.com/mqcluster/mqcluster/history" // history is the clients' log
	"github.com/mqcluster/mqcluster/history/receipts"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/memnet"
)

// protoMQTT is what clients dial.
const protoMQTT = "mqtt"

// process is one run of a node: what package node makes of the parts, without
// what needs files, certificates or a second machine.
type process struct {
	c         *cluster
	name      string
	host      *memnet.Host
	disk      *disk
	store     *fsm.Store
	consensus *consensus.Consensus
	broker    *broker.Broker
	cluster   *handle.Cluster
	control   http.Handler
	history   *segments.Service
	receipts  *receipts.Service
	events    handle.EventGate
	fsm       tracedFSM
	dead      atomic.Bool
	slowWrite atomic.Int64 // how much longer a write to the log takes, in ns
	// slowDisk is the same, also while it leads. slowApply is how long it takes to apply entries.
	slowDisk, slowApply atomic.Int64
	ghosts              map[string]session.Pos
	fullQueues          *fsm.FullQueues // as last recorded; nil before the first time

	// cutInClose, unless it is 0, is the number of the change during which closing the log loses power.
	cutInClose int
	// afterCut is the disk that a power cut has left while the log was opened or closed.
	afterCut *disk

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// start opens a node on a disk and lets peers and clients in.
func (c *cluster) start(name string, d *disk) (*process, error) {
	p := &process{c: c, name: name, host: c.net.NewHost(name), disk: d}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	var err error
	p.store, err = fsm.Open(p.ctx, fsm.Config{
		Dir: stateDir, Node: name, FS: d.fs, CacheBytes: 1 << 20, MemTableBytes: int64(c.plan.memtable), KeepDead: c.plan.keepDead,
		StepSize: stepSize,
	}, fsm.Deps{Observe: p.events.Observe, Halt: p.halt, OpenLog: consensus.LogReader(d.log.dir)})
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	p.fsm = tracedFSM{p: p, last: p.store.AppliedIndex()}
	log := c.logger(name)
	p.cutPowerDuring(d.cutInStart, func() {
		p.consensus, err = consensus.Open(p.ctx, c.plan.consensus(name, d), consensus.Deps{
			FSM: &p.fsm, State: p.store, Network: port{p}, Fatal: p.fatal, Logger: log,
			Registerer: prometheus.NewRegistry(), NextDue: p.store.Due,
			Storage: &consensus.Storage{Files: d.log, Snapshots: d.snaps, Wrap: p.wrapLog, BeforeApply: p.awaitCPU}, Now: c.clock(name),
			Tables: p.store, Space: c.plan.space(),
		})
	})
	if d.cutInStart = 0; p.afterCut != nil {
		if err == nil {
			_ = p.consensus.Close() // Its disk is frozen.
		}
		return nil, errors.Join(&interruptedStart{p.afterCut}, p.store.Close())
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start %s: %w", name, err), p.store.Close())
	}
	p.cluster = handle.New(name, p.consensus, p.store, port{p})
	p.history, err = segments.Open(segments.Config{Dir: historyDir, FS: d.fs}, segments.Deps{
		Store: p.store, Cluster: p.cluster, Consensus: p.consensus, Logger: log, Registerer: prometheus.NewRegistry(),
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start %s: %w", name, err), p.consensus.Close(), p.store.Close())
	}
	p.receipts = receipts.New(p.store, p.history)
	p.broker, err = broker.Open(p.ctx, c.plan.broker(), broker.Deps{
		Log: p, Auth: p, NodeID: name, Logger: log, Registerer: prometheus.NewRegistry(), EndForTakeover: p.handOver,
		History: segments.NewMessageReader(p.history), Receipts: p.store.ReceiptFilters,
		Tenants: p.store.Tenants, OwnerOf: p.ownerOf, TenantOfName: func(string) string { return "" },
		CheckTenantClient: p.store.CheckTenantClient, OnTenantQuota: func(string, string) {}, FullQueues: p.store,
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start %s: %w", name, err), p.history.Close(), p.consensus.Close(), p.store.Close())
	}
	p.recordFullQueues()
	p.events.Open(p.observe)
	p.wg.Go(p.chores)
	if c.plan.budget != nil {
		p.wg.Go(p.trimQueues)
	}
	if c.plan.historyBytes > 0 {
		p.wg.Go(p.askReceiptsMeanwhile)
	}
	p.listenAll()
	return p, nil
}

// kill ends the process as kill -9 does, or, silently, as a loss of power. It
// returns the disk as the next start finds it. What goes on inside is seen by
// nobody; cluster.reaper waits for its end.
func (p *process) kill(power bool, rng *rand.Rand) (*disk, error) {
	p.dead.Store(true)
	if power {
		p.host.PowerOff()
	} else {
		p.host.Kill()
	}
	d, err := p.c.crashDisk(p.disk, power, rng)
	p.c.reaper.Go(func() {
		_ = p.broker.Close()    // a corpse
		_ = p.consensus.Close() // may not say goodbye
		p.end()
		_ = os.RemoveAll(p.disk.log.dir) // The end of the schedule removes what is left.
	})
	return d, err
}

// stop ends the process in good order, as package node does after it has passed the
// lead on; its disk is left for the next start.
func (p *process) stop() error {
	if p.consensus.HasLease() {
		ctx, cancel := context.WithTimeout(context.Background(), drainTime)
		p.broker.AnnounceDrain(false)
		_ = p.broker.Drain(ctx, 0) // who has not gone by then is cut off
		cancel()
	}
	err := errors.Join(p.broker.Close(), p.consensus.Close())
	p.dead.Store(true)
	p.host.Kill()
	return errors.Join(err, p.end())
}

func (p *process) end() error {
	// A node keeps this status until it ends, and has it again after a restart.
	if lost := p.consensus.Status().LostEntries; lost != nil {
		p.c.fail("%s reports: %v", p.name, lost)
	}
	p.cancel()
	p.wg.Wait()
	return errors.Join(p.history.Close(), p.store.Close())
}

// halt and fatal end the process in reality. A dead one may meet its frozen disk.
func (p *process) halt(err error) {
	if !p.dead.Load() {
		p.c.fail("%s halts: %v", p.name, err)
	}
}

func (p *process) fatal(err error) {
	if !p.dead.Load() {
		p.c.fail("%s gives up its log: %v", p.name, err)
	}
}

// port is the process's way into the network.
type port struct{ p *process }

// Dial implements consensus.Network.
func (o port) Dial(ctx context.Context, peer, proto string) (net.Conn, error) {
	return dialNode(ctx, o.p.host, peer, proto)
}

func (p *process) listenAll() {
	p.listen(consensus.ProtoRaft, p.consensus.AcceptRaft)
	p.listen(consensus.ProtoBatch, p.consensus.AcceptBatches)
	p.listen(consensus.ProtoLease, p.consensus.AcceptLease)
	p.listen(consensus.ProtoSnapshot, p.consensus.AcceptSnapshot)
	p.listen(mesh.ProtoControl, func(_ string, conn net.Conn) { p.serveControl(conn) })
	p.listen(protoHandOver, func(_ string, conn net.Conn) { p.serveHandOver(conn) })
	p.listen(protoMQTT, func(_ string, conn net.Conn) {
		info := broker.ConnInfo{Listener: "sim", Remote: netip.MustParseAddrPort("127.0.0.1:1"), AllowAnonymous: true}
		if rest := p.broker.Serve(context.Background(), conn, info); rest != nil {
			rest()
		}
	})
}

// listen passes the connections of a protocol to serve, until the host stops.
func (p *process) listen(proto string, serve func(peer string, conn net.Conn)) {
	listener, err := p.host.Listen(p.ctx, "unix", listenAddress(p.name, proto))
	if err != nil {
		p.c.fail("%s cannot listen: %v", p.name, err)
		return
	}
	p.wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			p.wg.Go(func() { serve(conn.(*memnet.Conn).Peer(), conn) })
		}
	})
}

// observe hands events to the parts, as package node does.
func (p *process) observe(events []fsm.Event) {
	p.recordFullQueues()
	for _, e := range events {
		switch e.Kind {
		case fsm.EventResult, fsm.EventPackGap, fsm.EventNode:
			p.consensus.HandleEvent(e)
		case fsm.EventRestored:
			p.broker.Apply(e)
			p.consensus.HandleEvent(e)
		case fsm.EventMembers:
		default:
			p.broker.Apply(e)
		}
	}
	p.broker.SetApplied(p.store.AppliedIndex())
	p.history.NotifyApplied()
}

// chores are those of a node that matter here.
func (p *process) chores() {
	lease := time.NewTicker(100 * time.Millisecond)
	defer lease.Stop()
	ghosts := time.NewTicker(2 * time.Second)
	defer ghosts.Stop()
	for {
		p.broker.SetServing(p.consensus.HasLease() && p.consensus.Incarnation() != 0)
		if p.consensus.ShouldEvacuate() {
			p.broker.Evacuate()
		}
		select {
		case <-p.ctx.Done():
			return
		case <-lease.C:
		case <-ghosts.C:
			p.releaseGhosts()
		}
	}
}

// releaseGhosts gives up sessions that the log says are connected here and are
// not, as package node does.
func (p *process) releaseGhosts() {
	ghosts := map[string]session.Pos{}
	for client, epoch := range p.store.Owned(p.name) {
		if !p.broker.HasConnection(client, epoch) {
			ghosts[client] = epoch
		}
	}
	for client, epoch := range ghosts {
		if p.ghosts[client] == epoch && p.consensus.HasLease() {
			release := &logpb.Release{Client: client, Epoch: uint64(epoch), Will: true, UnconfirmedSince: new(uint64(0))}
			p.Submit(&logpb.Item{Kind: &logpb.Item_Release{Release: release}}, func(fsm.Result) {})
		}
	}
	p.ghosts = ghosts
}

// The process is its broker's Log.

func (p *process) Submit(item *logpb.Item, done func(fsm.Result)) {
	p.consensus.Submit(planted(item, done))
}

func (p *process) SubmitUnless(broken *atomic.Bool, item *logpb.Item, done func(fsm.Result)) {
	item, done = planted(item, done)
	p.consensus.SubmitUnless(broken, item, done)
}
func (p *process) View() fsm.View                                { return p.store.View() }
func (p *process) Holder(client string) fsm.Holder               { return p.store.Holder(client) }
func (p *process) Leased() bool                                  { return p.consensus.HasLease() }
func (p *process) Queues(topic string) bool                      { return p.store.Queues(topic) }
func (p *process) Groups(topic string, last *fsm.GroupCount) int { return p.store.Groups(topic, last) }
func (p *process) Reached() uint32                               { return p.store.Reached() }
func (p *process) TooManyEndedGroups(filter string) bool         { return p.store.TooManyEndedGroups(filter) }
func (p *process) GroupsOf(filter string) int                    { return p.store.GroupsOf(filter) }
func (p *process) Locked(f func(at session.Pos, view func() fsm.View)) {
	p.store.Locked(f)
}

// And its Authenticator: everybody is who they say, with the rights of the log.

func (p *process) Authenticate(_ context.Context, c broker.Credentials) (string, error) {
	return c.Username, nil
}

func (p *process) Rights(c broker.Credentials, user string) broker.Rights {
	return p.store.Policy().RightsOf(auth.Who{User: user, ClientID: c.ClientID})
}

func (p *process) Quota(string) auth.Quota { return auth.Quota{} }

func (p *process) Version() uint64 { return p.store.Policy().Version() }

func (p *process) HasUnreachableMember(topic string, reachable func(string) bool) bool {
	return p.store.HasUnreachableMember(topic, reachable)
}

func (p *process) PickMembers(topic, publisher string, reachable func(string) bool) []fsm.Pick {
	return p.store.PickMembers(topic, publisher, reachable)
}
