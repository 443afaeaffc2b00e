package judge

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// fence is when a later connection of the same client id was acknowledged: what
// was sent over cn alone, and its will, must be before that in the log, or nowhere.
func (c *check) fence(cn *conn) time.Duration {
	for _, o := range c.byClient[cn.asked.Client] {
		if cn.up != nil && o.up != nil && o.asked.At > cn.up.At {
			return o.up.At
		}
	}
	return forever
}

// lane is a part of what a session receives that comes in the order of the log: one
// QoS, and at QoS 0 one connection.
type lane struct {
	qos  byte
	conn connKey
}

// judgeHandover judges that nothing of a connection lands after another one has
// replaced it. A session receives in the order of the log, so what was sent after
// the winner's CONNACK must not come before what the loser sent, or its will.
func (c *check) judgeHandover(s *session) {
	if s.shares {
		return
	}
	seen := map[string]bool{}
	newest := map[lane]transcript.Event{} // the one that was sent last, as it came
	for _, e := range s.events {
		m := c.messages[e.Message]
		if e.Kind != transcript.Received || m == nil || e.Retain || e.QoS > 2 || seen[m.id] || !m.logged() || m.isDelayed() {
			continue
		}
		seen[m.id] = true
		l := lane{qos: e.QoS}
		if e.QoS == 0 {
			l.conn = connKey{e.Transcript, e.Conn}
		}
		came, any := newest[l]
		if !any {
			newest[l] = *e
			continue
		}
		n, last := c.messages[came.Message], m.sent[len(m.sent)-1]
		if cn := c.byKey[connKey{last.Transcript, last.Conn}]; cn != nil && c.fence(cn) < n.first().At {
			what := "%s received %q of a connection that was replaced after %q, which was sent when it was"
			if m.will {
				what = "%s received the will %q of a connection that was replaced after %q, which was sent when it was"
			}
			c.violate(RuleHandover, []transcript.Event{last, n.first(), came, *e}, what, s.client, m.id, n.id)
		}
		if m.first().At > n.first().At {
			newest[l] = *e
		}
	}
}

// logged reports whether a message goes through the log whoever subscribes to it.
func (m *message) logged() bool {
	sent := m.first()
	return m.will || sent.QoS > 0 || sent.Retain
}

// held is until when the cluster must have counted a connection as there: its will
// cannot have fired before. A fault that it outlived did not end it.
func (c *check) held(cn *conn) time.Duration {
	until := min(cn.endAt(), c.events[len(c.events)-1].At)
	if cn.end != nil && cn.end.Kind == transcript.Lost {
		until -= expirySlack
	}
	var doubts []window
	for _, o := range c.byClient[cn.asked.Client] {
		switch {
		case o == cn || o.refused:
		case o.up == nil: // it may be carried out later
			doubts = append(doubts, window{from: o.asked.At, to: o.asked.At + c.options.WillLate})
		case o.asked.At > cn.up.At:
			until = min(until, o.asked.At)
		case o.up.At > cn.asked.At: // either may have been first
			doubts = append(doubts, window{from: o.asked.At, to: o.up.At + c.options.TakeoverGrace})
		}
	}
	for _, w := range c.windows {
		if w.node == "" || w.node == cn.node() {
			doubts = append(doubts, w)
		}
	}
	for again := true; again; {
		again = false
		for _, w := range doubts {
			if w.from < until && until <= w.to {
				until, again = w.from, true
			}
		}
	}
	return max(until, cn.asked.At)
}

// taken is by when a retained message of QoS 0 must have been written though nobody
// has acknowledged it: its node had time to read it, and nothing was wrong anywhere.
// It is forever for any other.
func (c *check) taken(m *message) time.Duration {
	sent := m.first()
	cn := c.byKey[connKey{sent.Transcript, sent.Conn}]
	if m.will || sent.QoS > 0 || !sent.Retain || cn == nil || cn.up == nil {
		return forever
	}
	by := sent.At + promptly
	switch {
	case cn.live(by):
	case cn.end != nil && cn.end.Kind == transcript.Disconnected:
		by = min(cn.end.At+promptly, c.fence(cn))
	default:
		return forever // it may have been on its way when the connection was lost
	}
	if by > c.events[len(c.events)-1].At || c.overlap(sent.At-time.Second, by) > 0 || c.rival(cn, by) {
		return forever
	}
	if slices.ContainsFunc(c.marks, func(at time.Duration) bool { return at > sent.At-time.Second && at < by }) {
		return forever
	}
	return by
}

// rival reports whether another connection may have taken over cn while it lived.
func (c *check) rival(cn *conn, by time.Duration) bool {
	return slices.ContainsFunc(c.byClient[cn.asked.Client], func(o *conn) bool {
		if o == cn || o.refused || o.asked.At > by {
			return false
		}
		return o.up == nil && o.asked.At > cn.asked.At-c.options.WillLate ||
			o.up != nil && o.up.At > cn.asked.At && o.asked.At < cn.endAt()
	})
}
