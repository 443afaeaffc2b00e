package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/poll"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// cluster is five nodes, of which some may be down.
type cluster struct {
	tenants []*transcript.Tenant

	plan  *plan
	dir   string // This directory holds the Raft logs.
	net   *network
	trace *trace
	rec   *transcript.Recorder
	began time.Time

	reaper sync.WaitGroup // of processes that were killed
	tasks  sync.WaitGroup // what comes later

	trims      trimCounts
	diskFaults diskCounters
	// repairing is set from damage to a disk until the cluster has recovered from it.
	repairing atomic.Bool
	// isDegraded is set during a fault of withDegradation.
	isDegraded atomic.Bool

	mu      sync.Mutex
	rng     *rand.Rand
	running map[string]*process // nil: down
	disks   map[string]*disk    // of nodes that are down
	images  []*image
	notes   []string
	faults  []string // what must not be
	ended   time.Duration
	count   int // of faults
}

// nodes are the names of the five.
func nodes() []string { return []string{"n1", "n2", "n3", "n4", "n5"} }

// storeOf is the store ID with which a node founds the cluster.
func storeOf(node string) string { return "store-" + node }

func addressOf(node string) string { return node + ":7883" }

func newCluster(p *plan, dir string) (*cluster, error) {
	rec, err := transcript.Open("")
	if err != nil {
		return nil, err
	}
	c := &cluster{
		plan: p, dir: dir, net: newNetwork(), trace: newTrace(), rec: rec, began: time.Now(),
		rng: rand.New(rand.NewPCG(p.seed, 2)), running: map[string]*process{}, disks: map[string]*disk{},
	}
	logs, err := founding(p)
	if err != nil {
		return nil, err
	}
	for _, name := range nodes() {
		d, err := c.newDisk(storeOf(name))
		if err != nil {
			return nil, err
		}
		d.founding = logs
		c.disks[name] = d
	}
	for _, name := range nodes() {
		c.bring(name)
	}
	return c, nil
}

// founding is the log of a cluster of five that was just made: raft's
// configuration, its first node, the other members and a policy.
func founding(p *plan) ([]*raft.Log, error) {
	var conf raft.Configuration
	for i, n := range nodes() {
		suffrage := raft.Voter
		if !p.votes(i) {
			suffrage = raft.Nonvoter
		}
		conf.Servers = append(conf.Servers, raft.Server{
			Suffrage: suffrage,
			ID:       raft.ServerID(n + "/" + storeOf(n)), Address: raft.ServerAddress(n + "@" + addressOf(n)),
		})
	}
	logs := []*raft.Log{{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(conf)}}
	first := nodes()[0]
	items := []*logpb.Item{{Kind: &logpb.Item_AclPut{AclPut: &logpb.AclPut{
		Subject: "*", Rules: []*logpb.Rule{
			{Allow: true, Action: 3, Filter: "#"}, {Allow: true, Action: 2, Filter: "$history/#"}, {Allow: true, Action: 3, Filter: carelessTopics + "#"},
		},
	}}}}
	items = append(items, p.tenantCommands()...)
	for i, n := range nodes() {
		items = append(items, &logpb.Item{Kind: &logpb.Item_MemberPut{MemberPut: &logpb.MemberPut{
			Node: n, Store: storeOf(n), Address: addressOf(n), Voter: p.votes(i),
		}}})
	}
	for i, e := range []*logpb.Entry{
		{Command: &logpb.Entry_NodeUp{NodeUp: &logpb.NodeUp{Node: first, Store: storeOf(first), Nonce: "founding", Level: fsm.Level}}},
		{Command: &logpb.Entry_Pack{Pack: &logpb.Pack{Node: first, Incarnation: uint64(session.At(2, 0)), Number: 1, Items: items}}},
	} {
		e.Stamp = time.Now().UnixMilli()
		data, err := proto.Marshal(e)
		if err != nil {
			return nil, err
		}
		logs = append(logs, &raft.Log{Index: uint64(i + 2), Term: 1, Type: raft.LogCommand, Data: data})
	}
	return logs, nil
}

// since is the time of the simulation, which stands still when it is over.
func (c *cluster) since() time.Duration {
	if c.ended != 0 {
		return c.ended
	}
	return time.Since(c.began).Round(time.Microsecond)
}

