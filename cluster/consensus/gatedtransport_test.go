package consensus

import (
	"bytes"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/cluster/raftlog"
)

// heldTerm is a log whose next storing of a term waits once hold is set.
type heldTerm struct {
	raftlog.LogStore
	hold             atomic.Bool
	entered, release chan struct{}
	closed           chan struct{}
}

func (h *heldTerm) SetUint64(k []byte, v uint64) error {
	if !bytes.Equal(k, raftlog.KeyTerm) || !h.hold.Swap(false) {
		return h.LogStore.SetUint64(k, v)
	}
	close(h.entered)
	<-h.release
	select {
	case <-h.closed:
		return nil // raft panics on an error
	default:
		return h.LogStore.SetUint64(k, v)
	}
}

func (h *heldTerm) Close() error {
	close(h.closed)
	return h.LogStore.Close()
}

// A leader that stops hands over, and the heartbeat of its successor makes it store
// the new term. The log stays open until that is done.
func TestCloseWaitsForHeartbeats(t *testing.T) {
	virtual(t, func(t *testing.T) {
		held := &heldTerm{entered: make(chan struct{}), release: make(chan struct{}), closed: make(chan struct{})}
		c := newClusterWith(t, 3, nil, func(node string, d *Deps) {
			if node != "n2" {
				return
			}
			log, err := raftlog.Open(nil, t.TempDir(), 256<<10, 0)
			noError(t, err)
			held.LogStore = log
			d.Storage = &Storage{Log: held, Snapshots: raft.NewInmemSnapshotStore()}
		})
		c.waitForLeases()
		successor, n := c.nodes[0], c.nodes[1]
		held.hold.Store(true)
		beat := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(serverID(successor.name, successor.cfg.Store)), Addr: []byte(successor.layer.self),
		}, Term: n.raft.CurrentTerm() + 1}
		sent := make(chan error, 1)
		network := successor.trans.NetworkTransport
		go func() {
			sent <- network.AppendEntries(serverID(n.name, n.cfg.Store), n.layer.self, beat, &raft.AppendEntriesResponse{})
		}()
		<-held.entered
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			n.crash()
		}()
		select {
		case <-held.closed:
			t.Error("the log was closed while a heartbeat stored a term")
		case <-time.After(300 * time.Millisecond):
		}
		close(held.release)
		<-stopped
		<-sent
	})
}

// An append tells a follower of no commit beyond the entries that it carries or
// names as previous: what the follower has behind those may be another leader's.
func TestVouch(t *testing.T) {
	for _, tt := range []struct {
		name         string
		prev         uint64
		entries      int
		commit, want uint64
	}{
		{"within", 10, 5, 12, 12},
		{"all", 10, 5, 15, 15},
		{"beyond", 10, 5, 40, 15},
		{"empty, beyond", 10, 0, 40, 10},
		{"from the first", 0, 3, 40, 3},
		{"heartbeat", 0, 0, 0, 0},
	} {
		req := &raft.AppendEntriesRequest{PrevLogEntry: tt.prev, LeaderCommitIndex: tt.commit, Entries: make([]*raft.Log, tt.entries)}
		if clampCommitIndex(req); req.LeaderCommitIndex != tt.want {
			t.Errorf("%s: commit index %d, want %d", tt.name, req.LeaderCommitIndex, tt.want)
		}
	}
}

// An empty append is answered in a follower's place only if it has confirmed all of it, lately.
func TestNeedlessAppends(t *testing.T) {
	const silence, id = 500 * time.Millisecond, "f"
	confirmed := raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7, LeaderCommitIndex: 7}
	entry := func(g *gatedTransport) { g.recordStored(8) }
	for _, tt := range []struct {
		name  string
		req   raft.AppendEntriesRequest
		held  time.Duration
		then  func(*gatedTransport)
		saved bool
	}{
		{"an entry comes", confirmed, 5 * time.Millisecond, entry, true},
		{"an entry comes, the follower is silent", confirmed, silence / 2, entry, false},
		{"a heartbeat fails", confirmed, 5 * time.Millisecond, func(g *gatedTransport) { g.forgetAck(id) }, false},
		{"nothing comes", confirmed, 2 * silence, nil, false},
		{"a heartbeat", raft.AppendEntriesRequest{Term: 2}, 0, nil, false},
		{"another term", raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 7, LeaderCommitIndex: 7}, 0, nil, false},
		{"another end of the log", raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 8, LeaderCommitIndex: 7}, 0, nil, false},
		{"entries", raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 7, LeaderCommitIndex: 7, Entries: []*raft.Log{{}}}, 0, nil, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			g := newGatedTransport(t.Context(), nil, nil, silence, func() time.Duration { return time.Since(began) })
			g.recordStored(7)
			g.recordAck(id, "", &confirmed)
			g.recordResponse(id, &confirmed, &raft.AppendEntriesResponse{Term: 2, Success: true}, 0)
			if tt.then != nil {
				time.AfterFunc(tt.held, func() { tt.then(g) })
			}
			if got := g.holdIfRedundant(id, &tt.req); got != tt.saved || time.Since(began) != tt.held {
				t.Errorf("%s: needless %v after %v, want %v after %v", tt.name, got, time.Since(began), tt.saved, tt.held)
			}
			if g.confirmedSince(id, 2, 1) {
				t.Errorf("%s: it counts for a lease", tt.name)
			}
		})
	}
}
