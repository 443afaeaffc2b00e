package forward

import (
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// routeLog holds the distinct topic filters for which this node wants QoS 0 messages, and their recent
// changes. Each change increments the version, so a peer that reconnects soon needs only the later changes.
type routeLog struct {
	logID         uint64 // random ID of this log, which is new after each restart
	minChanges    int    // how many changes are kept at least
	metrics       *metrics
	alreadySynced chan struct{} // always closed
	wakeGossip    chan struct{} // wakes gossipLoop; capacity 1

	mu      sync.Mutex
	filters filterSet
	hash    uint64
	changes []routeChange // versions base+1 … base+len; elements never change
	base    uint64
	lastAdd uint64 // version of the newest add or empty change
	index   uint64 // the Raft index that a peer must have applied before it confirms through gossip
	// peers and confirmed hold the peers that Synced waits for, with the version that each has acknowledged on its stream,
	// or confirmed through gossip.
	peers, confirmed map[*peer]uint64
	waiters          []syncWaiter // in order of both version and time
	timer            *time.Timer
	closed           bool
}

// syncWaiter is a caller of Synced. ch is closed when all peers have confirmed version, or after syncTimeout.
type syncWaiter struct {
	version uint64
	since   time.Time
	ch      chan struct{}
}

func newRouteLog(logID uint64, minChanges int, met *metrics) *routeLog {
	l := &routeLog{
		logID: logID, minChanges: minChanges, metrics: met,
		alreadySynced: make(chan struct{}), filters: newFilterSet(), peers: map[*peer]uint64{},
		wakeGossip: make(chan struct{}, 1),
	}
	close(l.alreadySynced)
	return l
}

// version returns the number of filter changes since the log was created. l.mu is held.
func (l *routeLog) version() uint64 { return l.base + uint64(len(l.changes)) }

// add records a new filter, and wakes the streams at once, because a client is waiting for its SUBACK.
func (l *routeLog) add(filter string) {
	if _, _, shared := topics.SplitShared(filter); shared {
		return // the members of a shared subscription are known from the replicated state
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.filters.add(filter) {
		return
	}
	l.hash ^= hashFilter(filter)
	l.appendAwaited(routeChange{filter, true})
}

// requireApplied makes Synced wait until the peers that confirm through gossip have applied the Raft log up to index.
func (l *routeLog) requireApplied(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.index = max(l.index, index)
	l.appendEmptyChange()
}

// appendEmptyChange logs a change without effect, which gives the peers a new version to confirm. l.mu is held.
func (l *routeLog) appendEmptyChange() {
	const filter = "$"
	l.appendAwaited(routeChange{filter, l.filters.has(filter)})
}

// appendAwaited logs a change that Synced waits for. l.mu is held.
func (l *routeLog) appendAwaited(ch routeChange) {
	l.appendChange(ch)
	l.lastAdd = l.version()
	for p := range l.peers {
		p.wakeWriter()
	}
}

// remove records that a filter is no longer wanted. Peers learn of it with the next add, keepalive or
// round of gossip, and until then only send a few needless messages.
func (l *routeLog) remove(filter string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.filters.remove(filter) {
		return
	}
	l.hash ^= hashFilter(filter)
	l.appendChange(routeChange{filter, false})
}

// appendChange logs a change. It discards old changes at twice minChanges. l.mu is held.
func (l *routeLog) appendChange(ch routeChange) {
	l.changes = append(l.changes, ch)
	if len(l.changes) > 2*l.minChanges {
		// The rest is copied, because a stream may still be reading the old slice.
		cut := len(l.changes) - l.minChanges
		l.base += uint64(cut)
		l.changes = slices.Clone(l.changes[cut:])
	}
	l.metrics.local.Set(float64(l.filters.len()))
}

// digest returns the log's random ID, its version and the hash of its filters, all from the same moment.
func (l *routeLog) digest() (logID, version, hash uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.logID, l.version(), l.hash
}

// newestAdd returns the version at which a filter was last added.
func (l *routeLog) newestAdd() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastAdd
}

// changesAfter returns up to limit changes that follow version, without copying them. ok is false if that
// version has been discarded or does not exist yet.
func (l *routeLog) changesAfter(version uint64, limit int) (changes []routeChange, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if version < l.base || version > l.version() {
		return nil, false
	}
	changes = l.changes[version-l.base:]
	return changes[:min(len(changes), limit):min(len(changes), limit)], true
}

// snapshot returns a copy of all filters, with the current version and their hash.
func (l *routeLog) snapshot() (all []string, version, hash uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.filters.list(), l.version(), l.hash
}

// addPeer registers a connected peer for Synced to wait for, given the state of its copy of this log. It
// returns the version from which p can continue, or false if p needs a snapshot.
func (l *routeLog) addPeer(p *peer, logID, version uint64) (from uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ok = logID == l.logID && version >= l.base && version <= l.version()
	if !ok {
		version = 0
	}
	l.peers[p] = version
	l.metrics.peers.Set(float64(len(l.peers)))
	return version, ok
}

// removePeer stops Synced from waiting for a peer whose stream has ended.
func (l *routeLog) removePeer(p *peer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.peers, p)
	l.metrics.peers.Set(float64(len(l.peers)))
	l.releaseSyncedWaiters()
}