// fail notes what must not be.
func (c *cluster) fail(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.faults = append(c.faults, fmt.Sprintf("%9v %s", c.since(), fmt.Sprintf(format, args...)))
}

// note keeps what was done, for who reads a failure.
func (c *cluster) note(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noteLocked(format, args...)
}

func (c *cluster) noteLocked(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	c.notes = append(c.notes, fmt.Sprintf("%9v %s", c.since(), text))
	c.rec.Mark(text)
}

// verdict is what was noted to be wrong, nil for nothing.
func (c *cluster) verdict() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.faults) == 0 {
		return nil
	}
	return errors.New(strings.Join(c.faults, "\n"))
}

// node returns the process of a node, nil while it is down.
func (c *cluster) node(name string) *process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.running[name]
}

// errFirstNodeDown fails a final check that reads the state of the first node, if that has failed to start.
var errFirstNodeDown = errors.New("the first node is down")

// propose commits a command through the first node, which must be running.
func (c *cluster) propose(ctx context.Context, item *logpb.Item) error {
	return c.node(nodes()[0]).cluster.Propose(ctx, item)
}

// leader returns a node that leads, as it believes; "" if there is none.
func (c *cluster) leader() string {
	for _, name := range nodes() {
		if p := c.node(name); p != nil && p.consensus.IsLeader() {
			return name
		}
	}
	return ""
}

// elected tells why nobody leads, by what raft says.
func (c *cluster) elected() error {
	for _, name := range nodes() {
		p := c.node(name)
		if p == nil {
			continue
		}
		if p.consensus.Status().State == "Leader" {
			return nil
		}
	}
	return errors.New("nobody leads")
}

// diskOf returns the disk of a node that is down. The caller that stopped the node owns it until the node restarts.
func (c *cluster) diskOf(name string) *disk {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.disks[name]
}

// newRand returns a source of random numbers for one goroutine.
func (c *cluster) newRand() *rand.Rand {
	c.mu.Lock()
	defer c.mu.Unlock()
	return rand.New(rand.NewPCG(c.rng.Uint64(), 0))
}

// bring starts a node that is down. If the node refuses a log that was damaged, bring waits until it is rebuilt.
func (c *cluster) bring(name string) {
	c.mu.Lock()
	d := c.disks[name]
	delete(c.disks, name)
	c.mu.Unlock()
	if d != nil {
		c.startOn(name, d)
	}
}

// startOn starts a node on a disk that is no longer in c.disks.
func (c *cluster) startOn(name string, d *disk) {
	damaged := d.damaged
	if d.damaged = false; damaged {
		defer c.repairing.Store(false)
	}
	p, err := c.start(name, d)
	if cut, ok := errors.AsType[*interruptedStart](err); ok {
		d = cut.next
		p, err = c.start(name, d)
	}
	switch {
	case err == nil:
		c.register(p)
	case damaged && errors.Is(err, consensus.ErrDamaged):
		c.note("%v", err)
		if err := c.rebuild(name, d); err != nil {
			c.fail("%s is not rebuilt: %v", name, err)
		}
	default:
		c.fail("%v", err)
	}
}

