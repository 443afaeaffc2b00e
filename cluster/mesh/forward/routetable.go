package forward

import (
	"errors"
	"fmt"
	"math/bits"
	"sync"

	"github.com/mqcluster/mqcluster/mqtt/topics"
	"github.com/prometheus/client_golang/prometheus"
)

// maxPeers limits the peers of a node, because a set of peers is a 64-bit mask.
const maxPeers = 64

// routeTable maps each topic filter to the set of peers that subscribe to it. Readers take no lock.
type routeTable struct {
	trie    *topics.Trie[uint64]
	limit   int // of the filters of one peer
	metrics *metrics
	mu      sync.Mutex // serialises updates with each other and with removePeer; guards peerRoutes
}

// routeState identifies a set of filters by its route log's ID and version, and by the hash of the filters.
type routeState struct{ logID, version, hash uint64 }

// peerRoutes describes one peer's filters in the routeTable. bit is the peer's bit in a set of peers.
type peerRoutes struct {
	bit        uint64
	removed    bool // further updates are ignored
	count      int
	routeState // of the peer's route log, as the table reflects it
}

// routeUpdate is a part of a peer's route log, from its stream or from gossip: either the changes that follow version, or
// a snapshot of all filters at version.
type routeUpdate struct {
	logID, version uint64
	changes        []routeChange
	isSnapshot     bool
	filters        []string
	hash           uint64 // of filters
	// follows is a copy that the snapshot is known to be newer than. IDs of route logs are random, so only this can show
	// which of two logs is the newer.
	follows routeState
}

var (
	errOtherLog = errors.New("the routes are from another run of the peer than this node's copy")
	errGap      = fmt.Errorf("%w: changes of routes are missing", errMalformed)
)

func newRouteTable(limit int, met *metrics) *routeTable {
	return &routeTable{trie: topics.NewTrie[uint64](), limit: limit, metrics: met}
}

// updateTrie runs f as one transaction on the trie, and updates the gauge of routes. The caller holds t.mu.
func (t *routeTable) updateTrie(f func(tx *topics.Tx[uint64])) {
	t.trie.Update(f)
	t.metrics.remote.Set(float64(t.trie.Load().Len()))
}

// apply brings the copy of a peer's filters up to u, atomically, and adds the number of filters that it wrote to written.
// It skips what the copy already has, so updates may be repeated and may arrive in any order.
func (t *routeTable) apply(r *peerRoutes, u routeUpdate, written prometheus.Counter) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case r.removed:
		return nil
	case u.logID != r.logID && (!u.isSnapshot || r.logID != 0 && r.logID != u.follows.logID):
		return errOtherLog
	case u.isSnapshot:
		written.Add(float64(t.replaceRoutes(r, u)))
		return nil
	case u.version > r.version:
		return errGap
	}
	changes := u.changes[min(r.version-u.version, uint64(len(u.changes))):]
	if len(changes) == 0 {
		return nil
	}
	n, err := t.changeRoutes(r, changes)
	written.Add(float64(n))
	return err
}

// replaceRoutes replaces a peer's filters with a snapshot, unless the copy is the same or newer. t.mu is held.
func (t *routeTable) replaceRoutes(r *peerRoutes, u routeUpdate) (written int) {
	next := routeState{u.logID, u.version, u.hash}
	// A route log goes back if the peer's VM is reverted to a snapshot that includes its memory.
	wentBack := u.logID == u.follows.logID && u.version < u.follows.version
	if next == r.routeState || u.logID == r.logID && u.version < r.version && !wentBack {
		return 0
	}
	t.updateTrie(func(tx *topics.Tx[uint64]) {
		t.clearRoutes(tx, r)
		for _, f := range u.filters {
			addRoute(tx, f, r.bit)
		}
	})
	r.count, r.routeState = len(u.filters), next
	return len(u.filters)
}

// changeRoutes applies the changes that follow r's version, unless the peer would have too many filters. t.mu is held.
func (t *routeTable) changeRoutes(r *peerRoutes, changes []routeChange) (written int, err error) {
	net := 0
	for _, ch := range changes {
		if ch.add {
			net++
		} else {
			net--
		}
	}
	if r.count+net > t.limit {
		return 0, fmt.Errorf("the peer subscribes to more than %d filters", t.limit)
	}
	t.updateTrie(func(tx *topics.Tx[uint64]) {
		for _, ch := range changes {
			switch {
			case ch.add && addRoute(tx, ch.filter, r.bit):
				r.count++
			case !ch.add && removeRoute(tx, ch.filter, r.bit):
				r.count--
			default:
				continue
			}
			r.hash ^= hashFilter(ch.filter)
			written++
		}
	})
	r.version += uint64(len(changes))
	return written, nil
}

// removePeer deletes a peer's filters, and makes the table ignore later updates for it.
func (t *routeTable) removePeer(r *peerRoutes) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r.removed = true
	t.updateTrie(func(tx *topics.Tx[uint64]) { t.clearRoutes(tx, r) })
	r.count, r.routeState = 0, routeState{}
}

// state returns the state of this node's copy of a peer's route log.
func (t *routeTable) state(r *peerRoutes) routeState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return r.routeState
}

func (t *routeTable) clearRoutes(tx *topics.Tx[uint64], r *peerRoutes) {
	if r.count == 0 {
		return
	}
	// The trie that is loaded here is the one that tx started from, because t.mu excludes other writers.
	for f, mask := range t.trie.Load().All() {
		if mask&r.bit != 0 {
			removeRoute(tx, f, r.bit)
		}
	}
}

func addRoute(tx *topics.Tx[uint64], filter string, bit uint64) (changed bool) {
	mask, _ := tx.Get(filter)
	if mask&bit != 0 {
		return false
	}
	tx.Set(filter, mask|bit)
	return true
}

func removeRoute(tx *topics.Tx[uint64], filter string, bit uint64) (changed bool) {
	mask, _ := tx.Get(filter)
	if mask&bit == 0 {
		return false
	}
	if mask &^= bit; mask == 0 {
		tx.Delete(filter)
	} else {
		tx.Set(filter, mask)
	}
	return true
}

// slotOf returns the slot number of the peer whose single bit is given.
func slotOf(bit uint64) int { return bits.TrailingZeros64(bit) }
