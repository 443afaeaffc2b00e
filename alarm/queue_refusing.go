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

// refusingAlarms returns one alarm for the connectors and share groups that are full. It is critical unless they all
// belong to tenants, whose queues refuse nobody else.
func refusingAlarms(full fsm.FullQueues) []api.Alarm {
	if len(full) == 0 {
		return nil
	}
	const maxNamed = 3
	level, names, purge := api.AlarmWarning, []phrase(nil), phrase{}
	var queues []string
	owners := map[string]bool{}
	for _, key := range slices.Sorted(maps.Keys(full)) {
		name, owner := named(key), full[key]
		tenant, queue := tenancy.SplitClientID(key)
		if tenant != "" {
			name, owner = say("%s for tenant %s", named(queue), tenant), ""
		}
		if owners[owner] = true; owner == "" {
			level = api.AlarmCritical
		}
		if len(names) < maxNamed {
			names, queues = append(names, name), append(queues, queue)
			if group, _, isGroup := topics.SplitShared(queue); isGroup && purge.en == "" {
				purge = say(" If the jobs of share group %s are not needed, discard them (mqcluster share purge %s).", named(group), prose.LastArgument(group, "GROUP"))
			}
		}
	}
	if purge.en != "" && len(owners) < len(full) {
		purge = say(" If several of them hold the same messages, discarding those of one frees no room (mqcluster share list).")
	}
	a := newAlarm(level, queueRefusing, "", "", say("Publishes are refused, because there is no more room for the queue of %s: repair the connector's target or start the group's workers, and retry or clear their rejected messages. To gain time, enlarge the volumes, or raise queue.total_bytes or the tenant's quota.%s",
		someOf(names, len(full)), purge))
	a.Queues = queues
	return []api.Alarm{a}
}
