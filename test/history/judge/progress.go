package judge

import (
	"maps"
	"time"

	"github.com/mqcluster/mqcluster/test/history"
)

// judgeProgress finds the longest time for which a publisher was kept waiting between ProgressDue and ProgressOver:
// for an acknowledgement, or for a connection on which to send a message that was due.
func (c *check) judgeProgress() {
	var from *history.Event
	for i, e := range c.events {
		switch {
		case e.Kind == history.ProgressDue:
			from = &c.events[i]
		case e.Kind == history.ProgressOver && from != nil:
			wait, cause := c.longestWait(from.At, e.At)
			if c.report.Stats.Wait = max(c.report.Stats.Wait, wait); from.Due > 0 && wait > from.Due {
				c.violate(RuleProgress, []history.Event{*from, cause}, "%s waited for %v, at most %v is allowed", cause.History, wait, from.Due)
			}
		}
	}
}

// longestWait returns the longest part of a wait that lies between from and to, and the message that it was for.
// Clients that share an ID keep each other waiting, so their waits begin again with each takeover.
func (c *check) longestWait(from, to time.Duration) (longest time.Duration, cause history.Event) {
	count := func(e history.Event, began, ended time.Duration) {
		if wait := min(ended, to) - max(began, from); wait > longest {
			longest, cause = wait, e
		}
	}
	active, open := map[string]time.Duration{}, map[string]history.Event{}
	holders := map[string]string{} // the history that has each client ID
	for _, e := range c.events {
		first, isOpen := open[e.Message]
		switch {
		case e.Kind == history.Lost && e.Reason == history.TakenOver:
			delete(holders, e.Client)
		case e.Kind == history.ConnectSent && holders[e.Client] != e.History:
			holders[e.Client] = e.History
			maps.DeleteFunc(open, func(_ string, sent history.Event) bool { return sent.Client == e.Client })
		case e.Kind == history.PublishSent && e.Due != 0 && !isOpen:
			if count(e, max(e.Due, active[e.History]), e.At); e.QoS > 0 {
				open[e.Message] = e
			}
		case (e.Kind == history.PublishAcked || e.Kind == history.PublishUnknown) && isOpen:
			count(first, first.At, e.At)
			delete(open, e.Message)
		case e.Kind != history.PublishCompleted:
			continue
		}
		active[e.History] = e.At
	}
	for _, e := range open {
		count(e, e.At, to)
	}
	return longest, cause
}
