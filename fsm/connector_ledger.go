package fsm

import (
	"cmp"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"google.golang.org/protobuf/proto"
)

// ledger holds the message counters of a connector. Only exceptions are counted, each in the step that moves
// the cursor past it, so a failover counts nothing twice and an ordinary acknowledgement costs nothing. Every
// other message that has left the queue was delivered.
type ledger struct {
	*logpb.Ledger
	name           string
	queue, refused *sess
	dirty          bool
}

func (ct *connectorTable) attachLedger(name string, rec *logpb.Ledger) {
	l := &ledger{Ledger: rec, name: name, queue: ct.sessions[ConnectorClient(name)], refused: ct.sessions[RefusedClient(name)]}
	if l.queue != nil && l.refused != nil {
		l.queue.ledger, l.refused.ledger = l, l
	}
}

// ensureLedger starts the message counters of a connector that has none, from levelQueues on.
func (ct *connectorTable) ensureLedger(name string) {
	s := ct.sessions[ConnectorClient(name)]
	if ct.reached < levelQueues || s.ledger != nil {
		return
	}
	rec := &logpb.Ledger{From: uint64(session.At(ct.index, ct.posOffset) - 1), Stamp: ct.now}
	for _, n := range s.subList() {
		if !s.isQueueSub(n) && s.hasBacklogOn(n) {
			rec.Legacy = max(rec.Legacy, n.filter.lastPos.Load())
		}
	}
	ct.attachLedger(name, rec)
	for _, o := range []*sess{s, s.ledger.refused} {
		ct.queues.dropQueuedQoS0(o) // the setting queue.qos0 would queue messages that the ledger does not count
		ct.clients.putSession(o)
	}
	ct.editLedger(s.ledger)
	ct.updateRoutes(s)
}

func (ct *connectorTable) deleteLedger(name string) {
	if s := ct.sessions[ConnectorClient(name)]; s != nil && s.ledger != nil {
		ct.dirtyLedgers = slices.DeleteFunc(ct.dirtyLedgers, func(l *ledger) bool { return l == s.ledger })
		ct.batch.del(namedKey(keyLedger, name))
	}
}

// editLedger marks l to be stored at the end of the batch, and returns it.
func (ct *connectorTable) editLedger(l *ledger) *ledger {
	if !l.dirty {
		l.dirty, ct.dirtyLedgers = true, append(ct.dirtyLedgers, l)
	}
	return l
}

func (ct *connectorTable) storeDirtyLedgers() {
	for _, l := range ct.dirtyLedgers {
		l.dirty = false
		ct.batch.setProto(namedKey(keyLedger, l.name), l.Ledger)
	}
	ct.dirtyLedgers = ct.dirtyLedgers[:0]
}

// countUndelivered counts the message at a position as undelivered, unless it predates the ledger.
func (l *ledger) countUndelivered(at uint64) {
	if at > l.From {
		l.Undelivered++
	}
}

func (ct *connectorTable) countRejected(s *sess, at session.Pos) {
	if s.ledger != nil {
		ct.editLedger(s.ledger).countUndelivered(uint64(at))
	}
}

// countExpired adds to a connector's ledger the expired messages that the cursor passes on its way to upTo.
func (ct *connectorTable) countExpired(s *sess, expired []uint64, upTo session.Pos) {
	for _, at := range expired {
		if l := s.ledger; l != nil && session.Pos(at) > s.cursorPos() && session.Pos(at) <= upTo && !slices.Contains(l.Aside, at) {
			ct.editLedger(l).Expired++
			l.countUndelivered(at)
		}
	}
}

// countTrimmed adds to a connector's ledger the messages that a trim up to a position drops from s. Their
// postings lie beyond the cursor, so every node still has them.
func (ct *connectorTable) countTrimmed(s *sess, to session.Pos, reason uint32) {
	l, byAge := s.ledger, reason == TrimAge
	counted, legacy, err := s.countQueuedBetween(ct.batch.db, l.Ledger, s.cursorPos(), to)
	if ct.batch.err = cmp.Or(ct.batch.err, err); counted+legacy == 0 {
		return
	}
	if ct.editLedger(l); reason != 0 && !byAge {
		l.DroppedAt = ct.now
	}
	if s == l.queue {
		for _, at := range l.Aside {
			if session.Pos(at) > s.cursorPos() && session.Pos(at) <= to && at > l.From && counted > 0 {
				counted-- // it is already counted as rejected
			}
		}
		l.Undelivered += counted
		l.Trimmed, l.TrimmedAt, l.TrimmedOld = uint64(to), ct.now, byAge
	}
	*l.lossCounter(byAge) += counted + legacy
}

