package broker

import (
	"cmp"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// Slow-consumer eviction starts when the backlog exceeds evictStartEighths eighths of Config.MaxBacklog, and
// stops at evictStopEighths. The rest stays free for clients that keep up.
const (
	evictStartEighths = 6
	evictStopEighths  = 5
)

const (
	// largeMessageGrace is how long a client's largest payload is ignored when choosing clients to evict.
	largeMessageGrace = 2 * time.Second
	// evictRetryDelay is the pause after a scan of all clients that found none to evict.
	evictRetryDelay = 20 * time.Millisecond
)

func (b *Broker) isBacklogAbove(eighths int) bool {
	return b.backlog.bytes.Load() > int64(b.Config().MaxBacklog/8*eighths)
}

// evictIfNeeded wakes evictionLoop if the backlog is nearly full. It does not block.
func (b *Broker) evictIfNeeded() {
	if b.isBacklogAbove(evictStartEighths) {
		wakeup.Signal(b.backlog.nearlyFull)
	}
}

// evictionLoop frees the memory of slow consumers whenever the backlog is nearly full. It is not left to the
// sweeper, because a flood can fill the backlog between two sweeps.
func (b *Broker) evictionLoop() {
	for {
		select {
		case <-b.ctx.Done():
			return
		case <-b.backlog.nearlyFull:
		}
		for full := b.isBacklogAbove(evictStartEighths); full; full = b.isBacklogAbove(evictStopEighths) {
			if !b.evictLargest() {
				time.Sleep(evictRetryDelay)
				break
			}
		}
	}
}

// evictLargest drops messages of, or disconnects, the clients with the largest backlog of the user who holds
// the most. It reports whether there were any candidates.
func (b *Broker) evictLargest() bool {
	largest := b.evictionCandidates()
	for _, h := range largest {
		if h.bytes < largest[0].bytes/2 || !b.isBacklogAbove(evictStopEighths) {
			break // The first may be the largest again, so the candidates are chosen afresh.
		}
		dropOrDisconnect(h.c)
	}
	return len(largest) > 0
}

// evictionCandidates returns the slow clients of the user with the largest backlog, largest first.
func (b *Broker) evictionCandidates() []clientMemory {
	cfg, now := b.Config(), b.tick.Load()
	overrun := b.backlog.bytes.Load() > int64(cfg.MaxBacklog+cfg.MaxPacketSize)
	byUser, sum, topUser := map[string][]clientMemory{}, map[string]int64{}, ""
	for _, c := range b.connectedClients() {
		c.mu.Lock()
		h := &c.out.charge
		held, load, charged := c.out.heldBytes(), c.out.apportionedBytes(), h.backlog != nil
		if charged && !overrun && now-h.since < int64(largeMessageGrace) {
			rest := max(held-h.largest, 0)
			held, load = rest, int(int64(load)*int64(rest)/int64(max(held, 1)))
		}
		c.mu.Unlock()
		if c.inProcess != nil || !charged && held <= backlogAllowance {
			continue
		}
		// A client that is spared still counts towards its user, or a smaller user would be evicted instead.
		if held > backlogAllowance {
			byUser[c.shareName()] = append(byUser[c.shareName()], clientMemory{c, int64(load)})
		}
		if sum[c.shareName()] += int64(load); sum[c.shareName()] > sum[topUser] {
			topUser = c.shareName()
		}
	}
	return sortLargestFirst(byUser[topUser])
}

type clientMemory struct {
	c     *client
	bytes int64
}

func sortLargestFirst(all []clientMemory) []clientMemory {
	slices.SortFunc(all, func(x, y clientMemory) int { return cmp.Compare(y.bytes, x.bytes) })
	return all
}

// dropOrDisconnect frees a slow client's backlog. If the client still reads and has QoS 0 messages, it loses those
// until it holds half as much. Otherwise it is disconnected.
func dropOrDisconnect(c *client) {
	const why = "the server's backlog is full, and this client has the largest share of it"
	stalled := c.flow.isStalled(c.b.tick.Load())
	c.mu.Lock()
	held, wasClosing := c.out.heldBytes(), c.out.closing
	if held <= backlogAllowance {
		c.mu.Unlock()
		return
	}
	switch {
	case wasClosing:
		c.out.discardQueued()
	case stalled, c.dropOldestQoS0(held / 2):
	default:
		c.reportSlowClient(problems.BacklogFull, why, "bytes", held)
		disconnectSlowReader(c, why)
	}
	c.mu.Unlock()
	if wasClosing {
		c.closeSocketAsync() // The node needs the payload that disconnectSlowReader has left to the writer.
	} else if stalled {
		c.b.m.stalled.Inc()
		c.evict(problems.BacklogFull, why, "bytes", held)
	}
}

// dropOldestQoS0 drops the oldest QoS 0 messages until the client holds at most keep bytes. It reports whether it
// dropped any. The caller holds mu.
func (c *client) dropOldestQoS0(keep int) bool {
	o, lost := &c.out, 0
	for o.qos0.len() > 0 && o.heldBytes() > keep {
		p := o.popQoS0()
		o.releaseQoS0(p)
		c.countDroppedOut(dropQueueFull, p.n)
		c.traceQoS0(StepDropped, &p, dropQueueFull)
		c.out.receipts.recordDrop(dropQueueFull, p.m)
		lost += p.n
	}
	c.addToReport(&c.droppedFull, lost)
	c.updateBacklog()
	if o.retained.isActive() {
		c.cond.Broadcast()
	}
	c.wakeIfSendable()
	return lost > 0
}

// disconnectSlowReader ends a connection whose QoS 1 and 2 messages do not fit into memory, so that the client knows
// of the loss. Such a client needs time to come to the DISCONNECT, so it gets StallTimeout, and the payload that
// is being written stays in the backlog. The caller holds mu, and c is not closing.
func disconnectSlowReader(c *client, why string) {
	sending := c.out.sending
	c.disconnectLocked(closeInfo{reason: codec.ReasonQuotaExceeded, tooSlow: true, will: true, cause: fsm.ReasonLimit, text: why})
	c.closeDeadline.Store(c.b.tick.Load() + int64(max(c.cfg.StallTimeout, closeTimeout)))
	c.out.sending = sending
	c.chargeShared(sending)
}
