package judge

import (
	"maps"
	"time"

	"github.com/mqcluster/mqcluster/test/support/transcript"
)

// judgeProgress finds the longest time for which a publisher was kept waiting between ProgressDue and ProgressOver:
// for an acknowledgement, or for a connection on which to send a message that was due.
func (c *check) judgeProgress() {
	var from *transcript.Event
	for i, e := range c.events {
		switch {
		case e.Kind == transcript.ProgressDue:
			from = &c.events[i]
		case e.Kind == transcript.ProgressOver && from != nil:
			wait, cause := c.longestWait(from.At, e.At)
			if c.report.Stats.Wait = max(c.report.Stats.Wait, wait); from.Due > 0 && wait > from.Due {
				c.violate(RuleProgress, []transcript.Event{*from, cause}, "%s waited for %v, at most %v is allowed", cause.Transcript, wait, from.Due)
			}
		}
	}
}

// longestWait returns the longest part of a wait that lies between from and to, and the message that it was for.
// Clients that share an ID keep each other waiting, so their waits begin again with each takeover.
func (c *check) longestWait(from, to time.Duration) (longest time.Duration, cause transcript.Event) {
	count := func(e transcript.Event, began, ended time.Duration) {
		if wait := min(ended, to) - max(began, from); wait > longest {
			longest, cause = wait, e
		}
	}
	active, open := map[string]time.Duration{}, map[string]transcript.Event{}
	holders := map[string]string{} // the transcript that has each client ID
	for _, e := range c.events {
		first, isOpen := open[e.Message]
		switch {
		case e.Kind == transcript.Lost && e.Reason == transcript.TakenOver:
			delete(holders, e.Client)
			maps.DeleteFunc(open, func(_ string, sent transcript.Event) bool { return sent.Transcript == e.Transcript })
		case e.Kind == transcript.ConnectSent && holders[e.Client] != e.Transcript:
			holders[e.Client] = e.Transcript
			maps.DeleteFunc(open, func(_ string, sent transcript.Event) bool { return sent.Client == e.Client })
		case e.Kind == transcript.PublishSent && e.Due != 0 && !isOpen:
			if count(e, max(e.Due, active[e.Transcript]), e.At); e.QoS > 0 {
				open[e.Message] = e
			}
		case (e.Kind == transcript.PublishAcked || e.Kind == transcript.PublishUnknown) && isOpen:
			count(first, first.At, e.At)
			delete(open, e.Message)
		case e.Kind != transcript.PublishCompleted:
			continue
		}
		active[e.Transcript] = e.At
	}
	for _, e := range open {
		count(e, e.At, to)
	}
	return longest, cause
}
