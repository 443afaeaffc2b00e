package broker

import (
	"math"
	"sync"
	"time"
)

// All clients of a node share one way into the log, where a large item holds up whatever
// comes after it. So the large items of one user take turns: only a few are under way at a
// time.
const (
	largeItem  = 2 << 10
	largeUnder = 256 << 10 // bytes of a user's large items that may be under way, or one item
	largePause = 3         // times as long as the item took
	// slowTurn is the most that counts for each largeUnder bytes. An item that took longer has
	// waited for something else, such as an election.
	slowTurn = 100 * time.Millisecond
	// groupSize is what each group of a shared subscription adds to a message: the log has
	// to choose a member for each.
	groupSize = 128
	// stepSize is what each step adds that it takes to find whom a message reaches, where
	// there are more than fewSteps: filters with wildcards at many levels, by the thousand.
	stepSize = 64
	fewSteps = 256
)

// turns are the large items of one user that are under way into the log.
type turns struct {
	mu    sync.Mutex
	cond  sync.Cond
	bytes int
}

func newTurns() *turns {
	t := new(turns)
	t.cond.L = &t.mu
	return t
}

// begin waits for the turn of an item of so many bytes.
func (t *turns) begin(bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.bytes > 0 && t.bytes+bytes > largeUnder {
		t.cond.Wait()
	}
	t.bytes += bytes
}

func (t *turns) end(bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.bytes -= bytes
	t.cond.Broadcast()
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

// turn waits until the client may put an item of so many bytes into the log. done must be
// called when it is there, or is given up. While other users use the log as well, the next
// turn comes only after a pause: the disk writes each byte several times, and the others
// wait for its next sync.
func (c *client) turn(bytes int) (done func()) {
	if c.account == nil {
		return func() {}
	}
	c.uses()
	if bytes < largeItem {
		return func() {}
	}
	defer c.waits()()
	t := c.account.turns
	t.begin(bytes)
	began := time.Now()
	return func() {
		if !c.b.isShared() {
			t.end(bytes)
			return
		}
		took := min(time.Since(began), slowTurn*time.Duration(1+bytes/largeUnder))
		time.AfterFunc(largePause*took, func() { t.end(bytes) })
	}
}

// What small items of one user may be under way while other users use the node as well,
// in bytes: shared by its clients, but enough for each to go on.
const (
	smallUnder = 256 << 10
	leastUnder = 16 << 10
	smallItem  = 128 // what each item costs besides its bytes
)

// leaveWay has the reader wait until what its client has sent is in the log, where that is
// more than its share: everybody's next item comes behind it.
func (c *client) leaveWay(bytes int) {
	if c.account == nil || !c.b.isShared() {
		return
	}
	share := max(smallUnder/max(int(c.account.conns.Load()), 1), leastUnder)
	if int(c.underWay.Load())*(bytes+smallItem) > share {
		c.settled()
	}
}

// uses notes that the client's user puts something into the log, or sends much.
func (c *client) uses() {
	if c.b.user.Load() == c.account {
		return
	}
	// A user whose clients had all left comes back with another account.
	if last := c.b.user.Swap(c.account); last == nil || last.user == c.user {
		return
	}
	if now := c.b.tick.Load(); c.b.shared.Load() != now {
		c.b.shared.Store(now)
	}
}

// isShared reports whether several users use the node now.
func (b *Broker) isShared() bool {
	at := b.shared.Load()
	return at != 0 && b.tick.Load()-at <= int64(time.Second)
}

// muchRead is how much a client has sent at once that sends as fast as it can.
const muchRead = 32 << 10

// takeCore has the reader wait for a core when its client has sent much and other users use
// the node as well: the clients of one user leave one core to the others, who would be
// served late otherwise.
func (c *client) takeCore() {
	if c.in.w-c.in.r < muchRead || c.account == nil {
		return
	}
	c.uses()
	if c.b.isShared() {
		c.account.cores <- struct{}{}
		c.in.core = true
	}
}

// leaveCore ends takeCore. So does waits.
func (c *client) leaveCore() {
	if c.in.core {
		c.in.core = false
		<-c.account.cores
	}
}
