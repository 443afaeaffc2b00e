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

// pendingReceipts holds a connection's delivery outcomes until the Raft log has them. client.mu guards it.
type pendingReceipts struct {
	outcomes []receiptOutcome
	first    uint64       // sequence number of outcomes[0]
	missing  session.Span // inclusive range of positions whose outcomes did not fit
	reports  int          // reports that are submitted and not yet applied

	// subscribed is the position of the last SUBSCRIBE that may bring retained messages with receipts. The
	// Raft log knows that the retained messages of subscriptions up to retainedDone have been queued.
	subscribed, retainedDone session.Pos
}

func (o *outgoing) ensureReceipts() *pendingReceipts {
	if o.receipts == nil {
		o.receipts = new(pendingReceipts)
	}
	return o.receipts
}

// receiptKeyOf returns m's key in delivery receipts. It is zero for a connector, which has its own counters.
func (c *client) receiptKeyOf(m *session.Message) receiptKey {
	if m.Receipt == 0 || c.inProcess != nil {
		return receiptKey{}
	}
	f := c.b.deps.Receipts().Of(m.Topic)
	if f == nil {
		return receiptKey{}
	}
	return receiptKey{m.Receipt, f.Stream}
}

// recordReceipt records a delivery outcome for m if it has receipts. m may be nil. The caller holds mu.
func (c *client) recordReceipt(m *session.Message, kind fsm.Outcome) {
	if m != nil && m.Receipt != 0 {
		c.addOutcomeNow(c.receiptKeyOf(m), kind, 0)
	}
}

func (c *client) addOutcomeNow(t receiptKey, kind fsm.Outcome, code byte) {
	c.addOutcome(receiptOutcome{t, time.Now().UnixMilli(), kind, code})
}

// addOutcome queues o for the next report. Over the limits, it only widens the range of missing outcomes.
func (c *client) addOutcome(o receiptOutcome) {
	if o.pos == 0 || c.out.closed {
		return
	}
	r := c.out.ensureReceipts()
	c.out.hadReceipts = true
	if len(r.outcomes) < maxOutcomes && c.b.n.outcomes.Load() < maxNodeOutcomes {
		r.outcomes = append(r.outcomes, o)
		c.b.n.outcomes.Add(1)
		c.b.m.outcomes[o.kind].Inc()
	} else {
		p := o.pos.Message()
		if r.missing.From == 0 || p < r.missing.From {
			r.missing.From = p
		}
		r.missing.To = max(r.missing.To, p)
		c.b.m.outcomesLost.Inc()
	}
	c.scheduleReceipts()
}

// recordDrop records the receipt outcome that corresponds to a drop reason, if any. The caller holds mu.
func (c *client) recordDrop(reason string, m *session.Message) {
	switch reason {
	case dropExpired:
		c.recordReceipt(m, fsm.OutcomeExpired)
	case dropDenied:
		c.recordReceipt(m, fsm.OutcomeDenied)
	case dropTooLarge:
		c.recordReceipt(m, fsm.OutcomeTooLarge)
	case dropQueueFull:
		c.recordReceipt(m, fsm.OutcomeQueueFull)
	}
}

// newReceiptTracking returns the receipt state for m as it goes in flight, or nil if m has no receipts.
func (c *client) newReceiptTracking(m *session.Message) *deliveryTracking {
	if t := c.receiptKeyOf(m); t.pos != 0 {
		return &deliveryTracking{receipt: t}
	}
	return nil
}

