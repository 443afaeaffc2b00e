package judge

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// These rules judge that a share group keeps every job: it goes to a member that may read it, or is set aside.

// collectDenials finds the filters that each client may not read.
func (c *check) collectDenials() {
	c.denied = map[string][]string{}
	for _, e := range c.events {
		if e.Kind == transcript.ReadDenied {
			c.denied[e.Client] = append(c.denied[e.Client], e.Filter)
		}
	}
}

func (c *check) mayRead(s *session, m *message) bool {
	return !slices.ContainsFunc(c.denied[s.client], func(filter string) bool { return c.matches(filter, m.first().Topic) })
}

// judgeSetAside judges the messages that g lists as set aside, and notes them in g.
func (c *check) judgeSetAside(g *shared) {
	g.isSetAside = map[*message]bool{}
	var retried time.Duration
	for _, e := range c.events {
		switch {
		case e.Filter != g.filter:
		case e.Kind == transcript.Retried:
			retried = e.At
			for m := range g.isSetAside {
				g.isSetAside[m] = false
			}
		case e.Kind != transcript.SetAside:
		case c.messages[e.Message] == nil || c.messages[e.Message].first().Sum != e.Sum || c.messages[e.Message].wasRefused():
			c.violate(RuleForged, []transcript.Event{e}, "%s has set aside %q, which nobody sent like that, or which was refused", g.filter, e.Message)
		default:
			m := c.messages[e.Message]
			g.isSetAside[m] = true
			c.judgeCause(g, m, e, max(m.first().At, retried))
		}
	}
}

// judgeCause judges the cause with which g lists a message that it can have had since a time. A member that stayed all
// that time disproves that the group ended, and that nobody may read the message if the member may.
func (c *check) judgeCause(g *shared, m *message, listed transcript.Event, since time.Duration) {
	switch listed.Note {
	case "denied":
		c.report.Stats.SetAsideDenied++
	case "ended":
		c.report.Stats.SetAsideEnded++
	default:
		c.violate(RuleSetAside, []transcript.Event{m.first(), listed}, "%s has set aside %q as %s, which no client has caused", g.filter, m.id, listed.Note)
		return
	}
	for _, b := range g.members {
		if c.wasMember(b, since, listed.At) && (listed.Note == "ended" || c.mayRead(b.session, m)) {
			c.violate(RuleSetAside, []transcript.Event{b.sub.suback, m.first(), listed},
				"%s has set aside %q as %s, although %s was a member all the time", g.filter, m.id, listed.Note, b.session.client)
			return
		}
	}
}

// wasMember reports whether the group certainly had to queue messages for b during all of a time.
func (c *check) wasMember(b member, from, to time.Duration) bool {
	s := b.session
	if b.sub.qos == 0 || b.sub.since >= from || b.sub.until <= to {
		return false
	}
	// A session that a client holds at the end has existed all the time.
	return to < s.drained && s.last().live(s.drained) || !s.over && !c.mayHaveEnded(s) || to < c.held(s.last())
}

// mayBePassed reports whether a later message of its key may reach the group before m. That is so if m was set aside, or
// if it may have waited for a member that may read it. The messages of one topic then wait together.
func (c *check) mayBePassed(g *shared, m, later *message) bool {
	if _, was := g.isSetAside[m]; was {
		return true
	}
	return m.first().Topic != later.first().Topic && slices.ContainsFunc(g.members, func(b member) bool { return !c.mayRead(b.session, m) })
}