// recordAck records that p has applied the routes up to version. It returns false for a future version.
func (l *routeLog) recordAck(p *peer, version uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	before, ok := l.peers[p]
	if !ok {
		return true
	}
	if version > l.version() {
		return false
	}
	if version > before {
		l.peers[p] = version
		l.releaseSyncedWaiters()
	}
	return true
}

// setConfirmed replaces the peers that Synced waits for even without a stream, and what they have confirmed through gossip.
func (l *routeLog) setConfirmed(confirmed map[*peer]uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.confirmed = confirmed
	l.releaseSyncedWaiters()
}

// isOverdue reports whether p, which has confirmed a version through gossip, lacks a filter that its stream will not bring
// in time. That is any filter if the stream is down, and otherwise one for which Synced has waited for askAfter.
func (l *routeLog) isOverdue(p *peer, confirmed uint64, isDown bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	has := max(confirmed, l.peers[p])
	if isDown {
		return has < l.lastAdd
	}
	return len(l.waiters) > 0 && has < l.waiters[0].version && time.Since(l.waiters[0].since) >= askAfter
}

// synced returns a channel that is closed when the peers have confirmed the newest added filter, or after syncTimeout.
func (l *routeLog) synced() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return l.alreadySynced
	}
	if l.minAckedVersion() >= l.lastAdd {
		if len(l.confirmed) == 0 {
			return l.alreadySynced
		}
		// The peers have every filter, but a link may just have broken. A confirmation that is overdue has it probed.
		l.appendEmptyChange()
	}
	w := syncWaiter{l.lastAdd, time.Now(), make(chan struct{})}
	l.waiters = append(l.waiters, w)
	if len(l.waiters) == 1 {
		l.resetTimer(askInterval)
	}
	return w.ch
}

// minAckedVersion returns the newest version that all awaited peers have confirmed on either path. l.mu is held.
func (l *routeLog) minAckedVersion() uint64 {
	v := l.version()
	for p, acked := range l.peers {
		v = min(v, max(acked, l.confirmed[p]))
	}
	for p, confirmed := range l.confirmed {
		v = min(v, max(confirmed, l.peers[p]))
	}
	return v
}

// resetTimer schedules releaseExpiredWaiters to run after d. l.mu is held.
func (l *routeLog) resetTimer(d time.Duration) {
	if l.timer == nil {
		l.timer = time.AfterFunc(d, l.releaseExpiredWaiters)
		return
	}
	l.timer.Reset(d)
}

// releaseSyncedWaiters wakes the waiters whose version all awaited peers have confirmed. l.mu is held.
func (l *routeLog) releaseSyncedWaiters() {
	if len(l.waiters) == 0 {
		return
	}
	v, n := l.minAckedVersion(), 0
	for n < len(l.waiters) && l.waiters[n].version <= v {
		close(l.waiters[n].ch)
		n++
	}
	l.waiters = slices.Delete(l.waiters, 0, n)
	if n > 0 && len(l.waiters) == 0 {
		l.timer.Stop()
	}
}

// releaseExpiredWaiters wakes the waiters that have waited for syncTimeout. While others remain, it repeats, and has gossip
// ask the peers.
func (l *routeLog) releaseExpiredWaiters() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now, n := time.Now(), 0
	for n < len(l.waiters) && now.Sub(l.waiters[n].since) >= syncTimeout {
		close(l.waiters[n].ch)
		n++
	}
	l.metrics.syncTimeouts.Add(float64(n))
	l.waiters = slices.Delete(l.waiters, 0, n)
	if len(l.waiters) > 0 {
		wakeup.Signal(l.wakeGossip)
		l.resetTimer(min(askInterval, syncTimeout-now.Sub(l.waiters[0].since)))
	}
}

// close wakes all waiters, and makes later calls of synced return a closed channel.
func (l *routeLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	for _, w := range l.waiters {
		close(w.ch)
	}
	l.waiters = nil
	if l.timer != nil {
		l.timer.Stop()
	}
}
