package consensus

import "github.com/hashicorp/raft"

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
