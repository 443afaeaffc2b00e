package consensus

import "github.com/hashicorp/raft"

// announce tells the followers at once that an entry is committed, where no other is about to
// follow and tell them. Raft would, one or two CommitTimeouts later.
func (t *gatedTransport) announce(committed point) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if committed.index != t.last {
		return
	}
	t.announced = committed
	for id := range t.peers {
		t.notify(id)
	}
}

// notify sends the empty append that raft would send, if the follower's log ends with the
// announced entry. Should that fail, raft's own does its work. mu is held.
func (t *gatedTransport) notify(id raft.ServerID) {
	p := t.peers[id]
	if p.last != t.announced || p.commit >= p.last.index {
		return
	}
	t.notices.Go(func() {
		req := raft.AppendEntriesRequest{RPCHeader: p.header, Term: p.term, PrevLogEntry: p.last.index, PrevLogTerm: p.last.term, LeaderCommitIndex: p.last.index}
		var resp raft.AppendEntriesResponse
		if t.NetworkTransport.AppendEntries(id, p.target, &req, &resp) != nil || !resp.Success {
			return
		}
		t.mu.Lock()
		defer t.mu.Unlock()
		if now := t.peers[id]; now.term == p.term && now.last == p.last {
			now.commit = p.last.index
			t.peers[id] = now
		}
	})
}
