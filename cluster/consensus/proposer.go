package consensus

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

const (
	// maxPartialInFlight is how many batches may be in flight before one that is not full waits for them. With
	// more, a busy node makes many small entries, and an entry costs as much as about 30 commands.
	maxPartialInFlight = 1
	// maxQoS2InFlight is the same limit for a batch that holds a step of a QoS 2 exchange.
	maxQoS2InFlight = 4
	// These limit the batches in flight. With large messages the bytes decide: they have to cover a commit
	// between distant nodes, which takes about 50 ms under load.
	maxWindowBatches = 128
	maxWindowBytes   = 8 << 20
	// These limit the commands that wait to be sent.
	maxQueuedCommands = 16384
	maxQueuedBytes    = 16 << 20
)

// proposer collects this node's commands into numbered batches, sends them to the leader, and keeps them
// until they are applied here.
//
// A command is queued (its batch has no number), in flight (numbered and given to a route) or done. A batch
// is numbered when it is first sent, so one without a number provably never reached the Raft log.
type proposer struct {
	c *Consensus

	// doneMu is held while done callbacks run, to keep their order across goroutines. It is taken before mu.
	doneMu sync.Mutex

	// These hold maxPartialInFlight, maxWindowBatches and maxQueuedCommands. Tests set other values.
	maxPartial, maxBatches, maxCommands int

	mu          sync.Mutex
	space       sync.Cond // signalled when the queue has capacity, or closed is set
	queue       []*batch  // all but the last are full
	items       int       // commands in queue
	bytes       int       // their size
	spares      [][]byte  // buffers for later batches
	window      []*batch  // in flight, by number without gaps
	windowBytes int
	next        int    // offset in window of the next batch to send on this route
	last        uint64 // number of the last batch
	incarnation uint64
	rerouted    bool // the route must be reopened
	closed      bool
	dropping    bool          // the callbacks of abandoned queued commands are running
	idle        chan struct{} // closed when nothing is queued or in flight; nil unless draining

	linger      *lingerPolicy
	lingerTimer *time.Timer // wakes the sender when a batch has lingered enough
	timerAt     time.Time   // when lingerTimer fires

	progressAt    time.Time // when the oldest batch in flight last made progress
	resendTimeout time.Duration
	// stream is the connection of the last streamRoute, and streamDelivered what isSending last saw of it.
	stream          *stallConn
	streamDelivered int64
	gapNumber       uint64
	gapAt           time.Time
	unavailableAt   time.Time // since when there has been no leader or no lease, or zero
	wake            chan struct{}
	sendFailures    int // consecutive, for the backoff between attempts
	refused         int // routes that ended since anything was applied or the leader changed
}

func newProposer(c *Consensus) *proposer {
	p := &proposer{
		c: c, wake: make(chan struct{}, 1), resendTimeout: c.cfg.ResendTimeout,
		maxPartial: maxPartialInFlight, maxBatches: maxWindowBatches, maxCommands: maxQueuedCommands,
	}
	p.space.L = &p.mu
	p.linger, p.lingerTimer = newLingerPolicy(c.cfg.Gather), time.NewTimer(0)
	return p
}

func (p *proposer) wakeSender() { wakeup.Signal(p.wake) }

// submit is enqueue, except that it passes an error to done.
func (p *proposer) submit(ctx context.Context, broken *atomic.Bool, item *logpb.Item, done func(fsm.Result)) {
	if err := p.enqueue(ctx, broken, item, done); err != nil {
		p.c.metrics.failed.WithLabelValues("not_proposed").Inc()
		done(fsm.Result{Err: err})
	}
}

