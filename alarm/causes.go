package alarm

import (
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// outages are the kinds that leave no client served.
var outages = []string{noLeader, "no_quorum", "electing", "cut_off", noService}

// causes lists, for each kind of alarm, the kinds that can cause it, the likeliest first. It has no cycles.
var causes = map[string][]string{
	noLeader:             {nodeDown, diskFull, entriesLost},
	"no_quorum":          {nodeDown, diskFull, entriesLost},
	"cut_off":            {nodeDown},
	nodeDown:             {nodeCertificate},
	noService:            {nodeDown, diskFull, "listener_closed", "draining"},
	"no_lease":           append([]string{diskFull}, outages...),
	"not_ready":          {diskFull, "listener_closed"},
	"lagging":            {"disk_slow", "link_broken"},
	"refusing_publishes": {diskFull, "disk_low"},
	queueRefusing:        {shareStalled, "connector_waiting", "connector_paused"},
	endpointNoStandby:    {nodeDown},
	"zone_critical":      {nodeDown, "link_broken", "lagging"},
	frequentElections:    {"disk_slow", "link_broken", "memory_short"},
	acksSlow:             {"disk_slow", "lagging", "link_broken", frequentElections, "memory_short"},

	clientsRefused:  {"source_down", "memory_short", "connections_near_limit", "listener_crl"},
	clientsGone:     append([]string{endpointNoHolder, endpointConflict, "listener_closed", "source_down", clientsRefused}, outages...),
	devicesOffline:  {clientsGone, clientsRefused, clientCertificates},
	topicsSilent:    {clientsGone, devicesOffline, clientsRefused},
	consumerGone:    {clientsGone, clientsRefused},
	shareStalled:    {clientsGone, shareFailing},
	queueNearLimit:  {consumerStalled, consumerGone, devicesOffline, shareStalled, "connector_waiting", "connector_paused"},
	queuesNearLimit: {consumerStalled, consumerGone, shareStalled, "connector_waiting", "connector_paused"},
	messagesDropped: {consumerStalled, queueNearLimit, shareStalled, "link_broken"},

	"connector_dropping": {"connector_waiting", "connector_paused", "connector_behind"},
	"history_incomplete": {nodeDown},
	backupStale:          {backupFailed, nodeDown},
}

// maxNoticeTime is the longest that any alarm takes to start.
const maxNoticeTime = 5 * time.Minute

// mayCause reports whether two alarms of related kinds can be about the same trouble. They cannot if they name
// different nodes, connectors or devices, if the cause has less than half as many devices, or if the effect began much earlier.
// An alarm about a connector or a share group is linked only with one that names it too.
func mayCause(cause, effect *api.Alarm) bool {
	switch {
	case !effect.Since.IsZero() && cause.Since.Sub(effect.Since) > maxNoticeTime:
		return false
	case cause.Kind == "cut_off" || effect.Kind == "cut_off":
		return cause.Kind == nodeDown || cause.Node == effect.Node
	case cause.Node != "" && effect.Node != "":
		return cause.Node == effect.Node
	case effect.Kind == "connector_dropping":
		return cause.About == effect.About
	case cause.Kind == "connector_waiting" || cause.Kind == "connector_paused":
		return slices.Contains(namedQueues(effect), fsm.ConnectorClient(cause.About))
	case cause.Kind == shareStalled:
		return namesGroup(effect, cause.About)
	case cause.Kind == shareFailing:
		return namesGroup(cause, effect.About)
	case effect.Kind == queuesNearLimit:
		return namesAny(effect, cause.Devices)
	case cause.Kind == clientsRefused && len(cause.Devices) == 0 && effect.Kind == devicesOffline:
		// Only addresses are known. A device that is kept out is refused before it is overdue.
		return !cause.Since.After(effect.Since)
	case len(cause.Devices) > 0 && len(effect.Devices) > 0:
		if 2*max(cause.Count, len(cause.Devices)) < effect.Count {
			return false
		}
		// The lists of large alarms are samples, which need not overlap.
		areSamples := cause.Count > len(cause.Devices) && effect.Count > len(effect.Devices)
		return areSamples || namesAny(effect, cause.Devices)
	}
	return true
}

func namedQueues(a *api.Alarm) []string { return slices.Concat(a.Queues, a.Devices) }

func namesAny(a *api.Alarm, clients []string) bool {
	return slices.ContainsFunc(namedQueues(a), func(name string) bool { return slices.Contains(clients, name) })
}

// namesGroup reports whether a names a share group, whose name is shortened as in StalledGroup.
func namesGroup(a *api.Alarm, group string) bool {
	return slices.ContainsFunc(namedQueues(a), func(filter string) bool {
		name, _, isGroup := topics.SplitShared(filter)
		return isGroup && auth.Shorten(name, maxNameBytes) == group
	})
}

// findCause returns the index in all of the probable cause of effect, or -1.
func findCause(all []api.Alarm, effect *api.Alarm) int {
	for _, kind := range causes[effect.Kind] {
		if i := slices.IndexFunc(all, func(a api.Alarm) bool { return a.Kind == kind && mayCause(&a, effect) }); i >= 0 {
			return i
		}
	}
	return -1
}

// sortAndGroup sorts the active alarms, the most severe first, and sets their CausedBy and Order. A group takes the
// place of its most severe alarm.
func sortAndGroup(all []api.Alarm) {
	slices.SortStableFunc(all, func(a, b api.Alarm) int { return api.AlarmRank(b.Level) - api.AlarmRank(a.Level) })
	causeOf := make([]int, len(all))
	for i := range all {
		all[i].CausedBy, all[i].Order = "", 0
		if causeOf[i] = findCause(all, &all[i]); causeOf[i] >= 0 {
			all[i].CausedBy = all[causeOf[i]].Kind
		}
	}
	last := 0
	var number func(i int)
	number = func(i int) {
		last++
		all[i].Order = last
		for effect, cause := range causeOf {
			if cause == i {
				number(effect)
			}
		}
	}
	for i := range all {
		root := i
		for causeOf[root] >= 0 {
			root = causeOf[root]
		}
		if all[root].Order == 0 {
			number(root)
		}
	}
}
