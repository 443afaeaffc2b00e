package fsm

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// maxUsageDays is how many days of usage are kept for each tenant. They are counted and not aged, so that a node with
// a wrong clock cannot erase them.
const maxUsageDays = 400

func usageKey(d *logpb.UsageDay) []byte { return namedKey(keyTenantUsage, d.Tenant+"\x00"+d.Day) }

// AddUsage adds the traffic of from to sum, and raises the peaks of sum to those of from.
func AddUsage(sum, from *logpb.UsageDay) {
	sum.MessagesIn += from.MessagesIn
	sum.MessagesOut += from.MessagesOut
	sum.BytesIn += from.BytesIn
	sum.BytesOut += from.BytesOut
	sum.PeakConnections = max(sum.PeakConnections, from.PeakConnections)
	sum.PeakSessions = max(sum.PeakSessions, from.PeakSessions)
	sum.PeakRetainedBytes = max(sum.PeakRetainedBytes, from.PeakRetainedBytes)
	sum.PeakQueueBytes = max(sum.PeakQueueBytes, from.PeakQueueBytes)
}

func (tt *tenantTable) applyTenantUsage(c *logpb.TenantUsage) {
	for _, add := range c.Days {
		if tt.Get(add.Tenant) == nil {
			continue
		}
		days, sum := slices.Clone(tt.usage[add.Tenant]), proto.CloneOf(add)
		i, found := slices.BinarySearchFunc(days, add, func(x, y *logpb.UsageDay) int { return cmp.Compare(x.Day, y.Day) })
		if found {
			AddUsage(sum, days[i])
			days[i] = sum
		} else {
			days = slices.Insert(days, i, sum)
		}
		if tt.batch.setProto(usageKey(sum), sum); len(days) > maxUsageDays {
			tt.batch.del(usageKey(days[0]))
			days = days[1:]
		}
		tt.usage[add.Tenant] = days
	}
}

func (tt *tenantTable) loadUsage(d *logpb.UsageDay) {
	tt.usage[d.Tenant] = append(tt.usage[d.Tenant], d)
}

// Usage returns the read-only days of usage of each tenant, oldest first.
func (s *Store) Usage() map[string][]*logpb.UsageDay {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.state.tenants.usage)
}
