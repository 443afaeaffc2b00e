package consensus

import (
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

type slowRestore struct {
	raft.BatchingFSM
	before func()
}

func (s slowRestore) Restore(r io.ReadCloser) error {
	s.before()
	return s.BatchingFSM.Restore(r)
}

// The leader takes more snapshots while a follower restores one. The follower then
// continues from the log, in appends that have to be split.
func TestCatchUpNeedsOneSnapshot(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 1, func(cfg *Config) { cfg.TrailingLogs = 0 })
		l := c.leader()
		// Raft allows 5 s for each 256 KiB of a snapshot.
		l.mustCommit(t, string(make([]byte, mib/4)), 0)
		noError(t, l.Snapshot())

		var restores atomic.Int32
		var restore gate
		resume := restore.pause()
		defer resume()
		f := c.addNode("n2")
		c.adjustDeps = func(_ string, d *Deps) { d.FSM = slowRestore{f.fsm, func() { restores.Add(1); restore.wait() }} }
		c.start(f)
		noError(t, l.AddNonvoter(f.name, f.cfg.Store, f.cfg.Address))
		eventually(t, "the follower restores", func() bool { return restores.Load() > 0 })
		for i := range 3 {
			item := publish("large", i)
			item.GetPublish().Topic = string(make([]byte, 3*mib))
			_, err := l.Propose(t.Context(), item)
			noError(t, err, l.Snapshot())
		}
		resume()
		eventually(t, "the follower catches up", func() bool { return slices.Equal(f.fsm.items(), l.fsm.items()) })
		if n := restores.Load(); n != 1 {
			t.Errorf("it needed %d snapshots", n)
		}
		eventually(t, "the leader lets go of the entries", func() bool {
			noError(t, l.Snapshot())
			return l.compactor.log.bytesFrom(0) < 4*mib
		})
	})
}

func TestProgress(t *testing.T) {
	var now time.Duration
	p := newFollowerTracker(func() time.Duration { return now }, time.Second)
	want := func(what string, limit, index uint64) {
		t.Helper()
		if got := p.oldestNeeded(limit); got != index {
			t.Errorf("%s: the log is held from %d, want %d", what, got, index)
		}
	}
	p.recordProgress("a", 10, true)
	p.recordProgress("b", 50, false)
	want("both", 0, 10)
	want("a is beyond the disk bound", 20, 50)
	now += 2 * time.Second
	want("b is silent", 20, noIndex)
	p.recordHeartbeat("b")
	want("b is slow", 20, 50)
	now += time.Hour
	p.recordHeartbeat("b")
	want("b is stuck", 20, noIndex)
	want("a long transfer", 0, 10)
	p.recordProgress("a", 10, false)
	for range maxFollowerFailures {
		want("a few failures", 0, 10)
		p.recordFailure("a")
	}
	want("a is down", 0, noIndex)
}

func TestTakeAppend(t *testing.T) {
	rest := raft.AppendEntriesRequest{PrevLogEntry: 10, PrevLogTerm: 1}
	for i, size := range []int{2, 2, 1, 5, 1} {
		rest.Entries = append(rest.Entries, &raft.Log{Index: uint64(11 + i), Term: uint64(2 + i), Data: make([]byte, size*mib)})
	}
	for _, want := range [][3]uint64{{10, 1, 2}, {12, 3, 1}, {13, 4, 1}, {14, 5, 1}, {15, 6, 0}} {
		part := takeAppend(&rest)
		if got := [3]uint64{part.PrevLogEntry, part.PrevLogTerm, uint64(len(part.Entries))}; got != want {
			t.Errorf("previous index, its term and count: %v, want %v", got, want)
		}
	}
}

// A slow transfer continues. One that has stopped fails at both ends.
func TestTransferStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		sender, receiver := &stallConn{Conn: near}, withStallTimeout(far, func() { _ = far.Close() })
		noError(t, sender.SetDeadline(time.Now().Add(17*time.Hour)))
		for range 10 {
			time.AfterFunc(transferStallTimeout/2, func() { _, _ = receiver.Read(make([]byte, 1)) })
			_, err := sender.Write([]byte{1})
			noError(t, err)
		}
		start := time.Now()
		_, errWrite := sender.Write([]byte{1})
		_, errRead := receiver.Read(make([]byte, 1))
		if took := time.Since(start); !errors.Is(errWrite, os.ErrDeadlineExceeded) || errRead == nil || took != 2*transferStallTimeout {
			t.Errorf("after %v of simulated time: %v, %v", took, errWrite, errRead)
		}
	})
}

// truncatePast has the other nodes delete entries that the isolated f lacks, so that it
// needs a snapshot. The leader keeps them until f has been silent for two heartbeat timeouts.
func (c *cluster) truncatePast(t *testing.T, f *testNode) {
	t.Helper()
	for _, n := range c.nodes {
		if n == f {
			continue
		}
		eventually(t, n.name+" has truncated its log", func() bool {
			noError(t, n.Snapshot())
			first, err := n.store.FirstIndex()
			noError(t, err)
			return first > f.raft.LastIndex()+1
		})
	}
}
