package broker

import (
	"hash/maphash"
	"sync/atomic"
	"time"
)

// A client's messages take two paths. Plain QoS 0 goes directly to local subscribers and over the mesh, and
// everything else goes through the Raft log. This file keeps them in order when a client switches paths.

// followLogTimeout is how long plain QoS 0 messages follow a client's other messages through the Raft log.
// Without a limit, a steady stream would never return to the mesh, because each follows the one before.
const followLogTimeout = time.Second

// mixedPathsTimeout is how long after a message that needed the Raft log a client is expected to send
// another.
const mixedPathsTimeout = 10 * time.Second

// mustFollowLog reports whether a plain QoS 0 message must go through the Raft log to stay in order. It must
// if the client's earlier messages are still in flight there, or if a lagging peer would apply the client's
// next message first and drop this one. After followLogTimeout it waits for those in flight instead.
func (c *client) mustFollowLog() bool {
	if c.in.mixesPaths && c.b.deps.Routes.HasLatePeer() && c.b.tick.Load()-c.in.loggedAt < int64(mixedPathsTimeout) && c.b.deps.Log.Leased() {
		return true
	}
	if !c.in.usedLog {
		return false
	}
	if c.publishes.Load() > 0 {
		if c.b.tick.Load()-c.in.loggedAt < int64(followLogTimeout) {
			return true
		}
		c.mu.Lock()
		c.blockReaderUntil(func() bool { return c.publishes.Load() == 0 })
		c.mu.Unlock()
		if c.publishes.Load() > 0 {
			return true // The wait has ended because the connection is closing.
		}
	}
	// A peer may not have applied them yet, so it holds the next messages until it has.
	c.in.usedLog, c.in.batch.index = false, max(c.in.batch.index, c.lastPublishIndex.Load())
	return false
}

// takesDetour is needsDetour after any doubt about the link has ended. It may block the reader.
func (c *client) takesDetour(t *cachedTopic) bool {
	if !c.b.needsDetour(t) {
		return false
	}
	c.flushBatch()
	c.b.deps.Routes.AwaitProbes(c)
	return c.b.needsDetour(t)
}

// needsDetour reports whether a plain QoS 0 message to t may have a receiver on a node that only the Raft log reaches.
func (b *Broker) needsDetour(t *cachedTopic) bool {
	peers, all := b.deps.Routes.Detour()
	return peers != 0 && (all || b.interestedPeers(&t.Value, t.Name)&peers != 0 || b.deps.Log.HasUnreachableMember(t.Name, b.reachable))
}

// publishDone records that a message of the client was applied at index, or failed if index is 0. It wakes a
// blocked reader when none is left in flight.
func (c *client) publishDone(index uint64) {
	if index != 0 {
		c.lastPublishIndex.Store(index)
	}
	if c.publishes.Add(-1) == 0 && c.readerBlocked.Load() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.cond.Broadcast()
	}
}

// flushMesh waits until other nodes have delivered the client's QoS 0 messages. It is called before a message
// or will of the client is proposed, which could otherwise overtake them.
func (c *client) flushMesh() {
	if peers := c.forwardedTo.Swap(0); peers != 0 {
		c.b.deps.Routes.Flush(peers)
	}
}

// lastLogged is a lossy hash table of the Raft index of each recent publisher's newest delivered message. A
// publisher's node waits only briefly for a peer that hangs. When that peer recovers, it uses the table to
// drop QoS 0 messages that the Raft log has overtaken, so that a stale value never arrives last.
type lastLogged struct {
	seed maphash.Seed
	// Each slot has the low bits of an index below the high bits of a publisher's hash.
	slots [1 << 14]atomic.Uint64
}

// indexMask selects the Raft index in a slot of lastLogged. The other bits identify the publisher.
const indexMask = 1<<40 - 1

// slot returns the publisher's table entry, and the hash bits that distinguish it from others in that entry.
func (l *lastLogged) slot(publisher string) (slot *atomic.Uint64, tag uint64) {
	hash := maphash.String(l.seed, publisher)
	return &l.slots[hash%uint64(len(l.slots))], hash &^ indexMask
}

// record stores the Raft index of the publisher's newest delivered message.
func (l *lastLogged) record(publisher string, index uint64) {
	slot, tag := l.slot(publisher)
	slot.Store(tag | index&indexMask)
}

// hasNewer reports whether a message of the publisher with a Raft index above index has been delivered.
func (l *lastLogged) hasNewer(publisher string, index uint64) bool {
	slot, tag := l.slot(publisher)
	v := slot.Load()
	return v&^indexMask == tag && v&indexMask > index
}
