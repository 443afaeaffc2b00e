package judge

import (
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// judgeTimelines checks that all nodes tell the same about a device, and that this fits the device's
// own log. The run must be too short for timelines to be trimmed.
func (c *check) judgeTimelines() {
	type reading struct {
		client string
		asked  time.Duration
	}
	open := map[reading][]*transcript.Event{}
	longest := map[string][]*transcript.Event{} // by client
	for i := range c.events {
		e := &c.events[i]
		switch key := (reading{e.Client, e.Due}); e.Kind {
		case transcript.TimelineEvent:
			open[key] = append(open[key], e)
		case transcript.TimelineEnd:
			c.report.Stats.Timelines++
			c.judgeConnects(e, open[key])
			c.compareTimelines(longest[e.Client], open[key])
			if len(open[key]) > len(longest[e.Client]) {
				longest[e.Client] = open[key]
			}
		}
	}
}

// compareTimelines allows one to be longer, because a session may expire between two queries.
func (c *check) compareTimelines(a, b []*transcript.Event) {
	for i := range min(len(a), len(b)) {
		if a[i].Note != b[i].Note {
			c.violate(RuleTimeline, []transcript.Event{*a[i], *b[i]}, "%s and %s differ in event %d of the timeline of %s", a[i].Node, b[i].Node, i+1, a[i].Client)
			return
		}
	}
}

// judgeConnects requires a connect event for each CONNACK, and allows one for each CONNECT.
func (c *check) judgeConnects(end *transcript.Event, timeline []*transcript.Event) {
	var listed, accepted, attempted int
	for _, e := range timeline {
		if e.Present {
			listed++
		}
	}
	for _, cn := range c.byClient[end.Client] {
		if cn.up != nil && cn.up.At < end.Due {
			accepted++
		}
		if cn.asked.At < end.At {
			attempted++
		}
	}
	if listed < accepted || listed > attempted {
		c.violate(RuleTimeline, []transcript.Event{*end}, "%s lists %d connects of %s, which sent %d CONNECTs and was accepted %d times", end.Node, listed, end.Client, attempted, accepted)
	}
}
