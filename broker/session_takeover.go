package broker

import (
	"context"
	"errors"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/backoff"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// This file implements session takeover. When a client reconnects while its previous connection is open or
// has just closed, the Raft log must get the events in their real order: the packets received on the previous
// connection, its disconnect record (logpb.Release, which decides about the will), and then the new claim.
// Only the previous connection's node knows the first two, so the new node calls it before it claims.

// takeoverTimeout is how long a CONNECT waits for the node of the client's previous connection. A call to a
// dead node fails at once, so this matters only for one that hangs or is partitioned.
const takeoverTimeout = time.Second

// takeoverFlushTimeout is how long the previous connection's node waits for that connection's commands to be
// applied. After that, as when there is no leader, it returns just the disconnect record. Whatever is missing
// from the Raft log then was never acknowledged.
const takeoverFlushTimeout = takeoverTimeout * 3 / 4

// Takeover is a new connection's request to end the previous connection of its client. Nodes send it to each other as JSON.
type Takeover struct {
	Client string `json:"client"`
	// Epoch identifies the previous connection by the Raft log position at which it acquired the session.
	Epoch session.Pos `json:"epoch"`
	// The rest is as in the claim of the new connection.
	User       string `json:"user"`
	CleanStart bool   `json:"clean_start,omitempty"`
	OwnsClient bool   `json:"owns_client,omitempty"`
}

// pendingDisconnect tracks the disconnect record of a closed connection until the Raft log has it.
type pendingDisconnect struct {
	release         *logpb.Release
	nothingInFlight bool          // the connection had no other command in flight
	forTakeover     bool          // a new claim will carry the record
	nextCleanStart  bool          // that claim asks for a clean start
	ready           chan struct{} // closed by releaseSession, once the fields above are final
	done            chan struct{} // closed when the record is applied or no longer needed
}

// connKey identifies one connection in the cluster by its client ID and the position of its claim.
type connKey struct {
	client string
	epoch  uint64
}

// trackDisconnect returns the pendingDisconnect of c, and creates it if needed. It must exist before c leaves
// Broker.clients, so that a takeover always finds one of the two.
func (b *Broker) trackDisconnect(c *client) *pendingDisconnect {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.trackDisconnectLocked(connKey{c.id, c.epoch})
}

// trackDisconnectLocked finds or creates the pendingDisconnect for k. The caller holds b.mu.
func (b *Broker) trackDisconnectLocked(k connKey) *pendingDisconnect {
	e := b.disconnects[k]
	if e == nil {
		e = &pendingDisconnect{ready: make(chan struct{}), done: make(chan struct{})}
		b.disconnects[k] = e
	}
	return e
}

// releaseSession proposes the disconnect record of c, or leaves it to the claim that is taking the session
// over. done may be nil. It runs when the proposal has a result, or at once in the second case.
func (b *Broker) releaseSession(c *client, rel *logpb.Release, done func()) {
	e := b.trackDisconnect(c)
	c.addEndpointGrace(rel)
	rel.NextCleanStart = e.nextCleanStart
	e.release, e.nothingInFlight = rel, c.proposals.Load() == 0
	if e.forTakeover && e.nothingInFlight {
		// Proposing the record here too would only make the claim wait behind it.
		time.AfterFunc(takeoverTimeout, func() { b.submitUnlessClaimed(e) })
		if done != nil {
			done()
		}
	} else {
		b.submitDisconnect(e, done)
	}
	close(e.ready)
}

// submitUnlessClaimed proposes a disconnect record unless the session has changed its owner, as it has if a
// new claim carried the record.
func (b *Broker) submitUnlessClaimed(e *pendingDisconnect) {
	if k := (connKey{e.release.Client, e.release.Epoch}); uint64(b.deps.Log.Holder(k.client).Epoch) != k.epoch {
		b.finishDisconnect(k)
		return
	}
	b.submitDisconnect(e, nil)
}

// submitDisconnect proposes a disconnect record. If that fails, it is retried when the node has its lease
// again, or the session would count as connected forever. If the node has been marked as down meanwhile, the
// retry is stale and has no effect.
func (b *Broker) submitDisconnect(e *pendingDisconnect, done func()) {
	b.deps.Log.Submit(&logpb.Item{Kind: &logpb.Item_Release{Release: e.release}}, func(r fsm.Result) {
		again := errors.Is(r.Err, fsm.ErrNotProposed) || errors.Is(r.Err, fsm.ErrUnknown)
		if !again || !b.progress.addRetry(e) {
			b.finishDisconnect(connKey{e.release.Client, e.release.Epoch})
		}
		if done != nil {
			done()
		}
	})
}

// finishDisconnect removes the pendingDisconnect for k and wakes its waiters. It is called when the record
// has been applied, or is not needed because another connection owns the session.
func (b *Broker) finishDisconnect(k connKey) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e := b.disconnects[k]; e != nil {
		delete(b.disconnects, k)
		close(e.done)
	}
}

