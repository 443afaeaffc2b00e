package forward

import (
	"bytes"
	"time"

	"github.com/mqcluster/mqcluster/internal/wakeup"
)

// Each node gossips one record, with the changes of its filters that a peer has not confirmed, and with its confirmations of
// the peers' changes. A newer record makes the older ones needless, so their loss and their order do no harm. This file
// decides what the record says and when it is sent. ADR 26 has the reasons.

const (
	// askAfter is how long Synced waits for a peer's stream before the record asks that peer to confirm at once.
	askAfter = 100 * time.Millisecond
	// askInterval is how often the record is sent again while Synced waits for such a peer.
	askInterval = 50 * time.Millisecond
	// unresponsiveAfter is how long a peer may be asked in vain before Synced waits only for its stream, if it has one.
	unresponsiveAfter = time.Second
	// urgentPause follows an urgent record, so that many subscriptions share the next one.
	urgentPause = 20 * time.Millisecond
)

// Announcer spreads this node's record to all nodes in place of its earlier one, and reports whether it could. An urgent
// record does not wait for the next round of gossip. It must not block.
type Announcer func(record []byte, urgent bool) bool

// StartGossip starts to exchange records with the peers, until Close. It is called once.
func (f *Forwarder) StartGossip(announce Announcer) {
	f.linkMu.Lock()
	defer f.linkMu.Unlock()
	f.announce = announce
	f.wg.Go(f.gossipLoop)
}

// ReceiveRecord takes a peer's record, which must be newer than those that it took before. It fails if the record is
// malformed. It does not block, and keeps no reference to the bytes.
func (f *Forwarder) ReceiveRecord(node string, record []byte) error {
	r, err := decodeRecord(record)
	if p := f.peer(node); p != nil && err == nil {
		p.link.arrived.Store(r)
		wakeup.Signal(f.routes.wakeGossip)
	}
	return err
}

// gossipLoop does what cannot wait for CheckLinks: it applies the records that arrive, and sends urgent ones.
func (f *Forwarder) gossipLoop() {
	for {
		select {
		case <-f.routes.wakeGossip:
		case <-f.ctx.Done():
			return
		}
		f.linkMu.Lock()
		urgent := f.exchangeRecords(false)
		f.linkMu.Unlock()
		if urgent {
			time.Sleep(urgentPause) // The subscriptions of this time share the next record, which bounds the flood.
		}
	}
}

// exchangeRecords applies the peers' new records, and then sends this node's if it is urgent, or if it has changed and
// periodic is set. It reports whether it sent an urgent one. f.linkMu is held.
func (f *Forwarder) exchangeRecords(periodic bool) (urgent bool) {
	for p := range f.eachPeer {
		urgent = p.applyRecord() || urgent
	}
	f.updateDetour() // The detour must be in effect before a confirmation is sent.
	if f.announce == nil {
		return false
	}
	d := recordDraft{confirmed: map[*peer]uint64{}}
	for p := range f.eachPeer {
		d.addPeer(p)
	}
	f.routes.setConfirmed(d.confirmed) // This comes first, so that Synced waits for each filter that the record lacks.
	record, truncated := f.routes.encodeRecord(d.confirmations, d.copiesToServe())
	changed := !bytes.Equal(record, f.announced)
	// A peer behind a link that has just gone down may have missed the last broadcast.
	urgent = urgent || d.asks || d.down&^f.linksDown != 0 || changed && d.down != 0 || periodic && d.asksUnresponsive
	f.linksDown = d.down
	if send := urgent || changed && periodic; !send || !f.announce(record, urgent) {
		return false
	}
	if f.announced = record; truncated && changed {
		f.metrics.truncatedRecords.Inc()
	}
	return urgent
}

