package forward

import (
	"sync/atomic"
	"time"
)

// If only the link between two nodes is broken, both still reach the leader. QoS 0 messages for the other node's
// subscribers then take a detour through the Raft log. This file decides for which peers, and counts what was lost.

const (
	// brokenAfter is for how long a peer must be silent for its link to count as broken. It answers every keepalive.
	brokenAfter = 2 * keepaliveInterval
	// aliveAfter is for how long a peer must be silent before gossip and the leader would have found it dead.
	aliveAfter = 10 * time.Second
)

// linkState is what CheckLinks needs to know about the outgoing stream to one peer.
type linkState struct {
	heardAt      atomic.Int64  // when the peer last responded, since Forwarder.opened
	sent         atomic.Int64  // messages written since then
	lost         atomic.Int64  // messages that were dropped, or may have been, and are not reported yet
	gossipedHash atomic.Uint64 // of the peer's filters
	brokenAt     time.Time     // when CheckLinks last found the link broken
}

func (p *peer) recordResponse() {
	p.link.heardAt.Store(int64(time.Since(p.f.opened)))
	p.link.sent.Store(0)
}

// recordStreamEnd counts the messages that were written to a stream that has failed, and may not have arrived.
func (p *peer) recordStreamEnd() { p.link.lost.Add(p.link.sent.Swap(0)) }

// CheckLinks updates the result of Detour, and one goroutine should call it several times a second. isServing reports whether
// a node that this one cannot reach is alive, and gets what this one writes to the Raft log. onLoss is told how many
// messages were lost on the way to a node that is alive. Neither may block.
func (f *Forwarder) CheckLinks(isServing func(node string) bool, onLoss func(node string, messages int)) {
	var broken uint64
	stale := false
	for _, p := range f.slots.Load() {
		if p == nil {
			continue
		}
		silence := time.Since(f.opened) - time.Duration(p.link.heardAt.Load())
		serving := silence <= brokenAfter || isServing(p.id)
		isBroken := silence > brokenAfter && serving
		if isBroken {
			p.link.brokenAt = time.Now()
		}
		if serving && time.Since(p.link.brokenAt) < aliveAfter { // The peer's filters come over a stream of its own, which may return later.
			if _, _, hash := f.table.digest(&p.in.routes); isBroken || hash != p.link.gossipedHash.Load() {
				broken, stale = broken|p.in.routes.bit, stale || hash != p.link.gossipedHash.Load()
			}
		}
		if silence > aliveAfter && !serving {
			p.link.lost.Store(0) // Its clients are gone.
		} else if p.link.lost.Load() > 0 && (silence > aliveAfter || silence <= brokenAfter && p.out.isUp()) {
			onLoss(p.id, int(p.link.lost.Swap(0)))
		}
	}
	f.detourAll.Store(stale)
	if before := f.detourPeers.Swap(broken); before == 0 && broken != 0 {
		f.log.Warn("forward: QoS 0 messages go through the Raft log, because a running node cannot be reached")
	} else if before != 0 && broken == 0 {
		f.log.Info("forward: QoS 0 messages no longer go through the Raft log")
	}
}

// Detour returns the set of peers whose QoS 0 messages must go through the Raft log. all is true if this node does
// not know the current filters of one of them, so that any message may be for it. Detour does not block.
func (f *Forwarder) Detour() (peers uint64, all bool) {
	if peers = f.detourPeers.Load(); peers == 0 {
		return 0, false
	}
	return peers, f.detourAll.Load()
}