// recordWritten records for m's receipt that it is in the write buffer: an outcome at QoS 0, or else the time.
func (c *client) recordWritten(m *outMessage) {
	if m.qos == 0 {
		c.recordReceipt(m.m, fsm.OutcomeSentQoS0)
	} else if f, ok := c.out.inflight.get(m.id); ok && f.tracking != nil {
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
func (c *client) recordAck(f *inflightMessage, reason byte) {
	w := f.tracking
	switch {
	case w == nil:
	case reason < 0x80:
		c.recordOnce(w, time.Now().UnixMilli(), fsm.OutcomeAcknowledged, 0)
	case f.received: // After a successful PUBREC it is too late to refuse the message.
		c.recordUnconfirmed(f)
	default:
		c.recordOnce(w, time.Now().UnixMilli(), fsm.OutcomeRefused, reason)
	}
}

// recordUnconfirmed records the receipt outcome of a delivery that ends unacknowledged, with the time of its
// write. A PUBREC does not count, because many libraries keep a message from the application until PUBREL.
func (c *client) recordUnconfirmed(f *inflightMessage) {
	kind := fsm.OutcomeSent
	if f.received {
		kind = fsm.OutcomeIncomplete
	}
	if w := f.tracking; w != nil {
		c.recordOnce(w, w.writtenAt, kind, 0)
	}
}

// recordOnce records an in-flight message's receipt outcome, unless it already has one. when is in Unix ms.
func (c *client) recordOnce(w *deliveryTracking, when int64, kind fsm.Outcome, code byte) {
	if !w.recorded {
		w.recorded = true
		c.addOutcome(receiptOutcome{w.receipt, when, kind, code})
	}
}

// expectRetained arranges a receipt report once the retained messages for the subscription at pos are queued.
// Their receipts are incomplete until then. The caller holds mu.
func (c *client) expectRetained(pos session.Pos) {
	c.out.ensureReceipts().subscribed = pos
	c.scheduleReceipts()
}

// retainedQueuedUpTo returns the position up to which the retained messages of all SUBSCRIBEs are queued.
func (o *outgoing) retainedQueuedUpTo() session.Pos {
	r := o.receipts
	if o.retained.isActive() && o.retained.deliveries[0].at <= r.subscribed {
		return r.retainedDone
	}
	return r.subscribed
}

func (o *outgoing) hasReceiptsToReport() bool {
	r := o.receipts
	return r != nil && (len(r.outcomes) > 0 || r.missing.To != 0 || o.retainedQueuedUpTo() > r.retainedDone)
}

// scheduleReceipts schedules a progress report if there are receipts to report. The caller holds mu.
func (c *client) scheduleReceipts() {
	if o := &c.out; !o.reportPending && !o.closed && o.hasReceiptsToReport() {
		o.reportPending = true
		c.b.progress.add(c)
	}
}

// receiptReport builds a report of all outcomes that are not known to be in the Raft log. The caller holds mu.
func (o *outgoing) receiptReport() *logpb.ReceiptReport {
	r := o.receipts
	report := &logpb.ReceiptReport{MissingFrom: uint64(r.missing.From), MissingTo: uint64(r.missing.To), Fed: uint64(o.retainedQueuedUpTo())}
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

// receiptReportDone handles the result of a report. It frees the outcomes on success, and retries on failure.
func (c *client) receiptReportDone(report *logpb.ReceiptReport, err error) {
	if report == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.out.receipts
	if r == nil {
		return // The connection has been cleaned up.
	}
	r.reports--
	if err == nil {
		if n := len(report.Outcomes); n > 0 && report.Outcomes[n-1].Number >= r.first {
			confirmed := report.Outcomes[n-1].Number + 1 - r.first
			r.outcomes, r.first = slices.Clone(r.outcomes[confirmed:]), r.first+confirmed
			c.b.n.outcomes.Add(-int64(confirmed))
		}
		if r.missing == (session.Span{From: session.Pos(report.MissingFrom), To: session.Pos(report.MissingTo)}) {
			r.missing = session.Span{}
		}
		r.retainedDone = max(r.retainedDone, session.Pos(report.Fed))
	}
	c.scheduleReceipts()
	c.scheduleProgress() // The cursor may have waited for this report.
}

// finalReceiptReport returns the last report of a closing connection, with its in-flight messages as
// unconfirmed. It returns nil for a connector, or if no history keeps receipts. The caller holds mu.
func (c *client) finalReceiptReport() *logpb.ReceiptReport {
	o := &c.out
	if c.inProcess != nil || len(c.b.deps.Receipts()) == 0 {
		return nil
	}
	o.ensureReceipts()
	for _, f := range o.inflight.all() {
		// A later connection sends a QoS 2 message whose packet ID is logged, even if the queue drops it.
		if f.tracking != nil && (f.tracking.writtenAt != 0 || f.qos2Logged) {
			c.recordUnconfirmed(&f)
		}
	}
	report := o.receiptReport()
	report.Final, report.User, report.Idle = true, c.user, !o.hadReceipts
	return report
}

// submitLateReceipts submits the last receipt report of a connection that lost its session before it could
// submit a disconnect record. If the report does not arrive, the affected receipts remain "unknown".
func (c *client) submitLateReceipts() {
	c.mu.Lock()
	report := c.finalReceiptReport()
	c.mu.Unlock()
	if report != nil {
		c.b.deps.Log.Submit(progressCommand(&logpb.SessionProgress{Client: c.id, Epoch: c.epoch, Receipts: report}), func(fsm.Result) {})
	}
}

// freeReceipts discards the unreported outcomes of a closed connection. The caller holds mu.
func (c *client) freeReceipts() {
	if r := c.out.receipts; r != nil {
		c.b.n.outcomes.Add(-int64(len(r.outcomes)))
		c.out.receipts = nil
	}
}

// resumeReceipts prepares a new connection for delivery receipts, if they are in use. The caller holds mu.
func (c *client) resumeReceipts(cl *fsm.Claimed) {
	if c.inProcess != nil || len(c.b.deps.Receipts()) == 0 {
		return
	}
	// A faulty client's late acknowledgement from its previous connection must not confirm another message.
	c.scatterPacketIDs()
	if len(cl.Replays) > 0 {
		c.expectRetained(cl.Epoch)
	}
}

// isSupersededRead reports whether queued, which was read from the store, has a message with receipts although
// another connection has taken over the session. The store is briefly ahead of the events, and nothing would
// record that this connection may have sent such a message.
func (c *client) isSupersededRead(queued []fsm.Queued) bool {
	return slices.ContainsFunc(queued, func(q fsm.Queued) bool { return q.Message.Receipt != 0 }) &&
		uint64(c.b.deps.Log.Holder(c.id).Epoch) != c.epoch
}
