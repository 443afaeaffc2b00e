package fsm

import (
	"cmp"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/topics"
	"google.golang.org/protobuf/proto"
)

// A subscription, connection or session is recorded only when it ends, together with its start. Until then it
// is in the state. The evidence about a message therefore lies entirely after it in the stream, and survives
// the trimming of older records.

// ReceiptEventKind is the kind of a logpb.ReceiptEvent. The numbers are stored.
type ReceiptEventKind uint32

// These are the kinds of event in a receipts stream.
const (
	// ReceiptUnsubscribed means that subscriptions were removed, or replaced by ones with other options.
	ReceiptUnsubscribed ReceiptEventKind = iota + 1
	ReceiptTrimmed
	ReceiptDisconnected
	ReceiptSessionEnded
	// ReceiptNoted means that the subscriptions of a clean session were unknown until now.
	ReceiptNoted
	ReceiptMoved
	// ReceiptRestored means that the cluster continues from an earlier state, so reports may be lost.
	ReceiptRestored
	// ReceiptQoS0Dropped means that queue.qos0 was switched off while the session had a connection.
	ReceiptQoS0Dropped
)

// matchesSince returns the position after which n has matched with its current options.
func (n *sub) matchesSince() session.Pos {
	return cmp.Or(n.began, n.since)
}

func (n *sub) toReceiptProto() *logpb.ReceiptSubscription {
	r := &logpb.ReceiptSubscription{Filter: n.Filter, Qos: uint32(n.QoS), NoLocal: n.NoLocal, Began: uint64(n.matchesSince()), Logged: true}
	if n.hasQueue() {
		r.QueuesAfter = uint64(n.since)
	}
	return r
}

func (s *sess) ensureReceiptState() *logpb.ReceiptConnection {
	if s.rec.Receipts == nil {
		s.rec.Receipts = new(logpb.ReceiptConnection)
	}
	return s.rec.Receipts
}

// subsKnownAsOf returns the ReceiptFilters.Version up to which the subscriptions of a clean session are
// known. Its node has to report them again only for filters that are newer than the connection.
func (s *sess) subsKnownAsOf() uint64 { return max(s.rec.Epoch, s.rec.Receipts.GetNote().GetAsOf()) }

// describeForReceipts returns an event with the cursor and subscriptions of s, and optionally its connection.
func (rr *receiptRecorder) describeForReceipts(s *sess, connected bool) *logpb.ReceiptEvent {
	e := &logpb.ReceiptEvent{QueueCursor: uint64(s.cursorPos())}
	for _, n := range s.subList() {
		if !isImportSub(n) && rr.filters.Overlaps(n.Filter) {
			e.Subscriptions = append(e.Subscriptions, n.toReceiptProto())
		}
	}
	for _, z := range s.rec.Zero {
		e.Zero = append(e.Zero, z.From, z.To)
	}
	if !connected {
		return e
	}
	c := s.rec.Receipts
	e.Epoch, e.Cursor, e.Feeding, e.Incomplete = s.rec.Epoch, e.QueueCursor, c.GetFeeding(), c.GetNote().GetIncomplete()
	e.Subscriptions = append(e.Subscriptions, c.GetNote().GetSubscriptions()...) // never changed in place
	if c.GetTrimmedTo() != 0 {
		e.Cursor = c.Cursor
	}
	if s.rec.Expiry == 0 {
		e.NotedAsOf = s.subsKnownAsOf()
	}
	return e
}

// overlapsAny returns a predicate for the receipt filters that overlap any of subs.
func overlapsAny(subs []*logpb.ReceiptSubscription) func(*ReceiptFilter) bool {
	return func(f *ReceiptFilter) bool {
		return slices.ContainsFunc(subs, func(n *logpb.ReceiptSubscription) bool { return f.overlaps(n.Filter) })
	}
}

// appendReceiptEvent appends e to the receipts streams of the accepted filters, and returns those streams.
func (rr *receiptRecorder) appendReceiptEvent(topic string, kind ReceiptEventKind, e *logpb.ReceiptEvent, accept func(*ReceiptFilter) bool) []StreamID {
	e.Kind, e.At = uint32(kind), rr.precedingPos()
	ids := rr.filters.selectStreams(accept)
	for _, id := range ids {
		rr.histories.appendProtoToStream(id, topic, e)
	}
	return ids
}

