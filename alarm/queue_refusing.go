package alarm

import (
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/alarm/prose"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

const queueRefusing = "queue_refusing"

// checkRefusingQueues raises one alarm for the connectors and share groups that are full. It is critical unless they all
// belong to tenants, whose queues refuse nobody else.
func checkRefusingQueues(add addFunc, full fsm.FullQueues) {
	if len(full) == 0 {
		return
	}
	const maxNamed = 3
	level, names, purge := api.AlarmWarning, []phrase(nil), phrase{}
	for _, key := range slices.Sorted(maps.Keys(full)) {
		name := named(key)
		tenant, queue := tenancy.SplitClientID(key)
		if tenant != "" {
			level, name = api.AlarmCritical, say("%s for tenant %s", named(queue), tenant)
		} else if full[key] == "" {
			level = api.AlarmCritical
		}
		if len(names) < maxNamed {
			names = append(names, name)
			if group, _, isGroup := topics.SplitShared(queue); isGroup && purge.en == "" {
				purge = say(" If the jobs of share group %s are not needed, discard them (mqcluster share purge %s).", named(group), prose.LastArgument(group, "GROUP"))
			}
		}
	}
	add(level, queueRefusing, "", "Publishes are refused, because there is no more room for the queue of %s: repair the connector's target or start the group's workers, and retry or clear their rejected messages. To gain time, enlarge the volumes, or raise queue.total_bytes or the tenant's quota.%s",
		someOf(names, len(full)), purge)
}
