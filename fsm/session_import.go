package fsm

import (
	"fmt"
	"strings"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A queue that is imported from another broker (a list of logpb.Deposit) must not reach other sessions with the
// same subscriptions, and may hold fewer messages than those match. So it is queued on a private filter: a
// shared subscription, because each member of one has its own filter, with a NUL in its text, so that no topic
// or SUBSCRIBE can name it. The filter is removed at the first connect after everything is acknowledged.

// importFilter returns the private filter that queues the imported messages with one subscription identifier.
func importFilter(s *sess, subscriptionID uint32) string {
	return fmt.Sprintf("%s%d/%d", importFilterPrefix, s.incarnation, subscriptionID)
}

const importFilterPrefix = "$share/deposit/\x00"

// isImportSub reports whether n is a private subscription that queues messages imported from another broker.
func isImportSub(n *sub) bool { return n.filter.group != nil && n.filter.text[0] == 0 }

func (s *sess) countImportSubs() (count int) {
	if s.rec.Deposits == 0 {
		return 0
	}
	for _, n := range s.subList() {
		if isImportSub(n) {
			count++
		}
	}
	return count
}

// applySessionPut imports a session from another broker, or the next part of its queue.
func (a *applier) applySessionPut(c *logpb.SessionPut, r *Result) {
	s := a.sessions[c.Client]
	switch {
	case c.Epoch != 0:
		r.Err = a.importIntoClaimed(s, c)
		return
	case c.From == 0 && s != nil:
		r.Err = refused(fault.SessionExists, c.Client)
		return
	case c.From > 0 && (s == nil || s.rec.Epoch != 0 || s.rec.Deposits != c.From):
		r.Err = refused(fault.SessionReplaced, c.Client)
		return
	case s == nil:
		if r.Err = a.tenants.checkTenantSession(c.Client, c.User, false); r.Err != nil {
			return
		}
		s = a.importSession(c, r.Pos)
		a.devices.recordExistingSession(s)
	}
	for _, d := range c.Deposits {
		a.enqueueImported(s, d)
	}
	s.rec.Deposits += uint32(len(c.Deposits))
	for _, d := range c.Incoming {
		if a.recordInboundQoS2(s, uint16(d.PacketId), d.Topic, d.Payload) {
			a.publishMessage(a.topicCache.Get(d.Topic), a.takePos(), a.importedMessage(d), publisherInfo{user: s.rec.User})
		}
	}
	a.putSession(s)
}

// importIntoClaimed appends imported messages to a session whose client has already connected during a migration.
func (a *applier) importIntoClaimed(s *sess, c *logpb.SessionPut) error {
	if s == nil || s.rec.Epoch != c.Epoch {
		return ErrStale
	}
	for _, d := range c.Deposits {
		a.enqueueImported(s, d)
	}
	s.rec.Deposits += uint32(len(c.Deposits))
	a.putSession(s)
	if s.rec.Owner == a.node && len(c.Deposits) > 0 {
		a.emit(Event{Kind: EventAssigned, Client: s.client, Pos: session.At(a.index, a.posOffset-1)})
	}
	return nil
}

// IsDeposit reports whether a session's filter is an internal one that queues messages imported from another
// broker, and not one that its client subscribed to.
func IsDeposit(filter string) bool { return strings.HasPrefix(filter, importFilterPrefix) }

// importSession creates an offline session with the subscriptions and the remaining expiry in c.
func (a *applier) importSession(c *logpb.SessionPut, p session.Pos) *sess {
	s := a.newSession(&logpb.Session{
		Client: c.Client, Incarnation: uint64(p), User: c.User, Expiry: c.Expiry, Protocol: c.Protocol, Since: a.now,
	})
	edit := a.editSubs(s)
	for _, want := range c.Subscriptions {
		n := &sub{Subscription: subscriptionOf(want), since: p}
		n.filter = a.getOrCreateFilter(n.Filter)
		n.queuesQoS0 = a.shouldQueueQoS0(s, n)
		edit.put(n)
		a.putSubscription(s, n)
	}
	edit.commit()
	a.openOfflineSpan(s)
	if c.Expiry != session.Never {
		s.rec.ExpiresAt = a.now + max(int64(c.Remaining), 1)*1000
	}
	a.timers.add(a.timers.expiryOf(s), c.Client)
	return s
}

func (a *applier) importedMessage(d *logpb.Deposit) *session.Message {
	return &session.Message{
		Topic: d.Topic, Payload: d.Payload, Properties: d.Properties,
		QoS: byte(d.Qos), Retain: d.Retain, Publisher: d.Publisher, Stamp: a.now, ExpiresAt: a.expiryTime(d.Expiry),
	}
}

func (a *applier) enqueueImported(s *sess, d *logpb.Deposit) {
	text := importFilter(s, d.Subscription)
	n := s.findSub(text)
	if n == nil {
		// RetainAsPublished preserves the retain flag that the other broker set.
		opts := session.Subscription{Filter: text, QoS: 2, RetainAsPublished: true, RetainHandling: 2, ID: d.Subscription}
		n = &sub{Subscription: opts, since: session.Pos(s.incarnation), filter: a.getOrCreateFilter(text)}
		a.attachSub(s, n)
		a.putSubscription(s, n)
	}
	p := a.takePos()
	a.enqueue(p, a.importedMessage(d), []*filter{n.filter})
	switch {
	case d.PacketId == 0:
	case d.Qos == 1:
		s.rec.Inflight = append(s.rec.Inflight, &logpb.Inflight{Pos: uint64(p), PacketId: d.PacketId})
	case d.State != 0:
		a.putOutState(s, &logpb.Out{Pos: uint64(p), PacketId: d.PacketId, State: d.State})
	}
}

// removeDrainedImports removes the private subscriptions of s whose imported messages are all acknowledged.
func (a *applier) removeDrainedImports(s *sess) {
	if s.rec.Deposits == 0 {
		return
	}
	remaining, edit := false, a.editSubs(s)
	for _, n := range s.subList() {
		switch {
		case !isImportSub(n):
		case session.Pos(n.filter.lastPos.Load()) > s.cursorPos():
			remaining = true
		default:
			edit.remove(n)
			a.del(subscriptionKey(s.client, n.Filter))
			a.touched = append(a.touched, n.filter)
		}
	}
	edit.commit()
	if !remaining {
		s.rec.Deposits = 0
	}
}
