package consensus

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/hashicorp/raft"
)

// A follower that has a snapshot at index S has no entries up to S, and raft 1.8.0 forgets that it knows
// them. An append that begins at or before S, which a leader resends after a lost response, is refused
// because its previous entry is missing. The leader then sends a snapshot, perhaps an older one. The follower
// installs it over a newer state and deletes its whole log, including entries that it has acknowledged, but
// keeps the old last index. From then on it refuses everything, or stores the next entries after a gap.
//
// Entries up to S are committed, and a leader of the current term has the same ones. So such an append is
// trimmed to the entries after S. A snapshot that covers only applied entries, or whose last entry is in the
// log, is acknowledged but not installed: as in the Raft paper, the entries that follow it are kept.

// entryID identifies a Raft log entry by its index and term.
type entryID struct{ index, term uint64 }

// staleRequestFilter sits between the transport and raft. It trims appends that overlap this node's snapshot,
// and acknowledges snapshots that the node does not need, because raft 1.8.0 mishandles both.
type staleRequestFilter struct {
	snapshotEnd func() *entryID // the last entry of the newest snapshot on disk, or nil
	applied     func() uint64
	term        func() (uint64, error)
	onStall     func()              // closes the connection of a snapshot that has stopped arriving
	intercept   func(raft.RPC) bool // sees each request first, and reports whether it has responded; optional
	log         interface {
		GetLog(index uint64, l *raft.Log) error
	}
}

// serve filters the requests from in, and passes those that it has not answered to out, until done is closed.
func (s staleRequestFilter) serve(in <-chan raft.RPC, out chan<- raft.RPC, done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case rpc := <-in:
			if rpc.Reader != nil {
				rpc.Reader = withStallTimeout(rpc.Reader, s.onStall)
			}
			_, install := rpc.Command.(*raft.InstallSnapshotRequest)
			if install && !awaitMainLoop(out, done) {
				return
			}
			if s.intercept != nil && s.intercept(rpc) || s.trimOrAnswer(rpc) {
				continue
			}
			select {
			case out <- rpc:
			case <-done:
				return
			}
			if install && !awaitMainLoop(out, done) {
				return
			}
		}
	}
}

// awaitMainLoop returns true when raft has finished the earlier requests. A snapshot needs that before it is judged,
// because an append in progress may store the entries that make it obsolete. So does the request after a snapshot:
// an append that was trimmed to the previous snapshot would be stored in the emptied log, and leave a gap.
// Raft takes one request at a time from out, which has no buffer, and rejects an empty one without any effect.
func awaitMainLoop(out chan<- raft.RPC, done <-chan struct{}) bool {
	select {
	case out <- raft.RPC{RespChan: make(chan raft.RPCResponse, 1)}:
		return true
	case <-done:
		return false
	}
}

// trimOrAnswer trims an append that overlaps the snapshot, or responds to an InstallSnapshot that is not
// needed. It reports whether it has responded.
func (s staleRequestFilter) trimOrAnswer(rpc raft.RPC) bool {
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		// A snapshot counts only once the state has reached it.
		if p := s.snapshotEnd(); p != nil && p.index <= s.applied() {
			p.trimAppend(req)
		}
	case *raft.InstallSnapshotRequest:
		return s.ackKnownSnapshot(rpc, req)
	}
	return false
}

// trimAppend removes from req the entries that a snapshot ending at p covers. It also clears the previous
// entry, so that raft does not look that up; the first remaining entry follows the snapshot.
func (p *entryID) trimAppend(req *raft.AppendEntriesRequest) {
	switch {
	case req.PrevLogEntry > p.index:
		return
	case req.PrevLogEntry == p.index && req.PrevLogTerm != p.term:
		return // no legitimate leader has such a log
	}
	req.Entries = slices.DeleteFunc(req.Entries, func(l *raft.Log) bool { return l.Index <= p.index })
	req.PrevLogEntry, req.PrevLogTerm = 0, 0
}

// ackKnownSnapshot acknowledges a snapshot whose entries this node already has, without installing it, and
// reports whether it has responded. It refuses one from a term that this node has not seen yet: the leader's
// heartbeats bring that term, and the leader tries again.
func (s staleRequestFilter) ackKnownSnapshot(rpc raft.RPC, req *raft.InstallSnapshotRequest) bool {
	var last raft.Log
	if req.LastLogIndex > s.applied() && (s.log.GetLog(req.LastLogIndex, &last) != nil || last.Term != req.LastLogTerm) {
		return false
	}
	term, err := s.term()
	if err == nil && req.Term < term {
		return false // raft refuses it for its term
	}
	if err == nil && req.Term > term {
		err = errors.New("this node has not seen its term yet")
	}
	// The data must be consumed, because the next request follows it on the stream.
	if _, read := io.Copy(io.Discard, rpc.Reader); read != nil {
		err = errors.Join(err, read)
	}
	if err != nil {
		rpc.Respond(nil, fmt.Errorf("snapshot at entry %d: %w", req.LastLogIndex, err))
		return true
	}
	rpc.Respond(&raft.InstallSnapshotResponse{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term, Success: true,
	}, nil)
	return true
}
