package broker

import (
	"math"
	"sync"
	"sync/atomic"
)

// All clients of a node share one proposal queue, in which each command waits for the earlier ones. The node
// therefore limits the bytes in flight to the Raft log and divides them between its users. A user may use
// whatever the others leave, and always an equal share. The clients of a user above that wait in FIFO order.
const (
	// maxInflightBytes keeps the Raft log busy when nodes are 10 ms apart. More would only add delay.
	maxInflightBytes = 4 << 20
	// commandCost is the fixed cost of a command in addition to its size, expressed in bytes.
	commandCost = 512
	// shareGroupCost is added for each matching shared subscription group, for which apply picks a member.
	shareGroupCost = 128
	// matchStepCost is added for each trie step of matching the topic, if there are more than
	// maxFreeMatchSteps. That takes thousands of filters with wildcards at many levels.
	matchStepCost     = 64
	maxFreeMatchSteps = 256
)

// nodeInflight counts the bytes that the node has in flight to the Raft log, and the users that they belong
// to.
type nodeInflight struct {
	bytes atomic.Int64
	users atomic.Int64
}

// inflightQuota holds the bytes that one user has in flight to the Raft log, and its clients that wait for
// more.
type inflightQuota struct {
	mu      sync.Mutex
	bytes   int64
	waiting fifo[quotaWaiter]
}

// quotaWaiter is a client that waits to propose cost bytes. ready is closed when it may.
type quotaWaiter struct {
	cost  int64
	ready chan struct{}
}

// limit returns how many bytes the user may have in flight now. The caller holds t.mu.
func (t *inflightQuota) limit(all *nodeInflight) int64 {
	return max(maxInflightBytes-(all.bytes.Load()-t.bytes), maxInflightBytes/max(all.users.Load(), 1), 1)
}

// add counts cost bytes as in flight for the user and the node. The caller holds t.mu.
func (t *inflightQuota) add(all *nodeInflight, cost int64) {
	if t.bytes == 0 {
		all.users.Add(1)
	}
	t.bytes += cost
	all.bytes.Add(cost)
}

// acquire charges cost bytes to the quota. If the result is not nil, the command must wait until that channel
// is closed. A command of any size may start while some quota is left.
func (t *inflightQuota) acquire(all *nodeInflight, cost int64) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.waiting.len() == 0 && t.bytes < t.limit(all) {
		t.add(all, cost)
		return nil
	}
	ready := make(chan struct{})
	t.waiting.push(quotaWaiter{cost, ready})
	return ready
}

// release returns cost bytes to the quota and admits waiting clients. A user with waiting clients always has
// something in flight, so nothing else needs to wake them.
func (t *inflightQuota) release(all *nodeInflight, cost int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all.bytes.Add(-cost)
	if t.bytes -= cost; t.bytes == 0 {
		all.users.Add(-1)
	}
	if t.waiting.len() == 0 {
		return
	}
	// Waking a client for every single command would cost more than the command.
	if share := t.limit(all); t.bytes > share-share/8 {
		return
	}
	for t.waiting.len() > 0 && t.bytes < t.limit(all) {
		w := t.waiting.pop()
		t.add(all, w.cost)
		close(w.ready)
	}
}

// blockableReader is the reader of a client that may have to wait for something other than its socket.
type blockableReader interface{ markReaderBlocked() (done func()) }

// acquireQuota waits until the user's in-flight quota admits a command of the given size to the Raft log. The
// caller passes the result to releaseQuota when the command is applied or fails.
func (l *connLimiter) acquireQuota(c blockableReader, bytes int) (cost int64) {
	if l.account == nil {
		return 0
	}
	cost = int64(bytes + commandCost)
	if ready := l.shareAccount().quota.acquire(&l.b.inflight, cost); ready != nil {
		defer c.markReaderBlocked()()
		<-ready
	}
	return cost
}

// releaseQuota returns the result of acquireQuota to the user's in-flight quota.
func (l *connLimiter) releaseQuota(cost int64) {
	if cost > 0 {
		l.shareAccount().quota.release(&l.b.inflight, cost)
	}
}

// holdQuota calls acquireQuota and returns the function that releases it. It allocates, so is for rare
// commands.
func (l *connLimiter) holdQuota(c blockableReader, bytes int) (done func()) {
	cost := l.acquireQuota(c, bytes)
	return func() { l.releaseQuota(cost) }
}

// matchCost returns the cost of finding a topic's subscribers, in bytes of the in-flight quota. Matching
// during apply delays all other messages, so the publisher's reader estimates it in advance.
func (b *Broker) matchCost(t *cachedTopic) int {
	m, trie := &t.Value, b.trie.Load()
	if version := uint16(trie.Version()); m.walk.version != version {
		m.walk.version, m.walk.steps = version, uint16(min(trie.Steps(t.Name), math.MaxUint16))
	}
	bytes := shareGroupCost * b.deps.Log.Groups(t.Name, &m.groups)
	if m.walk.steps > maxFreeMatchSteps {
		bytes += matchStepCost * int(m.walk.steps)
	}
	return bytes
}

// minBusyReadBytes is the amount of buffered input from which a client counts as sending at full speed.
const minBusyReadBytes = 32 << 10

// acquireCore blocks a reader with much buffered input until fewer than GOMAXPROCS such readers of its user
// are running. The user can still use every core, but others do not queue behind hundreds of its goroutines.
func (l *connLimiter) acquireCore(buffered int) {
	if buffered >= minBusyReadBytes && l.account != nil {
		l.shareAccount().cores <- struct{}{}
		l.holdsCore = true
	}
}

// releaseCore frees the slot that acquireCore took, if any. The reader calls it before anything that may
// block.
func (l *connLimiter) releaseCore() {
	if l.holdsCore {
		l.holdsCore = false
		<-l.shareAccount().cores
	}
}
