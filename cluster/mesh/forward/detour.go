package forward

import (
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// If only the link between two nodes is broken, both still reach the leader. QoS 0 messages for the other node's
// subscribers then take a detour through the Raft log. This file decides for which peers, and counts what was lost.

const (
	// brokenAfter is for how long a peer must be silent for its link to count as broken. It answers every keepalive.
	brokenAfter = 2 * keepaliveInterval
	// aliveAfter is for how long a peer must be silent before gossip and the leader would have found it dead.
	aliveAfter = 10 * time.Second
)

// linkState is what this node knows about the link to one peer. Forwarder.linkMu guards the fields that are not atomic.
type linkState struct {
	heardAt    atomic.Int64 // when the peer last responded on the outgoing stream, since Forwarder.opened
	receivedAt atomic.Int64 // when the incoming stream last brought a frame, likewise
	sent       atomic.Int64 // messages written since heardAt
	lost       atomic.Int64 // messages that were dropped, or may have been, and are not reported yet
	// probing is set until the peer's next response, if the peer is new or has asked for a confirmation through gossip.
	probing atomic.Bool
	digest  atomic.Pointer[routeState]  // of the peer's filters, from its metadata in gossip
	arrived atomic.Pointer[routeRecord] // the peer's newest record, until gossipLoop has applied it

	record      *routeRecord // the peer's newest record that was applied; nil if there is none
	incarnation uint64       // the result of Deps.Incarnation
	inDoubt     bool         // the link is being probed, and does not count as broken yet
	brokenAt    time.Time    // when the link was last found broken or in doubt
	detoursAll  bool         // every QoS 0 message takes the detour for this peer, whose filters are not all known
	serves      uint64       // see confirmation.serves
	askedAt     time.Time    // since when this node's records have asked the peer without a response
}

func (p *peer) recordResponse() {
	p.link.heardAt.Store(int64(time.Since(p.f.opened)))
	p.link.sent.Store(0)
	if p.link.probing.Swap(false) {
		wakeup.Signal(p.f.routes.wakeGossip)
	}
}

// probeLink sends the peer a keepalive, and puts the link in doubt until the response. f.linkMu is held.
func (p *peer) probeLink() {
	if !p.link.inDoubt { // Otherwise frequent requests could keep publishers waiting, although each probe succeeds.
		p.link.probing.Store(true)
		p.wakeWriter()
	}
}

// recordStreamEnd counts the messages that were written to a stream that has failed, and may not have arrived.
func (p *peer) recordStreamEnd() { p.link.lost.Add(p.link.sent.Swap(0)) }

// since returns the time that has passed since heardAt or receivedAt.
func (f *Forwarder) since(at *atomic.Int64) time.Duration {
	return time.Since(f.opened) - time.Duration(at.Load())
}

func (p *peer) isLinkBroken() bool { return p.f.since(&p.link.heardAt) > brokenAfter }

func (p *peer) isStreamWorking() bool { return p.out.isUp() && !p.isLinkBroken() }

// CheckLinks updates the result of Detour and gossips what has changed. It should be called several times a second. onLoss
// is told how many messages were lost on the way to a node that is alive, and must not block.
func (f *Forwarder) CheckLinks(onLoss func(node string, messages int)) {
	f.linkMu.Lock()
	defer f.linkMu.Unlock()
	f.exchangeRecords(true)
	for p := range f.eachPeer {
		silence := f.since(&p.link.heardAt)
		if silence > aliveAfter && p.link.incarnation == 0 {
			p.link.lost.Store(0) // Its clients are gone.
		} else if p.link.lost.Load() > 0 && (silence > aliveAfter || silence <= brokenAfter && p.out.isUp()) {
			onLoss(p.id, int(p.link.lost.Swap(0)))
		}
	}
}

// updateDetour sets the result of Detour, and releases the callers of AwaitProbes. f.linkMu is held.
func (f *Forwarder) updateDetour() {
	var peers uint64
	var all, broken, inDoubt bool
	canDetour := f.deps.CanDetour()
	for p := range f.eachPeer {
		l := &p.link
		if l.incarnation = f.deps.Incarnation(p.id); l.incarnation == 0 || !canDetour {
			l.detoursAll, l.inDoubt = false, false
			continue
		}
		isBroken := p.isLinkBroken()
		l.inDoubt = !isBroken && l.probing.Load()
		// The peer's filters come over a stream of its own, which may return later.
		avoid := isBroken || l.inDoubt || l.detoursAll && f.since(&l.receivedAt) > brokenAfter
		if avoid {
			l.brokenAt = time.Now()
		}
		l.detoursAll = time.Since(l.brokenAt) < aliveAfter && p.mayLackFilters()
		if avoid || l.detoursAll {
			peers |= p.in.routes.bit
		}
		all, broken, inDoubt = all || l.detoursAll, broken || isBroken, inDoubt || l.inDoubt
	}
	if probed := f.probed.Load(); inDoubt && probed == nil {
		f.probed.Store(new(make(chan struct{})))
	} else if !inDoubt && probed != nil {
		defer func() { close(*f.probed.Swap(nil)) }() // Those who wait must see the new detour.
	}
	f.metrics.detoured.Set(float64(bits.OnesCount64(peers)))
	f.detourAll.Store(all)
	f.detourPeers.Store(peers)
	if broken && !f.warned {
		f.warned = true
		f.log.Warn("forward: QoS 0 messages go through the Raft log, because a running node cannot be reached")
	} else if peers == 0 && f.warned {
		f.warned = false
		f.log.Info("forward: QoS 0 messages no longer go through the Raft log")
	}
}

// mayLackFilters reports whether the peer may have filters that this node's copy lacks. f.linkMu is held.
func (p *peer) mayLackFilters() bool {
	have, digest, record := p.copyState(), p.link.digest.Load(), p.link.record
	// The digest may be all that has arrived from the peer.
	if digest != nil && digest.hash != have.hash && (digest.logID != have.logID || digest.version >= have.version) {
		return true
	}
	if record == nil {
		return digest == nil
	}
	// A peer that does not know of this run of the node sends SUBACK without waiting for it.
	isAwaited := record.confirmationFor(p.f.cfg.Node).incarnation == p.f.deps.Incarnation(p.f.cfg.Node)
	return !isAwaited || have.logID != record.update.logID || have.version < record.version
}

// Detour returns the set of peers whose QoS 0 messages must go through the Raft log. all is true if this node does
// not know the current filters of one of them, so that any message may be for it. Detour does not block.
func (f *Forwarder) Detour() (peers uint64, all bool) {
	if peers = f.detourPeers.Load(); peers == 0 {
		return 0, false
	}
	return peers, f.detourAll.Load()
}

// AwaitProbes blocks while a link is in doubt, until the peer has responded or the link counts as broken. Call it before a
// message takes the detour, and then ask Detour again. If the link only pauses, that message would otherwise overtake the
// earlier ones on the stream, and the peer would drop them.
func (f *Forwarder) AwaitProbes(from Sender) {
	probed := f.probed.Load()
	if probed == nil {
		return
	}
	defer from.Blocked()()
	select {
	case <-*probed:
	case <-time.After(brokenAfter + wakeup.BaseInterval): // Doubts about several links may follow each other.
	case <-f.ctx.Done():
	}
}
