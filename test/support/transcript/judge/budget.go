package judge

import (
	"slices"
	"strings"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// These rules judge what happens when the queues have used up their total budget, by docs/adr/0029-full-queues.md.

// quotaExceeded is the reason code with which a full queue refuses a publish.
const quotaExceeded = 0x97

// trim is a command that drops the oldest messages of one session.
type trim struct {
	*transcript.Event
	lost int // the messages that it has excused
}

// clientMessage is a message for a client ID.
type clientMessage struct{ client, message string }

// collectTrims finds the messages that each trim covers. A trim covers none if the budget does not allow it.
func (c *check) collectTrims() {
	c.trimOf = map[clientMessage]*trim{}
	var last *trim
	for i := range c.events {
		switch e := &c.events[i]; {
		case e.Kind == transcript.WasQueued:
			if last != nil && e.Client == last.Client && e.Offset.Pos <= last.Offset.Pos {
				c.trimOf[clientMessage{e.Client, e.Message}] = last
			}
		case e.Kind != transcript.Trimmed:
		case e.Filter != "":
			last = nil
			c.violate(RuleTrim, []transcript.Event{*e}, "the queue of %s was trimmed", e.Filter)
		case !slices.Contains([]string{"total_messages", "total_bytes", "tenant_bytes"}, e.Note):
			last = nil
			c.violate(RuleTrim, []transcript.Event{*e}, "a queue was trimmed for the limit %q, which nobody has set", e.Note)
		default:
			last = &trim{Event: e}
		}
	}
}

// excuseTrimmed reports whether a trim covers a message that a session did not receive. The leader must have counted it.
func (c *check) excuseTrimmed(s *session, m *message) bool {
	t := c.trimOf[clientMessage{s.client, m.id}]
	if t == nil {
		return false
	}
	c.report.Stats.LostToTrims++
	if t.lost++; t.lost == t.Count+1 {
		c.violate(RuleTrim, []transcript.Event{m.first(), *t.Event}, "%s lost more messages by a trim than the %d that were counted", s.client, t.Count)
	}
	return true
}

// repeatsTrimmed reports whether e may be the publisher's repetition of a message that a trim has dropped from the session's queue.
func (c *check) repeatsTrimmed(s *session, m *message, e transcript.Event) bool {
	return len(m.sent) > 1 && m.sent[1].At <= e.At && c.trimOf[clientMessage{s.client, m.id}] != nil
}

// judgeRefusals judges that only a full queue causes a refusal, and that none is full at the end, when all are drained.
func (c *check) judgeRefusals() {
	if !c.options.OnlyQueuesRefuse {
		return
	}
	byNode := map[string][]transcript.Event{}
	for _, e := range c.events {
		if e.Kind == transcript.QueuesFull {
			byNode[e.Node] = append(byNode[e.Node], e)
		}
	}
	for _, m := range c.order {
		if m.refused == nil || m.refused.Reason != quotaExceeded {
			continue
		}
		sent, node := m.sent[len(m.sent)-1], c.byKey[connKey{m.refused.Transcript, m.refused.Conn}].node()
		if !c.wasFull(byNode[node], sent.Topic, sent.At, m.refused.At) {
			c.violate(RuleRefusal, []transcript.Event{sent, *m.refused}, "%s refused %q, which would have joined no full queue", node, m.id)
		}
	}
	for node, changes := range byNode {
		if last := changes[len(changes)-1]; last.Note != "" {
			c.violate(RuleRefusal, []transcript.Event{last}, "%s still refuses publishes for %s at the end", node, last.Note)
		}
	}
}

// wasFull reports whether a topic led to a full queue at some point within a time, by the QueuesFull events of one node.
func (c *check) wasFull(changes []transcript.Event, topic string, from, to time.Duration) bool {
	for i, e := range changes {
		if e.At > to || i+1 < len(changes) && changes[i+1].At < from {
			continue
		}
		for filter := range strings.FieldsSeq(e.Note) {
			if _, plain := transcript.SharedGroup(filter); c.matches(plain, topic) {
				return true
			}
		}
	}
	return false
}
