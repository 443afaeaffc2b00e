package consensus

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// isHeartbeatRequest reports whether a request that this node sends is a heartbeat, which names no entry.
func isHeartbeatRequest(req *raft.AppendEntriesRequest) bool {
	return req.PrevLogEntry == 0 && len(req.Entries) == 0
}

// heartbeatAligner sends the periodic heartbeats of all followers on the same ticks, when the nodes wake up anyway.
// Raft pauses for a random time of up to one interval after each response. A heartbeat waits only for the first
// tick after that response, so it is never later than raft itself might have sent it.
type heartbeatAligner struct {
	interval time.Duration

	mu        sync.Mutex
	due       map[raft.ServerID]time.Time
	suspended int           // the calls of suspend that have not resumed
	released  chan struct{} // closed by suspend
}

func newHeartbeatAligner(heartbeatTimeout time.Duration) *heartbeatAligner {
	return &heartbeatAligner{interval: heartbeatTimeout / 5, due: map[raft.ServerID]time.Time{}, released: make(chan struct{})}
}

// recordResponse is called when a follower has answered a heartbeat.
func (a *heartbeatAligner) recordResponse(id raft.ServerID) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.due[id] = time.Now().Add(wakeup.UntilNextTick(a.interval))
}

// wait blocks until the follower's next heartbeat is to be sent.
func (a *heartbeatAligner) wait(ctx context.Context, id raft.ServerID) {
	a.mu.Lock()
	rest, suspended, released := time.Until(a.due[id]), a.suspended > 0, a.released
	delete(a.due, id)
	a.mu.Unlock()
	if rest <= 0 || suspended {
		return
	}
	select {
	case <-time.After(rest):
	case <-released:
	case <-ctx.Done():
	}
}

// suspend disables the alignment until resume is called, and unblocks pending heartbeats. Call it before waiting
// for the response to a heartbeat.
func (a *heartbeatAligner) suspend() (resume func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.suspended++
	close(a.released)
	a.released = make(chan struct{})
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.suspended--
	}
}

// SetHeartbeatHandler implements raft.Transport, and declines raft's fast path. That handler
// changes the term on a connection's goroutine while the main loop may still be leading, and the
// old leader then stores entries under its successor's term (DESIGN.md, "Heartbeats").
func (t *gatedTransport) SetHeartbeatHandler(handle func(raft.RPC)) {
	if planted == fastPath {
		t.NetworkTransport.SetHeartbeatHandler(handle)
	}
}

// answerHeartbeats keeps a slow disk from causing elections. Raft's main loop waits for the disk, so a
// heartbeat that would change nothing but the time of the last contact is answered here. Only the main loop
// changes raft's state: it gets a copy when it is free. The function runs until the node stops.
func (c *Consensus) answerHeartbeats() {
	if planted == fastPath {
		return
	}
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(serverID(c.cfg.Node, c.cfg.Store)), Addr: []byte(c.layer.self)}
	answered := make(chan *raft.AppendEntriesRequest, 1)
	c.trans.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		req, ok := rpc.Command.(*raft.AppendEntriesRequest)
		if ok && req.Term > c.raft.CurrentTerm() {
			c.announced.Store(req)
		}
		if !ok || !c.isFromCurrentLeader(req) {
			c.passToMainLoop(rpc)
			return
		}
		rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: header, Term: req.Term, LastLog: c.raft.LastIndex(), Success: true}, nil)
		select {
		case answered <- req:
		default: // one is waiting already
		}
	})
	for {
		select {
		case req := <-answered:
			c.passToMainLoop(raft.RPC{Command: req, RespChan: make(chan raft.RPCResponse, 1)})
		case <-c.ctx.Done():
			return
		}
	}
}

// isFromCurrentLeader reports whether this node is a follower, and req comes from its leader in its current
// term. Raft raises its term before it votes, so this node had not voted in a later term when req arrived,
// which is all that a lease needs.
func (c *Consensus) isFromCurrentLeader(req *raft.AppendEntriesRequest) bool {
	_, leader := c.raft.LeaderWithID()
	return c.raft.State() == raft.Follower && leader != "" && string(leader) == string(req.ID) && c.raft.CurrentTerm() == req.Term
}

// passToMainLoop blocks until raft's main loop takes rpc, or the node stops.
func (c *Consensus) passToMainLoop(rpc raft.RPC) {
	select {
	case c.trans.incoming <- rpc:
	case <-c.ctx.Done():
		rpc.Respond(nil, ErrClosed)
	}
}
