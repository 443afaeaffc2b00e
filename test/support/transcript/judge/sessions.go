package judge

import (
	"math"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// forever is later than every event.
const forever = time.Duration(math.MaxInt64)

// expirySlack is how much sooner than asked for a session may end: client and
// server do not see a connection end at the same time.
const expirySlack = time.Second

// logHaste is the part of itself by which log time may be faster or slower than
// real time, inverted.
const logHaste = 100

// connKey names a connection of a run.
type connKey struct {
	transcript string
	n          int
}

// conn is one connection of one client.
type conn struct {
	asked   transcript.Event
	up      *transcript.Event // CONNACK
	end     *transcript.Event // Disconnected or Lost
	refused bool
	session *session
	// events are what it received and acknowledged, and its acknowledged publishes.
	events   []*transcript.Event
	replayed []*transcript.Event
}

// node is where the connection was.
func (c *conn) node() string { return c.asked.Node }

// endAt is when the client saw the end; forever if it did not.
func (c *conn) endAt() time.Duration {
	if c.end == nil {
		return forever
	}
	return c.end.At
}

// live reports whether the connection was up at a time.
func (c *conn) live(at time.Duration) bool {
	return c.up != nil && c.up.At <= at && (c.end == nil || c.end.At > at)
}

// sub is one subscription of a session.
type sub struct {
	filter, plain string
	group         string
	qos           byte
	noLocal       bool
	asked         time.Duration // SUBSCRIBE was sent
	since         time.Duration // SUBACK came; forever if it did not
	until         time.Duration // UNSUBSCRIBE was sent
	gone          time.Duration // UNSUBACK came
	suback        transcript.Event
	asks          []time.Duration // every SUBSCRIBE of it
}

// session is a session as its clients could see it, over all its connections.
type session struct {
	client string
	conns  []*conn
	subs   []*sub
	events []*transcript.Event // Received, Released and ReceiveAcked, in order
	expiry uint32
	over   bool
	// vague: it may have another expiry than the client asked for.
	vague bool
	// unsure: it was there before anything that is recorded.
	unsure   bool
	drained  time.Duration
	got      map[string]transcript.Event // first deliveries, until drained
	inFlight map[uint16]transcript.Event // QoS 2: received and not released
	shares   bool
}

// last is the newest connection.
func (s *session) last() *conn { return s.conns[len(s.conns)-1] }

// clientState is what is known of a client id at one point of the walk.
type clientState struct {
	session *session
	conns   []*conn
}

// collectSessions walks through the events and builds connections and sessions.
func (c *check) collectSessions() {
	clients := map[string]*clientState{}
	for i := range c.events {
		e := &c.events[i]
		if e.Client == "" {
			continue
		}
		st := clients[e.Client]
		if st == nil {
			st = &clientState{}
			clients[e.Client] = st
		}
		if e.Kind == transcript.ConnectSent {
			cn := &conn{asked: *e}
			c.byKey[connKey{e.Transcript, e.Conn}] = cn
			c.byClient[e.Client] = append(c.byClient[e.Client], cn)
			st.conns = append(st.conns, cn)
			c.conns = append(c.conns, cn)
			continue
		}
		if cn := c.byKey[connKey{e.Transcript, e.Conn}]; cn != nil {
			c.step(st, cn, e)
		}
	}
}

// step applies one event of a connection.
func (c *check) step(st *clientState, cn *conn, e *transcript.Event) {
	s := cn.session
	switch e.Kind {
	case transcript.Connected:
		cn.up = e
		c.report.Stats.Connections++
		if e.Present {
			c.report.Stats.Present++
		}
		c.attach(st, cn)
	case transcript.Refused:
		cn.refused = true
	case transcript.Disconnected, transcript.Lost, transcript.Cut:
		cn.end = e
		if s == nil || s.last() != cn {
			return
		}
		if e.Kind == transcript.Disconnected {
			// The node may not have heard it.
			_, deaf := c.disturbed(cn.node(), e.At-time.Second, e.At+time.Second)
			s.vague = deaf && s.expiry != e.Expiry
			s.expiry = e.Expiry
		}
		s.over = s.over || s.expiry == 0
	case transcript.SubscribeSent, transcript.Subscribed, transcript.UnsubscribeSent, transcript.Unsubscribed:
		if s != nil {
			s.subscription(e)
		}
	case transcript.Replayed:
		cn.replayed = append(cn.replayed, e)
	case transcript.PublishAcked:
		cn.events = append(cn.events, e)
	case transcript.Received, transcript.Released, transcript.ReceiveAcked:
		cn.events = append(cn.events, e)
		if s != nil {
			s.events = append(s.events, e)
		}
	case transcript.Drained:
		if s != nil {
			s.drained = e.At
		}
	}
}

// attach gives a connection its session and judges session present.
func (c *check) attach(st *clientState, cn *conn) {
	old, present := st.session, cn.up.Present
	must, mustNot := c.presence(st, cn)
	expired := !must && !mustNot && c.expired(st, cn)
	switch {
	case present && expired:
		c.violate(RuleExpiry, []transcript.Event{*old.last().end, cn.asked, *cn.up}, "the session of %s outlived its %d s", cn.asked.Client, old.expiry)
	case present && cn.asked.Clean:
		c.violate(RulePresent, []transcript.Event{cn.asked, *cn.up}, "%s asked for a clean start and got an old session", cn.asked.Client)
	case present && mustNot:
		c.violate(RulePresent, []transcript.Event{cn.asked, *cn.up}, "%s has no session and was told that it has one", cn.asked.Client)
	case !present && must:
		shows := []transcript.Event{*old.last().up}
		if e := old.last().end; e != nil {
			shows = append(shows, *e)
		}
		c.violate(RulePresent, append(shows, cn.asked, *cn.up), "the session of %s was lost", cn.asked.Client)
	}
	if !present || old == nil || old.over || st.mayBeReplaced(cn) {
		if old != nil {
			old.over = true
		}
		// A first CONNECT without an answer can only have begun an empty session.
		isEmpty := !present || old == nil && st.unclear(cn)
		st.session = &session{client: cn.asked.Client, unsure: !isEmpty, drained: forever, got: map[string]transcript.Event{},
			inFlight: map[uint16]transcript.Event{}}
		c.sessions = append(c.sessions, st.session)
	}
	s := st.session
	s.conns = append(s.conns, cn)
	s.expiry, s.vague = cn.asked.Expiry, false
	cn.session = s
}

// presence reports whether session present must be 1, or must be 0.
func (c *check) presence(st *clientState, cn *conn) (must, mustNot bool) {
	if cn.asked.Clean {
		return false, true
	}
	if st.unclear(cn) {
		return false, false
	}
	s := st.session
	switch {
	case s == nil:
		return false, true
	case s.vague:
		return false, false
	case s.over || s.last().end == nil && s.expiry == 0:
		return false, true
	case s.expiry == transcript.Never:
		return true, false
	}
	last := s.last()
	// A node that was cut off has lost its sessions before its clients knew.
	from := last.endAt()
	if since, is := c.disturbed(last.node(), last.up.At, from); is {
		from = min(from, since)
	}
	if from == forever {
		return true, false
	}
	away := cn.up.At - from
	return away+away/logHaste+expirySlack < time.Duration(s.expiry)*time.Second, false
}

// unclear reports whether it cannot be known which connection of a client is the
// one before cn: a CONNECT without an answer may have been carried out, and of
// two at the same time either may have been first.
func (st *clientState) unclear(cn *conn) bool {
	return slices.ContainsFunc(st.conns, func(o *conn) bool {
		return o != cn && !o.refused && (o.up == nil && st.after(o) || o.up != nil && o.up.At > cn.asked.At)
	})
}

// mayBeReplaced reports whether cn may have resumed another session than the client knows: that one may have expired,
// and a CONNECT without an answer may then have begun an empty one.
func (st *clientState) mayBeReplaced(cn *conn) bool {
	s := st.session
	if s.expiry == transcript.Never || s.last().end == nil {
		return false
	}
	away := cn.up.At - s.last().end.At
	return away+away/logHaste+expirySlack >= time.Duration(s.expiry)*time.Second &&
		slices.ContainsFunc(st.conns, func(o *conn) bool { return o.up == nil && !o.refused && st.after(o) })
}

// expired reports whether the session before a connection must have ended: the
// log's time, which may be slow, and stands while there is no leader, has run out.
func (c *check) expired(st *clientState, cn *conn) bool {
	s := st.session
	if s == nil || s.vague || s.expiry == transcript.Never || s.last().end == nil || st.unclear(cn) {
		return false
	}
	lasts := time.Duration(s.expiry) * time.Second
	if _, is := c.drained(s.last()); is {
		lasts = max(lasts, c.options.DrainGrace)
	}
	from := s.last().end.At
	away := cn.asked.At - from - c.overlap(from, cn.asked.At)
	return away-away/logHaste > lasts+c.options.ExpiryMargin
}

// drained reports whether a connection may have ended by a drain of its node, and
// when that began. A node accepts connections for a while after it was told to stop, so that lasts until its restart.
func (c *check) drained(cn *conn) (since time.Duration, is bool) {
	for _, at := range c.drains[cn.node()] {
		wasOver := slices.ContainsFunc(c.restarts[cn.node()], func(restart time.Duration) bool { return at < restart && restart <= cn.asked.At })
		if at <= cn.endAt() && !wasOver {
			return at, true
		}
	}
	return 0, false
}

// after reports whether o was asked for after the newest connection was.
func (st *clientState) after(o *conn) bool {
	return st.session == nil || o.asked.At > st.session.last().asked.At
}

func (s *session) subscription(e *transcript.Event) {
	var at *sub
	for _, b := range s.subs {
		if b.filter == e.Filter && b.until == forever {
			at = b
		}
	}
	switch e.Kind {
	case transcript.SubscribeSent:
		if at == nil {
			at = &sub{filter: e.Filter, qos: e.QoS, noLocal: e.NoLocal, asked: e.At, since: forever, until: forever, gone: forever}
			at.group, at.plain = transcript.SharedGroup(e.Filter)
			s.shares = s.shares || at.group != ""
			s.subs = append(s.subs, at)
		}
		at.noLocal = at.noLocal || e.NoLocal
		at.asks = append(at.asks, e.At)
	case transcript.Subscribed:
		if at == nil {
			return
		}
		if e.Reason >= 0x80 {
			if at.since == forever {
				at.until, at.gone = e.At, e.At
			}
			return
		}
		// A filter subscribed again counts with the lower QoS of the two.
		if at.since == forever {
			at.since, at.qos, at.suback = e.At, e.QoS, *e
		}
		at.qos = min(at.qos, e.QoS)
	case transcript.UnsubscribeSent:
		if at != nil {
			at.until = e.At
		}
	case transcript.Unsubscribed:
		for _, b := range s.subs {
			if b.filter == e.Filter && b.until < e.At && b.gone == forever {
				b.gone = e.At
			}
		}
	}
}

// collectSeen finds when each message was first received by whomever: it was
// committed before.
func (c *check) collectSeen() {
	for i := range c.events {
		e := &c.events[i] // in order of time
		if _, ok := c.seen[e.Message]; !ok && e.Kind == transcript.Received && e.Message != "" {
			c.seen[e.Message] = e.At
		}
	}
}
