package consensus

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"google.golang.org/protobuf/proto"
)

func largePublish(size int) *logpb.Item {
	payload := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(payload)
	return &logpb.Item{Kind: &logpb.Item_Publish{Publish: &logpb.Publish{Client: "camera", Topic: "t", Qos: 1, Payload: payload}}}
}

// A follower behind a thin link catches up after a burst, and does not count until it has.
func TestBurstCrossesAThinLink(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const size, bandwidth = 2 << 20, 100 << 10
		c := newReadyCluster(t, 3, nil)
		leader, thin := c.leader(), c.followers()[0]
		link := c.network.Link(leader.name, thin.name)
		link.SetBandwidth(bandwidth)
		r, err := leader.Propose(t.Context(), largePublish(size))
		noError(t, err)
		time.Sleep(size / bandwidth / 2 * time.Second)
		if got := leader.Status().Lagging; !slices.Equal(got, []string{thin.name}) || thin.HasLease() {
			t.Errorf("halfway, %q are lagging, and the follower has a lease: %v", got, thin.HasLease())
		}
		eventually(t, "the follower has the message", func() bool { return thin.fsm.AppliedIndex() >= r.Pos.Index() })
		c.waitForLeases()
		if got := leader.Status().Lagging; len(got) > 0 || link.Bytes() > size*5/4 {
			t.Errorf("%q are lagging, and %d bytes have crossed the link for a message of %d", got, link.Bytes(), size)
		}
	})
}

// If all links are thin, a message that takes longer than every timeout is committed, and only once.
func TestLargeBatchCrossesThinLinks(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const size = 2 << 20
		c := newReadyCluster(t, 3, func(cfg *Config) { cfg.Lease = 5 * time.Second })
		sender := c.followers()[0]
		for _, link := range c.network.Links() {
			link.SetBandwidth(100 << 10)
		}
		for _, n := range c.nodes {
			n.rememberGivingWay(CauseNetwork) // Another leader would have to begin again.
			n.SetClients(true, n == sender)   // Otherwise its clients would be moved while they wait.
		}
		time.Sleep(2 * time.Second) // until the leader has these reports
		_, err := sender.Propose(t.Context(), largePublish(size))
		noError(t, err)
		if stored := c.leader().compactor.log.bytesFrom(0); stored > size*5/4 {
			t.Errorf("the log has %d bytes for a message of %d", stored, size)
		}
	})
}

func TestOverloadedNodeOutlastsItsLease(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		leader, silent := c.leader(), c.followers()[0]
		incarnation := silent.Incarnation()
		c.isolate(silent)
		time.Sleep(leader.cfg.renewInterval()) // until its last request has arrived
		leader.granter.mu.Lock()
		leader.granter.holders[silent.name].grace = 2 * leader.cfg.Lease
		leader.granter.mu.Unlock()
		if time.Sleep(3 * leader.cfg.Lease / 2); silent.HasLease() { // past its lease, and within the grace
			t.Error("the node still has a lease")
		}
		c.reconnect(silent)
		if c.waitForLeases(); silent.Incarnation() != incarnation {
			t.Error("its incarnation has ended")
		}
	})
}

// A leader that has lost contact is not elected again, although its log is the longest. Its late request for a
// transfer does not depose its successor.
func TestLeaderThatLostContactIsReplaced(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		old := c.leader()
		lead := old.lead.Load()
		time.Sleep(time.Second) // until it has heard from both followers
		for _, link := range c.network.Links() {
			link.SetCut(true)
		}
		old.raft.Barrier(0)
		eventually(t, "the leader steps down", func() bool { return !old.IsLeader() })
		for _, link := range c.network.Links() {
			link.Heal()
		}
		c.waitForLeases()
		next := c.leader()
		if next == old {
			t.Fatal("the same node leads again")
		}
		term := next.raft.CurrentTerm()
		for _, to := range old.otherVoters() {
			_ = old.startElectionAt(lead, to) // It returns at once, because that leadership is over.
		}
		if time.Sleep(time.Second); next.raft.CurrentTerm() != term {
			t.Error("there was another election")
		}
	})
}

// A lossy link can cut a leader off from its followers one after the other. One that has been silent for long is
// probably down, and then the cluster needs this leader's log.
func TestLeaderThatLostItsFollowersOneByOne(t *testing.T) {
	for leases, wantPause := range map[time.Duration]bool{2: true, resignIntervalLeases + 1: false} {
		runVirtual(t, fmt.Sprintf("%d leases apart", leases), func(t *testing.T) {
			c := newReadyCluster(t, 3, nil)
			old, followers := c.leader(), c.followers()
			time.Sleep(time.Second) // until it has heard from both followers
			c.isolate(followers[0])
			time.Sleep(leases * old.cfg.Lease) // for how long the first follower has been silent when the second is lost
			c.isolate(followers[1])
			eventually(t, "the leader steps down", func() bool { return old.lead.Load() == nil })
			if got := old.hasJustResigned(); got != wantPause {
				t.Errorf("it stays out of the election: %v, want %v", got, wantPause)
			}
		})
	}
}

func TestSecondCampaignPauseIsLonger(t *testing.T) {
	virtual(t, func(t *testing.T) {
		n := newReadyCluster(t, 3, nil).followers()[0]
		first := campaignPauseFactor * n.cfg.ElectionTimeout
		for _, step := range []struct{ after, want time.Duration }{{0, first}, {n.cfg.Lease, 2 * first}, {resignIntervalLeases * n.cfg.Lease, first}} {
			time.Sleep(step.after) // since the last pause began
			if n.pauseCampaigns(); time.Duration(n.trans.campaignPause.Load()) != step.want {
				t.Errorf("%v after the last one, the pause is %v, want %v", step.after, time.Duration(n.trans.campaignPause.Load()), step.want)
			}
		}
	})
}

