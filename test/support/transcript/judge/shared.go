package judge

import (
	"cmp"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// shared is a shared subscription's group.
type shared struct {
	filter  string
	members []member
	// strategy is empty if none was recorded.
	strategy string
	// conns are the connections of the members that have no other subscription, and jobs their deliveries by time.
	conns  []*conn
	jobs   []*job
	jobsOf map[*conn][]*job
	// acknowledged has the IDs of the messages that a member has acknowledged.
	acknowledged map[string]bool
	// isSetAside has the messages that were ever listed as set aside. The value is false once they were retried.
	isSetAside map[*message]bool
}

// member is a session's subscription in a group.
type member struct {
	session *session
	sub     *sub
}

// judgeShared judges the groups: each message that was acknowledged after a
// member had subscribed comes to one of them or is set aside. It comes to a second one only after the
// first one went away and had not acknowledged it; one that was delivered with
// QoS 2 never does [MQTT-4.8.2-4], [MQTT-4.8.2-5].
func (c *check) judgeShared() {
	var filters []string
	for _, s := range c.sessions {
		for _, b := range s.subs {
			// A member may get messages although its SUBACK never arrives.
			if b.group == "" || b.since == forever && b.until != forever {
				continue
			}
			g := c.groups[b.filter]
			if g == nil {
				g = &shared{filter: b.filter, strategy: c.strategies[b.group], acknowledged: map[string]bool{}}
				c.groups[b.filter] = g
				filters = append(filters, b.filter)
			}
			g.members = append(g.members, member{s, b})
			for _, e := range s.events {
				if e.Kind == transcript.ReceiveAcked {
					g.acknowledged[e.Message] = true
				}
			}
		}
	}
	for _, f := range filters {
		g := c.groups[f]
		c.collectJobs(g)
		c.judgeSetAside(g)
		c.judgeGroup(g)
		c.judgeWindows(g)
		c.judgeLeaving(g)
		if g.keepsOrder() {
			c.judgeKeyOwners(g)
			c.judgeKeyOrder(g)
		} else if g.strategy != "" && c.options.MaxIdle > 0 {
			c.judgeIdle(g)
		}
	}
}

func (c *check) judgeGroup(g *shared) {
	_, plain := transcript.SharedGroup(g.filter)
	allowances := c.lossAllowances(g)
	for _, m := range c.order {
		sent := m.first()
		if m.will || sent.Clear || !c.matches(plain, sent.Topic) {
			continue
		}
		got := c.receivers(g, m)
		switch {
		case m.acked == nil:
		case c.isFinished(g, m, got) || g.isSetAside[m]:
			c.report.Stats.Owed++
		case !c.groupOwed(g, m):
		case c.mayStillWait(g, m):
			c.report.Stats.Unjudged++
		case excuseLoss(allowances, m):
			c.report.Stats.LostWithSession++
		default:
			c.report.Stats.Owed++
			c.violate(RuleShared, append([]transcript.Event{sent, *m.acked}, got...), "no member of %s has finished %q, and it is not set aside", g.filter, m.id)
		}
		c.judgeSecond(g, m, got)
	}
}

// receivers are the first deliveries of a message to the members that get it by
// the group alone, in the order in which they were sent.
func (c *check) receivers(g *shared, m *message) (got []transcript.Event) {
	var last *session
	for _, b := range g.members {
		if b.session == last || c.copies(b.session, m) > 1 {
			continue
		}
		last = b.session // its subscriptions follow each other
		if e, ok := b.session.got[m.id]; ok {
			got = append(got, e)
		}
	}
	slices.SortStableFunc(got, func(a, b transcript.Event) int { return cmp.Compare(c.sentBy(a), c.sentBy(b)) })
	return got
}

// sentBy is when a delivery was on its way at the latest: when it came, or when the
// process died, or was told to stop, at the other end of its connection. What that had
// sent before may have waited in a network that stood still.
func (c *check) sentBy(e transcript.Event) time.Duration {
	cn := c.byKey[connKey{e.Transcript, e.Conn}]
	for _, w := range c.windows {
		if w.killed && w.node != "" && w.node == cn.node() && cn.up.At <= w.from && w.from < e.At {
			return w.from
		}
	}
	if at, is := c.stopped(cn, cn.up.At, e.At); is {
		return at
	}
	return e.At
}

// stopped is when the node of a connection was told to stop within a time, while it may
// have heard nothing of its clients.
func (c *check) stopped(cn *conn, from, to time.Duration) (at time.Duration, is bool) {
	for _, at := range c.stops[cn.node()] {
		if from <= at && at < to {
			return at, true
		}
	}
	return 0, false
}

// judgeSecond judges that each member but the first got a message because another
// one went away, or because the publisher sent it again.
func (c *check) judgeSecond(g *shared, m *message, got []transcript.Event) {
	spare := len(m.sent) - 1 // a message sent twice at QoS 1 may be two
	for i := 1; i < len(got); i++ {
		e := got[i]
		before := got[i-1]
		shows := []transcript.Event{m.first(), before, e}
		switch why := c.gone(before, c.sentBy(e)); {
		case c.overtaken(e, before):
		case before.QoS == 2:
			c.violate(RuleShared, shows, "a second member of %s received %q, which %s had received with QoS 2", g.filter, m.id, before.Client)
		case why == "":
		case spare > 0 && m.first().QoS == 1:
			spare--
			continue
		default:
			c.violate(RuleShared, shows, "two members of %s received %q, and %s", g.filter, m.id, why)
		}
	}
}

// overtaken reports whether a QoS 1 delivery may have been the first, though another came before
// it. Its node was disturbed then, and had ended the connection: the end came right behind it.
func (c *check) overtaken(e, by transcript.Event) bool {
	cn := c.byKey[connKey{e.Transcript, e.Conn}]
	if e.QoS != 1 || cn.up.At > by.At || cn.end == nil || cn.end.Kind != transcript.Lost || cn.end.At > e.At+expirySlack {
		return false
	}
	return slices.ContainsFunc(c.windows, func(w window) bool {
		return !w.killed && w.node == cn.node() && w.from <= by.At && e.At <= w.to
	})
}

// gone tells why a member that received a message need not have lost it to
// another one; empty if it went away, or may have, without acknowledging it.
func (c *check) gone(first transcript.Event, by time.Duration) (why string) {
	cn := c.byKey[connKey{first.Transcript, first.Conn}]
	if first.QoS == 0 {
		return "QoS 0 has one receiver"
	}
	if _, is := c.disturbed(cn.node(), c.sentBy(first)-time.Second, by); is {
		return ""
	}
	left := cn.endAt()
	if cn.end != nil && cn.end.Kind == transcript.Lost {
		// The client hears of an end that the node makes only afterwards.
		left -= expirySlack
	}
	if left > by {
		return "the first was still there"
	}
	acked := cn.acked(first)
	if acked != nil && c.writtenDown(*acked, left) {
		return "the first had acknowledged it long before it went"
	}
	return ""
}

// acked is the client's acknowledgement of a message on the same connection.
func (c *conn) acked(received transcript.Event) *transcript.Event {
	for _, e := range c.events {
		if e.Kind == transcript.ReceiveAcked && e.Message == received.Message {
			return e
		}
	}
	return nil
}

// isFinished reports whether the group may forget a message after its first deliveries. It must not if each was at QoS 1
// on a connection that ended early, unless a member has acknowledged it.
func (c *check) isFinished(g *shared, m *message, got []transcript.Event) bool {
	return g.acknowledged[m.id] || slices.ContainsFunc(got, func(e transcript.Event) bool {
		s := c.byKey[connKey{e.Transcript, e.Conn}].session
		return e.QoS != 1 || slices.ContainsFunc(s.last().events, func(o *transcript.Event) bool { return o.Message == m.id }) && s.last().live(s.drained)
	})
}

// groupOwed reports whether a group must have queued a message, because it had a member from when that was sent until it
// was acknowledged. That holds even if the group has ended since, or if no member may read the message.
func (c *check) groupOwed(g *shared, m *message) bool {
	return m.first().QoS > 0 && m.acked != nil && slices.ContainsFunc(g.members, func(b member) bool {
		return c.wasMember(b, m.first().At, m.acked.At) && c.copies(b.session, m) == 1
	})
}

// mayStillWait reports whether a message may wait for a member that is away at the end, or may have gone to one with
// QoS 0. What may be lost with a session that ended is left to lossAllowances.
func (c *check) mayStillWait(g *shared, m *message) bool {
	var isAway, isReaderAway, isPresent, isReaderPresent bool
	for _, b := range g.members {
		s, mayRead := b.session, c.mayRead(b.session, m)
		mayHold := mayRead && min(b.sub.qos, m.first().QoS) == 2
		switch {
		case b.sub.qos == 0:
			return true
		case b.sub.until < m.first().At, b.sub.until != forever && !mayHold:
		case s.last().live(s.drained) && s.drained > m.acked.At:
			isPresent, isReaderPresent = true, isReaderPresent || mayRead
		case s.over:
		case mayHold:
			return true
		default:
			isAway, isReaderAway = true, isReaderAway || mayRead
		}
	}
	return isAway && !isPresent || isReaderAway && !isReaderPresent
}
