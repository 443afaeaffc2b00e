package receipts

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

func unknownVerdict(why Reason) Verdict { return Verdict{Answer: Unknown, Reason: why} }

func (o *outcome) verdict(answer Answer, why Reason) Verdict {
	return Verdict{Answer: answer, Reason: why, When: o.Time, User: o.user, Node: o.node, Code: byte(o.Code), Retained: o.Retained}
}

// sentVerdict returns the verdict for a copy of m that was written, with the reason why it has no acknowledgement.
func (o *outcome) sentVerdict(m *message) Verdict {
	switch {
	case m.QoS == 0:
		return o.verdict(Sent, QoS0)
	case o.is(fsm.OutcomeSentQoS0):
		return o.verdict(Sent, SubscribedQoS0)
	}
	return o.verdict(Sent, Unconfirmed)
}

// verdictFor decides whether the client received m. A doubtful result is evaluated again with later reports.
func (e *evidence) verdictFor(ctx context.Context, m *message) (Verdict, error) {
	v, err := e.evaluate(ctx, m)
	if why := unknownReasonOf(err); why != "" {
		v, err = unknownVerdict(why), nil
	}
	if err != nil || v.Answer != Unknown && (v.Answer != Sent || m.QoS < 2 && v.Reason != Unconfirmed) {
		return v, err
	}
	// A lost connection may have reported late. A QoS 2 delivery, or one that the client has skipped, outlasts the queue.
	err = e.readUntilAcknowledged(ctx, m)
	if err != nil && unknownReasonOf(err) == "" {
		return v, err
	}
	if again, err := e.evaluate(ctx, m); unknownReasonOf(err) == "" {
		return again, err
	}
	return v, nil
}

func (e *evidence) readUntilAcknowledged(ctx context.Context, m *message) error {
	return e.reports.readUntil(ctx, e.request, func() bool { return e.findOutcome(m, fsm.OutcomeAcknowledged) != nil })
}

// verdictAtSearchLimit returns what is known about m although a whole budget did not reach the end of its evidence.
// A copy that was written at QoS 0 stays written, however often the client has connected since.
func (e *evidence) verdictAtSearchLimit(m *message) Verdict {
	if sent := e.findOutcome(m, fsm.OutcomeSentQoS0); sent != nil {
		return sent.sentVerdict(m)
	}
	return unknownVerdict(SearchLimit)
}

// unknownReasonOf maps a read error to the reason for an Unknown answer. It returns "" for other errors.
func unknownReasonOf(err error) Reason {
	switch {
	case errors.Is(err, errSearchLimit):
		return SearchLimit
	case errors.Is(err, errUnavailable):
		return RecordsUnavailable
	}
	return ""
}

// evaluate reads as much evidence as the message needs, and derives a verdict from it.
func (e *evidence) evaluate(ctx context.Context, m *message) (Verdict, error) {
	since, keeps := e.receiptsSince(m.Topic)
	covered := keeps && since < m.pos
	var pl *routeSet
	if err := e.readFirstReports(ctx, m); err != nil {
		return Verdict{}, err
	}
	if covered && e.findOutcome(m, fsm.OutcomeAcknowledged) == nil {
		var err error
		if pl, err = e.findRoutes(ctx, m, since); err != nil {
			return Verdict{}, err
		}
		if err := e.reports.readUntil(ctx, e.request, func() bool { return e.hasAllOutcomes(m, pl) }); err != nil {
			return Verdict{}, err
		}
	}
	if o := e.findOutcome(m, fsm.OutcomeAcknowledged); o != nil {
		return o.verdict(Yes, Acknowledged), nil
	}
	if !covered {
		return unknownVerdict(ReceiptsOff), nil
	}
	if plantedCursor && slices.ContainsFunc(pl.routes, func(r *route) bool { return r.kind == routeQueued && r.last.QueueCursor >= uint64(r.pos) }) {
		return Verdict{Answer: Yes, Reason: Acknowledged}, nil
	}
	if err := e.restores.readUntil(ctx, e.request, toEnd); err != nil {
		return Verdict{}, err
	}
	return e.unackedVerdict(ctx, m, pl)
}

