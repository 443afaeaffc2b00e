package fsm

import (
	"cmp"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"google.golang.org/protobuf/proto"
)

// The receipts stream of a history holds all the evidence from which package history/receipts decides whether
// a client received a message. The outcomes that nodes report are stored with the client ID as their topic.
// The other topics contain NUL, which no client ID does.

// These topics of a receipts stream concern all clients.
const (
	ReceiptTrimsTopic    = "\x00trims"    // trims of every queue
	ReceiptRestoresTopic = "\x00restores" // restores and recoveries
)

// ReceiptEventsTopic returns the receipts topic for a client's subscription, connection and queue events.
func ReceiptEventsTopic(client string) string { return client + "\x00e" }

// ReceiptMovesTopic returns the receipts stream topic for shared messages reassigned to or from a client. With an
// empty client ID, it is the topic for messages that moved from one queue of a share group to another.
func ReceiptMovesTopic(client string) string { return client + "\x00m" }

// Outcome is the result that a node reports for one delivery to a client. The numbers are stored.
type Outcome uint8

// These are the outcomes of a delivery.
const (
	OutcomeAcknowledged Outcome = iota + 1 // PUBACK, or PUBREC and PUBCOMP on one connection, below 0x80
	OutcomeRefused                         // PUBACK or PUBREC of 0x80 or above
	OutcomeSent                            // written, and this connection will not acknowledge it
	OutcomeExpired
	OutcomeDenied
	OutcomeTooLarge
	OutcomeQueueFull
	// OutcomeOtherRoute means that the client is a bridge whose cluster gets the message by another route.
	OutcomeOtherRoute
	// OutcomeRetained means that a retained copy was read for a SUBSCRIBE. Another outcome follows.
	OutcomeRetained
	// OutcomeIncomplete means that PUBREC came, but no successful PUBCOMP on the same connection.
	OutcomeIncomplete
	// OutcomeSentQoS0 means that the message was written at QoS 0, whatever QoS it was published at.
	OutcomeSentQoS0
	// OutcomeExtraCopy means that the client gets one more copy, for another subscription identifier. Another
	// outcome follows.
	OutcomeExtraCopy

	// Outcomes is one more than the last Outcome.
	Outcomes
)

// String returns the outcome's label in metrics.
func (o Outcome) String() string {
	return enumName(o, "acknowledged", "refused", "sent", "expired", "denied", "too_large", "queue_full",
		"other_route", "retained_copy", "incomplete", "sent_qos0", "extra_copy")
}

// ReceiptFilter is a topic filter of a history that records delivery receipts.
type ReceiptFilter struct {
	Filter string
	Stream StreamID    // of the receipts
	Since  session.Pos // messages after it have receipts
}

// ReceiptFilters lists the filters of all histories with receipts, oldest first. It is immutable.
type ReceiptFilters []ReceiptFilter

// ReceiptFilters returns the topic filters for which delivery receipts are now recorded. It does not block.
func (s *Store) ReceiptFilters() ReceiptFilters { return s.visible.Load().receipts }

// Of returns the oldest filter that matches a topic, or nil.
func (l ReceiptFilters) Of(topic string) *ReceiptFilter {
	for i := range l {
		if topics.Match(l[i].Filter, topic) {
			return &l[i]
		}
	}
	return nil
}

// Overlaps reports whether a subscription, shared or not, can match a message with receipts.
func (l ReceiptFilters) Overlaps(subscription string) bool {
	return slices.ContainsFunc(l, func(f ReceiptFilter) bool { return f.overlaps(subscription) })
}

func (f *ReceiptFilter) overlaps(subscription string) bool {
	if _, inner, shared := topics.SplitShared(subscription); shared {
		subscription = inner
	}
	return topics.Overlaps(f.Filter, subscription)
}

// Version returns the position at which the newest filter began to have receipts, 0 if there is none.
func (l ReceiptFilters) Version() session.Pos {
	if len(l) == 0 {
		return 0
	}
	return l[len(l)-1].Since
}

// selectStreams returns the distinct receipts streams of the accepted filters, in a deterministic order.
func (l ReceiptFilters) selectStreams(accept func(*ReceiptFilter) bool) (ids []StreamID) {
	for i := range l {
		if f := &l[i]; !slices.Contains(ids, f.Stream) && accept(f) {
			ids = append(ids, f.Stream)
		}
	}
	return ids
}

// receiptRecorder writes the receipts streams. What it knows about a connection is in the record of its session.
type receiptRecorder struct {
	*common
	filters ReceiptFilters

	clients   interface{ putSession(s *sess) }
	histories *historyTable
	devices   interface {
		findDevice(client string) *logpb.Device
		takeDevice(client string) *logpb.Device
		putDevice(client string, d *logpb.Device)
	}
}

func acceptAllFilters(*ReceiptFilter) bool { return true }

