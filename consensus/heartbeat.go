package consensus

import (
	"time"

	"github.com/hashicorp/raft"
	"github.com/mqcluster/mqcluster/quiet"
)

// SetHeartbeatHandler implements raft.Transport. Raft handles a heartbeat on the
// goroutine of its connection, stores the term of a new leader there, panics where
// it cannot, and waits for none of that when it stops.
func (t *gatedTransport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if t.beginHeartbeat() {
			defer t.beats.Done()
			handle(rpc)
		}
	})
}

// beginHeartbeat adds one to beats, unless they have ended.
func (t *gatedTransport) beginHeartbeat() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.beatsEnded {
		t.beats.Add(1)
	}
	return !t.beatsEnded
}

// endHeartbeats blocks until raft handles no heartbeat any more; later ones get no
// answer.
func (t *gatedTransport) endHeartbeats() {
	t.mu.Lock()
	t.beatsEnded = true
	t.mu.Unlock()
	t.beats.Wait()
}

// keepStep holds a heartbeat until the process's next tick, so that one wake-up serves all
// followers. It does not where the follower would then hear nothing for longer than raft's own
// longest interval, or has not answered since hurry.
func (t *gatedTransport) keepStep(id raft.ServerID, req *raft.AppendEntriesRequest) {
	if len(req.Entries) > 0 || req.PrevLogEntry > 0 {
		return
	}
	t.mu.Lock()
	hurried, at := t.hurried, t.hurriedAt
	t.mu.Unlock()
	longest := t.silence / 5
	wait := quiet.Next(longest)
	if !t.since(id, req.Term, max(at, t.contacts.now()+wait-longest)) {
		return
	}
	select {
	case <-time.After(wait):
		signal(t.stepped)
	case <-hurried:
	case <-t.ctx.Done():
	}
}

// promptHeartbeats has raft begin the next heartbeats as soon as those of a tick have gone. They
// wait in keepStep all the same, and raft's own timers would wake the process in between.
func (c *Consensus) promptHeartbeats() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.trans.stepped:
			_ = c.raft.VerifyLeader().Error() // waited for, so that none pile up behind a slow disk
		}
	}
}

// hurry has the next heartbeat to each follower go at once.
func (t *gatedTransport) hurry() {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.hurried)
	t.hurried, t.hurriedAt = make(chan struct{}), t.contacts.now()+1 // later than any contact so far
}
