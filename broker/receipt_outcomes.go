package broker

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// A message whose history keeps delivery receipts has session.Message.Receipt set. The connection records
// what happens to each copy of such a message, and reports these outcomes with its cursor.
//
// Every report repeats all outcomes that are not known to be in the Raft log. A cursor or a disconnect record
// therefore never arrives without the outcomes that precede it, whichever reports are lost or overtaken.
// That allows a receipt query to rely on the absence of an outcome.

// These limit the outcomes that are not yet in the Raft log. Beyond them only a range of positions is kept,
// and the receipt for the messages in that range is "unknown".
const (
	maxOutcomes     = 1 << 14 // of one connection
	maxNodeOutcomes = 1 << 19 // of all connections; 16 MiB
	// maxCommandOutcomes is the number of outcomes after which a progress report starts another command.
	maxCommandOutcomes = 1 << 13
)

// receiptKey identifies a copy of a message in delivery receipts. It is zero for a message without receipts.
type receiptKey struct {
	pos    session.Pos
	stream fsm.StreamID
}

// receiptOutcome is what happened to one copy of a message, such as acknowledged, expired or denied.
type receiptOutcome struct {
	receiptKey
	time int64 // Unix time in ms
	kind fsm.Outcome
	code byte
}

// receiptRecorder records what happens to a connection's messages with receipts. The caller of each method holds
// client.mu, which guards it.
type receiptRecorder struct {
	conn     interface{ requestReport() }
	retained interface{ isQueuedUpTo(session.Pos) bool }
	b        *Broker

	isConnector bool
	closed      bool
	wasUsed     bool             // the connection has been offered a message with receipts, or has had an outcome
	pending     *pendingReceipts // nil until there is something to report
}

// pendingReceipts holds a connection's delivery outcomes until the Raft log has them.
type pendingReceipts struct {
	outcomes []receiptOutcome
	first    uint64       // sequence number of outcomes[0]
	missing  session.Span // inclusive range of positions whose outcomes did not fit
	reports  int          // reports that are submitted and not yet applied

	// subscribed is the position of the last SUBSCRIBE that may bring retained messages with receipts. The
	// Raft log knows that the retained messages of subscriptions up to retainedDone have been queued.
	subscribed, retainedDone session.Pos
}

func (rec *receiptRecorder) ensurePending() *pendingReceipts {
	if rec.pending == nil {
		rec.pending = new(pendingReceipts)
	}
	return rec.pending
}

// keyOf returns m's key in delivery receipts. It is zero for a connector, which has its own counters.
func (rec *receiptRecorder) keyOf(m *session.Message) receiptKey {
	if m.Receipt == 0 || rec.isConnector {
		return receiptKey{}
	}
	f := rec.b.deps.Receipts().Of(m.Topic)
	if f == nil {
		return receiptKey{}
	}
	return receiptKey{m.Receipt, f.Stream}
}

// record records a delivery outcome for m if it has receipts. m may be nil. The caller holds client.mu.
func (rec *receiptRecorder) record(m *session.Message, kind fsm.Outcome) {
	if m != nil && m.Receipt != 0 {
		rec.addOutcome(receiptOutcome{rec.keyOf(m), time.Now().UnixMilli(), kind, 0})
	}
}

// addOutcome queues o for the next report. Over the limits, it only widens the range of missing outcomes.
func (rec *receiptRecorder) addOutcome(o receiptOutcome) {
	if o.pos == 0 || rec.closed {
		return
	}
	r := rec.ensurePending()
	rec.wasUsed = true
	if len(r.outcomes) < maxOutcomes && rec.b.n.outcomes.Load() < maxNodeOutcomes {
		r.outcomes = append(r.outcomes, o)
		rec.b.n.outcomes.Add(1)
		rec.b.m.outcomes[o.kind].Inc()
	} else {
		p := o.pos.Message()
		if r.missing.From == 0 || p < r.missing.From {
			r.missing.From = p
		}
		r.missing.To = max(r.missing.To, p)
		rec.b.m.outcomesLost.Inc()
	}
	rec.schedule()
}

// recordDrop records the receipt outcome that corresponds to a drop reason, if any. The caller holds client.mu.
func (rec *receiptRecorder) recordDrop(reason string, m *session.Message) {
	switch reason {
	case dropExpired:
		rec.record(m, fsm.OutcomeExpired)
	case dropDenied:
		rec.record(m, fsm.OutcomeDenied)
	case dropTooLarge:
		rec.record(m, fsm.OutcomeTooLarge)
	case dropQueueFull:
		rec.record(m, fsm.OutcomeQueueFull)
	}
}