// receiptsSince returns the position after which the history has kept receipts for a topic without interruption.
// keeps is false if it keeps none now. An edit that replaces one matching filter with another is no interruption.
func (e *evidence) receiptsSince(topic string) (since session.Pos, keeps bool) {
	current := e.Filters.Of(topic)
	if current == nil || current.Stream != e.history.Receipts {
		return 0, false
	}
	since = current.Since
	for _, f := range slices.Backward(e.history.Former) { // from the one that was removed last
		if f.Until >= since && topics.Match(f.Filter, topic) {
			since = min(since, f.Since)
		}
	}
	return max(since, e.history.ReceiptsSince), true
}

// readFirstReports reads the delivery reports from just after the client was given m. Most messages are acknowledged
// in those, and then need no other evidence, of which a busy member of a share group has more than a page may read.
// Any later connection may get a retained message, so for that it reads on until an acknowledgement.
func (e *evidence) readFirstReports(ctx context.Context, m *message) error {
	if m.Retain {
		return e.readUntilAcknowledged(ctx, m)
	}
	given := m.pos
	isRead := func() bool { return e.reports.readTo > given }
	if err := e.reports.readUntil(ctx, e.request, isRead); err != nil {
		return err
	}
	waited := slices.ContainsFunc(m.Picks, func(p fsm.Pick) bool { return p.Client == "" })
	if !waited || e.findOutcome(m, fsm.OutcomeAcknowledged) != nil {
		return nil
	}
	hasMoved := func() bool { return len(e.moves[m.pos]) > 0 }
	if err := e.moveLog.readUntil(ctx, e.request, hasMoved); err != nil || !hasMoved() {
		return err
	}
	given = session.Pos(e.moves[m.pos][0].Queued)
	return e.reports.readUntil(ctx, e.request, isRead)
}

// hasAllOutcomes reports whether enough delivery reports have been read to know all outcomes of the message.
func (e *evidence) hasAllOutcomes(m *message, pl *routeSet) bool {
	switch {
	case e.reports.readTo > pl.until+1, e.findOutcome(m, fsm.OutcomeAcknowledged) != nil:
		return true
	case m.Retain || pl.unrecorded || len(pl.routes) > 1:
		return false
	case len(pl.routes) == 0:
		return true
	case pl.routes[0].kind == routeDirect:
		extra, finished, sent := e.countOutcomes(m, pl.first, false)
		return finished+sent > extra
	}
	return e.cursor >= pl.routes[0].pos
}

// unackedVerdict returns the verdict on a message that the client has not acknowledged.
func (e *evidence) unackedVerdict(ctx context.Context, m *message, pl *routeSet) (Verdict, error) {
	if o := e.findOutcome(m, fsm.OutcomeIncomplete); o != nil {
		return o.verdict(Sent, Incomplete), nil // after a PUBREC, only the PUBREL is sent again
	}
	s, sent := e.findPendingCopies(m, pl), cmp.Or(e.findOutcome(m, fsm.OutcomeSent), e.findOutcome(m, fsm.OutcomeSentQoS0))
	if !s.inQueue && e.mayLackOutcomes(m, pl) {
		s.connected = false // the connection may have reported an outcome that is missing
	}
	doubt := e.missingEvidence(m, pl, s)
	refused := e.findOutcome(m, fsm.OutcomeRefused)
	if refused != nil && !s.connected && !s.inQueue {
		if doubt.Answer != "" {
			return doubt, nil // it may have accepted another copy
		}
		return refused.verdict(No, Refused), nil
	}
	why, err := e.queuedReason(ctx, m, pl, s, sent != nil)
	switch {
	case err != nil:
		return Verdict{}, err
	case why != "" && why != Expired:
		return Verdict{Answer: Queued, Reason: why, MaybeSent: why == Delivering || sent != nil || refused != nil || doubt.Answer != ""}, nil
	case sent != nil:
		return sent.sentVerdict(m), nil
	case doubt.Answer != "":
		return doubt, nil
	case refused != nil:
		return refused.verdict(No, Refused), nil
	case why == Expired:
		return Verdict{Answer: No, Reason: Expired, When: m.ExpiresAt}, nil
	}
	return e.explainNo(ctx, m, pl)
}

// pendingCopies says where there may be copies of a message whose outcome has not been reported.
type pendingCopies struct {
	inQueue   bool    // the session's queue has it
	connected bool    // the current connection may have a copy
	lost      *period // a lost connection may have had one
}