// receiptsOnClaim marks in the receipt state that a new connection resumes an unfinished retained delivery.
func (rr *receiptRecorder) receiptsOnClaim(s *sess) {
	if rr.hasReceipts(s) && slices.ContainsFunc(s.subSet().retaining.list(), func(n *sub) bool { return rr.filters.Overlaps(n.Filter) }) {
		s.ensureReceiptState().Feeding = s.rec.Epoch
	}
}

// receiptsOnDisconnect records the end of the connection that still owns s. report is its node's last report, or nil.
// The caller stores or deletes the session afterwards.
func (rr *receiptRecorder) receiptsOnDisconnect(s *sess, report *logpb.ReceiptReport) {
	if rr.hasReceipts(s) {
		e := rr.describeForReceipts(s, true)
		e.Lost = !report.GetFinal()
		omitted := !e.Lost && report.Idle && rr.omitIdleConnection(s, e)
		subscribed, earlier := overlapsAny(e.Subscriptions), s.rec.Receipts.GetStreams()
		rr.appendReceiptEvent(ReceiptEventsTopic(s.client), ReceiptDisconnected, e, func(f *ReceiptFilter) bool {
			unknown := e.Incomplete || e.NotedAsOf != 0 && e.NotedAsOf < uint64(f.Since)
			return unknown || subscribed(f) && !omitted || slices.Contains(earlier, uint64(f.Stream))
		})
	}
	s.rec.Receipts = nil
}

// maxIdleFilterBytes limits Device.idle_filters.
const maxIdleFilterBytes = 1024

// omitIdleConnection reports whether the end of a connection that was given no message, which e describes, needs no
// record. A device that wakes every minute would otherwise fill the history. Its time then counts towards the next
// connection's, as if it had been offline. The subscriptions of a clean session are lost with it, so the device record
// keeps their filters, by which a query finds the messages that the device missed while it slept.
func (rr *receiptRecorder) omitIdleConnection(s *sess, e *logpb.ReceiptEvent) bool {
	if rr.level < levelV040 || s.rec.Receipts.GetTrimmedTo() != 0 {
		return false
	}
	var filters []string
	size := 0
	for _, n := range e.Subscriptions {
		if _, _, shared := topics.SplitShared(n.Filter); shared {
			return false
		}
		if !n.Logged {
			filters, size = append(filters, n.Filter), size+len(n.Filter)
		}
	}
	if size > maxIdleFilterBytes {
		return false
	}
	d := rr.devices.findDevice(s.client)
	if d == nil || !slices.ContainsFunc(filters, func(f string) bool { return !slices.Contains(d.IdleFilters, f) }) {
		return true
	}
	earlier := IdleSubscriptions(d, rr.precedingPos())
	rr.appendReceiptEvent(ReceiptEventsTopic(s.client), ReceiptUnsubscribed, earlier, overlapsAny(earlier.Subscriptions))
	d = rr.devices.takeDevice(s.client)
	d.IdleFilters = filters
	rr.devices.putDevice(s.client, d)
	return true
}

// IdleSubscriptions returns an event with the filters of a device's omitted connections. They begin at a position
// after all their messages, so that they select messages for a query, but are no route to the client. d may be nil.
func IdleSubscriptions(d *logpb.Device, at uint64) *logpb.ReceiptEvent {
	e := new(logpb.ReceiptEvent)
	for _, f := range d.GetIdleFilters() {
		e.Subscriptions = append(e.Subscriptions, &logpb.ReceiptSubscription{Filter: f, Began: at})
	}
	return e
}

// receiptsOnSessionEnd records the subscriptions of s in the receipts streams, just before s is deleted.
func (rr *receiptRecorder) receiptsOnSessionEnd(s *sess) {
	if rr.hasReceipts(s) && s.subSet().count > 0 {
		e := rr.describeForReceipts(s, false)
		rr.appendReceiptEvent(ReceiptEventsTopic(s.client), ReceiptSessionEnded, e, overlapsAny(e.Subscriptions))
	}
}

