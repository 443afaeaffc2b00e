package consensus

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

// TestStartAfterSnapshotOfLeader: a follower that came back by a snapshot of the
// leader's starts again before it has taken one of its own.
func TestStartAfterSnapshotOfLeader(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, func(cfg *Config) { cfg.TrailingLogs = 5 })
		f, leader := c.followers()[0], c.leader()
		c.isolate(f)
		for i := range 40 {
			leader.mustCommit(t, "pub", i)
		}
		c.truncatePast(t, f)
		c.reconnect(f)
		want := leader.raft.AppliedIndex()
		eventually(t, "the follower has the snapshot", func() bool { return f.snapshotIndex() > 0 && f.raft.AppliedIndex() >= want })
		c.leader().mustCommit(t, "pub", 40)
		want = c.leader().raft.AppliedIndex()
		eventually(t, "the follower has an entry behind it", func() bool { return f.raft.AppliedIndex() >= want })
		f.shutDown()
		c.restart(f, true) // fails the test if the log is refused
		c.waitForLeases()
	})
}

// TestDropBehind: a log that ends before the newest snapshot or conflicts with it is
// deleted. Any other one stays.
func TestDropBehind(t *testing.T) {
	for _, tt := range []struct {
		name     string
		snapshot uint64 // 0: none
		term     uint64
		want     uint64 // last index of the log after
	}{
		{"no snapshot", 0, 1, 20},
		{"within the log", 15, 1, 20},
		{"at its end", 20, 1, 20},
		{"before its start", 9, 1, 20},
		{"in conflict with it", 15, 2, 0},
		{"beyond its end", 21, 1, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			log := raft.NewInmemStore()
			for i := uint64(10); i <= 20; i++ {
				noError(t, log.StoreLog(&raft.Log{Index: i, Term: 1}))
			}
			snaps, err := raft.NewFileSnapshotStoreWithLogger(t.TempDir(), 2, hclogDiscard())
			noError(t, err)
			if tt.snapshot > 0 {
				sink, err := snaps.Create(1, tt.snapshot, tt.term, raft.Configuration{}, 1, nil)
				noError(t, err)
				noError(t, sink.Close())
			}
			noError(t, deleteObsoleteLog(log, snaps))
			if got, err := log.LastIndex(); got != tt.want || err != nil {
				t.Errorf("the log ends at %d, not %d (%v)", got, tt.want, err)
			}
		})
	}
}

// A former leader has uncommitted entries that reach beyond the snapshot it is sent
// (hashicorp/raft issue 697).
func TestSnapshotOverConflictingLog(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, func(cfg *Config) { cfg.TrailingLogs = 0 })
		old := c.leader()
		old.crash()
		log, err := raftlog.Open(nil, old.dir, old.cfg.JournalBytes, 0)
		noError(t, err)
		end, err := log.LastIndex()
		noError(t, err)
		var last raft.Log
		noError(t, log.GetLog(end, &last))
		var stale []*raft.Log
		for i := range uint64(5000) {
			stale = append(stale, &raft.Log{Index: last.Index + 1 + i, Term: last.Term, Type: raft.LogNoop})
		}
		noError(t, log.StoreLogs(stale), log.Close())
		for i := range 20 {
			c.leader().mustCommit(t, "pub", i)
		}
		noError(t, c.leader().Snapshot(), c.followers()[0].Snapshot())
		c.leader().mustCommit(t, "after", 0)
		c.restart(old, true)
		eventually(t, "it applies an entry after the snapshot", func() bool { return counts(old.fsm.items())["after 000000"] > 0 })
		if old.snapshotIndex() == 0 {
			t.Error("it was sent no snapshot")
		}
	})
}
