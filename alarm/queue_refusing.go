package alarm

import (
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
)

const queueRefusing = "queue_refusing"

// checkRefusingQueues raises one alarm for the connectors and share groups that are full. It is critical unless they all
// belong to tenants, whose queues refuse nobody else.
func checkRefusingQueues(add addFunc, full fsm.FullQueues) {
	if len(full) == 0 {
		return
	}
	level := api.AlarmWarning
	if slices.Contains(slices.Collect(maps.Values(full)), "") {
		level = api.AlarmCritical
	}
	const maxNamed = 3
	var names []phrase
	for _, name := range slices.Sorted(maps.Keys(full))[:min(len(full), maxNamed)] {
		names = append(names, named(name))
	}
	add(level, queueRefusing, "", "Publishes are refused, because there is no more room for the queue of %s: repair the connector's target or start the group's workers, and retry or clear their rejected messages. To gain time, enlarge the volumes, or raise queue.total_bytes or the tenant's quota.",
		someOf(names, len(full)))
}