// receiptsOnSubscribe marks in the receipt state that retained messages may follow a SUBSCRIBE.
func (rr *receiptRecorder) receiptsOnSubscribe(s *sess, subs []*logpb.Subscription, at session.Pos) {
	if rr.hasReceipts(s) && slices.ContainsFunc(subs, func(n *logpb.Subscription) bool { return rr.filters.Overlaps(n.Filter) }) {
		s.ensureReceiptState().Feeding = uint64(at)
		rr.clients.putSession(s)
	}
}

// receiptsOnResubscribe records the end of old if n replaces it with another QoS or No Local option.
// Otherwise n inherits its start: many clients subscribe again at every connect, which needs no record.
func (rr *receiptRecorder) receiptsOnResubscribe(s *sess, old, n *sub, at session.Pos) {
	if old == nil || !rr.hasReceipts(s) || !rr.filters.Overlaps(n.Filter) {
		return
	}
	if n.began = old.matchesSince(); old.QoS != n.QoS || old.NoLocal != n.NoLocal {
		n.began = at
		rr.receiptsOnUnsubscribe(s, old)
	}
}

func (rr *receiptRecorder) receiptsOnUnsubscribe(s *sess, n *sub) {
	if rr.hasReceipts(s) && rr.recordEndedSubs(s, []*logpb.ReceiptSubscription{n.toReceiptProto()}) {
		rr.clients.putSession(s)
	}
}

// recordEndedSubs appends a ReceiptUnsubscribed event, and reports whether s must be stored. s remembers the
// streams, because the connection may still hold their messages, so its end must be recorded there too.
func (rr *receiptRecorder) recordEndedSubs(s *sess, subs []*logpb.ReceiptSubscription) (changed bool) {
	for _, id := range rr.appendReceiptEvent(ReceiptEventsTopic(s.client), ReceiptUnsubscribed, &logpb.ReceiptEvent{Subscriptions: subs}, overlapsAny(subs)) {
		if c := s.ensureReceiptState(); !slices.Contains(c.Streams, uint64(id)) {
			c.Streams, changed = append(c.Streams, uint64(id)), true
		}
	}
	return changed
}

// updateReportedSubs replaces the subscriptions that a node has reported for a clean session, and records
// those that ended. It returns false if it ignores the report, for example an outdated one.
func (rr *receiptRecorder) updateReportedSubs(s *sess, note *logpb.ReceiptNote) bool {
	old := s.rec.Receipts.GetNote()
	if !rr.hasReceipts(s) || note.Number <= old.GetNumber() || old.GetIncomplete() {
		return false
	}
	if known := s.subsKnownAsOf(); known < note.AsOf {
		isNewer := func(f *ReceiptFilter) bool { return known < uint64(f.Since) }
		rr.appendReceiptEvent(ReceiptEventsTopic(s.client), ReceiptNoted, &logpb.ReceiptEvent{NotedAsOf: known}, isNewer)
	}
	note = proto.CloneOf(note)
	added := make(map[string]*logpb.ReceiptSubscription, len(note.Subscriptions))
	for _, n := range note.Subscriptions {
		n.Began, added[n.Filter] = rr.precedingPos(), n
	}
	var ended []*logpb.ReceiptSubscription
	for _, was := range old.GetSubscriptions() {
		if n := added[was.Filter]; n != nil && n.Qos == was.Qos && n.NoLocal == was.NoLocal {
			n.Began = was.Began
		} else {
			ended = append(ended, was)
		}
	}
	rr.recordEndedSubs(s, ended)
	c := s.ensureReceiptState()
	if c.Note = note; note.Subscribes {
		c.Feeding = rr.precedingPos()
	}
	return true
}

// receiptsBeforeTrim saves the connection's own cursor before a trim moves that of s. A trim does not affect
// the messages that a connection has in memory, so the saved cursor counts until it catches up.
func (rr *receiptRecorder) receiptsBeforeTrim(s *sess, to session.Pos) {
	if s.rec.Owner == "" || !rr.hasReceipts(s) {
		return
	}
	if s.rec.Receipts == nil && !slices.ContainsFunc(s.subList(), func(n *sub) bool { return rr.filters.Overlaps(n.Filter) }) {
		return
	}
	c := s.ensureReceiptState()
	if c.TrimmedTo == 0 {
		c.Cursor = uint64(s.cursorPos())
	}
	c.TrimmedTo = uint64(to)
	rr.clients.putSession(s)
}