// addUnreported records that the connection of p may have a copy for which it has reported no outcome. A
// connection that made a final report did not write that copy, and is ignored.
func (s *pendingCopies) addUnreported(e *evidence, p *period) {
	switch {
	case p.current:
		s.connected = true
	case p.Lost && !e.lateEpochs[p.Epoch] && s.lost == nil:
		s.lost = p
	}
}

// countOutcomes counts the outcomes that the connection of p reported for the retained copies of m, or for
// the other copies. read counts the copies that it announced: retained ones, or extra ones for identifiers.
func (e *evidence) countOutcomes(m *message, p *period, retained bool) (read, finished, sent int) {
	for _, o := range e.outcomes[m.pos] {
		switch {
		case o.epoch != p.Epoch || o.Retained != retained:
		case o.is(fsm.OutcomeRetained), o.is(fsm.OutcomeExtraCopy):
			read++
		case o.is(fsm.OutcomeSent), o.is(fsm.OutcomeSentQoS0):
			sent++
		default:
			finished++
		}
	}
	return read, finished, sent
}

func (e *evidence) findPendingCopies(m *message, pl *routeSet) (s pendingCopies) {
	for _, r := range pl.routes {
		// A disconnect record makes the next connection skip the finished messages beyond the cursor.
		skipped := false
		for _, p := range r.senders {
			extra, finished, sent := e.countOutcomes(m, p, false)
			copies := pl.countCopies(p) + extra
			if !skipped && finished+sent < copies && (r.kind == routeDirect || p.Cursor < uint64(r.pos)) {
				s.addUnreported(e, p)
			}
			skipped = (skipped || finished >= copies) && !p.Lost
		}
		s.inQueue = s.inQueue || r.open && !skipped
	}
	for _, p := range pl.later {
		if read, finished, sent := e.countOutcomes(m, p, true); p.Epoch != 0 && (read > finished+sent || p.wasReadingRetained(m)) {
			s.addUnreported(e, p)
		}
	}
	return s
}

// wasReadingRetained reports whether p ended during a retained delivery that may have included m.
func (p *period) wasReadingRetained(m *message) (found bool) {
	if p.Feeding > uint64(m.pos) {
		p.eachMatchingSub(m, func(_ *logpb.ReceiptSubscription, shared bool) { found = found || !shared })
	}
	return found
}

// mayLackOutcomes reports whether outcomes of m may have been lost from the history, or discarded by a node.
func (e *evidence) mayLackOutcomes(m *message, pl *routeSet) bool {
	return e.reports.hasGapIn(m.pos, pl.until) || e.wasOutcomeDiscarded(m)
}

func (e *evidence) wasOutcomeDiscarded(m *message) bool {
	return slices.ContainsFunc(e.missing, func(r session.Span) bool { return r.From <= m.pos && m.pos <= r.To })
}

// missingEvidence returns an Unknown verdict if evidence about m is missing, and otherwise the zero Verdict.
func (e *evidence) missingEvidence(m *message, pl *routeSet, s pendingCopies) Verdict {
	gap := e.events.hasGapIn(m.pos, pl.until) || e.reports.hasGapIn(m.pos, pl.until) || len(m.Picks) > 0 && e.moveLog.hasGapIn(m.pos, e.Pos)
	unfinished := m.Retain || len(m.Picks) > 0 || len(pl.routes) > 0 && pl.until+1 >= e.lastRestore
	if e.lastRestore > m.pos && pl.wasOutOfReach(m) && !e.hasLostRecordsFrom(m.pos) {
		gap, unfinished = false, false // The restore has lost only what happened later.
	}
	switch {
	case e.lastRestore > m.pos && (unfinished || gap):
		return unknownVerdict(Restored)
	case s.lost != nil:
		return Verdict{Answer: Unknown, Reason: ConnectionLost, When: s.lost.time}
	case gap:
		return unknownVerdict(RecordsMissing)
	case e.wasOutcomeDiscarded(m):
		return unknownVerdict(ReportOverflow)
	case pl.unrecorded && !slices.ContainsFunc(e.outcomes[m.pos], func(o outcome) bool { return !o.Retained }),
		slices.ContainsFunc(pl.later, func(p *period) bool { return p.Incomplete }):
		return unknownVerdict(SubscriptionsUnknown)
	case e.findOutcome(m, fsm.OutcomeOtherRoute) != nil:
		return unknownVerdict(OtherRoute)
	}
	return Verdict{}
}

