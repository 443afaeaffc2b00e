package consensus

import (
	"slices"

	"github.com/hashicorp/raft"
)

// admitCandidate lets raft consider a candidate that is not a voter in this node's configuration. That
// configuration may be out of date if the candidate's log is ahead, and the Raft thesis (4.1) requires a vote
// then. Raft 1.8.0 refuses it, so that a quorum can stay without a leader for ever.
//
// The request's ID is therefore replaced by that of a known voter. Raft uses the ID for this check only, and
// records the vote by the candidate's address.
func (c *Consensus) admitCandidate(rpc raft.RPC) {
	var header *raft.RPCHeader
	var theirs entryID
	switch req := rpc.Command.(type) {
	case *raft.RequestPreVoteRequest:
		header, theirs = &req.RPCHeader, entryID{req.LastLogIndex, req.LastLogTerm}
	case *raft.RequestVoteRequest:
		header, theirs = &req.RPCHeader, entryID{req.LastLogIndex, req.LastLogTerm}
	default:
		return
	}
	voters := slices.DeleteFunc(c.Servers(), func(s Server) bool { return !s.Voter })
	known := slices.ContainsFunc(voters, func(s Server) bool { return serverID(s.Node, s.Store) == raft.ServerID(header.ID) })
	if known || len(voters) == 0 {
		return
	}
	if term, index := c.LastEntry(); theirs.term > term || theirs.term == term && theirs.index > index {
		header.ID = []byte(serverID(voters[0].Node, voters[0].Store))
	}
}
