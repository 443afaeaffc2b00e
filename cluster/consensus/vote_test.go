package consensus

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

// tornVote loses its power after some writes of a vote.
type tornVote struct {
	*raft.InmemStore
	writes atomic.Int32 // that still succeed
}

var errPowerLost = errors.New("power lost")

func (s *tornVote) Close() error { return nil }

func (s *tornVote) Set(k, v []byte) error {
	if string(k) == string(raftlog.KeyVoteCand) && s.writes.Add(-1) < 0 {
		return errPowerLost
	}
	return s.InmemStore.Set(k, v)
}

func (s *tornVote) SetUint64(k []byte, v uint64) error {
	if string(k) == string(raftlog.KeyVoteTerm) && s.writes.Add(-1) < 0 {
		return errPowerLost
	}
	return s.InmemStore.SetUint64(k, v)
}

// grants asks n for its vote for a candidate whose log ends with an entry of lastTerm.
func (n *testNode) grants(t *testing.T, candidate string, term, lastTerm uint64) bool {
	t.Helper()
	req := &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, Addr: []byte(candidate)},
		Term:      term, LastLogIndex: 1, LastLogTerm: lastTerm,
	}
	var resp raft.RequestVoteResponse
	noError(t, n.trans.RequestVote(serverID(n.name, n.cfg.Store), n.layer.self, req, &resp))
	return resp.Granted
}

// hashicorp/raft issue 661: the node crashes at each point of storing a vote.
func TestCrashWhileVoting(t *testing.T) {
	t.Parallel()
	for writes := range int32(3) {
		runVirtual(t, fmt.Sprint(writes, " writes"), func(t *testing.T) {
			// It voted for a in term 2, and has an entry of term 3 that a lacks.
			disk := &tornVote{InmemStore: raft.NewInmemStore()}
			disk.writes.Store(2 + writes)
			noError(t, errors.Join(disk.SetUint64(raftlog.KeyVoteTerm, 2), disk.Set(raftlog.KeyVoteCand, []byte("a")),
				disk.SetUint64(raftlog.KeyTerm, 3), disk.StoreLog(&raft.Log{Index: 1, Term: 3, Type: raft.LogNoop})))
			c := newClusterWith(t, 1, func(cfg *Config) { cfg.DrainTimeout = time.Millisecond }, func(_ string, d *Deps) {
				d.Storage = &Storage{Log: disk, Snapshots: raft.NewInmemSnapshotStore()}
			})
			n := c.nodes[0]
			voted := n.grants(t, "b", 4, 3)
			if voted != (writes == 2) {
				t.Fatalf("voted for b: %t", voted)
			}
			n.crash()
			disk.writes.Store(100)
			c.restart(n, true)
			if n.grants(t, "a", 4, 2) {
				t.Error("voted for a candidate that lacks an entry")
			}
			if n.grants(t, "b", 2, 3) {
				t.Error("voted again in an earlier term")
			}
			if got := n.grants(t, "c", 4, 3); got == voted {
				t.Errorf("voted for b: %t, and for c in the same term: %t", voted, got)
			}
		})
	}
}

// Three of five voters are up. One of them was down while the other two were added.
func TestVoterWithAnOldConfigurationVotes(t *testing.T) {
	virtual(t, func(t *testing.T) {
		c := newReadyCluster(t, 3, nil)
		leader, other, stale := c.leader(), c.followers()[0], c.followers()[1]
		stale.crash()
		joinFresh(t, c, leader, "n4")
		joinFresh(t, c, leader, "n5")
		proposeAll(t, leader, "old", 5)
		checkSameState(c)
		leader.crash()
		other.crash()
		c.restart(stale, true)
		checkRecovered(t, c)
	})
}
