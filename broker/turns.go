package broker

import (
	"math"
	"sync"
	"sync/atomic"
)

// All clients of a node share one path into the log, where each item waits for those before it.
// The node therefore limits the bytes in flight and divides them between its users: a user may
// have whatever the others leave unused, and always an equal share. Only the clients of a user
// who has more than that wait, in the order in which they came.
const (
	// logWindow is what keeps the log busy when nodes are 10 ms apart. More would only add delay.
	logWindow = 4 << 20
	// itemCost is what an item costs the log apart from its size, expressed in bytes.
	itemCost = 512
	// groupSize is what each group of a shared subscription adds to a message: the log has
	// to choose a member for each.
	groupSize = 128
	// stepSize is what each step adds that it takes to find whom a message reaches, where
	// there are more than fewSteps: filters with wildcards at many levels, by the thousand.
	stepSize = 64
	fewSteps = 256
)

// logLoad is what all users of a node have in flight.
type logLoad struct {
	bytes atomic.Int64
	users atomic.Int64
}

// turns is what one user has in flight, and the clients that wait to add to it.
type turns struct {
	mu      sync.Mutex
	bytes   int64
	waiting fifo[turnWaiter]
}

type turnWaiter struct {
	cost  int64
	ready chan struct{}
}

// share is how much the user may have in flight now. The caller holds t.mu.
func (t *turns) share(all *logLoad) int64 {
	return max(logWindow-(all.bytes.Load()-t.bytes), logWindow/max(all.users.Load(), 1), 1)
}

func (t *turns) add(all *logLoad, cost int64) {
	if t.bytes == 0 {
		all.users.Add(1)
	}
	t.bytes += cost
	all.bytes.Add(cost)
}

// begin counts an item as in flight. Unless the result is nil, the item must wait until that
// channel is closed. An item of any size may start while some of the share is left.
func (t *turns) begin(all *logLoad, cost int64) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.waiting.len() == 0 && t.bytes < t.share(all) {
		t.add(all, cost)
		return nil
	}
	ready := make(chan struct{})
	t.waiting.push(turnWaiter{cost, ready})
	return ready
}

// end takes an item out of flight. A user with waiting clients has something in flight, so
// this is the only place that needs to wake them.
func (t *turns) end(all *logLoad, cost int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	all.bytes.Add(-cost)
	if t.bytes -= cost; t.bytes == 0 {
		all.users.Add(-1)
	}
	if t.waiting.len() == 0 {
		return
	}
	// Waking a client for each single item would cost more than the item.
	if share := t.share(all); t.bytes > share-share/8 {
		return
	}
	for t.waiting.len() > 0 && t.bytes < t.share(all) {
		w := t.waiting.pop()
		t.add(all, w.cost)
		close(w.ready)
	}
}

// awaitShare waits until the client may put an item of so many bytes into the log. The result
// must be passed to endShare when the item is applied or given up.
func (c *client) awaitShare(bytes int) (cost int64) {
	if c.account == nil {
		return 0
	}
	cost = int64(bytes + itemCost)
	if ready := c.account.turns.begin(&c.b.logLoad, cost); ready != nil {
		defer c.waits()()
		<-ready
	}
	return cost
}

func (c *client) endShare(cost int64) {
	if cost > 0 {
		c.account.turns.end(&c.b.logLoad, cost)
	}
}

// turn is awaitShare for items that are rare enough to afford a closure.
func (c *client) turn(bytes int) (done func()) {
	cost := c.awaitShare(bytes)
	return func() { c.endShare(cost) }
}

// effort is what it takes to find whom a message of a topic reaches, as if that were bytes
// of the message. Everybody's messages wait while it is done, so its publisher finds out first.
func (b *Broker) effort(t *matched) int {
	m, trie := &t.Value, b.trie.Load()
	if version := uint16(trie.Version()); m.walk.version != version {
		m.walk.version, m.walk.steps = version, uint16(min(trie.Steps(t.Name), math.MaxUint16))
	}
	bytes := groupSize * b.deps.Log.Groups(t.Name, &m.groups)
	if m.walk.steps > fewSteps {
		bytes += stepSize * int(m.walk.steps)
	}
	return bytes
}

// muchRead is how much a client has sent at once that sends as fast as it can.
const muchRead = 32 << 10

// takeCore limits the busy readers of one user to the number of cores. They can still use the
// whole machine, but another user's client does not queue for a core behind hundreds of them.
func (c *client) takeCore() {
	if c.in.w-c.in.r >= muchRead && c.account != nil {
		c.account.cores <- struct{}{}
		c.in.core = true
	}
}

// leaveCore ends takeCore. It comes before anything that may block.
func (c *client) leaveCore() {
	if c.in.core {
		c.in.core = false
		<-c.account.cores
	}
}