func (rr *receiptRecorder) rebuildReceiptFilters(histories []*History) {
	var all ReceiptFilters
	for _, h := range histories {
		for _, f := range h.Filters {
			if h.ReceiptsSince != 0 {
				all = append(all, ReceiptFilter{f.Filter, h.Receipts, max(f.Since, h.ReceiptsSince)})
			}
		}
	}
	slices.SortStableFunc(all, func(x, y ReceiptFilter) int { return cmp.Compare(x.Since, y.Since) })
	rr.filters = all
	rr.updateVisible(func(t *visibleState) { t.receipts = all })
}

// hasReceipts reports whether receipts are recorded for s: some history must keep them, and s must belong to
// a client. Connectors have a ledger instead.
func (rr *receiptRecorder) hasReceipts(s *sess) bool {
	return len(rr.filters) > 0 && !s.isPlaceholder() && s.rec.User != ConnectorUser
}

func (ht *historyTable) appendProtoToStream(id StreamID, topic string, m proto.Message) {
	body, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(ht.body[:0], m)
	ht.body, ht.batch.err = body, cmp.Or(ht.batch.err, err)
	ht.appendToStream(id, ht.lastAllocatedPos(), topic, body)
}

// recordProgressReceipts records the delivery outcomes in a connection's progress report, and updates its
// receipt state. s is nil if the connection has lost its session; its outcomes are still recorded.
func (rr *receiptRecorder) recordProgressReceipts(s *sess, p *logpb.SessionProgress) {
	if p.Receipts != nil {
		rr.recordOutcomes(s, p)
	}
	if s == nil {
		return
	}
	changed := p.Note != nil && rr.updateReportedSubs(s, p.Note)
	if c := s.rec.Receipts; c != nil {
		if c.Feeding != 0 && p.Receipts.GetFed() >= c.Feeding {
			c.Feeding, changed = 0, true
		}
		if c.TrimmedTo != 0 && p.Cursor > c.Cursor {
			if c.Cursor, changed = p.Cursor, true; c.Cursor >= c.TrimmedTo {
				c.Cursor, c.TrimmedTo = 0, 0
			}
		}
	}
	if changed {
		rr.clients.putSession(s)
	}
}

// recordFinalReceipts is recordProgressReceipts for the disconnect record of a connection.
func (rr *receiptRecorder) recordFinalReceipts(s *sess, c *logpb.Release) {
	if c.Receipts != nil || s != nil && s.rec.Receipts != nil {
		rr.recordProgressReceipts(s, &logpb.SessionProgress{Client: c.Client, Epoch: c.Epoch, Cursor: c.Cursor, Receipts: c.Receipts})
	}
}

func (rr *receiptRecorder) recordOutcomes(s *sess, p *logpb.SessionProgress) {
	report := p.Receipts
	for _, id := range rr.filters.selectStreams(acceptAllFilters) {
		b := &logpb.ReceiptBatch{
			At: rr.precedingPos(), Epoch: p.Epoch, User: report.User,
			MissingFrom: report.MissingFrom, MissingTo: report.MissingTo, Late: s == nil && report.Final,
		}
		if s != nil {
			b.User, b.Node, b.Cursor = s.rec.User, s.rec.Owner, p.Cursor
		}
		for _, o := range report.Outcomes {
			if StreamID(o.Stream) == id {
				b.Outcomes = append(b.Outcomes, &logpb.ReceiptOutcome{Pos: o.Pos, Kind: o.Kind, Time: o.Time, Number: o.Number, Retained: o.Retained, Code: o.Code})
			}
		}
		if len(b.Outcomes) > 0 || b.MissingTo != 0 || b.Late {
			rr.histories.appendProtoToStream(id, p.Client, b)
		}
	}
}

// ReceiptState is the evidence about deliveries to a client that is not in the receipts streams yet.
type ReceiptState struct {
	// Pos is the last position that was applied. Later records must be ignored.
	Pos   session.Pos
	Stamp int64 // cluster time, ms
	// Now describes the session in the form that is recorded when its connection ends.
	Now       *logpb.ReceiptEvent
	Filters   ReceiptFilters
	Catalogue *Catalogue
	// Queues names the client's session and those that hold messages for its shared subscriptions.
	Queues []string
	View   View // to be closed by the caller
}

// ReceiptState returns the unrecorded receipt evidence of a client. It takes the apply lock.
func (s *Store) ReceiptState(client string) ReceiptState {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.state
	rs := ReceiptState{
		Pos: session.At(st.applied+1, 0) - 1, Stamp: st.now, Now: new(logpb.ReceiptEvent),
		Filters: st.visible.receipts, Catalogue: s.Catalogue(), View: s.View(),
		Queues: st.visible.withPlaceholders(client, func(*group) bool { return true }),
	}
	if o := st.sessions[client]; o != nil {
		rs.Now = st.receipts.describeForReceipts(o, o.rec.Owner != "")
	}
	rs.Now.At = uint64(rs.Pos)
	return rs
}
