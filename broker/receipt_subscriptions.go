package broker

import (
	"slices"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// The non-shared subscriptions of a clean session are transient: they exist only on its node. For delivery
// receipts to answer "not subscribed" correctly, the Raft log must know those that overlap a filter with
// receipts. The connection submits their full list (logpb.ReceiptNote), and a change takes effect on apply.

// A connection whose overlapping subscriptions exceed these limits stops listing them in the Raft log. The
// receipt for a message that it did not report is then "unknown".
const (
	maxListedSubs  = 256
	maxListedBytes = 16 << 10
)

// subListState tracks the subscription lists that a connection submits for receipts. Broker.subMu guards it.
type subListState struct {
	asOf       session.Pos // version of the receipt filters that the last applied list covered
	number     uint32      // of the last list; apply ignores a list that was overtaken
	busy       bool        // the reader is waiting for a list to be applied
	overflowed bool        // an applied list said that there are too many subscriptions
}

// needsSubList reports whether a change of the transient subscription to filter must first be recorded in the
// Raft log, because the filter overlaps one with delivery receipts.
func (c *client) needsSubList(filter string) bool {
	if !c.b.deps.Receipts().Overlaps(filter) {
		return false
	}
	c.b.subMu.Lock()
	defer c.b.subMu.Unlock()
	return !c.receiptSubs.overflowed
}

// next builds the list of the transient subscriptions among subs that overlap a filter with receipts, as
// they will be after add and remove. The caller holds subMu.
func (l *subListState) next(filters fsm.ReceiptFilters, subs []*subscription, add []session.Subscription, remove []string) *logpb.ReceiptNote {
	l.number++
	note := &logpb.ReceiptNote{Number: l.number, AsOf: uint64(filters.Version()), Subscribes: len(add) > 0}
	decided, bytes := map[string]bool{}, 0
	for _, f := range remove {
		decided[f] = true
	}
	list := func(s *session.Subscription) {
		if !note.Incomplete && !decided[s.Filter] && filters.Overlaps(s.Filter) {
			decided[s.Filter], bytes = true, bytes+len(s.Filter)
			note.Subscriptions = append(note.Subscriptions, &logpb.ReceiptSubscription{Filter: s.Filter, Qos: uint32(s.QoS), NoLocal: s.NoLocal})
			note.Incomplete = len(note.Subscriptions) > maxListedSubs || bytes > maxListedBytes
		}
	}
	for i := range slices.Backward(add) { // The last one for a filter replaces the others.
		list(&add[i])
	}
	for _, s := range subs {
		if !s.durable {
			list(&s.Subscription)
		}
	}
	if note.Incomplete {
		note.Subscriptions = nil
	}
	return note
}

// applied records that the Raft log has the client's subscription list. The caller holds subMu.
func (l *subListState) applied(note *logpb.ReceiptNote) {
	l.asOf = max(l.asOf, session.Pos(note.AsOf))
	l.overflowed = l.overflowed || note.Incomplete
}

// submitSubChange submits the client's subscription list for receipts with add and remove included, and waits
// until it is applied. change runs at that position, on the apply goroutine.
func (c *client) submitSubChange(add []session.Subscription, remove []string, change func(at session.Pos)) error {
	c.b.subMu.Lock()
	c.receiptSubs.busy = true
	p := &logpb.SessionProgress{Client: c.id, Epoch: c.epoch, Note: c.receiptSubs.next(c.b.deps.Receipts(), c.subs, add, remove)}
	c.b.subMu.Unlock()
	err := c.submitAndWait(progressCommand(p), func(r fsm.Result) { change(r.Pos) })
	c.b.subMu.Lock()
	defer c.b.subMu.Unlock()
	if c.receiptSubs.busy = false; err == nil {
		c.receiptSubs.applied(p.Note)
	}
	return err
}

// unsubscribeListed removes transient subscriptions that overlap a filter with receipts, through the Raft log.
func (c *client) unsubscribeListed(filters []string) error {
	if len(filters) == 0 {
		return nil
	}
	return c.submitSubChange(nil, filters, func(session.Pos) {
		for _, f := range filters {
			c.b.removeSubscription(c, f)
			c.out.retained.stop(f)
		}
	})
}

// hasStaleSubLists reports whether the receipt filters changed after all clients listed their subscriptions.
func (b *Broker) hasStaleSubLists() bool {
	version := b.deps.Receipts().Version()
	// Until the events of that entry are handled, a connection could be missing from the client table.
	return uint64(version) > b.receiptsVersion.Load() && version.Index() <= b.appliedIndex.Load()
}

// refreshSubLists submits the subscription lists of the clean sessions whose last one predates the current
// receipt filters. It runs in progressLoop, which the sweeper wakes until no such session is left.
func (b *Broker) refreshSubLists() {
	if !b.hasStaleSubLists() || b.resyncsInFlight.Load() > 0 {
		return
	}
	version, left := b.deps.Receipts().Version(), false
	for part := range slices.Chunk(b.connectedClients(), maxBurstFilters) {
		var list []*logpb.SessionProgress
		var clients []*client
		for _, c := range part {
			b.subMu.Lock()
			if c.expiry == 0 && !c.detached && max(c.receiptSubs.asOf, session.Pos(c.epoch)) < version {
				if left = true; !c.receiptSubs.busy {
					note := c.receiptSubs.next(b.deps.Receipts(), c.subs, nil, nil)
					list, clients = append(list, &logpb.SessionProgress{Client: c.id, Epoch: c.epoch, Note: note}), append(clients, c)
				}
			}
			b.subMu.Unlock()
		}
		if len(list) > 0 {
			b.submitSubLists(list, clients)
		}
	}
	if !left {
		b.receiptsVersion.Store(uint64(version))
	}
}

// submitSubLists submits the subscription list of each of the clients in one command, and does not wait.
func (b *Broker) submitSubLists(list []*logpb.SessionProgress, clients []*client) {
	b.resyncsInFlight.Add(1)
	b.deps.Log.Submit(progressCommand(list...), func(r fsm.Result) {
		defer b.resyncsInFlight.Add(-1)
		if r.Err != nil {
			return
		}
		b.subMu.Lock()
		defer b.subMu.Unlock()
		for i, c := range clients {
			c.receiptSubs.applied(list[i].Note)
		}
	})
}