// register records that a node has started.
func (c *cluster) register(p *process) {
	name := p.name
	if p.consensus.Status().AwaitsSnapshot {
		c.note("%s awaits a snapshot", name)
		c.diskFaults.awaited.Add(1)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running[name] = p
	c.noteLocked("%s starts at index %d", name, p.store.AppliedIndex())
	c.rec.Restart(name)
	// As a ping of its keep alive would, soon: a client that only listens would
	// wait for what its session, which has gone, is not owed.
	for _, conn := range c.net.Conns(clientHost, name) {
		if conn.IsHalfOpen() {
			conn.Reset()
		}
	}
	// Only the mesh's TCP keep-alive ends the leader's wait for the response to a snapshot.
	for _, peer := range others(name) {
		for _, conn := range c.net.Conns(peer, name) {
			if conn.IsHalfOpen() {
				time.AfterFunc(meshKeepAlive, conn.Reset)
			}
		}
	}
}

// meshKeepAlive is the idle time after which the mesh probes a connection. A host that has restarted answers with a reset.
const meshKeepAlive = 10 * time.Second

// kill kills a node that runs and reports whether it did.
func (c *cluster) kill(name string, power bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.running[name]
	if p == nil {
		return false
	}
	delete(c.running, name)
	how := "is killed"
	if power {
		how = "loses its power"
	}
	c.noteLocked("%s %s at index %d", name, how, p.store.AppliedIndex())
	c.rec.Kill(name)
	d, crashErr := p.kill(power, c.rng)
	c.disks[name] = d
	im, err := imageOf(d, fmt.Sprintf("%s, killed %v after the start,", name, time.Since(c.began)))
	if err := errors.Join(crashErr, err); err != nil {
		c.faults = append(c.faults, fmt.Sprintf("the disk of %s after a crash: %v", name, err))
	}
	if im != nil {
		if c.images = append(c.images, im); im.hadReferences {
			c.diskFaults.referring.Add(1)
		}
	}
	return true
}

// stop stops a node in good order and reports whether it did.
func (c *cluster) stop(name string) bool { return c.stopWithCut(name, 0) }

// stopWithCut is stop with a value for process.cutInClose.
func (c *cluster) stopWithCut(name string, cut int) bool {
	c.mu.Lock()
	p := c.running[name]
	delete(c.running, name)
	c.mu.Unlock()
	if p == nil {
		return false
	}
	p.cutInClose = cut
	c.note("%s is stopped", name)
	if p.consensus.HasLease() {
		p.passLead()
	}
	if c.net.isHealthy(name) {
		// One that is cut off can tell nobody that it sends its clients away: their
		// wills may fire.
		c.rec.Drain(name)
	} else {
		c.rec.Stop(name)
	}
	if err := p.stop(); err != nil {
		c.fail("%s does not stop in good order: %v", name, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.disks[name] = cmp.Or(p.afterCut, p.disk)
	return true
}

// later does something after a while.
func (c *cluster) later(d time.Duration, f func()) {
	c.tasks.Go(func() {
		time.Sleep(d)
		f()
	})
}

// clock is the monotonic clock of a node: no two run equally fast, and each
// counts from a point of its own.
func (c *cluster) clock(name string) func() time.Duration {
	drift := c.plan.drift[name]
	return func() time.Duration {
		since := time.Since(c.began)
		return time.Hour + since + time.Duration(float64(since)*drift)
	}
}

func (c *cluster) logger(name string) *slog.Logger {
	if os.Getenv("SIM_LOG") == "" {
		return nil
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", name)
}

// leased tells why not every node runs and has a lease.
func (c *cluster) leased() error {
	for _, name := range nodes() {
		switch p := c.node(name); {
		case p == nil:
			return fmt.Errorf("%s is down", name)
		case !p.consensus.HasLease() || p.consensus.Incarnation() == 0:
			return fmt.Errorf("%s has no lease", name)
		}
	}
	return nil
}

// ready is leased, and tells whether all have applied the same.
func (c *cluster) ready() error {
	if err := c.leased(); err != nil {
		return err
	}
	var index uint64
	for _, name := range nodes() {
		at := c.node(name).store.AppliedIndex()
		if index != 0 && at != index {
			return fmt.Errorf("%s is at index %d, another node at %d", name, at, index)
		}
		index = at
	}
	return nil
}

// await waits for a condition that has no reason any more.
func await(d time.Duration, is func() error) error {
	return poll.UntilNil(d, 2*time.Millisecond, is)
}

// lease is a fifth of the default.
const lease = time.Second

// consensus is the configuration of every node's consensus.
func (p *plan) consensus(node string, d *disk) consensus.Config {
	c := consensus.Config{
		Dir: d.log.dir, Node: node, Store: d.store, Address: addressOf(node), Level: fsm.Level, JournalBytes: p.journalBytes,
		HeartbeatTimeout: 200 * time.Millisecond, ElectionTimeout: 200 * time.Millisecond, CommitTimeout: 2 * time.Millisecond, Lease: lease,
		SnapshotInterval: 30 * time.Second, SnapshotThreshold: 16384, TrailingLogs: 8192,
		Gather:        []time.Duration{2 * time.Millisecond, 6 * time.Millisecond, 20 * time.Millisecond}[p.seed%3],
		GiveUpTimeout: 500 * time.Millisecond, ResendTimeout: 250 * time.Millisecond, DrainTimeout: 400 * time.Millisecond,
	}
	if p.snapshots {
		c.SnapshotInterval, c.SnapshotThreshold, c.TrailingLogs = 300*time.Millisecond, 20, 5
	}
	return c
}
