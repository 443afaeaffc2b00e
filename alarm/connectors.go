package alarm

import (
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/api/connector"
)

const (
	// connectorFailureDelay is how long a connector's target may fail before that raises an alarm.
	connectorFailureDelay  = 5 * time.Second
	maxConnectorBacklogAge = 5 * time.Minute
	// connectorDropAlarmPeriod is how long the alarm lasts after a connector has dropped a message.
	connectorDropAlarmPeriod = 15 * time.Minute
)

func connectorAlarms(o *api.Overview) (all []api.Alarm) {
	for _, c := range o.Connectors {
		add := func(level, kind, format string, args ...any) {
			all = append(all, newAlarm(level, kind, "", c.Name, say("Connector %s %s", c.Name, say(format, args...))))
		}
		level, queue := api.AlarmWarning, say("No messages are queued")
		if c.Backlog > 0 && !c.Oldest.IsZero() {
			age := max(o.At.Sub(c.Oldest), 0)
			queue = say("%s, the oldest for %v", plural(c.Backlog, "message is queued", "messages are queued"), roughDuration(age))
			if age > maxConnectorBacklogAge {
				level = api.AlarmCritical
			}
		}
		failing := c.State == connector.Waiting && o.At.Sub(c.Since) > connectorFailureDelay
		switch {
		case c.State == connector.Paused:
			add(api.AlarmWarning, "connector_paused", "is paused. %s. Resume it when its target is ready (mqcluster connector resume %s).", queue, c.Name)
		case c.Rejecting:
			add(level, "connector_waiting", "cannot deliver to %s: %s. %s. Fix the target, or skip the bad messages (mqcluster connector skip %s).", connectorTarget(&c), explain(c.Problem, c.ProblemCode), queue, c.Name)
		case failing && c.AcceptedAhead > 0:
			add(level, "connector_waiting", "keeps failing to deliver its oldest message to %s: %s. The target has accepted %s. "+
				"The oldest is set aside after a few more are accepted, or you can skip it now (mqcluster connector skip %s).",
				connectorTarget(&c), explain(c.Problem, c.ProblemCode), plural(c.AcceptedAhead, "later message", "later messages"), c.Name)
		case failing && c.Checking:
			add(level, "connector_waiting", "cannot deliver to %s: %s. %s. It is checking whether one message is the cause. "+
				"Fix the target, or skip the oldest message (mqcluster connector skip %s).", connectorTarget(&c), explain(c.Problem, c.ProblemCode), queue, c.Name)
		case failing:
			add(level, "connector_waiting", "cannot deliver to %s: %s. %s. Fix the cause; delivery is retried automatically.", connectorTarget(&c), explain(c.Problem, c.ProblemCode), queue)
		case level == api.AlarmCritical && c.Throttled:
			add(level, "connector_behind", "is falling behind at its rate of %s. %s. If the backlog does not shrink, raise the rate or send fewer messages.", c.RateLimit, queue)
		case level == api.AlarmCritical:
			add(level, "connector_behind", "is falling behind. %s. If the backlog does not shrink, speed up the target or split the topics across more connectors.", queue)
		case c.State == connector.Running && c.Problem != "":
			add(level, "connector_partial", "is only partly working: %s. Fix the cause, then pause and resume it (mqcluster connector pause %s).", explain(c.Problem, c.ProblemCode), c.Name)
		}
		if c.Refused > 0 {
			add(api.AlarmWarning, "connector_refused", "could not deliver %s: look at the reasons, then retry or discard them (mqcluster connector refused %s).", plural(c.Refused, "message", "messages"), c.Name)
		}
		if n := c.Counts; n != nil && !n.LastDrop.IsZero() && o.At.Sub(n.LastDrop) < connectorDropAlarmPeriod {
			add(api.AlarmCritical, "connector_dropping", "has reached a queue limit and dropped its oldest messages, %d in total. Restore delivery, or raise the limit.", n.Dropped)
		}
	}
	return all
}
