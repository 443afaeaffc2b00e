package judge

import (
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// A subscriber keeps up while messages reach it within keepsUp, and again caughtUp after the
// last one that did not. The broker lets QoS 0 go ahead only after a longer wait than keepsUp.
const (
	keepsUp  = 1500 * time.Millisecond
	caughtUp = 5 * time.Second
)

// rank is the place of a message among those of its connection. The will is the last.
func (m *message) rank() time.Duration {
	if m.will {
		return forever
	}
	return m.first().At
}

// judgeSendOrder judges that the messages of one connection reach a subscriber that keeps up
// in the order in which they were sent, whatever their topic, QoS and retain flag.
func (c *check) judgeSendOrder(s *session) {
	if s.shares {
		return
	}
	type pair struct{ from, to connKey }
	newest := map[pair]*transcript.Event{}
	seen := map[string]bool{}
	behindUntil := time.Duration(0)
	for _, e := range s.events {
		m := c.messages[e.Message]
		if e.Kind != transcript.Received || m == nil || e.Retain || seen[m.id] || m.isDelayed() {
			continue
		}
		seen[m.id] = true
		sent := m.first()
		if !m.will && e.At-sent.At > keepsUp {
			behindUntil = e.At + caughtUp
		}
		if len(m.sent) > 1 || e.Dup {
			continue // judgeOrder knows where a repetition may stand
		}
		key := pair{connKey{sent.Transcript, sent.Conn}, connKey{e.Transcript, e.Conn}}
		came := newest[key]
		if came == nil || c.messages[came.Message].rank() < m.rank() {
			newest[key] = e
			continue
		}
		later := c.messages[came.Message]
		if e.At < behindUntil || c.mayPass(later, m, came, e) {
			continue
		}
		c.violate(RuleSendOrder, []transcript.Event{sent, later.first(), *came, *e},
			"%s received %q of %s after %q, which comes later on that connection", s.client, m.id, sent.Transcript, later.id)
	}
}

// mayPass reports whether this rule lets a later message come before an earlier one.
func (c *check) mayPass(later, earlier *message, first, second *transcript.Event) bool {
	a, b := earlier.first(), later.first()
	if later.will {
		// The cluster publishes the will without a node that it cannot reach.
		return c.overlap(a.At, second.At) > 0
	}
	return a.Topic == b.Topic && a.QoS == b.QoS && first.QoS == second.QoS // judgeOrder reports it
}
