package fsm

import (
	"cmp"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// This file measures the protected queues, those of connectors and share groups, and decides which are full.

// sessionReserve returns the part of a limit that protected queues leave to sessions. Without it, a stalled connector
// would push out the one command of each sleeping device.
func sessionReserve(limit uint64) uint64 { return max(limit/16, 1) }

// protectedLimits returns how many messages and bytes the protected queues of each tenant may hold, and under "" those
// of the park. The tenants divide up to half of the room equally, but none takes more than its quota. The result does
// not depend on what is queued, so that no tenant's backlog can cause a refusal outside that tenant.
func protectedLimits(l Limits, tenants []*Tenant) map[string][2]uint64 {
	park := [2]uint64{l.TotalMessages - sessionReserve(l.TotalMessages), l.TotalBytes - sessionReserve(l.TotalBytes)}
	left, all := [2]uint64{park[0] / 2, park[1] / 2}, map[string][2]uint64{}
	bySize := func(a, b *Tenant) int { return cmp.Compare(a.queueQuota(), b.queueQuota()) }
	for i, t := range slices.SortedStableFunc(slices.Values(tenants), bySize) {
		part := [2]uint64{NoLimit, t.queueQuota() - sessionReserve(t.queueQuota())}
		for unit := range part {
			part[unit] = min(part[unit], left[unit]/uint64(len(tenants)-i))
			left[unit] -= part[unit]
			park[unit] -= part[unit]
		}
		all[t.Name] = part
	}
	all[""] = park
	return all
}

// queueQuota returns the tenant's quota queue_bytes, or NoLimit.
func (t *Tenant) queueQuota() uint64 { return uint64(cmp.Or(t.Quotas.GetQueueBytes(), NoLimit)) }

// protectedBacklog is what a connector or a share group has queued on one filter.
type protectedBacklog struct {
	queue string // as in FullQueues
	s     *sess
	sub   *sub
	size  [2]uint64
}

// protectedQueueOf returns the name of the protected queue to which a subscription of s belongs, or "".
func (t *visibleState) protectedQueueOf(s *sess, n *sub) string {
	if c, _ := t.connectorForClient(s.client); c != nil {
		return ConnectorClient(c.Put.Name)
	}
	if n.isShared() {
		return n.filter.group.queueName()
	}
	return ""
}

// measureProtected sets the size of each backlog, and returns their sum.
func (p *trimPlanner) measureProtected(list []protectedBacklog) (sum [2]uint64) {
	for i, q := range list {
		var b Backlog
		it, err := p.postingsOf(q.sub.filter)
		if err == nil {
			err = p.v.measureFilter(it, &b, q.s, q.sub.filter, max(q.s.cursorPos(), q.sub.since))
		}
		p.fail(err)
		list[i].size = [2]uint64{b.Messages, b.Bytes}
		sum[0], sum[1] = sum[0]+b.Messages, sum[1]+b.Bytes
	}
	return sum
}

// queueSizes has the sizes of protected queues, or of the tenants' parts of them.
type queueSizes map[fullEntry][2]uint64

// fullEntry is a key of FullQueues and its value.
type fullEntry struct{ key, tenant string }

func (all queueSizes) add(e fullEntry, size [2]uint64) {
	all[e] = [2]uint64{all[e][0] + size[0], all[e][1] + size[1]}
}

// measureQueues returns the sizes of an owner's protected queues, and for the park each tenant's part of them. It omits the
// share groups that have ended. They take room, but nothing joins them, and there can be any number of them.
func (p *trimPlanner) measureQueues(owner string, list []protectedBacklog) (queues, parts queueSizes) {
	queues, parts = queueSizes{}, queueSizes{}
	p.t.store.mu.Lock()
	defer p.t.store.mu.Unlock()
	for _, b := range list {
		f := b.sub.filter
		if b.s.isRefusedQueue() && f.group.hasEnded() {
			continue
		}
		queues.add(fullEntry{b.queue, owner}, b.size)
		for tenant, in := range f.intakes {
			if b.s.queuesAllOf(b.sub, in) && p.v.visible.tenants.Get(tenant) != nil {
				size := in.withMoved() // It includes those that have left the queue out of order.
				parts.add(fullEntry{tenancy.ClientID(tenant, b.queue), tenant}, [2]uint64{min(size[0], b.size[0]), min(size[1], b.size[1])})
			}
		}
		p.t.pauseLock(1 + len(f.intakes))
	}
	return queues, parts
}

// ofAllTenants returns how much the tenants have at least in these parts. Two parts of one tenant may be the same messages.
func (all queueSizes) ofAllTenants(unit int) (sum uint64) {
	largest := map[string]uint64{}
	for e, size := range all {
		sum += size[unit] - min(size[unit], largest[e.tenant])
		largest[e.tenant] = max(largest[e.tenant], size[unit])
	}
	return sum
}

// ProtectedRoom is the space of the park's connectors and share groups, or of a tenant's groups. Refusals begin at its Limit.
type ProtectedRoom struct {
	Tenant      string
	InMessages  bool
	Used, Limit uint64
}

// ProtectedRooms returns the rooms in use that tenants make much smaller than the total limit or the quota. The result is
// read-only, and valid only on the leader. It does not block.
func (s *Store) ProtectedRooms() []ProtectedRoom {
	v := s.visible.Load()
	if rooms := v.stored.rooms.Load(); rooms != nil && v.tenants.Any() {
		return *rooms
	}
	return nil
}

// findFullQueues adds to full those of an owner's protected queues that must take no more, and notes its rooms. Tenants
// may fill only three quarters of the park's room, so that they cannot make it refuse everybody.
func (p *trimPlanner) findFullQueues(full FullQueues, owner string, o *ownerBacklog, limits [2]uint64) {
	queues, parts := p.measureQueues(owner, o.protected)
	whole := [2]uint64{p.limits.TotalMessages, p.limits.TotalBytes}
	if t := p.v.visible.tenants.Get(owner); t != nil {
		whole[1] = min(whole[1], t.queueQuota())
	}
	for unit, limit := range limits {
		used, first := o.protectedSum[unit], limit
		if len(parts) > 0 {
			first -= limit / 4
		}
		if used > first/16 { // Below that, the overlap is not worth a sample.
			_, used = p.indexProtected(o.protected, unit)
		}
		// Tenants can get beyond their three quarters, because a message grows when it is rejected. Only they pay for that.
		ofTenants := min(parts.ofAllTenants(unit), used)
		p.markFull(full, queues, unit, used-ofTenants+min(ofTenants, first), limit)
		p.markFull(full, parts, unit, used, first)
		if used > 0 && whole[unit] != NoLimit && first < whole[unit]-whole[unit]/8 {
			p.rooms = append(p.rooms, ProtectedRoom{Tenant: owner, InMessages: unit == 0, Used: used, Limit: first})
		}
	}
}

// markFull adds to full, once a limit is reached, each queue that holds more than its equal part of a further sixteenth. So
// a short queue goes on beside a stalled one, and many stalled ones stay bounded. A full queue stays so until there is
// clearly room again.
func (p *trimPlanner) markFull(full FullQueues, sizes queueSizes, unit int, used, limit uint64) {
	for e, size := range sizes {
		_, wasFull := p.v.visible.fullQueues[e.key]
		short := max(limit/16/uint64(len(sizes)), 1)
		if used >= limit && size[unit] > short || wasFull && used >= trimTarget(limit) && size[unit] > short/2 {
			full[e.key] = e.tenant
		}
	}
}

// planFullQueues plans the change of the FullQueues. Below LevelV070 there is none, because older nodes would not refuse
// anything. Protected queues then grow until the disks are low.
func (p *trimPlanner) planFullQueues(owners map[string]*ownerBacklog, limits map[string][2]uint64) {
	full := FullQueues{}
	for name, o := range owners {
		o.protectedSum = p.measureProtected(o.protected)
		if limit, exists := limits[name]; exists && p.v.visible.reached >= LevelV070 {
			p.findFullQueues(full, name, o, limit)
		}
	}
	if p.err != nil {
		return
	}
	p.t.counts.rooms.Store(new(p.rooms))
	if !maps.Equal(full, p.v.visible.fullQueues) {
		p.t.fullChange, p.isUnsettled = full.command(), true
	}
}