// receiptsAfterTrim records a trim of the queue of s, if it moved the cursor beyond from.
func (rr *receiptRecorder) receiptsAfterTrim(s *sess, from session.Pos, reason uint32) {
	if s.cursorPos() > from && rr.hasReceipts(s) {
		e := &logpb.ReceiptEvent{From: uint64(from), To: uint64(s.cursorPos()), Reason: reason}
		rr.appendReceiptEvent(ReceiptEventsTopic(s.client), ReceiptTrimmed, e, overlapsAny(rr.describeForReceipts(s, false).Subscriptions))
	}
}

// receiptsOnTrimAll records a trim of every queue as one event, however many sessions there are.
func (rr *receiptRecorder) receiptsOnTrimAll(to session.Pos, reason uint32) {
	rr.appendReceiptEvent(ReceiptTrimsTopic, ReceiptTrimmed, &logpb.ReceiptEvent{To: uint64(to), Reason: reason}, acceptAllFilters)
}

// receiptsOnQoS0Drop records the position ranges in which QoS 0 messages were queued for a connected session,
// before it discards them. The connection may have read those messages already.
func (rr *receiptRecorder) receiptsOnQoS0Drop(s *sess) {
	if s.rec.Owner == "" || !rr.hasReceipts(s) {
		return
	}
	now := rr.describeForReceipts(s, false)
	subscribed := overlapsAny(now.Subscriptions)
	rr.appendReceiptEvent(ReceiptEventsTopic(s.client), ReceiptQoS0Dropped, &logpb.ReceiptEvent{Zero: now.Zero}, func(f *ReceiptFilter) bool {
		return subscribed(f) || slices.Contains(s.rec.Receipts.GetStreams(), uint64(f.Stream))
	})
}

// receiptsOnRestore records a restore or recovery: the cluster may have delivered more than its state shows.
func (rr *receiptRecorder) receiptsOnRestore() {
	rr.appendReceiptEvent(ReceiptRestoresTopic, ReceiptRestored, new(logpb.ReceiptEvent), acceptAllFilters)
}

// receiptMoves collects the messages reassigned within a shared subscription, for one record per member.
type receiptMoves struct {
	keys  []receiptMoveKey // in the order of their first move
	lists map[receiptMoveKey][]*logpb.ReceiptMove
}

type receiptMoveKey struct {
	stream StreamID
	client string
}

// collectMove adds to all that message w was reassigned to position p in the queue of another member of its
// shared subscription, if it has receipts. from is the previous member, or nil.
func (rr *receiptRecorder) collectMove(all *receiptMoves, w postedMessage, from *sess, to groupMember, p session.Pos) {
	if w.msg.Receipt == 0 {
		return
	}
	f := rr.filters.Of(w.msg.Topic)
	if f == nil {
		return
	}
	arrival := &logpb.ReceiptMove{Filter: to.sub.Filter, Pos: w.msg.Receipt, Queued: uint64(p)}
	switch {
	case to.sess.isPlaceholder():
		all.add(f.Stream, "", arrival)
	case rr.hasReceipts(to.sess):
		all.add(f.Stream, to.sess.client, arrival)
	}
	if from != nil && rr.hasReceipts(from) {
		all.add(f.Stream, from.client, &logpb.ReceiptMove{Filter: to.sub.Filter, Pos: w.msg.Receipt, Queued: uint64(w.pos), To: to.sess.client})
	}
}

func (m *receiptMoves) add(stream StreamID, client string, move *logpb.ReceiptMove) {
	if m.lists == nil {
		m.lists = map[receiptMoveKey][]*logpb.ReceiptMove{}
	}
	k := receiptMoveKey{stream, client}
	if m.lists[k] == nil {
		m.keys = append(m.keys, k)
	}
	m.lists[k] = append(m.lists[k], move)
}

func (rr *receiptRecorder) appendMoveReceipts(all *receiptMoves) {
	for _, k := range all.keys {
		rr.histories.appendProtoToStream(k.stream, ReceiptMovesTopic(k.client), &logpb.ReceiptEvent{Kind: uint32(ReceiptMoved), At: rr.precedingPos(), Moves: all.lists[k]})
	}
}
