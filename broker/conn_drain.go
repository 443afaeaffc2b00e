package broker

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/mqtt/codec"
)

// maxDrainInterval is the longest pause between two disconnects of a drain that has no set rate.
const maxDrainInterval = 2 * time.Millisecond

// AnnounceDrain marks the node as about to drain. It still serves and accepts clients. But if a connection breaks,
// as when a load balancer removes the node, the client gets Config.DrainGrace to reconnect before its will is
// published. permanent makes a drain report Server moved to MQTT 5 clients. Undrain reverts it.
func (b *Broker) AnnounceDrain(permanent bool) {
	b.permanent.Store(permanent)
	b.leaving.Store(true)
}

// Drain refuses new clients, disconnects the existing ones, and waits until they are gone or ctx ends. It
// disconnects rate clients per second or, if rate is 0, spreads them over the time until ctx's deadline. The
// remaining clients stay connected if ctx is cancelled, or if it expires with a rate set. Wills and session
// expiry are delayed by Config.DrainGrace, so a client that reconnects elsewhere in time has no will
// published. Undrain reverts it.
func (b *Broker) Drain(ctx context.Context, rate int) error {
	b.draining.Store(true)
	return b.drainClients(ctx, b.connectedClients(), rate)
}

// DrainListener is like Drain, but only for the clients of the closed listener whose ConnInfo.Addr is address. Other
// listeners keep serving and accepting clients.
func (b *Broker) DrainListener(ctx context.Context, address string) error {
	return b.drainClients(ctx, b.listenerClients(address), 0)
}

// ListenerClientCount returns the number of clients that are connected through the listener at address.
func (b *Broker) ListenerClientCount(address string) int { return len(b.listenerClients(address)) }

func (b *Broker) listenerClients(address string) []*client {
	return slices.DeleteFunc(b.connectedClients(), func(c *client) bool { return c.info.Addr != address })
}

// drainClients disconnects the given clients at the pace that Drain describes, and waits until they are gone.
func (b *Broker) drainClients(ctx context.Context, all []*client, rate int) error {
	pause := time.Duration(0)
	if d, ok := ctx.Deadline(); ok && len(all) > 0 {
		// Use at most half of the time to disconnect, and leave the rest for the connections to close.
		pause = min(time.Until(d)/2/time.Duration(len(all)), maxDrainInterval)
	}
	if rate > 0 {
		pause = time.Second / time.Duration(rate)
	}
	next := time.Now()
	for _, c := range all {
		if err := ctx.Err(); err != nil && (rate > 0 || errors.Is(err, context.Canceled)) {
			return err
		}
		c.releaseAndDisconnect(b.withWillGrace(fsm.ReasonDrained))
		next = next.Add(pause)
		// Pauses that are too short to sleep add up.
		if wait := time.Until(next); wait >= 5*time.Millisecond {
			backoff.Sleep(ctx, wait)
		}
	}
	for _, c := range all {
		select {
		case <-c.done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Undrain reverts AnnounceDrain and Drain, so that clients are accepted again.
func (b *Broker) Undrain() {
	b.leaving.Store(false)
	b.permanent.Store(false)
	b.draining.Store(false)
}

// Evacuate makes a broker that is not serving disconnect its clients without waiting for Config.NoLeaseTimeout,
// because other nodes are known to be serving. It does not block. SetServing(true) reverts it.
func (b *Broker) Evacuate() { b.evacuating.Store(true) }

// shedInterval is the pause between two disconnects of ShedClients, each of which costs another node a handshake.
const shedInterval = 5 * time.Millisecond

// ShedClients disconnects up to n clients, one at a time, to rebalance the cluster. It returns how many it has
// disconnected when it is done or ctx ends. The node keeps accepting clients, so it relies on a load balancer
// to send them elsewhere. Wills and session expiry are delayed as in Drain.
func (b *Broker) ShedClients(ctx context.Context, n int) int {
	all := b.connectedClients()
	all = all[:min(n, len(all))]
	s := b.withWillGrace(fsm.ReasonRebalanced)
	s.reason = codec.ReasonUseAnotherServer
	tick := time.Tick(shedInterval)
	for i, c := range all {
		c.releaseAndDisconnect(s)
		select {
		case <-ctx.Done():
			return i + 1
		case <-tick:
		}
	}
	return len(all)
}