// newTracking returns the receipt state for m as it goes in flight, or nil if m has no receipts.
func (rec *receiptRecorder) newTracking(m *session.Message) *deliveryTracking {
	if t := rec.keyOf(m); t.pos != 0 {
		return &deliveryTracking{receipt: t}
	}
	return nil
}

// recordWritten records for m's receipt that it is in the write buffer: an outcome at QoS 0, or else the time.
func (rec *receiptRecorder) recordWritten(inflight *inflightTable, m *outMessage) {
	if m.qos == 0 {
		rec.record(m.m, fsm.OutcomeSentQoS0)
	} else if f, ok := inflight.get(m.id); ok && f.tracking != nil {
		f.tracking.writtenAt = time.Now().UnixMilli()
	}
}

// isAckPremature reports whether f has receipts and has not been written yet. An acknowledgement with its
// packet ID cannot be meant for it, and is ignored.
func (f *inflightMessage) isAckPremature() bool {
	return f.tracking != nil && f.tracking.receipt.pos != 0 && f.tracking.writtenAt == 0
}

// recordAck records the receipt outcome for the packet that ends a delivery: a PUBACK, a PUBREC with an error
// code, or a successful PUBCOMP after a PUBREC.
func (rec *receiptRecorder) recordAck(f *inflightMessage, reason byte) {
	w := f.tracking
	switch {
	case w == nil:
	case reason < 0x80:
		rec.recordOnce(w, time.Now().UnixMilli(), fsm.OutcomeAcknowledged, 0)
	case f.received: // After a successful PUBREC it is too late to refuse the message.
		rec.recordUnconfirmed(f)
	default:
		rec.recordOnce(w, time.Now().UnixMilli(), fsm.OutcomeRefused, reason)
	}
}

// recordUnconfirmed records the receipt outcome of a delivery that ends unacknowledged, with the time of its
// write. A PUBREC does not count, because many libraries keep a message from the application until PUBREL.
func (rec *receiptRecorder) recordUnconfirmed(f *inflightMessage) {
	kind := fsm.OutcomeSent
	if f.received {
		kind = fsm.OutcomeIncomplete
	}
	if w := f.tracking; w != nil {
		rec.recordOnce(w, w.writtenAt, kind, 0)
	}
}

// recordOnce records an in-flight message's receipt outcome, unless it already has one. when is in Unix ms.
func (rec *receiptRecorder) recordOnce(w *deliveryTracking, when int64, kind fsm.Outcome, code byte) {
	if !w.recorded {
		w.recorded = true
		rec.addOutcome(receiptOutcome{w.receipt, when, kind, code})
	}
}

// expectRetained arranges a receipt report once the retained messages for the subscription at pos are queued.
// Their receipts are incomplete until then. The caller holds client.mu.
func (rec *receiptRecorder) expectRetained(pos session.Pos) {
	rec.ensurePending().subscribed = pos
	rec.schedule()
}

// retainedQueuedUpTo returns the position up to which the retained messages of all SUBSCRIBEs are queued.
func (rec *receiptRecorder) retainedQueuedUpTo() session.Pos {
	r := rec.pending
	if !rec.retained.isQueuedUpTo(r.subscribed) {
		return r.retainedDone
	}
	return r.subscribed
}

func (rec *receiptRecorder) hasUnreported() bool {
	r := rec.pending
	return r != nil && (len(r.outcomes) > 0 || r.missing.To != 0 || rec.retainedQueuedUpTo() > r.retainedDone)
}

// schedule schedules a progress report if there are receipts to report. The caller holds client.mu.
func (rec *receiptRecorder) schedule() {
	if rec.hasUnreported() {
		rec.conn.requestReport()
	}
}

// report builds a report of all outcomes that are not known to be in the Raft log. The caller holds client.mu.
func (rec *receiptRecorder) report() *logpb.ReceiptReport {
	r := rec.pending
	report := &logpb.ReceiptReport{MissingFrom: uint64(r.missing.From), MissingTo: uint64(r.missing.To), Fed: uint64(rec.retainedQueuedUpTo())}
	all := make([]logpb.ReceiptOutcome, len(r.outcomes))
	for i, from := range r.outcomes {
		to := &all[i]
		to.Stream, to.Number, to.Time = uint64(from.stream), r.first+uint64(i), from.time
		to.Pos, to.Retained = uint64(from.pos.Message()), from.pos.Retained()
		to.Kind, to.Code = uint32(from.kind), uint32(from.code)
		report.Outcomes = append(report.Outcomes, to)
	}
	return report
}