func TestAppendOnce(t *testing.T) {
	var a appendedBatches
	for i, tt := range []struct {
		incarnation, number uint64
		paused, want        bool
	}{
		{7, 3, true, true}, {7, 4, false, true}, {7, 3, false, true}, {7, 4, false, true}, // The first was refused, so 4 made a gap.
		{7, 3, false, false}, {7, 4, false, false}, {7, 5, false, true},
		{9, 1, false, true}, {7, 5, false, true}, {9, 1, false, false},
	} {
		proposed := false
		_, err := a.appendOnce(tt.incarnation, tt.number, func() (raft.ApplyFuture, error) {
			if proposed = true; tt.paused {
				return newSharedFuture(pausedFuture{}), nil
			}
			return sharedFuture{}, nil
		})
		if err != nil || proposed != tt.want {
			t.Errorf("batch %d, %+v: proposed %v, %v", i, tt, proposed, err)
		}
	}
}

// wallState records the offsets of wall time that leaders propose.
type wallState struct {
	raft.FSM
	ahead, furthest *atomic.Int64
}

func (s wallState) Apply(l *raft.Log) any {
	var e logpb.Entry
	if proto.Unmarshal(l.Data, &e) == nil && e.GetTick() != nil && e.GetTick().Ahead != nil {
		s.ahead.Store(e.GetTick().GetAhead())
		s.furthest.Store(max(s.furthest.Load(), s.ahead.Load(), -s.ahead.Load()))
	}
	return s.FSM.Apply(l)
}

// One wrong clock does not move the cluster's wall time, whichever of the other nodes is down.
func TestOneWrongClock(t *testing.T) {
	for _, offset := range []time.Duration{-10 * time.Minute, 10 * time.Minute} {
		for _, wrongLeads := range []bool{false, true} {
			runVirtual(t, fmt.Sprint(offset, wrongLeads), func(t *testing.T) {
				var wrong atomic.Value
				var ahead, furthest atomic.Int64
				c := newClusterWith(t, 3, nil, func(node string, d *Deps) {
					d.FSM = wallState{d.FSM, &ahead, &furthest}
					d.WallOffset = func() time.Duration { return time.Duration(ahead.Load()) * time.Millisecond }
					d.Wall = func() time.Time {
						if wrong.Load() == node {
							return time.Now().Add(offset)
						}
						return time.Now()
					}
				})
				c.waitForLeases()
				time.Sleep(time.Second) // until the leader has compared the clocks while all are right
				if wrong.Store(c.followers()[0].name); wrongLeads {
					wrong.Store(c.leader().name)
				}
				time.Sleep(2 * time.Second)
				c.followers()[1].crash()
				time.Sleep(5 * time.Second)
				if r, err := c.leader().Clock(); err != nil || time.Since(r.Wall).Abs() > time.Second || furthest.Load() > 1000 {
					t.Errorf("wall time is off by %v (%v), and an offset of %d ms was recorded", time.Until(r.Wall), err, furthest.Load())
				}
			})
		}
	}
}

// levelState is a state that has reached the newest feature level.
type levelState struct{ State }

func (levelState) CheckNodeLevel(level uint32) error {
	if level < fsm.Level {
		return errors.New("too old")
	}
	return nil
}

// A node that was put back to an older version gets no lease, and does not lead, where it would grant itself one.
func TestOldNodeNeitherServesNorLeads(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var oldName string
		c := newClusterWith(t, 3, func(cfg *Config) { cfg.Level = fsm.Level }, func(node string, d *Deps) {
			if node != oldName {
				d.State = levelState{d.State}
			}
		})
		c.waitForLeases()
		old := c.followers()[0]
		old.crash()
		oldName, old.cfg.Level = old.name, fsm.MinLevel
		c.restart(old, true)
		for round := range 10 {
			time.Sleep(2 * time.Second)
			leader := c.leader()
			if leader == old || old.HasLease() || !slices.Equal(leader.Status().TooOld, []string{old.name}) {
				t.Fatalf("%s leads, the old node has a lease: %v, and too old are %q", leader.name, old.HasLease(), leader.Status().TooOld)
			}
			if round%2 == 0 {
				noError(t, leader.TransferLeadership())
			} else {
				leader.crash()
				c.restart(leader, true)
			}
		}
	})
}

// A follower that catches up behind a repaired link, while the traffic goes on, serves as soon as it has.
func TestFollowerIsNotExcludedAfterARepair(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const size, every = 4 << 10, 100 * time.Millisecond
		c := newReadyCluster(t, 3, func(cfg *Config) { cfg.Lease = 5 * time.Second })
		leader, cut := c.leader(), c.followers()[0]
		c.network.Link(leader.name, cut.name).SetBandwidth(5 * size * int(time.Second/every) / 2)
		cut.SetClients(false, true)
		publishFor := func(d time.Duration) {
			for range d / every {
				leader.Submit(largePublish(size), func(fsm.Result) {})
				time.Sleep(every)
			}
		}
		publishFor(2 * time.Second)
		c.isolate(cut)
		publishFor(20 * time.Second)
		c.reconnect(cut)
		publishFor(30 * time.Second)
		if !cut.HasLease() || cut.IsLate() {
			t.Errorf("30 s after the repair: lease %v, %+v", cut.HasLease(), cut.Standing())
		}
	})
}
