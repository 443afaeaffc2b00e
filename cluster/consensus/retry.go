package consensus

import (
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// timeoutLoop calls checkTimeouts periodically, until the node stops.
func (p *proposer) timeoutLoop() {
	for now := range wakeup.Ticks(p.c.ctx, max(p.c.cfg.ResendTimeout/5, 10*time.Millisecond)) {
		p.checkTimeouts(now)
	}
}

// checkTimeouts has the batches in flight resent if they make no progress, and fails the commands that have
// waited too long for a leader or a lease.
func (p *proposer) checkTimeouts(now time.Time) {
	leader, _ := p.c.currentLeader()
	available := leader.node != "" && p.c.HasLease()
	p.doneMu.Lock()
	defer p.doneMu.Unlock()
	p.mu.Lock()
	var unknown, dropped []func(fsm.Result)
	switch {
	case available:
		p.unavailableAt = time.Time{}
	case p.unavailableAt.IsZero():
		p.unavailableAt = now
	case now.Sub(p.unavailableAt) >= 3*p.c.cfg.GiveUpTimeout:
		unknown, dropped = p.takeInFlightCallbacks(), p.takeQueuedCallbacks()
	case now.Sub(p.unavailableAt) >= p.c.cfg.GiveUpTimeout && !p.hasAwaited():
		// To keep the callbacks in order, queued commands fail only once no batch in flight awaits its result.
		dropped = p.takeQueuedCallbacks()
	}
	if p.hasAwaited() && p.isSending() {
		p.progressAt = now
	}
	if leader.node != "" && p.hasAwaited() && now.Sub(p.progressAt) > p.resendTimeout {
		// The timeout grows, so that a slow cluster is not sent copy after copy.
		p.progressAt = now
		p.resendTimeout = min(2*p.resendTimeout, 8*p.c.cfg.ResendTimeout)
		p.rerouted = true
		p.wakeSender()
	}
	p.mu.Unlock()
	p.failCallbacks(unknown, fsm.ErrUnknown)
	p.failQueued(dropped)
}

// isSending reports whether the stream to the leader has delivered a good amount since it last said so. A large
// batch on a thin link would never arrive if it were resent meanwhile. The caller holds mu.
func (p *proposer) isSending() bool {
	if p.stream == nil || p.stream.written.Load()-p.streamDelivered < minTransferBytes {
		return false
	}
	delivered := p.stream.delivered()
	if delivered-p.streamDelivered < minTransferBytes {
		return false
	}
	p.streamDelivered = delivered
	return true
}

// drain refuses new commands, and waits up to timeout until the pending ones are done.
func (p *proposer) drain(timeout time.Duration) {
	p.mu.Lock()
	p.closed = true
	p.space.Broadcast()
	idle := make(chan struct{})
	p.idle = idle
	p.signalIfIdle()
	p.mu.Unlock()
	select {
	case <-idle:
	case <-time.After(timeout):
	}
}

// closeQueue refuses new commands, including those that are waiting for capacity.
func (p *proposer) closeQueue() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.space.Broadcast()
}

// failAll fails all pending commands at shutdown: with ErrUnknown if they were sent, else ErrNotProposed.
func (p *proposer) failAll() {
	p.doneMu.Lock()
	defer p.doneMu.Unlock()
	p.mu.Lock()
	unknown, dropped := p.takeInFlightCallbacks(), p.takeQueuedCallbacks()
	p.window, p.windowBytes, p.next = nil, 0, 0
	p.signalIfIdle()
	p.mu.Unlock()
	p.failCallbacks(unknown, fsm.ErrUnknown)
	p.failQueued(dropped)
}

// proposerStats are the number of batches in flight, and the number and size of the queued commands.
type proposerStats struct{ InFlight, Items, Bytes int }

func (p *proposer) stats() proposerStats {
	p.mu.Lock()
	defer p.mu.Unlock()
	return proposerStats{InFlight: len(p.window), Items: p.items, Bytes: p.bytes}
}