// awaitDisconnects waits, for ShutdownTimeout at most, until all disconnect records are applied. A session
// without its record counts as connected here, so its will is published when this node is marked as down.
func (b *Broker) awaitDisconnects() {
	tick := time.Tick(10 * time.Millisecond)
	for late := time.Now().Add(b.Config().ShutdownTimeout); time.Now().Before(late) && b.ctx.Err() == nil; <-tick {
		b.mu.RLock()
		n := len(b.disconnects)
		b.mu.RUnlock()
		if n == 0 {
			return
		}
		if b.deps.Log.Leased() {
			b.progress.wakeForRetries()
		}
	}
	b.log.Warn("the node is stopping before all disconnects were recorded in the Raft log: the last wills of those clients will be published when the node is marked as down")
}

// EndForTakeover ends the local connection that t names, because its client has reconnected to this or
// another node. Input that has already arrived is handled first. EndForTakeover
// returns nil once all of that and the disconnect record are applied. If only the record is missing, or
// takeoverFlushTimeout has passed, it returns the record for the new claim to carry. It also returns nil if
// the connection has already ended, or belongs to another user and is left open.
func (b *Broker) EndForTakeover(ctx context.Context, t Takeover) (*logpb.Release, error) {
	late := time.After(takeoverFlushTimeout)
	if err := b.awaitApplied(ctx, t.Epoch.Index()); err != nil {
		return nil, err
	}
	e := b.beginTakeover(ctx, t)
	if e == nil {
		return nil, nil
	}
	select {
	case <-e.ready:
	case <-e.done:
		return nil, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if e.nothingInFlight {
		return e.release, nil
	}
	select {
	case <-e.done:
		return nil, nil
	case <-late:
		return e.release, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// beginTakeover starts to close the connection that t names, and returns its pendingDisconnect.
// It returns nil if that connection has ended completely, is a connector, or belongs to another user.
func (b *Broker) beginTakeover(ctx context.Context, t Takeover) *pendingDisconnect {
	k := connKey{t.Client, uint64(t.Epoch)}
	b.mu.Lock()
	e, c := b.disconnects[k], b.clients[k.client]
	if e != nil || c == nil || c.epoch != k.epoch || c.inProcess != nil || c.user != "" && c.user != t.User && !t.OwnsClient {
		b.mu.Unlock()
		return e
	}
	e = b.trackDisconnectLocked(k)
	e.forTakeover, e.nextCleanStart = true, t.CleanStart
	b.mu.Unlock()
	c.yieldSession(ctx)
	return e
}

// awaitApplied waits until this node has applied the Raft log entry at index, or ctx ends.
func (b *Broker) awaitApplied(ctx context.Context, index uint64) error {
	for b.appliedIndex.Load() < index {
		if !backoff.Sleep(ctx, time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}

// endPreviousConn calls EndForTakeover on the node where the session of c's client ID is connected, if it is. It
// returns that connection's epoch, and its disconnect record if the new claim must carry it.
func (c *client) endPreviousConn(ctx context.Context, cl *logpb.Claim) (epoch uint64, ended *logpb.Release) {
	h := c.b.deps.Log.Holder(c.id)
	t := Takeover{Client: c.id, Epoch: h.Epoch, User: c.user, CleanStart: cl.CleanStart, OwnsClient: cl.OwnsClient}
	var err error
	switch {
	case h.Node == "":
		return 0, nil
	case h.Node == c.b.deps.NodeID:
		ended, err = c.b.EndForTakeover(ctx, t)
	case c.b.deps.EndForTakeover != nil:
		ended, err = c.b.deps.EndForTakeover(ctx, h.Node, t)
		if err != nil && ctx.Err() == nil {
			// Retry once, because only the link may have failed. Without a response the will is published
			// even after a DISCONNECT.
			ended, err = c.b.deps.EndForTakeover(ctx, h.Node, t)
		}
	}
	if err != nil {
		c.b.log.Debug("the node of a client's previous connection did not report how the connection ended", "client", c.id, "node", h.Node, "err", err)
	}
	c.reportIfElsewhere(h, ended)
	return uint64(h.Epoch), ended
}
