package consensus

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// campaign makes n the leader without waiting for a timeout.
func (n *testNode) campaign(t *testing.T) {
	t.Helper()
	noError(t, startOwnElection(n.trans, serverID(n.name, n.cfg.Store), n.layer.self))
	eventually(t, n.name+" leads", n.IsLeader)
}

// hearFrom delivers a heartbeat to n, even while n is cut off.
func (n *testNode) hearFrom(t *testing.T, sender *testNode, term uint64) (resp raft.AppendEntriesResponse) {
	t.Helper()
	beat := &raft.AppendEntriesRequest{Term: term, RPCHeader: raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(serverID(sender.name, sender.cfg.Store)), Addr: []byte(sender.layer.self),
	}}
	noError(t, n.trans.NetworkTransport.AppendEntries(serverID(n.name, n.cfg.Store), n.layer.self, beat, &resp))
	return resp
}

// A leader that was cut off gets its successor's heartbeat, and then a delayed proposal. It must
// not store that under the successor's term. With -tags plant_fast_path it does.
func TestLateHeartbeat(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cfg *Config) { // no timer wakes the old leader's main loop
			cfg.HeartbeatTimeout, cfg.ElectionTimeout, cfg.LeaderLease, cfg.Lease = time.Minute, time.Minute, time.Minute, time.Hour
		})
		for _, n := range c.nodes {
			defer n.crash() // the last leader would wait that minute for a successor
		}
		old, successor := c.nodes[0], c.nodes[1]
		allApplied := func(leader *testNode) {
			eventually(t, "all nodes have applied the log", func() bool {
				return min(old.raft.AppliedIndex(), successor.raft.AppliedIndex(), c.nodes[2].raft.AppliedIndex()) == leader.raft.LastIndex()
			})
		}
		old.campaign(t)
		c.waitForLeases()
		allApplied(old)
		c.isolate(old)
		successor.campaign(t)

		old.hearFrom(t, successor, successor.raft.CurrentTerm())
		late, err := proto.Marshal(&logpb.Entry{Stamp: 1, Command: &logpb.Entry_Tick{Tick: &logpb.Tick{}}})
		noError(t, err)
		if old.raft.Apply(late, 0).Error() == nil {
			t.Error("the old leader committed an entry")
		}

		c.reconnect(old)
		allApplied(successor)
		for i := uint64(1); i <= old.raft.AppliedIndex(); i++ {
			var a, b raft.Log
			if old.store.GetLog(i, &a) != nil || successor.store.GetLog(i, &b) != nil || a.Type != b.Type || !bytes.Equal(a.Data, b.Data) {
				t.Errorf("the logs differ at applied entry %d: %v of term %d, and %v of term %d", i, a.Type, a.Term, b.Type, b.Term)
			}
		}
	})
}

// A heartbeat of an earlier term is refused, also from the node that leads now.
func TestHeartbeatOfEarlierTerm(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		leader, follower := c.leader(), c.followers()[0]
		term := follower.raft.CurrentTerm()
		if resp := follower.hearFrom(t, leader, term-1); resp.Success || resp.Term < term {
			t.Errorf("the answer in term %d is %+v", term, resp)
		}
	})
}

// pausableLog is a log whose appends a test can pause.
type pausableLog struct {
	raftlog.LogStore
	appends gate
}

func (l *pausableLog) StoreLogs(logs []*raft.Log) error {
	l.appends.wait()
	return l.LogStore.StoreLogs(logs)
}