// applyRecord applies the peer's record if a new one has arrived, and reports whether that asks for a response at once.
func (p *peer) applyRecord() (asked bool) {
	r, l := p.link.arrived.Swap(nil), &p.link
	if r == nil {
		return false
	}
	// A route log starts empty. The table moves to it if it has no log yet, or the log of an earlier record.
	start := routeUpdate{logID: r.update.logID, isSnapshot: true}
	if l.record != nil && l.record.update.logID != start.logID {
		start.follows.logID, l.serves = l.record.update.logID, 0
	}
	// After an error the copy stays behind the record, and mayLackFilters shows that.
	if p.f.table.apply(&p.in.routes, start, p.f.metrics.byGossip) == nil {
		_ = p.f.table.apply(&p.in.routes, r.update, p.f.metrics.byGossip)
	}
	l.record, l.askedAt = r, time.Time{}
	request := r.confirmationFor(p.f.cfg.Node).request
	if request == requestProbe || request == requestConfirm && p.f.since(&l.heardAt) >= askAfter {
		p.probeLink()
	}
	return request != requestNone
}

// recordDraft collects from each peer what determines this node's next record.
type recordDraft struct {
	confirmations []confirmation
	confirmed     map[*peer]uint64 // the argument of routeLog.setConfirmed
	// copies are the versions of the peers' copies of this node's filters. cutOffCopies are those that no stream updates.
	copies, cutOffCopies []uint64

	down                   uint64 // the set of running peers without a working stream, unless they are unresponsive
	asks, asksUnresponsive bool
}

// addPeer adds a peer if it is running, and its own record has arrived.
func (d *recordDraft) addPeer(p *peer) {
	l, isDown := &p.link, !p.isStreamWorking()
	if isDown && l.incarnation != 0 {
		d.down |= p.in.routes.bit
	}
	if l.incarnation == 0 || l.record == nil {
		l.askedAt = time.Time{}
		return
	}
	theirs := l.record.confirmationFor(p.f.cfg.Node)
	if logID, version, _ := p.f.routes.digest(); theirs.logID != logID || max(theirs.has, theirs.serves) > version {
		theirs = confirmation{}
	}
	ours := p.confirm()
	if ours.request = p.chooseRequest(theirs.serves, isDown); ours.request == requestNone {
		l.askedAt = time.Time{}
	} else if l.askedAt.IsZero() {
		l.askedAt = time.Now()
	}
	d.confirmations = append(d.confirmations, ours)
	if ours.request != requestNone && time.Since(l.askedAt) >= unresponsiveAfter {
		d.asksUnresponsive, d.down = true, d.down&^p.in.routes.bit
		return
	}
	d.confirmed[p], d.copies = theirs.serves, append(d.copies, theirs.has)
	if isDown || ours.request != requestNone {
		d.cutOffCopies = append(d.cutOffCopies, theirs.has)
	}
	d.asks = d.asks || ours.request != requestNone
}

// copiesToServe returns the versions from which the record continues. Peers that depend on gossip get all of its room.
func (d *recordDraft) copiesToServe() []uint64 {
	if len(d.cutOffCopies) > 0 {
		return d.cutOffCopies
	}
	return d.copies
}

// confirm returns this node's confirmation of the peer's record. It releases SUBACKs only on request, because only a request
// makes it probe the link.
func (p *peer) confirm() confirmation {
	l, r := &p.link, p.link.record
	c := confirmation{node: p.id, incarnation: l.incarnation, logID: r.update.logID}
	if have := p.copyState(); have.logID == c.logID {
		c.has = have.version
	}
	if r.confirmationFor(p.f.cfg.Node).request != requestNone && p.f.applied() >= r.index {
		if l.serves = min(c.has, r.version); l.detoursAll {
			l.serves = r.version
		}
	}
	c.serves = l.serves
	return c
}

// chooseRequest returns what to ask of the peer, which has confirmed a version through gossip.
func (p *peer) chooseRequest(confirmed uint64, isDown bool) request {
	switch {
	case !p.f.routes.isOverdue(p, confirmed, isDown):
		return requestNone
	case isDown:
		return requestProbe
	}
	return requestConfirm
}