func (l *ledger) lossCounter(expired bool) *uint64 {
	if expired {
		return &l.Expired
	}
	return &l.Dropped
}

// undoTrimLoss reverses the count of a message as lost, if the last Trim dropped it while the connector was
// writing it. It reports whether it did.
func (l *ledger) undoTrimLoss(at uint64) bool {
	lost := l.lossCounter(l.TrimmedOld)
	if at <= l.From || at > l.Trimmed || *lost == 0 || l.Undelivered == 0 {
		return false
	}
	*lost--
	l.Undelivered--
	return true
}

// applySettlement counts the messages that a connector, or an operator, reports as delivered, filtered,
// rejected or expired, and advances the cursor. It returns ErrStale for a report from an old connection.
func (ct *connectorTable) applySettlement(s *sess, c *logpb.Settlement, pos session.Pos) error {
	if c.Epoch == 0 {
		ct.clients.disconnectConnector(s, pos)
	} else if s.rec.Epoch != c.Epoch || s.owner.Load() == nil {
		return ErrStale
	}
	l := ct.editLedger(s.ledger)
	l.Aside = slices.DeleteFunc(l.Aside, func(at uint64) bool { return session.Pos(at) <= s.cursorPos() })
	// A connection reports each message once, so only a Trim can have passed it before.
	accept := func(at uint64) bool { return session.Pos(at) > s.cursorPos() || c.Epoch != 0 && l.undoTrimLoss(at) }
	for _, at := range c.Delivered {
		accept(at)
	}
	for _, at := range c.Filtered {
		if accept(at) && at > l.From {
			l.Filtered++
		}
	}
	for _, r := range c.Rejected {
		if r.At == 0 || !slices.Contains(l.Aside, r.At) && accept(r.At) {
			ct.rejectMessage(l, r, c.UpTo)
		}
	}
	ct.advanceBackfill(l.name, c.Backfill)
	ct.countExpired(s, c.Expired, session.Pos(c.UpTo))
	ct.queues.acknowledgeUpTo(s, session.Pos(c.UpTo))
	if left := s.inflightAfterCursor(s.rec.Inflight); len(left) < len(s.rec.Inflight) {
		s.rec.Inflight = left
		ct.clients.putSession(s)
	}
	return nil
}

// rejectMessage counts a message that a connector cannot deliver, and publishes it as refused or drops it.
func (ct *connectorTable) rejectMessage(l *ledger, r *logpb.Rejection, upTo uint64) {
	if l.countUndelivered(r.At); r.At > upTo {
		l.Aside = append(l.Aside, r.At) // a bridge: its cursor follows later
	}
	if r.Refused == nil {
		l.Dropped++
		return
	}
	ct.queues.applyAdminPublish(publisherInfo{isRejected: true}, r.Refused, ct.takePos())
}

// retryRefused moves refused messages to the end of the connector's queue, or of the refused queue if Stays
// is set. Other subscribers do not get them again.
func (ct *connectorTable) retryRefused(l *ledger, all []*logpb.Retry) {
	for _, r := range all {
		if session.Pos(r.At) <= l.refused.cursorPos() || r.Message == nil {
			continue
		}
		ct.queues.acknowledgeUpTo(l.refused, session.Pos(r.At))
		p, m := ct.takePos(), ct.queues.importedMessage(r.Message)
		to := l.refused.subList()[0].filter
		if !r.Stays {
			to = ct.selectConnectorQueue(routeTarget{l.queue, m.QoS})
		}
		ct.queues.enqueue(p, m, []*filter{to})
		ct.tenants.countMoved(l.refused.client, p, m, to)
		if !r.Stays && l.queue.rec.Owner == ct.node {
			ct.batch.emit(Event{Kind: EventAssigned, Client: l.queue.client, Pos: p})
		}
	}
}

// Account counts the messages of a connector by their fate. Each message is in one of the first five counts.
type Account struct {
	Delivered, Waiting, Rejected, Expired, Dropped uint64
	// Filtered messages are included in Delivered.
	Filtered uint64
	// Since is the cluster time at which counting began. It is 0 below levelQueues, where only Waiting and
	// Rejected are known.
	Since int64
	// DroppedAt is the cluster time at which a message or byte limit last dropped messages, or 0.
	DroppedAt int64
}

