package fsm

import (
	"cmp"
	"maps"
	"slices"

	"github.com/mqcluster/mqcluster/fsm/logpb"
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
func (p *trimPlanner) measureProtected(list []protectedBacklog) (sum [2]uint64, err error) {
	for i, q := range list {
		var b Backlog
		it, err := p.postingsOf(q.sub.filter)
		if err != nil {
			return sum, err
		}
		if err := p.v.measureFilter(it, &b, q.s, q.sub.filter, max(q.s.cursorPos(), q.sub.since)); err != nil {
			return sum, err
		}
		list[i].size = [2]uint64{b.Messages, b.Bytes}
		sum[0], sum[1] = sum[0]+b.Messages, sum[1]+b.Bytes
	}
	return sum, nil
}

// findFullQueues adds to full those of an owner's protected queues that must take no more. Once they have reached their
// limit together, that is each queue that holds more than its equal part of a further sixteenth. So a short queue goes
// on beside a stalled one, and many stalled ones stay bounded. A full queue stays so until there is clearly room again.
func (p *trimPlanner) findFullQueues(full FullQueues, owner string, o *ownerBacklog, limits [2]uint64) error {
	for unit, limit := range limits {
		if o.protectedSum[unit] < trimTarget(limit) {
			continue
		}
		_, used, err := p.indexProtected(o.protected, unit)
		if err != nil {
			return err
		}
		sizes := map[string]uint64{}
		for _, b := range o.protected {
			sizes[b.queue] += b.size[unit]
		}
		for name, size := range sizes {
			_, wasFull := p.v.visible.fullQueues[name]
			short := max(limit/16/uint64(len(sizes)), 1)
			if used >= limit && size > short || wasFull && used >= trimTarget(limit) && size > short/2 {
				full[name] = owner
			}
		}
	}
	return nil
}

// planFullQueues plans the change of the FullQueues. Below LevelV070 there is none, because older nodes would not refuse
// anything. Protected queues then grow until the disks are low.
func (p *trimPlanner) planFullQueues(owners map[string]*ownerBacklog, limits map[string][2]uint64) error {
	full := FullQueues{}
	for name, o := range owners {
		var err error
		if o.protectedSum, err = p.measureProtected(o.protected); err != nil {
			return err
		}
		if limit, exists := limits[name]; exists && p.v.visible.reached >= LevelV070 {
			if err := p.findFullQueues(full, name, o, limit); err != nil {
				return err
			}
		}
	}
	if !maps.Equal(full, p.v.visible.fullQueues) {
		p.t.fullChange, p.isUnsettled = full.command(), true
	}
	return nil
}

// FullQueuesChange returns the command with which the last Plan changes the FullQueues, or nil.
func (t *Trimmer) FullQueuesChange() *logpb.SettingPut { return t.fullChange }