// enqueue adds a command to the queue, and blocks while that is full. It returns ErrNotProposed if ctx ends,
// the proposer is closed, the command is too large, or broken is set. broken may be nil; it is read after the
// callbacks of all commands that were given up earlier have run.
func (p *proposer) enqueue(ctx context.Context, broken *atomic.Bool, item *logpb.Item, done func(fsm.Result)) error {
	size := fsm.ItemSize(item) + 8
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.hasCapacity(size) {
		defer context.AfterFunc(ctx, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.space.Broadcast()
		})()
		for !p.hasCapacity(size) && !p.closed && ctx.Err() == nil {
			p.space.Wait()
		}
	}
	if p.closed || ctx.Err() != nil || size > maxFrameBytes-1024 || broken != nil && broken.Load() {
		return fsm.ErrNotProposed
	}
	var tail *batch
	if n := len(p.queue); n > 0 && p.queue[n-1].fits(size) {
		tail = p.queue[n-1]
	} else {
		tail = p.newBatch(size)
	}
	if err := tail.add(item, done); err != nil {
		return err
	}
	if len(tail.dones) == 1 {
		p.queue = append(p.queue, tail)
	}
	p.linger.recordCommand(tail, item)
	p.items++
	p.bytes += size
	tail.queuedBytes += size
	if p.shouldSend() {
		p.wakeSender()
	}
	return nil
}

// These limit the buffers that are kept for reuse, so that a new batch need not grow by repeated copying.
const (
	maxSpares     = 16
	maxSpareBytes = 2 * maxBatchBytes
)

// newBatch returns an empty batch whose first command has the given size. The caller holds mu.
func (p *proposer) newBatch(size int) *batch {
	if size > maxBatchBytes {
		return newLargeBatch(p.c.cfg.Node, size)
	}
	b := &batch{createdAt: time.Now()}
	if n := len(p.spares); n > 0 {
		b.items, p.spares = p.spares[n-1], p.spares[:n-1]
	}
	return b
}

// recycleBuffer keeps b for a later batch, unless it is too large or there are enough. The caller holds mu.
func (p *proposer) recycleBuffer(b []byte) {
	if b != nil && len(p.spares) < maxSpares && cap(b) <= maxSpareBytes {
		p.spares = append(p.spares, b)
	}
}

// hasCapacity reports whether a command of the given size may be queued now. The caller holds mu.
func (p *proposer) hasCapacity(size int) bool {
	return !p.dropping && (p.items == 0 || p.items < p.maxCommands && p.bytes+size <= maxQueuedBytes)
}

// shouldSend reports whether the first queued batch is to be sent now. If it is to linger, the sender is
// woken when that ends. The caller holds mu.
func (p *proposer) shouldSend() bool {
	if len(p.queue) == 0 || p.incarnation == 0 {
		return false
	}
	head := p.queue[0]
	switch n := p.countAwaited(); {
	case n == 0:
		// Batches whose results were skipped by a snapshot are not waited for: only the result of a later batch
		// can show that they were applied.
		return len(p.queue) > 1 || !p.wakeSenderAt(p.linger.lingerUntil(head))
	case len(p.window) >= p.maxBatches || p.windowBytes+len(head.items) > maxWindowBytes:
		return false
	case n < p.maxPartial || len(p.queue) > 1 || head.isFull():
		return true
	default:
		return head.qos2 && n < maxQoS2InFlight && !p.wakeSenderAt(p.linger.qos2SendAt())
	}
}

// wakeSenderAt reports whether to is in the future, and if so sets the linger timer to it. mu is held.
func (p *proposer) wakeSenderAt(to time.Time) bool {
	if to.IsZero() {
		return false
	}
	rest := time.Until(to)
	if rest > 0 && !to.Equal(p.timerAt) {
		p.timerAt = to
		p.lingerTimer.Reset(rest)
	}
	return rest > 0
}

// countAwaited returns how many batches in flight have callbacks that have not run. The caller holds mu.
func (p *proposer) countAwaited() (n int) {
	for _, b := range p.window {
		if b.reported < len(b.dones) {
			n++
		}
	}
	return n
}

