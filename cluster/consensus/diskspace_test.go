package consensus

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/mqcluster/mqcluster/fsm"
)

// disks gives each node of a cluster the disk state that a test sets.
type disks struct {
	mu  sync.Mutex
	all map[string]*atomic.Uint32
}

func (d *disks) of(node string) *atomic.Uint32 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.all == nil {
		d.all = map[string]*atomic.Uint32{}
	}
	if d.all[node] == nil {
		d.all[node] = new(atomic.Uint32)
	}
	return d.all[node]
}

func (d *disks) set(n *testNode, r DiskState) { d.of(n.name).Store(uint32(r)) }

func (d *disks) stateFunc(node string) func() DiskState {
	v := d.of(node)
	return func() DiskState { return DiskState(v.Load()) }
}

func newClusterWithDisks(t *testing.T, n int) (*cluster, *disks) {
	d := &disks{}
	c := newClusterWith(t, n, nil, func(node string, deps *Deps) { deps.DiskState = d.stateFunc(node) })
	c.waitForLeases()
	return c, d
}

// mustCommit proposes through n and fails if that takes longer than a few elections. As clients do,
// it proposes again what was under way when the node lost its place.
func (n *testNode) mustCommit(t *testing.T, what string, i int) {
	t.Helper()
	late := time.After(10 * time.Second)
	for {
		done := make(chan fsm.Result, 1)
		n.Submit(publish(what, i), func(r fsm.Result) { done <- r })
		select {
		case r := <-done:
			if r.Err == nil {
				return
			}
			if !errors.Is(r.Err, fsm.ErrUnknown) {
				t.Fatalf("%s %d: %v", what, i, r.Err)
			}
		case <-late:
			t.Fatalf("%s %d is not acknowledged", what, i)
		}
	}
}

func TestFollowerWithoutRoomLagsAndCatchesUp(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c, d := newClusterWithDisks(t, 3)
		leader, full := c.leader(), c.followers()[0]
		// What the node was sent while it had room is let in.
		eventually(t, "nothing is on its way", func() bool { return full.raft.LastIndex() == leader.raft.LastIndex() })
		d.set(full, DiskFull)
		at := full.raft.LastIndex()
		for i := range 50 {
			leader.mustCommit(t, "pub", i)
		}
		if got := full.raft.LastIndex(); got != at {
			t.Errorf("the full node went on from entry %d to %d", at, got)
		}
		eventually(t, "the full node is without lease", func() bool { return !full.HasLease() })
		eventually(t, "the full node is down in the state", func() bool { return leader.fsm.incarnation(full.name) == 0 })
		if full.fatal.Load() != nil {
			t.Fatalf("the full node ended: %v", *full.fatal.Load())
		}
		d.set(full, DiskOK)
		eventually(t, "the node serves again", full.HasLease)
		full.mustCommit(t, "back", 1)
		checkSameState(c)
	})
}

// A truncation that is let through is followed by entries, whatever room there
// is by then; one that is not leaves the log as it is. Either way the follower
// takes the new leader's entries without a restart.
func TestTruncationWithoutRoom(t *testing.T) {
	t.Parallel()
	for _, when := range []string{"before the truncation", "after the truncation"} {
		runVirtual(t, when, func(t *testing.T) {
			c, d := newClusterWithDisks(t, 3)
			old := c.leader()
			others := c.followers()
			// Entries that only the old leader has.
			c.isolate(old)
			for i := range 20 {
				old.raft.ApplyLog(raft.Log{Data: fmt.Appendf(nil, "lost %d", i)}, 0)
			}
			eventually(t, "another leads", func() bool { return others[0].IsLeader() || others[1].IsLeader() })
			var now *testNode
			for _, n := range others {
				if n.IsLeader() {
					now = n
				}
			}
			now.mustCommit(t, "new", 0)
			if when == "before the truncation" {
				d.set(old, DiskFull)
			} else {
				old.store.onTruncate.Store(new(sync.OnceFunc(func() { d.set(old, DiskFull) })))
			}
			c.reconnect(old)
			for i := 1; i < 30; i++ {
				now.mustCommit(t, "new", i)
			}
			eventually(t, "the node has heard of the leader", func() bool { l, ok := old.Leader(); return ok && l != old.name })
			if when == "after the truncation" {
				eventually(t, "the truncation", func() bool { return DiskState(d.of(old.name).Load()) == DiskFull })
			}
			d.set(old, DiskOK)
			eventually(t, "the node serves again", old.HasLease)
			old.mustCommit(t, "back", 1)
			checkSameState(c)
		})
	}
}

func TestLeaderWithLittleRoomHandsOver(t *testing.T) {
	t.Parallel()
	for _, r := range []DiskState{DiskLow, DiskFull} {
		runVirtual(t, r.String(), func(t *testing.T) {
			c, d := newClusterWithDisks(t, 3)
			old := c.leader()
			other := c.followers()[0]
			// The one that may not become leader either.
			d.set(c.followers()[1], DiskLow)
			d.set(old, r)
			eventually(t, "the roomy node leads", other.IsLeader)
			other.mustCommit(t, "pub", 1)
			if old.fatal.Load() != nil {
				t.Fatalf("the old leader ended: %v", *old.fatal.Load())
			}
			d.set(old, DiskOK)
			d.set(c.followers()[0], DiskOK)
			d.set(c.followers()[1], DiskOK)
			eventually(t, "all serve", func() bool {
				return c.nodes[0].HasLease() && c.nodes[1].HasLease() && c.nodes[2].HasLease()
			})
			old.mustCommit(t, "back", 1)
			checkSameState(c)
		})
	}
}

