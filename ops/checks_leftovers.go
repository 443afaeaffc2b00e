package ops

import (
	"fmt"
	"time"

	"github.com/mqcluster/mqcluster/alarm"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/internal/units"
)

// These make sessions and backlogs worth mentioning. Devices that wake up daily, and a backend that sleeps at night, do not reach them.
const (
	minAbandonedSessions, abandonedAfter = 1000, 7 * 24 * time.Hour
	minForgottenBytes, forgottenAfter    = 100 << 20, 26 * time.Hour
)

// leftoverState is the part of fsm.Store that adviseOnLeftovers reads.
type leftoverState interface {
	LargestQueues(inMessages bool) ([]fsm.LargeQueue, error)
	OfflineSessions(awayFor time.Duration) fsm.SessionSet
}

// adviseOnLeftovers mentions many sessions that seem abandoned, and the largest backlog that seems forgotten.
func adviseOnLeftovers(store leftoverState) (all []api.Advice) {
	if set := store.OfflineSessions(abandonedAfter); set.Count >= minAbandonedSessions {
		who, remedy := alarm.DescribeSessions(&set)
		found := fmt.Sprintf("%s of memory on every node is taken by %s", units.Size(set.Size).Rounded(), who)
		all = append(all, api.Advice{Check: "sessions", Found: found, Remedy: remedy})
	}
	queues, err := store.LargestQueues(false)
	if err != nil {
		return append(all, api.Advice{Check: "queues", Found: "the queues cannot be measured: " + err.Error(), Remedy: "see the server log"})
	}
	for _, q := range queues {
		if q.Held.Size >= minForgottenBytes && q.Held.AwayFor >= forgottenAfter {
			who, remedy := alarm.DescribeBacklog(&q)
			found := fmt.Sprintf("%s of messages wait for %s", units.Size(q.Held.Size).Rounded(), who)
			return append(all, api.Advice{Check: "queues", Found: found, Remedy: remedy})
		}
	}
	return all
}