// nextToSend returns the next batch to resend, or else numbers the first queued batch and moves it to the
// window. It returns nil if there is nothing to send now.
func (p *proposer) nextToSend() *batch {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next < len(p.window) {
		b := p.window[p.next]
		p.next++
		if b.sent {
			p.c.metrics.resent.Inc()
		}
		b.sent, b.grouped = true, false
		return b
	}
	if !p.shouldSend() {
		return nil
	}
	b, now := p.queue[0], time.Now()
	b.grouped = len(p.queue) == 1 && (p.linger.shouldLinger(b) || p.linger.shouldGroupQoS2(b))
	p.linger.recordSend(b, now)
	p.lingerTimer.Stop()
	p.timerAt = time.Time{}
	p.queue[0] = nil
	p.queue = p.queue[1:]
	p.items -= len(b.dones)
	p.bytes -= b.queuedBytes
	p.space.Broadcast()
	if len(p.window) == 0 {
		p.progressAt = now
		p.resendTimeout = p.c.cfg.ResendTimeout
	}
	p.last++
	p.recycleBuffer(b.seal(p.c.cfg.Node, p.incarnation, p.last))
	b.sent = true
	p.window = append(p.window, b)
	p.windowBytes += len(b.frame)
	p.next = len(p.window)
	p.c.metrics.batches.Inc()
	p.c.metrics.batchSize.Observe(float64(len(b.dones)))
	return b
}

// longestWait returns for how long the oldest batch in flight that is awaited has been so, or 0.
func (p *proposer) longestWait() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range p.window {
		if b.reported < len(b.dones) {
			return time.Since(b.sentAt)
		}
	}
	return 0
}

// handleResult runs the callback of a command that was applied here, given its batch number and its offset in
// the batch. Earlier commands without a result fail with ErrUnknown. It runs on the apply goroutine.
func (p *proposer) handleResult(number uint64, item int, r fsm.Result) {
	p.doneMu.Lock()
	defer p.doneMu.Unlock()
	p.mu.Lock()
	// Any earlier batches were applied in entries that a snapshot skipped.
	lost := p.removeBefore(number)
	var done func(fsm.Result)
	if len(p.window) > 0 && p.window[0].number == number {
		b := p.window[0]
		if item == 0 { // the other commands are in the same entry
			p.progressAt = time.Now()
			p.resendTimeout = p.c.cfg.ResendTimeout
			p.refused = 0
			p.linger.recordCommit(b, p.progressAt)
		}
		if item < len(b.dones) {
			if item >= b.reported {
				lost = append(lost, b.dones[b.reported:item]...)
				done = b.dones[item]
				b.reported = item + 1
			}
			if item == len(b.dones)-1 {
				p.c.metrics.latency.Observe(time.Since(b.createdAt).Seconds())
				p.removeOldest()
			}
		}
	}
	p.mu.Unlock()
	p.failCallbacks(lost, fsm.ErrUnknown)
	if done != nil {
		done(r)
	}
}

// removeOldest removes the oldest batch from the window, because it has been applied. The caller holds mu.
func (p *proposer) removeOldest() {
	p.linger.recordApplied(len(p.window[0].dones), time.Now())
	p.windowBytes -= len(p.window[0].frame)
	p.window[0] = nil
	p.window = p.window[1:]
	p.next = max(0, p.next-1)
	if p.shouldSend() {
		p.wakeSender()
	}
	p.signalIfIdle()
}

// signalIfIdle wakes drain if nothing is queued or in flight. The caller holds mu.
func (p *proposer) signalIfIdle() {
	if p.idle != nil && len(p.window) == 0 && len(p.queue) == 0 {
		close(p.idle)
		p.idle = nil
	}
}

// removeBefore removes the batches before number from the window, and returns their callbacks that have not
// run. The caller holds mu.
func (p *proposer) removeBefore(number uint64) []func(fsm.Result) {
	var lost []func(fsm.Result)
	for len(p.window) > 0 && p.window[0].number < number {
		b := p.window[0]
		lost = append(lost, b.dones[b.reported:]...)
		p.removeOldest()
	}
	return lost
}

// handleGap resends the batches from number on, because apply has refused one that came out of order and
// expects that number. Every refused batch causes such an event, so quick repeats for one number are ignored.
func (p *proposer) handleGap(number uint64) {
	p.doneMu.Lock()
	defer p.doneMu.Unlock()
	p.mu.Lock()
	lost := p.removeBefore(number)
	again := number == p.gapNumber && time.Since(p.gapAt) < p.c.cfg.ResendTimeout/4
	if len(p.window) > 0 && p.window[0].number == number && !again {
		p.gapNumber, p.gapAt = number, time.Now()
		p.next = 0
		p.wakeSender()
	}
	p.mu.Unlock()
	p.failCallbacks(lost, fsm.ErrUnknown)
}