// reportDone handles the result of a report. It frees the outcomes on success, and retries on failure.
func (rec *receiptRecorder) reportDone(report *logpb.ReceiptReport, err error) {
	r := rec.pending
	if r == nil {
		return // The connection has been cleaned up.
	}
	r.reports--
	if err == nil {
		if n := len(report.Outcomes); n > 0 && report.Outcomes[n-1].Number >= r.first {
			confirmed := report.Outcomes[n-1].Number + 1 - r.first
			r.outcomes, r.first = slices.Clone(r.outcomes[confirmed:]), r.first+confirmed
			rec.b.n.outcomes.Add(-int64(confirmed))
		}
		if r.missing == (session.Span{From: session.Pos(report.MissingFrom), To: session.Pos(report.MissingTo)}) {
			r.missing = session.Span{}
		}
		r.retainedDone = max(r.retainedDone, session.Pos(report.Fed))
	}
	rec.schedule()
}

// finalReport returns the last report of a closing connection, with its in-flight messages as
// unconfirmed. It returns nil for a connector, or if no history keeps receipts. The caller holds client.mu.
func (rec *receiptRecorder) finalReport(inflight *inflightTable, user string) *logpb.ReceiptReport {
	if rec.isConnector || len(rec.b.deps.Receipts()) == 0 {
		return nil
	}
	rec.ensurePending()
	for _, f := range inflight.all() {
		// A later connection sends a QoS 2 message whose packet ID is logged, even if the queue drops it.
		if f.tracking != nil && (f.tracking.writtenAt != 0 || f.qos2Logged) {
			rec.recordUnconfirmed(&f)
		}
	}
	report := rec.report()
	report.Final, report.User, report.Idle = true, user, !rec.wasUsed
	return report
}

// submitLateReceipts submits the last receipt report of a connection that lost its session before it could
// submit a disconnect record. If the report does not arrive, the affected receipts remain "unknown".
func (c *client) submitLateReceipts() {
	c.mu.Lock()
	report := c.out.receipts.finalReport(&c.out.inflight, c.user)
	c.mu.Unlock()
	if report != nil {
		c.b.deps.Log.Submit(progressCommand(&logpb.SessionProgress{Client: c.id, Epoch: c.epoch, Receipts: report}), func(fsm.Result) {})
	}
}

// close discards the unreported outcomes of a closed connection. The caller holds client.mu.
func (rec *receiptRecorder) close() {
	if r := rec.pending; r != nil {
		rec.b.n.outcomes.Add(-int64(len(r.outcomes)))
	}
	rec.pending, rec.closed = nil, true
}

// resumeReceipts prepares a new connection for delivery receipts, if they are in use. The caller holds mu.
func (c *client) resumeReceipts(cl *fsm.Claimed) {
	if c.inProcess != nil || len(c.b.deps.Receipts()) == 0 {
		return
	}
	// A faulty client's late acknowledgement from its previous connection must not confirm another message.
	c.out.scatterPacketIDs(c.epoch)
	if len(cl.Replays) > 0 {
		c.out.receipts.expectRetained(cl.Epoch)
	}
}

// isSupersededRead reports whether queued, which was read from the store, has a message with receipts although
// another connection has taken over the session. The store is briefly ahead of the events, and nothing would
// record that this connection may have sent such a message.
func (c *client) isSupersededRead(queued []fsm.Queued) bool {
	return slices.ContainsFunc(queued, func(q fsm.Queued) bool { return q.Message.Receipt != 0 }) &&
		uint64(c.b.deps.Log.Holder(c.id).Epoch) != c.epoch
}

// recordSkipped records the receipt "sent" for f, because a query takes a cursor that has passed a message as proof that
// its outcome is known. An acknowledgement can still follow.
func (rec *receiptRecorder) recordSkipped(f *inflightMessage) {
	if w := f.tracking; w != nil && !w.recorded {
		rec.addOutcome(receiptOutcome{w.receipt, w.writtenAt, fsm.OutcomeSent, 0})
	}
}
