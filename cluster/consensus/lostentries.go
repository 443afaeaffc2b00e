package consensus

import (
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// LostEntries is the proof that the cluster has lost committed entries: this node has them, and a leader's
// log has others in their place. That requires a voter which has forgotten what it stored, such as one that
// was reverted to a VM snapshot.
//
// This node may have the last copy, so it stops taking part in Raft until Recover is called.
type LostEntries struct {
	First uint64    `json:"first"`
	Last  uint64    `json:"last"`
	At    time.Time `json:"at"`
}

// Error implements error.
func (e *LostEntries) Error() string {
	return fmt.Sprintf("the cluster has lost the committed Raft log entries %d to %d, and this node has stopped to preserve them: "+
		"do not delete its data directory, and see the alarm entries_lost", e.First, e.Last)
}

// StopIfContradicted compares the term history of a leader or a quorum with the entries that this node knows
// to be committed. On a conflict the node leaves Raft, also across restarts. It reports whether it has left.
func (c *Consensus) StopIfContradicted(theirs TermHistory) bool {
	c.stopForLostEntries(c.findLostEntries(theirs))
	return c.lost.Load() != nil
}

// findLostEntries returns the range of this node's committed entries that theirs contradicts, or nil.
func (c *Consensus) findLostEntries(theirs TermHistory) *LostEntries {
	c.committed.mu.Lock()
	defer c.committed.mu.Unlock()
	ours := c.updateCommitted()
	first, found := ours.firstConflict(theirs)
	if !found {
		return nil
	}
	return &LostEntries{First: first, Last: ours.lastIndex(), At: time.Now()}
}

// stopForLostEntries records lost durably and disconnects the node from its peers, unless lost is nil. The
// handshake refuses new streams from then on.
func (c *Consensus) stopForLostEntries(lost *LostEntries) {
	if lost == nil || !c.lost.CompareAndSwap(nil, lost) {
		return
	}
	c.log.Error("stopped to protect acknowledged data", "err", lost)
	_ = c.layer.disconnect()               // the connections are of no further use
	_ = c.saveRecord(keyLostEntries, lost) // a failure ends the process
}

// refuseIfContradicted stops the node if rpc would replace committed entries; raft would truncate the log or
// install the snapshot without checking. Once stopped, it refuses every RPC. It reports whether it responded.
func (c *Consensus) refuseIfContradicted(rpc raft.RPC) bool {
	var theirs TermHistory
	var term uint64
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		theirs, term = termsOfAppend(req), req.Term
	case *raft.InstallSnapshotRequest:
		theirs, term = c.acceptOfferedTerms(req), req.Term
	}
	// A deposed leader may lack what was committed later. Our term is read after the history, so it
	// is at least the term in which that was committed.
	if lost := c.findLostEntries(theirs); lost != nil && term >= c.raft.CurrentTerm() {
		c.stopForLostEntries(lost)
	}
	lost := c.lost.Load()
	if lost != nil {
		rpc.Respond(nil, lost)
	}
	return lost != nil
}

// acceptOfferedTerms returns the term history that came with a snapshot, and keeps it for updateCommitted.
func (c *Consensus) acceptOfferedTerms(req *raft.InstallSnapshotRequest) TermHistory {
	var theirs TermHistory
	if json.Unmarshal(req.Peers, &theirs) != nil {
		theirs = nil // Only the last entry of the snapshot is known then.
	}
	c.committed.mu.Lock()
	defer c.committed.mu.Unlock()
	c.committed.offered = theirs.extend(TermSpan{Term: req.LastLogTerm, First: req.LastLogIndex, Last: req.LastLogIndex})
	return c.committed.offered
}

// termsTransport sends the leader's TermHistory with each snapshot, whose receiver could otherwise
// not tell whether the snapshot contains the entries that it has applied.
type termsTransport struct {
	fullTransport
	terms func() TermHistory
}

// InstallSnapshot implements raft.Transport. Raft ignores Peers, except in snapshots of version 0.
func (t termsTransport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) (err error) {
	if req.Peers, err = json.Marshal(t.terms()); err != nil {
		return err
	}
	return t.fullTransport.InstallSnapshot(id, target, req, resp, data)
}
