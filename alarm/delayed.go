package alarm

import (
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm/logpb"
)

const (
	delayedOverdue = "delayed_overdue"
	// maxCountedDelayed limits how many messages one count reads.
	maxCountedDelayed = 1000
)

// countOverdueDelayed counts the delayed messages that wait for an operator. They are stored before those that are not due yet.
func (c *fleetCounter) countOverdueDelayed() error {
	return c.store.EachDelayed(0, 0, func(d *logpb.Delayed) bool {
		if d.Overdue {
			c.Delayed++
		}
		return (d.Overdue || d.Due < c.now.UnixMilli()) && c.Delayed < maxCountedDelayed
	})
}

func delayedAlarms(overdue int) []api.Alarm {
	if overdue == 0 {
		return nil
	}
	count := plural(overdue, "message", "messages")
	if overdue >= maxCountedDelayed {
		count = say("at least %s", count)
	}
	a := newAlarm(api.AlarmWarning, delayedOverdue, "", "", say("The cluster has set aside %s that missed delayed.max_late (mqcluster delayed list).", count))
	return []api.Alarm{withRemedy(a, say("Publish them (mqcluster delayed publish FILTER), or cancel them (mqcluster delayed clear FILTER --overdue)."))}
}
