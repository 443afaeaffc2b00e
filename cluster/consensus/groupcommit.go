package consensus

import (
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// groupCommit runs on the leader, and proposes the lingered batches of several nodes together, in one entry.
// The first batch waits briefly for the nodes that recently sent such batches.
type groupCommit struct {
	lingerDelay func() time.Duration // lingerPolicy.maxDelay
	// propose passes the batches to raft as one entry.
	propose func(batches [][]byte) (raft.ApplyFuture, error)

	mu   sync.Mutex
	seen map[string]time.Time // when each node's last batch arrived
	open *batchGroup          // the group that further batches join
}

// batchGroup holds the batches of one group commit. future and err are set when proposed is closed.
type batchGroup struct {
	batches  [][]byte
	proposed chan struct{}
	future   raft.ApplyFuture
	err      error
}

// activeNodeDelays is for how many linger delays after its last batch a node is still waited for. It must
// cover two commits between nodes that are 10 ms apart.
const activeNodeDelays = 9

func newGroupCommit(lingerDelay func() time.Duration, propose func([][]byte) (raft.ApplyFuture, error)) *groupCommit {
	return &groupCommit{lingerDelay: lingerDelay, propose: propose, seen: map[string]time.Time{}}
}

// join adds a node's batch to the open group, and returns its future once the group is proposed. That happens
// when the group is complete, or a quarter of the linger delay after its first batch.
func (c *groupCommit) join(node string, batch []byte) (raft.ApplyFuture, error) {
	now, delay := time.Now(), c.lingerDelay()
	c.mu.Lock()
	maps.DeleteFunc(c.seen, func(_ string, at time.Time) bool { return now.Sub(at) > activeNodeDelays*delay })
	c.seen[node] = now
	if c.open == nil {
		c.open = &batchGroup{proposed: make(chan struct{})}
	}
	g, i := c.open, len(c.open.batches)
	g.batches = append(g.batches, batch)
	complete := len(g.batches) >= len(c.seen)
	c.mu.Unlock()
	switch {
	case complete:
		c.flush(g)
	case i == 0:
		select {
		case <-g.proposed:
		case <-time.After(delay / 4):
			c.flush(g)
		}
	}
	<-g.proposed
	return g.future, g.err
}

// flush proposes g, unless another goroutine does.
func (c *groupCommit) flush(g *batchGroup) {
	c.mu.Lock()
	if c.open != g {
		c.mu.Unlock()
		return
	}
	c.open = nil
	c.mu.Unlock()
	g.future, g.err = c.propose(g.batches)
	close(g.proposed)
}

// proposeBatch passes the batch in buf[entryHeadroom:] to raft as an entry of its own. Raft keeps buf.
func (c *Consensus) proposeBatch(lead *leadership, buf []byte) (raft.ApplyFuture, error) {
	return c.propose(lead, func(stamp int64) ([]byte, error) { return wrapInEntry(buf, stamp), nil })
}

// proposeGroup passes batches to raft as one entry.
func (c *Consensus) proposeGroup(lead *leadership, batches [][]byte) (raft.ApplyFuture, error) {
	if len(batches) == 1 {
		return c.proposeBatch(lead, batches[0])
	}
	f, err := c.propose(lead, func(stamp int64) ([]byte, error) { return joinInEntry(batches, stamp), nil })
	if err != nil {
		return nil, err
	}
	return newSharedFuture(f), nil
}

// sharedFuture lets several goroutines wait for one entry, which raft's own future does not allow.
type sharedFuture struct {
	raft.ApplyFuture
	turn chan struct{} // not a mutex, because the simulation's clock stops while a goroutine waits for one
}

func newSharedFuture(f raft.ApplyFuture) sharedFuture { return sharedFuture{f, make(chan struct{}, 1)} }

func (f sharedFuture) Error() error {
	f.turn <- struct{}{}
	defer func() { <-f.turn }()
	return f.ApplyFuture.Error()
}