func TestScarceByQuorum(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c, d := newClusterWithDisks(t, 3)
		scarce := func(want bool) func() bool {
			return func() bool {
				for _, n := range c.nodes {
					if n.HasLease() && n.IsQuorumDiskLow() != want {
						return false
					}
				}
				return true
			}
		}
		d.set(c.nodes[0], DiskLow)
		eventually(t, "the low node does not lead", func() bool { return !c.nodes[0].IsLeader() && c.leader() != nil })
		if !scarce(false)() {
			t.Error("one low disk of three: refused")
		}
		d.set(c.nodes[1], DiskLow)
		eventually(t, "two low disks of three: refused everywhere", scarce(true))
		// What is proposed all the same is stored: who refuses is the broker.
		c.leader().mustCommit(t, "clear", 1)
		d.set(c.nodes[1], DiskOK)
		eventually(t, "one low disk of three: taken again", scarce(false))
		// A low disk counts when another voter is gone.
		dead := c.nodes[2]
		dead.crash()
		eventually(t, "a low and a dead one of three: refused", func() bool {
			return c.nodes[0].IsQuorumDiskLow() && c.nodes[1].IsQuorumDiskLow()
		})
		c.restart(dead, true)
		eventually(t, "the dead one is back: taken again", scarce(false))
	})
}

// A fresh leader has not heard of anybody's disk; it used to trust them all, and
// for a second durable publishes were taken again.
func TestScarceAcrossElection(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c, d := newClusterWithDisks(t, 3)
		old := c.leader()
		d.set(c.followers()[0], DiskLow)
		to := c.followers()[1]
		d.set(old, DiskLow)
		eventually(t, "the roomy node leads", to.IsLeader)
		all := func() bool {
			return c.nodes[0].IsQuorumDiskLow() && c.nodes[1].IsQuorumDiskLow() && c.nodes[2].IsQuorumDiskLow()
		}
		eventually(t, "two low disks of three: refused everywhere", all)
		noError(t, to.raft.LeadershipTransfer().Error())
		// To a low one, and from there back to the roomy one.
		eventually(t, "the roomy node leads again", func() bool {
			if !all() {
				t.Fatal("a fresh leader has durable publishes taken before it knows")
			}
			return to.IsLeader()
		})
		// Nothing tells that a wrong word will not come any more. One holds for a whole
		// renewal, so that in two of them a look each millisecond sees it.
		for end := time.Now().Add(2 * to.cfg.renewInterval()); time.Now().Before(end); time.Sleep(time.Millisecond) {
			if !all() {
				t.Fatal("a fresh leader has durable publishes taken before it knows")
			}
		}
	})
}

func TestNobodyDiesWithoutRoom(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c, d := newClusterWithDisks(t, 3)
		for _, n := range c.nodes {
			d.set(n, DiskFull)
		}
		eventually(t, "no leases", func() bool { return !c.nodes[0].HasLease() && !c.nodes[1].HasLease() && !c.nodes[2].HasLease() })
		for _, n := range c.nodes {
			d.set(n, DiskOK)
		}
		c.waitForLeases()
		for i, n := range c.nodes {
			n.mustCommit(t, "again", i)
			if n.fatal.Load() != nil {
				t.Errorf("%s ended: %v", n.name, *n.fatal.Load())
			}
		}
		checkSameState(c)
	})
}

// A leader whose disk hangs cannot step down, because its raft waits for the
// disk. The others must not wait for the end of its process.
func TestHungLeaderIsReplaced(t *testing.T) {
	virtual(t, func(t *testing.T) {
		d := 8 * time.Second // of the store; a quarter of it is the leader's patience
		c := newClusterWith(t, 3, func(cfg *Config) { cfg.StoreTimeout = d }, nil)
		c.waitForLeases()
		old := c.leader()
		others := c.followers()
		release := make(chan struct{})
		entered := make(chan struct{}, 1)
		hung := make(chan struct{})
		go func() {
			defer close(hung)
			_ = old.store.timedWrite("append", func() error { entered <- struct{}{}; <-release; return nil })
		}()
		<-entered
		start := time.Now()
		eventually(t, "another leads", func() bool { return others[0].IsLeader() || others[1].IsLeader() })
		took := time.Since(start)
		if took > d {
			t.Errorf("another led after %v", took)
		}
		if old.fatal.Load() != nil {
			t.Errorf("the process would have ended before: %v", *old.fatal.Load())
		}
		t.Logf("another leads after %v", took)
		close(release)
		<-hung
		eventually(t, "the old leader serves again", func() bool { return old.HasLease() && !old.IsLeader() })
	})
}

// After its log failed a node holds no lease, even if its process cannot end.
func TestNoLeaseAfterAFailedStore(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		n, leader := c.followers()[0], c.leader()
		_ = n.store.fail(errDiskStalled)
		if n.HasLease() {
			t.Error("a lease after the log failed")
		}
		eventually(t, "the leader ends the incarnation", func() bool { return leader.fsm.incarnation(n.name) == 0 })
		// Before an election: raft panics where it cannot store a term.
		n.crash()
	})
}
