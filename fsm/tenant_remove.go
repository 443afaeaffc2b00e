package fsm

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// tenantRemovalStep is how many records of each kind one TenantRemove deletes, so that it does not delay other commands.
const tenantRemovalStep = 256

// NextRemovalStep returns the command that continues the removal of a tenant. It may block on the disk.
func (s *Store) NextRemovalStep(t *Tenant) (*logpb.TenantRemove, error) {
	step := &logpb.TenantRemove{Name: t.Name, Created: t.Created}
	s.mu.Lock() // The count must not be ahead of Pebble.
	sessions := t.Used().Sessions
	s.mu.Unlock()
	if sessions > 0 {
		return step, nil // The end of a session can still write a device record.
	}
	prefix := tenancy.ClientID(t.Name, "")
	err := s.EachDeviceAfter(prefix, func(d Device) bool {
		if !strings.HasPrefix(d.Client, prefix) {
			return false
		}
		step.Devices = append(step.Devices, d.Client)
		return len(step.Devices) < tenantRemovalStep
	})
	step.Last = len(step.Devices) < tenantRemovalStep
	return step, err
}

// applyTenantRemove deletes the next part of a suspended tenant. After the first part, it can no longer be resumed.
func (a *applier) applyTenantRemove(c *logpb.TenantRemove) error {
	t := a.tenants.Get(c.Name)
	switch {
	case t == nil || t.Removed || c.Created != 0 && c.Created != t.Created:
		return refused(fault.TenantNotFound, c.Name)
	case !t.Suspended:
		return refused(fault.TenantActive, c.Name)
	case !t.Removing:
		rec := proto.CloneOf(t.Tenant)
		rec.Removing = true
		a.storeTenantAndUpdatePolicy(c.Name, rec)
		a.removeTenantTokens(c.Name)
	}
	for _, client := range c.Devices {
		a.removeDeviceIfAny(client)
	}
	if !a.removeTenantRecords(c.Name) && !a.removeTenantDelayed(c.Name) && c.Last {
		a.finishTenantRemoval(a.tenants.Get(c.Name))
	}
	return nil
}

func (a *applier) removeDeviceIfAny(client string) {
	if a.takeDevice(client) != nil {
		a.deleteDevice(client)
	}
}

func (a *applier) removeTenantTokens(tenant string) {
	for _, t := range a.tokens {
		if t.Tenant == tenant {
			a.deleteToken(t)
		}
	}
	for id, t := range a.apiTokens {
		if t.Tenant == tenant {
			a.deleteAPIToken(id)
		}
	}
}

// firstOfTenant returns the lowest keys of the records that belong to a tenant, as many as one step deletes.
func firstOfTenant[V any](all map[string]V, tenant string, tenantOf func(key string) (tenant, short string)) (keys []string) {
	for key := range all {
		if owner, _ := tenantOf(key); owner == tenant {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys[:min(len(keys), tenantRemovalStep)]
}

// removeTenantRecords deletes some of a tenant's sessions, users and rules, and reports whether it found any.
func (a *applier) removeTenantRecords(tenant string) (found bool) {
	clients := firstOfTenant(scan(a.state, a.sessions), tenant, tenancy.SplitClientID)
	for _, client := range clients {
		end := &logpb.SessionEnd{Client: client}
		a.catchUpSession(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: end}})
		a.applySessionEnd(end, new(Result))
	}
	if len(clients) > 0 {
		return true
	}
	users := firstOfTenant(a.users, tenant, func(name string) (string, string) { return a.users[name].Tenant, name })
	for _, name := range users {
		_ = a.applyUserRemove(&logpb.UserRemove{Name: name, RevokeCerts: true}) // The user exists.
		a.removeDeviceIfAny(UserDevicePrefix + name)
	}
	subjects := firstOfTenant(a.acls, tenant, tenancy.SplitSubject)
	for _, subject := range subjects {
		a.setACLs(&logpb.AclPut{Subject: subject})
	}
	return len(users)+len(subjects) > 0
}

// removeTenantDelayed deletes the oldest of a tenant's delayed messages, and reports whether it found any.
func (a *applier) removeTenantDelayed(tenant string) (found bool) {
	var positions []uint64
	for _, t := range a.delayed.queue.h {
		if t.client == tenant {
			positions = append(positions, t.epoch)
		}
	}
	slices.Sort(positions) // The layout of the heap differs between nodes.
	for _, pos := range positions[:min(len(positions), tenantRemovalStep)] {
		_ = a.applyDelayedCancel(tenant, &logpb.DelayedCancel{Pos: pos}) // The message exists.
	}
	return len(positions) > 0
}

func (st *state) wasUsed(t *Tenant) bool { return t.HadSession || len(st.usage[t.Name]) > 0 }

// finishTenantRemoval deletes the retained messages. If the tenant was ever used, its record stays and keeps the name and
// the prefix from a successor, which could read its recorded messages and timelines.
func (a *applier) finishTenantRemoval(t *Tenant) {
	a.delPrefix(retainedKey(t.Prefix))
	a.delPrefix(retainedKey(t.Namespace.SystemPrefix))
	a.needsSplit = true
	a.del(namedKey(keyTenantRetained, t.Name))
	t.counts.retained.set(0)
	a.disown(Object{KindTenant, t.Name})
	var rec *logpb.Tenant
	if a.wasUsed(t) {
		rec = proto.CloneOf(t.Tenant)
		rec.Removed = true
	}
	a.storeTenantAndUpdatePolicy(t.Name, rec)
}
