package judge

import (
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// isDelayed reports whether m was sent to $delayed. It is owed and counted like any message, but has no place in the
// order of its connection.
func (m *message) isDelayed() bool { return !m.will && m.first().Delay > 0 }

// judgeDelayed judges that nobody received a delayed message before its delay had passed since it was first sent.
func (c *check) judgeDelayed() {
	for _, m := range c.order {
		at, received := c.seen[m.id]
		if !received || !m.isDelayed() {
			continue
		}
		c.report.Stats.Delayed++
		if sent := m.first(); at-sent.At < time.Duration(sent.Delay)*time.Second {
			c.violate(RuleEarly, []transcript.Event{sent}, "%q has a delay of %d s, and was received after %v", m.id, sent.Delay, at-sent.At)
		}
	}
	if got := c.report.Stats.Delayed; got < c.options.MinDelayed {
		c.violate(RuleOutage, nil, "%d delayed messages were received, and at least %d are needed", got, c.options.MinDelayed)
	}
}
