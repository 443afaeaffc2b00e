package fsm

import (
	"math"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/session"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

// sessionsPerPlanPause paces the measuring of tenants' queues: after this many sessions with a backlog, one Plan is
// skipped. So the cost per second does not grow with the fleet.
const sessionsPerPlanPause = 2000

// tenantOfSession returns the tenant whose quota the queue of s counts towards, or "".
func tenantOfSession(ts Tenants, s *sess) string {
	name, _ := tenancy.SplitClientID(s.client)
	if subs := s.subList(); s.isPlaceholder() && len(subs) > 0 {
		group, _, _ := topics.SplitShared(subs[0].Filter)
		name, _ = tenancy.SplitGroup(group)
	}
	if ts.Get(name) == nil {
		return ""
	}
	return name
}

// TenantOfQueue returns the tenant of a session in a Trim, which may be the queue of a share group, or "".
func (s *Store) TenantOfQueue(client string) string {
	v := s.visible.Load()
	if found := v.session(client); found != nil {
		return tenantOfSession(v.tenants, found)
	}
	return ""
}

// backloggedByTenant returns the sessions that have a backlog, by tenant. Those of the park are under "".
func (p *trimPlanner) backloggedByTenant() map[string][]*sess {
	p.t.store.mu.Lock()
	sessions := p.st.backloggedSessions(p.t.pauseLock)
	p.t.store.mu.Unlock()
	all := map[string][]*sess{}
	for s := range sessions {
		name := tenantOfSession(p.v.visible.tenants, s)
		all[name] = append(all[name], s)
	}
	return all
}

// tenantBacklog is what a tenant, or the park, has queued. size is the sum of the longest backlog on each filter.
type tenantBacklog struct {
	sets []backlogSet
	size uint64
}

// measureTenant measures sessions with a budget of their own, so that one tenant cannot hide the backlog of the next.
func (p *trimPlanner) measureTenant(sessions []*sess, unit int) (b tenantBacklog, err error) {
	p.seeksLeft = maxPlanSeeks
	b.sets, _, err = p.measureBacklogs(sessions, unit)
	b.size, p.seeksLeft = p.measuredSize(), maxPlanSeeks
	return b, err
}

// planTenantQuotas measures each tenant's queues if anything has changed, and plans the trims of those above their quota.
func (p *trimPlanner) planTenantQuotas() (out []*logpb.Trim, _ error) {
	tenants, t := p.v.visible.tenants, p.t
	if t.tenantPause = max(t.tenantPause-1, -1); !tenants.Any() || t.tenantPause >= 0 || t.tenantsMeasuredAt == p.v.pos {
		return nil, nil
	}
	sessions := p.backloggedByTenant()
	visited := len(sessions[""])
	for _, tenant := range tenants.List() {
		b, err := p.measureTenant(sessions[tenant.Name], 1)
		if err != nil {
			return nil, err
		}
		visited += len(sessions[tenant.Name])
		tenant.counts.queued.set(int64(b.size))
		if quota := uint64(tenant.Quotas.GetQueueBytes()); quota > 0 && b.size > quota {
			trims, err := p.planTenantTrim(b, b.size-trimTarget(quota), 1, TrimTenantBytes)
			if err != nil {
				return nil, err
			}
			out = append(out, trims...)
		}
	}
	if len(out) == 0 {
		t.tenantsMeasuredAt, t.tenantPause = p.v.pos, visited/sessionsPerPlanPause
	}
	return out, nil
}

// planLargestTenant plans the trims for a cluster-wide limit in a cluster with tenants. Only the tenant, or the park,
// with the largest backlog loses messages, until another is larger.
func (p *trimPlanner) planLargestTenant(excess, limit uint64, unit int, reason uint32) ([]*logpb.Trim, error) {
	var largest tenantBacklog
	var second, sum uint64
	sessions := p.backloggedByTenant()
	for _, name := range sortedKeys(sessions) {
		b, err := p.measureTenant(sessions[name], unit)
		if err != nil {
			return nil, err
		}
		if sum, second = sum+b.size, max(second, min(b.size, largest.size)); b.size > largest.size {
			largest = b
		}
	}
	if !p.missedBacklogs {
		excess = min(excess, sum-min(sum, limit)) // The rest is acknowledged and about to be collected.
	}
	// Cutting at least an eighth lets equally large backlogs take turns.
	return p.planTenantTrim(largest, min(excess, max(largest.size-second, (largest.size+7)/8)), unit, reason)
}

// planTenantTrim plans to free excess from the largest of one tenant's backlogs. The next Plan continues if they are many.
func (p *trimPlanner) planTenantTrim(b tenantBacklog, excess uint64, unit int, reason uint32) ([]*logpb.Trim, error) {
	if excess == 0 {
		return nil, nil
	}
	maxSize, ok := findBacklogCap(b.sets, excess, math.MaxInt)
	if !ok { // Much of the backlog is on filters that are no session's largest.
		maxSize = b.sets[0][0].size / 2
	}
	// Equal backlogs of one message each would all be emptied, so stop once enough is freed.
	var out []*logpb.Trim
	for _, set := range b.sets[:min(len(b.sets), maxPlanSets)] {
		trims, err := p.planBacklogCap([]backlogSet{set}, maxSize, unit, reason)
		if err != nil || len(trims) == 0 {
			return out, err
		}
		end, err := p.totalsAt(set[0].subs, session.Pos(trims[0].Sessions[0].To))
		out = appendTrims(out, trims)
		if excess -= min(excess, end[unit]-min(end[unit], set[0].s.trimCache.sum[unit])); err != nil || excess == 0 {
			return out, err
		}
	}
	return out, nil
}

// appendTrims appends trims of the same reason, and merges them as far as they fit into one command.
func appendTrims(out, trims []*logpb.Trim) []*logpb.Trim {
	for _, t := range trims {
		if last := len(out) - 1; last >= 0 && len(out[last].Sessions)+len(t.Sessions) <= maxTrimSessions {
			out[last].Sessions = append(out[last].Sessions, t.Sessions...)
			out[last].Dropped += t.Dropped
		} else {
			out = append(out, t)
		}
	}
	return out
}
