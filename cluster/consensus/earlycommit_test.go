package consensus

import (
	"bytes"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

func TestWhoDecides(t *testing.T) {
	own, older := &raft.Log{Term: 3, Type: raft.LogCommand}, &raft.Log{Term: 2, Type: raft.LogCommand}
	change := &raft.Log{Term: 3, Type: raft.LogConfiguration}
	for _, tt := range []struct {
		name           string
		voters, others string // a letter each: L leads, F is sent to
		entries        []*raft.Log
		want           bool
	}{
		{"three voters", "LFa", "", []*raft.Log{own}, true},
		{"two", "LF", "", []*raft.Log{own}, true},
		{"three, and some that only serve", "LFa", "bc", []*raft.Log{own}, true},
		{"four", "LFab", "", []*raft.Log{own}, false},
		{"five", "LFabc", "", []*raft.Log{own}, false},
		{"the follower has no vote", "Lab", "F", []*raft.Log{own}, false},
		{"the follower was removed", "La", "", []*raft.Log{own}, false},
		{"the leader has given up its vote", "Fab", "L", []*raft.Log{own}, false},
		{"an entry of an earlier term", "LFa", "", []*raft.Log{older}, false},
		{"and one of this term behind it", "LFa", "", []*raft.Log{older, own}, true},
		{"a change of members", "LFa", "", []*raft.Log{own, change}, false},
	} {
		var conf raft.Configuration
		for suffrage, ids := range map[raft.ServerSuffrage]string{raft.Voter: tt.voters, raft.Nonvoter: tt.others} {
			for _, id := range ids {
				conf.Servers = append(conf.Servers, raft.Server{Suffrage: suffrage, ID: raft.ServerID(id)})
			}
		}
		if got := commitsOnReceipt(conf, "L", "F", &raft.AppendEntriesRequest{Term: 3, Entries: tt.entries}); got != tt.want {
			t.Errorf("%s: %v, want %v", tt.name, got, tt.want)
		}
	}
}

// slowLog takes its time over the entries of the client "slow", and counts them when it has them.
type slowLog struct {
	raftlog.LogStore
	pause  atomic.Int64
	stored atomic.Int32
}

func (s *slowLog) StoreLogs(logs []*raft.Log) error {
	if slices.ContainsFunc(logs, func(l *raft.Log) bool { return bytes.Contains(l.Data, []byte("slow")) }) {
		time.Sleep(time.Duration(s.pause.Load())) // a slow disk, so that an early acknowledgement would show
		defer s.stored.Store(1)
	}
	return s.LogStore.StoreLogs(logs)
}

// commitEarly leans on the order in which raft writes, sends and applies.
func TestNothingIsAppliedBeforeTwoDisksHaveIt(t *testing.T) {
	t.Parallel()
	for _, slow := range []string{"leader", "follower"} {
		runVirtual(t, slow, func(t *testing.T) {
			logs, dirs := map[string]*slowLog{}, map[string]string{}
			c := newClusterWith(t, 2, func(cfg *Config) { dirs[cfg.Node] = cfg.Dir }, func(node string, d *Deps) {
				log, err := raftlog.Open(nil, dirs[node], 256<<10, 0)
				noError(t, err)
				logs[node] = &slowLog{LogStore: log}
				d.Storage = &Storage{Log: logs[node], Snapshots: raft.NewInmemSnapshotStore()}
			})
			c.waitForLeases()
			by := map[string]*testNode{"leader": c.leader(), "follower": c.followers()[0]}
			logs[by[slow].name].pause.Store(int64(50 * time.Millisecond))
			by["follower"].mustCommit(t, "slow", 0)
			if n := logs["n1"].stored.Load() + logs["n2"].stored.Load(); n != 2 {
				t.Errorf("acknowledged with the entry on %d disks", n)
			}
		})
	}
}
