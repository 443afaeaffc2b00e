package judge

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// endOfLog is after every position.
const endOfLog = transcript.Position(math.MaxUint64)

// record is a message at a position of the broker's message history.
type record struct {
	seen    *transcript.Event // the first Replayed or Stored event
	message *message
	stored  bool // a node still had it when its history was read
}

func (r *record) pos() transcript.Position { return r.seen.Offset.Pos }

// committed is a time at which the record was certainly in the log.
func (r *record) committed() time.Duration {
	if m := r.message; m.acked != nil && m.once() {
		return min(m.acked.At, r.seen.At)
	}
	return r.seen.At
}

// once reports whether the log can hold the message only once. Each retry at QoS 1 may add a record.
func (m *message) once() bool { return len(m.sent) == 1 || m.first().QoS == 2 }

// ledger is the union of what all readers and nodes have shown of the message history. Because the
// history is trimmed, no single one of them has all of it.
type ledger struct {
	since     map[string]time.Duration // by recorded filter
	records   []*record                // in log order
	byPos     map[transcript.Position]*record
	byMessage map[*message][]*record
}

// collectLedger builds the ledger and checks that each record is a message that was published.
func (c *check) collectLedger() {
	l := &c.ledger
	*l = ledger{since: map[string]time.Duration{}, byPos: map[transcript.Position]*record{}, byMessage: map[*message][]*record{}}
	for i := range c.events {
		switch e := &c.events[i]; e.Kind {
		case transcript.HistorySet:
			l.since[e.Filter] = e.At
		case transcript.Replayed, transcript.Stored:
			c.enter(e)
		}
	}
	l.records = slices.SortedFunc(maps.Values(l.byPos), func(a, b *record) int { return cmp.Compare(a.pos(), b.pos()) })
	for _, r := range l.records {
		l.byMessage[r.message] = append(l.byMessage[r.message], r)
	}
	c.report.Stats.Recorded = len(l.records)
}

func (c *check) enter(e *transcript.Event) {
	m, r := c.messages[e.Message], c.ledger.byPos[e.Offset.Pos]
	switch {
	case m == nil:
		c.violate(RuleRecorded, []transcript.Event{*e}, "the history has %q, which nobody sent", e.Message)
	case e.Topic != m.first().Topic || e.Sum != m.first().Sum:
		c.violate(RuleRecorded, []transcript.Event{m.first(), *e}, "the history has %q with another topic or payload than it was sent with", m.id)
	case c.recordedSince(e.Topic) == forever:
		c.violate(RuleRecorded, []transcript.Event{*e}, "the history has %q, which matches none of its filters", m.id)
	case m.wasRefused():
		c.violate(RuleRecorded, []transcript.Event{*m.refused, *e}, "the history has %q, which was refused to its publisher", m.id)
	case r == nil:
		c.ledger.byPos[e.Offset.Pos] = &record{seen: e, message: m, stored: e.Kind == transcript.Stored}
	case r.message != m || r.seen.Offset != e.Offset:
		c.violate(RuleRecorded, []transcript.Event{*r.seen, *e}, "position %v has two different messages or times", r.pos())
	default:
		r.stored = r.stored || e.Kind == transcript.Stored
	}
}

// recordedSince is the time from which messages of a topic must be recorded, or forever.
func (c *check) recordedSince(topic string) time.Duration {
	since := forever
	for filter, at := range c.ledger.since {
		if c.matches(filter, topic) {
			since = min(since, at)
		}
	}
	return since
}

// judgeLedger checks that no message has more offsets than it was sent, and that the order of the
// offsets is one that the publishers can have caused.
func (c *check) judgeLedger() {
	var newest *record // of those so far, the one that was sent last
	last := map[connKey]*record{}
	for _, r := range c.ledger.records {
		m, sent := r.message, r.message.first()
		if all := c.ledger.byMessage[m]; r == all[len(all)-1] && (len(all) > len(m.sent) || len(all) > 1 && m.once()) {
			c.violate(RuleRecorded, []transcript.Event{sent, *all[0].seen, *r.seen}, "%q has %d offsets, but was sent %d times at QoS %d", m.id, len(all), len(m.sent), sent.QoS)
		}
		if newest != nil && r.committed() < newest.message.first().At {
			c.violate(RuleLogOrder, []transcript.Event{*r.seen, newest.message.first(), *newest.seen}, "%q is after %q, but was committed before that was sent", m.id, newest.message.id)
		}
		if newest == nil || sent.At > newest.message.first().At {
			newest = r
		}
		if m.will || len(m.sent) > 1 || sent.QoS == 0 {
			continue
		}
		key := connKey{sent.Transcript, sent.Conn}
		if before := last[key]; before != nil && before.message.first().At > sent.At {
			c.violate(RuleLogOrder, []transcript.Event{*before.seen, *r.seen}, "%q is after %q, but the same connection sent it first", m.id, before.message.id)
		}
		last[key] = r
	}
}

// between returns the records with after < position < before.
func (l *ledger) between(after, before transcript.Position) []*record {
	from := sort.Search(len(l.records), func(i int) bool { return l.records[i].pos() > after })
	to := sort.Search(len(l.records), func(i int) bool { return l.records[i].pos() >= before })
	return l.records[from:max(from, to)]
}

// bounds returns two positions between which an acknowledged message must be.
func (l *ledger) bounds(m *message) (after, before transcript.Position) {
	before = endOfLog
	for _, r := range l.records {
		if r.committed() < m.first().At {
			after = r.pos()
		}
		if r.message.first().At > m.acked.At {
			before = min(before, r.pos())
		}
	}
	return after, before
}