// beginIncarnation starts to send batches for a new incarnation (run) of this node, numbered from 1.
func (p *proposer) beginIncarnation(incarnation session.Pos) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.incarnation = uint64(incarnation)
	p.last, p.next, p.gapNumber = 0, 0, 0
	p.rerouted = true
	p.wakeSender()
}

// endIncarnation drops the batches in flight and fails their commands with ErrUnknown, because apply refuses
// the batches of an incarnation that has ended. Queued commands stay for the next one.
func (p *proposer) endIncarnation() {
	p.doneMu.Lock()
	defer p.doneMu.Unlock()
	p.mu.Lock()
	lost := p.takeInFlightCallbacks()
	p.window, p.windowBytes, p.next = nil, 0, 0
	p.incarnation = 0
	p.signalIfIdle()
	p.mu.Unlock()
	p.failCallbacks(lost, fsm.ErrUnknown)
}

// handleRestore fails the commands in flight with ErrUnknown, because a snapshot may have skipped their
// results. The batches stay and are resent: any that were not applied must be applied before later ones can.
func (p *proposer) handleRestore() {
	p.doneMu.Lock()
	defer p.doneMu.Unlock()
	p.mu.Lock()
	lost := p.takeInFlightCallbacks()
	p.next = 0
	p.wakeSender()
	p.mu.Unlock()
	p.failCallbacks(lost, fsm.ErrUnknown)
}

// takeInFlightCallbacks returns the pending callbacks of the window, and marks them as run. mu is held.
func (p *proposer) takeInFlightCallbacks() []func(fsm.Result) {
	var lost []func(fsm.Result)
	for _, b := range p.window {
		lost = append(lost, b.dones[b.reported:]...)
		b.reported = len(b.dones)
	}
	return lost
}

// takeQueuedCallbacks empties the queue and returns its callbacks. Nothing can be queued until failQueued has
// run them. The caller holds mu.
func (p *proposer) takeQueuedCallbacks() []func(fsm.Result) {
	var dropped []func(fsm.Result)
	for _, b := range p.queue {
		dropped = append(dropped, b.dones...)
	}
	p.queue, p.items, p.bytes = nil, 0, 0
	p.dropping = true
	return dropped
}

// failQueued fails the result of takeQueuedCallbacks with ErrNotProposed, and reopens the queue. The caller
// holds doneMu, but not mu.
func (p *proposer) failQueued(dones []func(fsm.Result)) {
	p.failCallbacks(dones, fsm.ErrNotProposed)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dropping = false
	p.space.Broadcast()
}

// failCallbacks calls each of dones with err, and counts the failures. The caller holds doneMu, but not mu.
func (p *proposer) failCallbacks(dones []func(fsm.Result), err error) {
	if len(dones) == 0 {
		return
	}
	reason := "unknown"
	if errors.Is(err, fsm.ErrNotProposed) {
		reason = "not_proposed"
	}
	p.c.metrics.failed.WithLabelValues(reason).Add(float64(len(dones)))
	for _, done := range dones {
		done(fsm.Result{Err: err})
	}
}

// hasAwaited reports whether any batch in flight has a callback that has not run. The caller holds mu.
func (p *proposer) hasAwaited() bool { return p.countAwaited() > 0 }

// reroute makes the sender open a new route to the leader without backoff, and resend all batches in flight.
func (p *proposer) reroute() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rerouted = true
	p.sendFailures, p.refused = 0, 0
	p.wakeSender()
}

// handleRouteEnded is called when the stream breaks or a proposal fails. It makes the sender back off, open a
// new route to the leader and resend all batches in flight.
func (p *proposer) handleRouteEnded() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rerouted = true
	p.refused++
	p.wakeSender()
}