// Account reads the message counts of a connector as of one Raft log index. It may block on the disk.
func (s *Store) Account(name string) (out Account, err error) {
	v, err := s.view()
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, v.Close()) }()
	l, err := readLedger(v.snap, name)
	if err != nil {
		return out, err
	}
	counted, legacy, err := v.connectorQueueLength(ConnectorClient(name), l)
	if err != nil {
		return out, err
	}
	kept, keptBefore, err := v.connectorQueueLength(RefusedClient(name), l)
	return Account{
		Delivered: l.Queued - min(l.Queued, counted+l.Undelivered), Waiting: counted + legacy, Rejected: kept + keptBefore,
		Expired: l.Expired, Dropped: l.Dropped, Filtered: l.Filtered, Since: l.Stamp, DroppedAt: l.DroppedAt,
	}, err
}

// TrimmedAt returns the cluster time at which a Trim last dropped queued messages of a connector, or 0.
func (s *Store) TrimmedAt(name string) (int64, error) {
	gen, err := s.acquireGeneration()
	if err != nil {
		return 0, err
	}
	defer gen.release()
	l, err := readLedger(gen.db, name)
	return l.GetTrimmedAt(), err
}

// readLedger reads the counters of a connector. If it has none, the result treats all messages as legacy.
func readLedger(db pebble.Reader, name string) (*logpb.Ledger, error) {
	value, closer, err := db.Get(namedKey(keyLedger, name))
	if errors.Is(err, pebble.ErrNotFound) {
		return &logpb.Ledger{From: uint64(sinceRouted)}, nil
	}
	if err != nil {
		return nil, err
	}
	l := new(logpb.Ledger)
	return l, errors.Join(proto.Unmarshal(value, l), closer.Close())
}

// connectorQueueLength is countQueuedBetween for the whole queue, without rejected messages. It reads the
// cursor from the snapshot, because the one in memory may be ahead.
func (v *view) connectorQueueLength(client string, l *logpb.Ledger) (counted, legacy uint64, err error) {
	s := v.visible.session(client)
	if s == nil {
		return 0, 0, nil
	}
	var cursor uint64
	if err := readUint64(v.snap, string(namedKey(keyCursor, client)), &cursor); err != nil {
		return 0, 0, err
	}
	counted, legacy, err = s.countQueuedBetween(v.snap, l, session.Pos(cursor), sinceRouted)
	for _, at := range l.Aside {
		if at > max(cursor, l.From) && counted > 0 && s.findSub(client) != nil {
			counted-- // it is already counted as rejected
		}
	}
	return counted, legacy, err
}

// countQueuedBetween counts the messages of a connector's session in (after, upTo]. counted are those since
// the ledger began. legacy are older ones, which count once for each filter that they match.
func (s *sess) countQueuedBetween(db pebble.Reader, l *logpb.Ledger, after, upTo session.Pos) (counted, legacy uint64, err error) {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{keyPosting}, UpperBound: []byte{keyPosting + 1}})
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for _, n := range s.subList() {
		if !n.hasQueue() {
			continue
		}
		from := max(after, n.since)
		before, err := countPostings(it, n.filter.id, from, min(upTo, session.Pos(l.From)))
		if legacy += before; err != nil {
			return 0, 0, err
		}
		if s.isRoute(n) || n.queuesQoS0 {
			continue // later messages are also posted to the connector's own filters
		}
		since, err := countPostings(it, n.filter.id, max(from, session.Pos(l.From)), upTo)
		if counted += since; err != nil {
			return 0, 0, err
		}
	}
	return counted, legacy, nil
}

// countPostings counts the queue index entries of a filter in (after, upTo]. It takes only two seeks.
func countPostings(it *pebble.Iterator, filter uint64, after, upTo session.Pos) (uint64, error) {
	if after >= upTo || !it.SeekGE(postingKey(filter, after+1)) {
		return 0, it.Error()
	}
	if id, p, err := parsePostingKey(it.Key()); err != nil || id != filter || p > upTo {
		return 0, err
	}
	first, _, err := parseTally(it.Value())
	if err != nil || !it.SeekLT(postingKey(filter, upTo+1)) {
		return 0, errors.Join(err, it.Error())
	}
	last, _, err := parseTally(it.Value())
	return last - first + 1, err
}
