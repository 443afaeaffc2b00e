package fsm

import (
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
	"github.com/mqcluster/mqcluster/mqtt/topics"
)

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

// planTenantQuotas measures each tenant's queues, and plans the trims of those above their quota.
func (p *trimPlanner) planTenantQuotas(owners map[string]*ownerBacklog) (out []*logpb.Trim) {
	for _, tenant := range p.v.visible.tenants.List() {
		o := owners[tenant.Name]
		used := p.measureBacklogs(o.sessions, 1, nil).size + o.protectedSum[1]
		if p.err != nil {
			return nil // A wrong size would enter the tenant's usage statement.
		}
		if tenant.counts.queued.set(int64(used)); used > tenant.queueQuota() {
			l := sharedLimit{tenant.queueQuota(), used, 1, TrimTenantBytes}
			out = append(out, p.planExcess(map[string]*ownerBacklog{tenant.Name: o}, l)...)
		}
	}
	return out
}