// Both followers' disks stall for several heartbeat timeouts, and the leader stays.
func TestSlowFollowerDisksCauseNoElection(t *testing.T) {
	virtual(t, func(t *testing.T) {
		const timeout = time.Second
		logs := map[string]*pausableLog{}
		dirs := map[string]string{}
		c := newClusterWith(t, 3, func(cfg *Config) {
			cfg.HeartbeatTimeout, cfg.ElectionTimeout, cfg.LeaderLease, cfg.Lease = timeout, timeout, timeout, 10*timeout
			dirs[cfg.Node] = cfg.Dir
		}, func(node string, d *Deps) {
			log, err := raftlog.Open(nil, dirs[node], 256<<10, 0)
			noError(t, err)
			logs[node] = &pausableLog{LogStore: log}
			d.Storage = &Storage{Log: logs[node], Snapshots: raft.NewInmemSnapshotStore()}
		})
		c.waitForLeases()
		leader, followers := c.leader(), c.followers()
		term := leader.raft.CurrentTerm()
		resumeFirst, resumeSecond := logs[followers[0].name].appends.pause(), logs[followers[1].name].appends.pause()
		done := make(chan error, 1)
		leader.Submit(publish("during", 0), func(r fsm.Result) { done <- r.Err })
		time.Sleep(3 * timeout) // the length of the stall
		if len(done) > 0 {
			t.Error("a publish ended while no follower could store it")
		}
		resumeFirst()
		resumeSecond()
		if err := <-done; err != nil {
			t.Error(err)
		}
		for _, n := range c.nodes {
			if n.mustCommit(t, "after-"+n.name, 0); n.raft.CurrentTerm() != term {
				t.Errorf("%s is in term %d, want %d", n.name, n.raft.CurrentTerm(), term)
			}
		}
	})
}

func TestHeartbeatWaitsForOneTickAtMost(t *testing.T) {
	const ms, id = time.Millisecond, "f"
	for _, tt := range []struct {
		name                    string
		answered, offered, sent time.Duration // the ticks are 100 ms apart
		before                  func(*heartbeatAligner)
	}{
		{"before the tick", ms, 60 * ms, 100 * ms, func(*heartbeatAligner) {}},
		{"just after the tick", 5 * ms, 102 * ms, 102 * ms, func(*heartbeatAligner) {}},
		{"during a confirmation", ms, 60 * ms, 60 * ms, func(a *heartbeatAligner) { a.suspend() }},
		{"after a confirmation", ms, 60 * ms, 100 * ms, func(a *heartbeatAligner) { a.suspend()() }},
		{"after one of two", ms, 60 * ms, 60 * ms, func(a *heartbeatAligner) { a.suspend(); a.suspend()() }},
		{"a confirmation begins", ms, 60 * ms, 71 * ms, func(a *heartbeatAligner) { time.AfterFunc(70*ms, func() { a.suspend() }) }},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, began := newHeartbeatAligner(500*ms), time.Now()
			time.Sleep(tt.answered) // virtual time, until the follower responds
			a.recordResponse(id)
			tt.before(a)
			time.Sleep(tt.offered - tt.answered) // virtual time, until raft offers the next heartbeat
			if a.wait(t.Context(), id); time.Since(began) != tt.sent {
				t.Errorf("%s: sent after %v, want %v", tt.name, time.Since(began), tt.sent)
			}
		})
	}
}

// Heartbeats follow the ticks, except when raft's random pause ends just after one. A confirmation never waits for a tick.
func TestOnlyPeriodicHeartbeatsAreAligned(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		leader, follower := c.leader(), c.followers()[0]
		interval, aligned := leader.trans.heartbeats.interval, 0
		for range 40 {
			time.Sleep(wakeup.UntilNextTick(interval) + interval/5) // virtual time, until just after the next tick
			if leader.HasRecentContact(follower.name, follower.cfg.Store, interval/5) {
				aligned++
			}
		}
		if aligned < 26 {
			t.Errorf("only %d of 40 ticks had a heartbeat", aligned)
		}
		for i := range time.Duration(10) {
			time.Sleep(wakeup.UntilNextTick(interval) + interval + i*interval/10) // virtual time, to each tenth between two ticks in turn
			began := time.Now()
			if noError(t, leader.confirmLeadership(t.Context(), leader.lead.Load())); time.Since(began) > interval/5 {
				t.Errorf("confirmation %d took %v", i, time.Since(began))
			}
		}
	})
}