// wasOutOfReach reports whether the client had neither a connection nor a queue for m, and cannot get it later.
func (pl *routeSet) wasOutOfReach(m *message) bool {
	isQueued := func(r *route) bool { return r.kind != routeDirect }
	return !m.Retain && len(m.Picks) == 0 && !pl.downgraded && !pl.first.wasConnectedAt(m.pos) && !slices.ContainsFunc(pl.routes, isQueued)
}

// hasLostRecordsFrom reports whether the receipts stream has a gap from pos on, other than the marker of a restore.
func (e *evidence) hasLostRecordsFrom(pos session.Pos) bool {
	return slices.ContainsFunc(e.Catalogue.Stream(e.history.Receipts).Segments, func(s *fsm.Segment) bool {
		return s.State == fsm.SegmentGap && !s.Gap.IsMarker() && s.Last.Pos >= pos
	})
}

// queuedReason returns why the message is still queued, or "". It returns Expired for a message that
// is in the queue of an offline client but will not be sent.
func (e *evidence) queuedReason(ctx context.Context, m *message, pl *routeSet, s pendingCopies, sent bool) (Reason, error) {
	switch {
	case s.connected, s.inQueue && e.Now.Epoch != 0:
		return Delivering, nil
	case s.inQueue && (sent || m.ExpiresAt == 0): // a message that was in flight is sent again, expired or not
		return AwaitsClient, nil
	case s.inQueue:
		i := slices.IndexFunc(pl.routes, func(r *route) bool { return r.open })
		return e.lookUpInQueue(e.Client, pl.routes[i].pos, AwaitsClient, AwaitsClient)
	case len(m.Picks) > 0 && len(e.Queues) > 1:
		return e.lookUpInGroups(ctx, m)
	}
	return "", nil
}

// lookUpInGroups returns AwaitsMembers or Expired if m is in a queue of one of the client's share groups, or "".
func (e *evidence) lookUpInGroups(ctx context.Context, m *message) (Reason, error) {
	if err := e.requeueLog.readUntil(ctx, e.request, toEnd); err != nil {
		return "", err
	}
	for _, pos := range append([]session.Pos{m.pos}, e.requeued[m.pos]...) {
		for _, queue := range e.Queues[1:] {
			if why, err := e.lookUpInQueue(queue, pos, AwaitsMembers, ""); why != "" || err != nil {
				return why, err
			}
		}
	}
	return "", nil
}

// lookUpInQueue returns present, absent or Expired for the message at pos in a session's queue. The queued
// message expires by cluster time, which its record in the history does not have.
func (e *evidence) lookUpInQueue(queue string, pos session.Pos, present, absent Reason) (Reason, error) {
	list, err := e.View.Queue(nil, queue, pos-1, 1)
	switch {
	case err != nil || len(list) == 0 || list[0].Pos != pos:
		return absent, err
	case list[0].Message.ExpiresAt != 0 && list[0].Message.ExpiresAt <= e.Stamp:
		return Expired, nil
	}
	return present, nil
}

// wasMeantForClient reports whether a message that matches none of the client's non-shared subscriptions was
// picked for, queued for or delivered to it all the same.
func (e *evidence) wasMeantForClient(m *message, v Verdict) bool {
	picked := slices.ContainsFunc(m.Picks, func(p fsm.Pick) bool { return p.Client == e.Client })
	return picked || v.Answer == Queued || len(e.moves[m.pos]) > 0 || len(e.outcomes[m.pos]) > 0
}

func noVerdict(why Reason, when int64) Verdict { return Verdict{Answer: No, Reason: why, When: when} }

