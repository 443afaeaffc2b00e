package judge

import (
	"slices"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// delivery names a message and a client ID.
type delivery struct{ client, message string }

// exchange names a packet ID on one connection.
type exchange struct {
	conn connKey
	id   uint16
}

// clientLog is what a client itself has recorded about a message.
type clientLog struct {
	received []*transcript.Event
	// passed are the packets with which the application had it: PUBLISH at QoS 1, and at QoS 2 the
	// PUBREL on the same connection. acked are the answers to those.
	passed, acked []*transcript.Event
	yes           map[transcript.Position]bool
}

// judgeReceipts compares the broker's receipts with the logs of the clients. Recorded clients
// acknowledge every message that they receive, and never refuse one.
func (c *check) judgeReceipts() {
	if !slices.ContainsFunc(c.events, func(e transcript.Event) bool { return e.Kind == transcript.Answered }) {
		return
	}
	logs := map[delivery]*clientLog{}
	logOf := func(client, message string) *clientLog {
		key := delivery{client, message}
		if logs[key] == nil {
			logs[key] = new(clientLog)
		}
		return logs[key]
	}
	open := map[exchange]*clientLog{} // of QoS 2
	for i := range c.events {
		e := &c.events[i]
		key := exchange{connKey{e.Transcript, e.Conn}, e.PacketID}
		switch l := open[key]; {
		case e.Kind == transcript.Received:
			l = logOf(e.Client, e.Message)
			l.received = append(l.received, e)
			delete(open, key)
			switch e.QoS {
			case 1:
				l.passed = append(l.passed, e)
			case 2:
				open[key] = l
			}
		case e.Kind == transcript.Released && l != nil:
			l.passed = append(l.passed, e)
		case e.Kind != transcript.ReceiveAcked:
		case l == nil:
			l = logOf(e.Client, e.Message)
			l.acked = append(l.acked, e)
		case e.Message == "": // PUBCOMP
			l.acked = append(l.acked, e)
			delete(open, key)
		}
	}
	for i := range c.events {
		e := &c.events[i]
		if e.Kind != transcript.Answered {
			continue
		}
		if r := c.ledger.byPos[e.Offset.Pos]; r != nil {
			c.judgeReceipt(e, r.message, logOf(e.Client, r.message.id))
		} else {
			c.report.Stats.ReceiptsUnjudged++ // trimmed before anybody read which message it is
		}
	}
}

func (c *check) judgeReceipt(e *transcript.Event, m *message, l *clientLog) {
	st := &c.report.Stats
	switch e.Answer {
	case transcript.Yes:
		st.Yes++
		c.judgeYes(e, m, l)
		return
	case transcript.No:
		st.No++
		if got := c.contradictsNo(e, m, l); got != nil {
			c.violate(RuleWrongNo, []transcript.Event{m.first(), *got, *e}, "the receipt says that %s did not receive %q, but it did", e.Client, m.id)
			return
		}
	case transcript.Unknown:
		if st.ReceiptsUnknown++; c.options.Faultless {
			c.violate(RuleUnknown, []transcript.Event{m.first(), *e}, "the receipt of %s for %q is unknown, although nothing failed", e.Client, m.id)
			return
		}
	}
	for _, acked := range l.acked {
		cn := c.byKey[connKey{acked.Transcript, acked.Conn}]
		if m.once() && cn != nil && c.writtenDown(*acked, min(cn.endAt(), e.Due)) {
			c.violate(RuleUnknown, []transcript.Event{*acked, *e}, "the receipt of %s for %q says %s, long after the client acknowledged it", e.Client, m.id, e.Answer)
			return
		}
	}
}

// judgeYes requires one acknowledged delivery for each offset of a message that has a yes.
func (c *check) judgeYes(e *transcript.Event, m *message, l *clientLog) {
	if l.yes == nil {
		l.yes = map[transcript.Position]bool{}
	}
	l.yes[e.Offset.Pos] = true
	acknowledged := 0
	for _, got := range l.passed {
		if got.At < e.At {
			acknowledged++
		}
	}
	if acknowledged < len(l.yes) {
		c.violate(RuleWrongYes, []transcript.Event{m.first(), *e}, "%d receipts say that %s acknowledged %q, but it had acknowledged %d deliveries", len(l.yes), e.Client, m.id, acknowledged)
	}
}

// contradictsNo returns a delivery that makes a no wrong. A no is final, except for a retained message
// and for a member of a shared subscription, which may get the message later.
func (c *check) contradictsNo(e *transcript.Event, m *message, l *clientLog) *transcript.Event {
	if !m.once() {
		return nil // the client may have received it under another offset
	}
	for _, got := range l.received {
		cn := c.byKey[connKey{got.Transcript, got.Conn}]
		if later := got.Retain || cn != nil && cn.session != nil && cn.session.shares; got.At < e.Due || !later {
			return got
		}
	}
	return nil
}
