package consensus

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// contactTracker records when each follower last confirmed this node's term as leader. A response counts from
// when its request was sent.
//
// Raft's VerifyLeader counts any response that arrives after the call, even one to a heartbeat sent long
// before. A leader that was paused, or whose connections hung, finds such responses when it resumes, although
// a later leader may have led all that time.
type contactTracker struct {
	now func() time.Duration

	cmu     sync.Mutex
	last    map[raft.ServerID]contact
	stored  map[raft.ServerID]entryID // the last index that each follower has confirmed, and in which leader's term
	renewed chan struct{}             // closed when last changes; nil if no goroutine waits
}

// contact is a term that a follower has confirmed, and when the request that it answered was sent.
type contact struct {
	term   uint64
	sentAt time.Duration
}

func newContactTracker(now func() time.Duration) *contactTracker {
	return &contactTracker{now: now, last: map[raft.ServerID]contact{}, stored: map[raft.ServerID]entryID{}}
}

// recordResponse records a follower's response to a request that was sent at sentAt. A follower that rejects
// entries because its log differs still accepts the leader, but is not counted: the next heartbeat will be.
func (c *contactTracker) recordResponse(id raft.ServerID, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, sentAt time.Duration) {
	if !resp.Success || resp.Term > req.Term {
		return
	}
	c.cmu.Lock()
	defer c.cmu.Unlock()
	if index := req.PrevLogEntry + uint64(len(req.Entries)); index > 0 {
		c.stored[id] = entryID{index, req.Term}
	}
	if last := c.last[id]; last.term > req.Term || (last.term == req.Term && last.sentAt >= sentAt) {
		return
	}
	c.last[id] = contact{req.Term, sentAt}
	if c.renewed != nil {
		close(c.renewed)
		c.renewed = nil
	}
}

// confirmedSince reports whether a server has confirmed term in response to a request sent at or after t.
func (c *contactTracker) confirmedSince(id raft.ServerID, term uint64, t time.Duration) bool {
	c.cmu.Lock()
	defer c.cmu.Unlock()
	last, ok := c.last[id]
	return ok && last.term == term && last.sentAt >= t
}

// storedIndex returns up to which index a follower has confirmed the log of the leader of term, or 0.
func (c *contactTracker) storedIndex(id raft.ServerID, term uint64) uint64 {
	c.cmu.Lock()
	defer c.cmu.Unlock()
	if last := c.stored[id]; last.term == term {
		return last.index
	}
	return 0
}

// nextContact returns a channel that is closed when the next confirmation is recorded.
func (c *contactTracker) nextContact() <-chan struct{} {
	c.cmu.Lock()
	defer c.cmu.Unlock()
	if c.renewed == nil {
		c.renewed = make(chan struct{})
	}
	return c.renewed
}

// verifyRetryInterval is how often confirmLeadership asks raft for another heartbeat, because the first may
// have been in flight already.
const verifyRetryInterval = 100 * time.Millisecond

// confirmLeadership returns nil when a majority of the voters has confirmed the term in response to requests
// sent after the call began. That proves that no later leader had been elected when it began.
func (c *Consensus) confirmLeadership(ctx context.Context, lead *leadership) error {
	began := c.now()
	defer c.trans.heartbeats.suspend()()
	for {
		changed := c.trans.nextContact()
		if c.hasQuorumSince(lead.term, began) {
			return nil
		}
		c.requestHeartbeats()
		select {
		case <-changed:
		case <-time.After(verifyRetryInterval):
		case <-lead.ctx.Done():
			return ErrNotLeader
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// requestHeartbeats has raft send every follower a heartbeat soon. It does not wait, because the request goes
// through raft's main loop, which waits for the disk. The periodic heartbeats do not.
func (c *Consensus) requestHeartbeats() {
	if c.heartbeatsRequested.CompareAndSwap(false, true) {
		c.wg.Go(func() {
			defer c.heartbeatsRequested.Store(false)
			defer c.trans.heartbeats.suspend()()
			_ = c.raft.VerifyLeader().Error() // The responses are all that counts.
		})
	}
}

// hasQuorumSince reports whether a majority of the voters, counting this node, has confirmed term in response
// to requests sent at or after since.
func (c *Consensus) hasQuorumSince(term uint64, since time.Duration) bool {
	voters, have := 0, 0
	for _, s := range c.Servers() {
		if !s.Voter {
			continue
		}
		voters++
		if (s.Node == c.cfg.Node && s.Store == c.cfg.Store) || c.trans.confirmedSince(serverID(s.Node, s.Store), term, since) {
			have++
		}
	}
	return have > voters/2
}

// HasRecentContact reports whether a member has responded to a request that this node, as the leader, sent within
// the last d. It is true for the leader itself, and always false on a follower.
func (c *Consensus) HasRecentContact(node, store string, d time.Duration) bool {
	lead := c.lead.Load()
	if lead == nil {
		return false
	}
	return node == c.cfg.Node || c.trans.confirmedSince(serverID(node, store), lead.term, c.now()-d)
}
