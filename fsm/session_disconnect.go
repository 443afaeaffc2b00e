package fsm

import (
	"cmp"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// applyRelease applies a disconnect record: the last acknowledgements of a connection, and how it ended. next is
// the claim that carries the record, or nil.
func (a *applier) applyRelease(c *logpb.Release, next *logpb.Claim, r *Result) {
	if c.WithdrawWill {
		a.withdrawWill(c)
		return
	}
	s := a.sessionAtEpoch(c.Client, c.Epoch, r)
	a.receipts.recordFinalReceipts(s, c)
	if s == nil {
		a.applyLateRelease(c)
		return
	}
	switch {
	case c.Grace > 0:
		a.publishPresence(s, offlineMoved)
	case c.Will:
		a.publishPresence(s, offlineLost)
	default:
		a.publishPresence(s, offlineLeft)
	}
	cleanStart := c.NextCleanStart
	if next != nil { // It may be a later claim than the one that the connection was ended for.
		cleanStart = next.CleanStart
	}
	a.publishEMQXDisconnected(s, disconnectReasonOf(c), cleanStart)
	a.connectors.countExpired(s, c.Expired, session.Pos(c.Cursor))
	a.acknowledgeUpTo(s, session.Pos(c.Cursor))
	a.advanceRetained(s, c.Replayed)
	a.advanceHistoryReplays(s, c.Playbacks)
	a.receipts.receiptsOnDisconnect(s, c.Receipts)
	if c.Expiry != nil {
		s.rec.Expiry = *c.Expiry
	}
	s.rec.Inflight = s.inflightAfterCursor(c.Inflight)
	a.forgetUnsent(s, c.Unsent)
	a.devices.recordDisconnect(s, disconnectReasonOf(c), c)
	a.recordFailures(s, c)
	d := disconnectOptions{fireWill: c.Will, grace: c.Grace, aliveUntil: c.Applied}
	if since := c.UnconfirmedSince; since != nil && a.reached >= LevelV070 {
		// An arrival after the claim cancels what is left, unless that could be a sibling of a client that had its CONNACK.
		if isShared := reviseUnconfirmedWill(a, s, *since); !isShared || *since == 0 {
			d.aliveUntil = session.Pos(s.rec.Epoch).Index()
		}
	}
	a.setOffline(s, d)
}

// disconnectOptions says what happens to the will and the session when a connection ends.
type disconnectOptions struct {
	fireWill bool
	grace    uint32 // seconds that a drained client has to reconnect before its will fires or its session ends
	// aliveUntil is the last log index at which the client was connected, if that may be before the current entry.
	aliveUntil uint64
}

// setOffline detaches s from its connection and starts the will delay and the session expiry, or ends a session
// that has no expiry interval. Unacknowledged messages of shared subscriptions go to other members.
func (a *applier) setOffline(s *sess, d disconnectOptions) {
	rec := s.rec
	a.setOwner(s, nil)
	rec.Since = a.now
	a.recordDisconnectIndex(s)
	a.returnSkipped(s, false)
	if rec.Prefetch = 0; !d.fireWill {
		rec.Will = nil
	}
	if rec.Will != nil && (d.grace > 0 || d.aliveUntil != 0) && a.reached >= levelV050 {
		rec.WillAfter = cmp.Or(d.aliveUntil, a.index)
	}
	if rec.WillAfter == 0 || a.reached < levelV060 {
		rec.NewClient, rec.Arrival = false, 0
	}
	if a.indexWill(s); a.reached >= levelV060 {
		a.matchDelayedWill(s)
	}
	expiry := max(rec.Expiry, d.grace)
	if expiry == 0 {
		a.devices.recordSessionEnd(s, SessionEndedWithConnection)
		a.endSession(s)
		return
	}
	a.openOfflineSpan(s)
	if w := rec.Will; w != nil {
		if delay := max(w.Delay, d.grace); delay == 0 {
			a.fireWill(s)
		} else {
			rec.WillAt = a.now + int64(min(delay, expiry))*1000
			a.timers.add(rec.WillAt, rec.Client)
		}
	}
	if expiry != session.Never {
		rec.ExpiresAt = a.now + int64(expiry)*1000
	}
	a.timers.add(a.timers.expiryOf(s), rec.Client)
	a.putSession(s)
	a.redistributeShared(s, s.subList(), false)
}

// endSession deletes s and everything stored for it. A pending will fires.
func (a *applier) endSession(s *sess) {
	a.returnSkipped(s, false)
	a.reportSkippedQoS2(s)
	a.receipts.receiptsOnSessionEnd(s)
	a.dropQueuedQoS0(s)
	a.fireWill(s)
	if a.limits.Presence == presenceRetained {
		a.clearRetainedPresence(s)
	}
	subs := s.subList()
	reportDeletedQueue(a, EventSessionEnded, s, subs)
	a.setOwner(s, nil)
	a.setSubs(s, subSet{})
	for _, n := range subs {
		a.unindexSub(s, n)
		a.touched = append(a.touched, n.filter)
	}
	a.redistributeShared(s, subs, true)
	client := s.rec.Client
	if s.isPlaceholder() {
		a.placeholders--
	}
	delete(a.sessions, client)
	a.tenants.countTenantSession(client, -1)
	a.visible.sessions.Delete(client)
	a.del(namedKey(keySession, client))
	a.del(namedKey(keyCursor, client))
	// Sessions end too often for range deletions, each of which slows later reads (see minRangeDelete).
	for _, n := range subs {
		a.del(subscriptionKey(client, n.Filter))
	}
	for p, o := range s.outbound {
		a.sentMessages.remove(a.batch, o)
		a.del(outboundKey(client, p))
	}
	for id := range s.received {
		a.del(receivedKey(client, id))
	}
}

// applySessionEnd disconnects a client and deletes its session at an operator's request.
func (a *applier) applySessionEnd(c *logpb.SessionEnd, r *Result) {
	s := a.sessions[c.Client]
	if s == nil {
		r.Err = refused(fault.SessionNotFound, c.Client)
		return
	}
	if of, _ := a.visible.connectorForClient(c.Client); of != nil {
		r.Err = refused(fault.ConnectorSession, of.Put.Name)
		return
	}
	a.notifySessionLost(s, EndByOperator)
	if s.rec.Owner != "" {
		a.receipts.receiptsOnDisconnect(s, nil)
		a.publishPresence(s, offlineEnded)
		a.publishEMQXDisconnected(s, ReasonSessionEnded, false)
		a.devices.recordDisconnect(s, ReasonSessionEnded, nil)
	}
	a.devices.recordSessionEnd(s, SessionEndedByOperator)
	a.endSession(s)
}

// recordDisconnectIndex stores the Raft index at which the connection of s ended. A QoS 0 message that another
// node forwarded before it applied that index may have reached this connection already.
func (a *applier) recordDisconnectIndex(s *sess) {
	if a.level >= levelLeft {
		s.rec.Left = a.index
	}
}
