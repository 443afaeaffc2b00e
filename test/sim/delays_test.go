package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/cluster/consensus"
	"github.com/mqcluster/mqcluster/test/support/memnet"
)

// The faults of this file only delay. One TCP connection can wait for a retransmission while
// others between the same hosts go on, so requests overtake each other.

// jam is a set of held directions of one node's connections.
type jam struct {
	node string

	mu   sync.Mutex
	rng  *rand.Rand
	held []*memnet.Stream
}

// jam registers a jam, which also catches some of the connections that are opened while it lasts.
func (n *network) jam(node string, seed uint64) *jam {
	j := &jam{node: node, rng: rand.New(rand.NewPCG(seed, 3))}
	n.jams.Store(j, nil)
	return j
}

// addToJams lets each jam of either end hold the requests of a new connection between nodes.
func (n *network) addToJams(conn *memnet.Conn) {
	for key := range n.jams.Range {
		if j := key.(*jam); conn.Host() != clientHost && (j.node == conn.Host() || j.node == conn.Peer()) {
			j.hold(conn.Outgoing(), 0.5)
		}
	}
}

// clear ends a jam, one connection after the other in random order.
func (n *network) clear(j *jam, gap time.Duration) {
	n.jams.Delete(j)
	for j.release(nil) {
		time.Sleep(gap)
	}
}

// hold holds h, with a probability.
func (j *jam) hold(h *memnet.Stream, chance float64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.rng.Float64() < chance {
		h.Hold()
		j.held = slices.Insert(j.held, j.rng.IntN(len(j.held)+1), h)
	}
}

// release lets a random one of those go for which is holds (nil: any), and reports whether there was one.
func (j *jam) release(is func(*memnet.Stream) bool) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	i := slices.IndexFunc(j.held, func(h *memnet.Stream) bool { return is == nil || is(h) })
	if i < 0 {
		return false
	}
	j.held[i].Release()
	j.held = slices.Delete(j.held, i, i+1)
	return true
}

// delayConnections holds some of a node's connections, each in one direction or both.
func delayConnections(r *rand.Rand) step {
	name, pick := victim(r)
	d, gap := between(r, 20*time.Millisecond, 1500*time.Millisecond), between(r, 0, 50*time.Millisecond)
	if r.IntN(8) == 0 {
		d += 5 * time.Second // raft gives up a request and repeats it; the first arrives later
	}
	seed, chance := r.Uint64(), 0.1+r.Float64()/2
	return step{text: fmt.Sprintf("%.0f%% of the connections of %s wait for %v and clear %v apart", 100*chance, name, d, gap), do: func(c *cluster) {
		n := pick(c)
		if n == "" {
			return
		}
		c.while("some connections of "+n+" wait", nodes(), func() {
			j := c.net.jam(n, seed)
			for _, conn := range c.net.Conns(n, "") {
				if conn.Peer() != clientHost {
					j.hold(conn.Incoming(), chance)
					j.hold(conn.Outgoing(), chance)
				}
			}
			time.Sleep(d)
			c.net.clear(j, gap)
		})
	}}
}

// jamLeader holds all connections of the leader. Old answers trickle in, so that it still leads
// when the others have elected a successor. Then the connections clear in random order.
func jamLeader(r *rand.Rand) step {
	pace, linger := between(r, 120*time.Millisecond, 190*time.Millisecond), between(r, 20*time.Millisecond, 60*time.Millisecond)
	seed := r.Uint64()
	return step{text: fmt.Sprintf("the leader is jammed, with answers every %v, until %v after another one leads", pace, linger), do: func(c *cluster) {
		n := c.leader()
		if n == "" {
			return
		}
		c.while(n+" is jammed", nodes(), func() {
			j := c.net.jam(n, seed)
			answers := j.holdAll(c.net)
			for i, wait := 0, pace-jamStage; i < 6 && await(wait, c.succeeded(n)) != nil; i, wait = i+1, pace {
				for range 2 {
					j.release(func(h *memnet.Stream) bool { return answers[h] && h.Buffered() > 0 })
				}
			}
			time.Sleep(linger)
			c.net.clear(j, 200*time.Microsecond)
		})
	}}
}

// jamStage is the time between the stages of a jam: raft's longest pause between heartbeats.
const jamStage = 40 * time.Millisecond

// holdAll holds requests to the node, then answers to its raft requests, which it returns, and
// last what it sends.
func (j *jam) holdAll(n *network) (answers map[*memnet.Stream]bool) {
	answers = map[*memnet.Stream]bool{}
	for _, conn := range n.Conns(j.node, "") {
		if conn.RemoteAddr().String() == listenAddress(conn.Peer(), consensus.ProtoRaft) {
			answers[conn.Incoming()] = true
		} else {
			j.hold(conn.Incoming(), 1)
		}
	}
	time.Sleep(2 * jamStage)
	for h := range answers {
		j.hold(h, 1)
	}
	time.Sleep(jamStage)
	for _, conn := range n.Conns(j.node, "") {
		j.hold(conn.Outgoing(), 1)
	}
	return answers
}

// succeeded is the condition that another node than old leads.
func (c *cluster) succeeded(old string) func() error {
	return func() error {
		for _, n := range others(old) {
			if p := c.node(n); p != nil && p.consensus.IsLeader() {
				return nil
			}
		}
		return errors.New("no other node leads")
	}
}

// slowDisks makes each write of some followers' logs slow, up to twice the heartbeat timeout.
func slowDisks(r *rand.Rand) step {
	slow := pickNodes(r.Perm(5)[:1+r.IntN(5)])
	write, d := between(r, 10*time.Millisecond, 400*time.Millisecond), between(r, 200*time.Millisecond, 2*time.Second)
	what := fmt.Sprintf("a write takes %v on the followers among %v", write, slow)
	return step{text: fmt.Sprintf("%s for %v", what, d), do: func(c *cluster) {
		c.while(what, nodes(), func() {
			for _, n := range slow {
				if p := c.node(n); p != nil {
					p.slowWrite.Add(int64(write))
					defer p.slowWrite.Add(-int64(write))
				}
			}
			time.Sleep(d)
		})
	}}
}

func (p *process) awaitCPU() { time.Sleep(time.Duration(p.slowApply.Load())) }

// sync takes as long as a write to the log.
func (p *process) sync() {
	d := p.c.plan.fsync + time.Duration(p.slowDisk.Load())
	if slow := p.slowWrite.Load(); slow > 0 && !p.consensus.IsLeader() {
		d += time.Duration(slow)
	}
	time.Sleep(d)
}
