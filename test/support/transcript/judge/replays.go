package judge

import (
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// stretch is a part of the message history that a reader or a node has shown without a gap. It
// claims to hold every message of its filter from its start to its last record.
type stretch struct {
	who, rule string
	filter    string // empty: everything
	// It starts after a position, and earlier if that is needed to include every message that was
	// sent after a time. Either may be unset: endOfLog, forever.
	after transcript.Position
	since time.Duration
	// complete, if not 0, says that it includes every message that was acknowledged before that time.
	complete time.Duration
	shown    []*transcript.Event
}

// last is the position up to which the stretch has shown everything.
func (s *stretch) last() transcript.Position {
	if n := len(s.shown); n > 0 {
		return s.shown[n-1].Offset.Pos
	}
	if s.after == endOfLog {
		return 0
	}
	return s.after
}

// extend adds a record. After a gap, it returns the next stretch.
func (c *check) extend(s *stretch, e *transcript.Event) *stretch {
	if len(s.shown) > 0 && e.Offset.Pos <= s.last() {
		c.violate(s.rule, []transcript.Event{*s.shown[len(s.shown)-1], *e}, "%s has position %v after %v", s.who, e.Offset.Pos, s.last())
		return s
	}
	if e.Gap {
		s = &stretch{who: s.who, rule: s.rule, filter: s.filter, after: endOfLog, since: forever}
		c.stretches = append(c.stretches, s)
	}
	s.after, s.shown = min(s.after, e.Offset.Pos), append(s.shown, e)
	return s
}

// collectStored makes a stretch of each node's history. Trimming removes only the oldest messages, so
// a gap anywhere else is a segment that was lost instead of repaired.
func (c *check) collectStored() {
	open := map[time.Duration]*stretch{} // by inspection
	for i := range c.events {
		e := &c.events[i]
		if e.Kind != transcript.Stored && e.Kind != transcript.StoredAll {
			continue
		}
		s := open[e.Due]
		if s == nil {
			s = &stretch{who: "the history on " + e.Node, rule: RuleStored, after: endOfLog}
			c.stretches = append(c.stretches, s)
			if e.Gap {
				c.report.Stats.Trimmed++
			}
		}
		if e.Gap && len(s.shown) > 0 {
			c.violate(RuleStored, []transcript.Event{*s.shown[len(s.shown)-1], *e}, "%s has lost messages that are newer than its oldest one", s.who)
		}
		if e.Kind == transcript.Stored {
			c.report.Stats.Stored++
			s = c.extend(s, e)
		} else if !e.Gap {
			s.complete = e.Due
		}
		open[e.Due] = s
	}
}

// collectReplays makes stretches of what a session received for its $history subscription. A session
// must not have more than one.
func (c *check) collectReplays(s *session) {
	for _, b := range s.subs {
		from, _, filter, ok := transcript.SplitReplay(b.filter)
		if !ok {
			continue
		}
		start := stretch{rule: RuleReplay, filter: filter, after: endOfLog, since: b.since}
		if at, ok := transcript.ParseOffset(from); ok {
			start.after = at.Pos
		}
		for _, cn := range s.conns {
			start.who = fmt.Sprintf("connection %d of %s", cn.asked.Conn, cn.asked.Transcript)
			last := c.collectReplay(cn, start)
			if s.drained != forever && cn.live(s.drained) {
				last.complete = s.drained
			}
			// The next connection may repeat messages, but must not skip any.
			if len(last.shown) > 0 && (start.after == endOfLog || last.last() > start.after) {
				start.after, start.since = last.last(), forever
			}
		}
	}
}

// collectReplay returns the last stretch of a connection.
func (c *check) collectReplay(cn *conn, start stretch) *stretch {
	s := &start
	c.stretches = append(c.stretches, s)
	for _, e := range cn.replayed {
		c.report.Stats.Replayed++
		if e.Gap {
			c.report.Stats.Gaps++
		}
		if !c.matches(s.filter, e.Topic) || e.Retain || e.QoS > 1 {
			c.violate(RuleReplay, []transcript.Event{*e}, "%s received %q outside its filter, with the retain flag or at QoS 2", s.who, e.Message)
		}
		s = c.extend(s, e)
	}
	return s
}

// judgeStretch checks a stretch against the records that others have shown.
func (c *check) judgeStretch(s *stretch) {
	var skipped []*record
	from, next := s.after, 0
	if s.since != forever {
		from = 0
	}
	for _, r := range c.ledger.between(from, endOfLog) {
		for next < len(s.shown) && s.shown[next].Offset.Pos < r.pos() {
			next++
		}
		if next == len(s.shown) && s.complete == 0 {
			break
		}
		switch m := r.message; {
		case next < len(s.shown) && s.shown[next].Offset.Pos == r.pos():
		case s.filter != "" && !c.matches(s.filter, m.first().Topic):
		case r.pos() <= s.after && m.first().At < s.since:
		// A gap is reported with the next message, so a reader is not told of one at the very end.
		case next < len(s.shown), r.committed() < s.complete && (r.stored || s.rule == RuleStored):
			skipped = append(skipped, r)
		}
	}
	if len(skipped) > 0 {
		r := skipped[0]
		c.violate(s.rule, append(s.around(r.pos()), *r.seen), "%s lacks %d messages without reporting a gap, first %q at %v", s.who, len(skipped), r.message.id, r.pos())
	}
}

// around returns the records of a stretch just before and after a position.
func (s *stretch) around(pos transcript.Position) (events []transcript.Event) {
	for i, e := range s.shown {
		if e.Offset.Pos > pos {
			return append(events, *e)
		}
		if i+1 == len(s.shown) || s.shown[i+1].Offset.Pos > pos {
			events = append(events, *e)
		}
	}
	return events
}

// judgeUnrecorded finds acknowledged messages that nobody has shown, although a stretch covers every
// position that they can have.
func (c *check) judgeUnrecorded() {
	for _, m := range c.order {
		sent := m.first()
		if m.acked == nil || sent.At < c.recordedSince(sent.Topic) || len(c.ledger.byMessage[m]) > 0 {
			continue
		}
		after, before := c.ledger.bounds(m)
		if s := c.covering(m, after, before); s != nil {
			c.violate(RuleStored, append([]transcript.Event{sent, *m.acked}, s.around(after)...), "%q was acknowledged, but %s lacks it and reports no gap", m.id, s.who)
		} else {
			c.report.Stats.RecordsUnjudged++
		}
	}
}

func (c *check) covering(m *message, after, before transcript.Position) *stretch {
	for _, s := range c.stretches {
		starts := s.after <= after || s.since < m.first().At
		ends := s.last() >= before || s.rule == RuleStored && m.acked.At < s.complete
		if starts && ends && (s.filter == "" || c.matches(s.filter, m.first().Topic)) {
			return s
		}
	}
	return nil
}

// judgeMessageHistory applies the rules for the broker's message history and its readers.
func (c *check) judgeMessageHistory() {
	c.collectLedger()
	c.judgeLedger()
	c.collectStored()
	for _, s := range c.sessions {
		c.collectReplays(s)
	}
	for _, s := range c.stretches {
		c.judgeStretch(s)
	}
	c.judgeUnrecorded()
}
