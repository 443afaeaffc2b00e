package consensus

import (
	"bytes"
	"fmt"
	"strconv"

	"github.com/hashicorp/raft"
)

// A node whose version is too old for the cluster gets no lease. It must not lead either, or it would grant itself
// one. So a pre-vote request carries the candidate's feature level after its address.

const levelSeparator = " level="

// withLevel returns a copy of req, which raft shares between goroutines, that names a feature level.
func withLevel(req *raft.RequestPreVoteRequest, level uint32) *raft.RequestPreVoteRequest {
	marked := *req
	marked.Addr = fmt.Appendf(nil, "%s%s%d", req.Addr, levelSeparator, level)
	return &marked
}

// refuseOldCandidate removes the level from a pre-vote request, and refuses the request if the level is too low. It
// reports whether it has responded.
func (c *Consensus) refuseOldCandidate(rpc raft.RPC) bool {
	req, ok := rpc.Command.(*raft.RequestPreVoteRequest)
	if !ok {
		return false
	}
	address, text, _ := bytes.Cut(req.Addr, []byte(levelSeparator))
	req.Addr = address
	level, _ := strconv.ParseUint(string(text), 10, 32) // A request without a level counts as level 0.
	err := c.deps.State.CheckNodeLevel(uint32(level))
	if err != nil {
		rpc.Respond(nil, err)
	}
	return err != nil
}

// recordTooOld notes that a node was refused a lease for its feature level.
func (g *leaseGranter) recordTooOld(node string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.progress.tooOld[node] = g.c.now()
}

// isTooOld reports whether a node was recently refused a lease for its feature level. The caller holds mu.
func (g *leaseGranter) isTooOld(node string) bool {
	at, refused := g.progress.tooOld[node]
	return refused && g.c.now()-at <= g.c.cfg.Lease
}