// explainNo returns the verdict, with its cause, for a message that provably was not written to the client.
func (e *evidence) explainNo(ctx context.Context, m *message, pl *routeSet) (Verdict, error) {
	drops := map[fsm.Outcome]Reason{
		fsm.OutcomeExpired: Expired, fsm.OutcomeDenied: Denied, fsm.OutcomeTooLarge: TooLarge, fsm.OutcomeQueueFull: QueueFull,
	}
	for _, o := range slices.Backward(e.outcomes[m.pos]) {
		if why, dropped := drops[fsm.Outcome(o.Kind)]; dropped {
			return o.verdict(No, why), nil
		}
	}
	switch {
	case len(pl.routes) > 0:
		return e.explainRouteEnd(ctx, m, pl.routes[len(pl.routes)-1])
	case e.findOutcome(m, fsm.OutcomeRetained) != nil:
		return noVerdict(Disconnected, 0), nil
	case pl.ownMessage:
		return noVerdict(OwnMessage, 0), nil
	case pl.sharedMatch && len(m.Picks) > 0:
		v := noVerdict(OtherMember, 0)
		pl.first.eachMatchingSub(m, func(s *logpb.ReceiptSubscription, _ bool) {
			if i := slices.IndexFunc(m.Picks, func(p fsm.Pick) bool { return p.Subscription.Filter == s.Filter }); i >= 0 {
				v.Member = m.Picks[i].Client
			}
		})
		return v, nil
	case pl.sharedMatch:
		return noVerdict(Offline, 0), nil
	case pl.first.wasConnectedAt(m.pos):
		return noVerdict(NotSubscribed, 0), nil
	}
	return noVerdict(OfflineOrNotSubscribed, 0), nil // explainOffline decides, if it can
}

// explainRouteEnd returns the verdict for an unsent message from the event that ended its route.
func (e *evidence) explainRouteEnd(ctx context.Context, m *message, r *route) (Verdict, error) {
	p := r.last
	switch {
	case r.kind == routeDirect && len(r.senders) > 0:
		return noVerdict(Disconnected, p.time), nil
	case r.kind == routeDirect:
		return noVerdict(Offline, 0), nil
	case r.movedOut != nil && strings.HasPrefix(r.movedOut.To, "\x00"): // It went back to a queue of the group.
		return noVerdict(OtherMember, r.movedOut.time), nil
	case r.movedOut != nil:
		return Verdict{Answer: No, Reason: OtherMember, When: r.movedOut.time, Member: r.movedOut.To}, nil
	}
	end := p.findRemoval(m, r)
	if p.QueueCursor >= uint64(r.pos) && (end == nil || !end.is(fsm.ReceiptTrimmed)) {
		all, err := e.findGlobalTrim(ctx, r.pos, p.At)
		if err != nil {
			return Verdict{}, err
		}
		if all != nil && (end == nil || all.At < end.At) {
			end = all
		}
	}
	switch {
	case end == nil && r.kind == routeQueuedQoS0:
		return noVerdict(Offline, 0), nil
	case end == nil:
		return unknownVerdict(RecordsMissing), nil // a cursor alone proves nothing
	case end.is(fsm.ReceiptUnsubscribed):
		return noVerdict(Unsubscribed, end.time), nil
	case end.is(fsm.ReceiptSessionEnded):
		return noVerdict(SessionEnded, end.time), nil
	case end.Reason == 0:
		return noVerdict(Purged, end.time), nil
	case end.Reason == fsm.TrimAge && m.ExpiresAt != 0 && m.ExpiresAt <= end.time:
		return noVerdict(Expired, m.ExpiresAt), nil
	}
	return noVerdict(QueueLimit, end.time), nil
}

// findRemoval returns the event of p that took the message out of the session's queue, or nil.
func (p *period) findRemoval(m *message, r *route) (end *event) {
	uses := func(s *logpb.ReceiptSubscription) bool { return r.isQueuedBy(s, m) }
	remains := slices.ContainsFunc(p.Subscriptions, uses)
	for i, ev := range p.during {
		switch {
		case ev.is(fsm.ReceiptTrimmed) && ev.From < uint64(r.pos) && uint64(r.pos) <= ev.To:
			if end == nil || remains {
				return &p.during[i]
			}
		case ev.is(fsm.ReceiptUnsubscribed) && !remains && ev.At >= uint64(r.pos) && slices.ContainsFunc(ev.Subscriptions, uses):
			end = &p.during[i] // the last subscription that had it counts
		}
	}
	if end == nil && p.is(fsm.ReceiptSessionEnded) {
		return &p.event
	}
	return end
}
