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
func (tt *tenantTable) applyTenantRemove(c *logpb.TenantRemove) error {
	t := tt.Get(c.Name)
	switch {
	case t == nil || t.Removed || c.Created != 0 && c.Created != t.Created:
		return refused(fault.TenantNotFound, c.Name)
	case !t.Suspended:
		return refused(fault.TenantActive, c.Name)
	case !t.Removing:
		rec := proto.CloneOf(t.Tenant)
		rec.Removing = true
		tt.storeTenantAndUpdatePolicy(c.Name, rec)
		tt.tokens.removeTenantTokens(c.Name)
	}
	for _, client := range c.Devices {
		tt.devices.removeDeviceIfAny(client)
	}
	if !tt.removeTenantRecords(c.Name) && !tt.delayed.removeTenantDelayed(c.Name) && c.Last {
		tt.finishTenantRemoval(tt.Get(c.Name))
	}
	return nil
}

func (dt *deviceTable) removeDeviceIfAny(client string) {
	if dt.takeDevice(client) != nil {
		dt.deleteDevice(client)
	}
}

func (tt *tokenTable) removeTenantTokens(tenant string) {
	for _, t := range tt.codes {
		if t.Tenant == tenant {
			tt.deleteToken(t)
		}
	}
	for id, t := range tt.apiTokens {
		if t.Tenant == tenant {
			tt.deleteAPIToken(id)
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
func (tt *tenantTable) removeTenantRecords(tenant string) (found bool) {
	clients := firstOfTenant(tt.clients.scanSessions(), tenant, tenancy.SplitClientID)
	if len(clients) == 0 && tt.reached >= LevelV070 { // Its share groups have ended, and have set their messages aside.
		clients = firstOfTenant(tt.clients.scanSessions(), tenant, func(id string) (string, string) {
			return tenantOfSession(tt.Tenants, tt.sessions[id]), id
		})
	}
	for _, client := range clients {
		end := &logpb.SessionEnd{Client: client}
		tt.clients.catchUpSession(&logpb.Item{Kind: &logpb.Item_SessionEnd{SessionEnd: end}})
		tt.clients.applySessionEnd(end, new(Result))
	}
	if len(clients) > 0 {
		return true
	}
	users := firstOfTenant(tt.objects.users, tenant, func(name string) (string, string) { return tt.objects.users[name].Tenant, name })
	for _, name := range users {
		_ = tt.editor.applyUserRemove(&logpb.UserRemove{Name: name, RevokeCerts: true}) // The user exists.
		tt.devices.removeDeviceIfAny(UserDevicePrefix + name)
	}
	subjects := firstOfTenant(tt.objects.acls, tenant, tenancy.SplitSubject)
	for _, subject := range subjects {
		tt.editor.setACLs(&logpb.AclPut{Subject: subject})
	}
	return len(users)+len(subjects) > 0
}

// removeTenantDelayed deletes the oldest of a tenant's delayed messages, and reports whether it found any.
func (dq *delayedQueue) removeTenantDelayed(tenant string) (found bool) {
	var positions []uint64
	for _, t := range dq.queue.h {
		if t.client == tenant {
			positions = append(positions, t.epoch)
		}
	}
	slices.Sort(positions) // The layout of the heap differs between nodes.
	for _, pos := range positions[:min(len(positions), tenantRemovalStep)] {
		_ = dq.applyDelayedCancel(tenant, &logpb.DelayedCancel{Pos: pos}) // The message exists.
	}
	return len(positions) > 0
}

func (tt *tenantTable) wasUsed(t *Tenant) bool { return t.HadSession || len(tt.usage[t.Name]) > 0 }

// finishTenantRemoval deletes the retained messages. If the tenant was ever used, its record stays and keeps the name and
// the prefix from a successor, which could read its recorded messages and timelines.
func (tt *tenantTable) finishTenantRemoval(t *Tenant) {
	tt.batch.delPrefix(retainedKey(t.Prefix))
	tt.batch.delPrefix(retainedKey(t.Namespace.SystemPrefix))
	tt.batch.needsSplit = true
	tt.batch.del(namedKey(keyTenantRetained, t.Name))
	t.counts.retained.set(0)
	tt.editor.disown(Object{KindTenant, t.Name})
	var rec *logpb.Tenant
	if tt.wasUsed(t) {
		rec = proto.CloneOf(t.Tenant)
		rec.Removed = true
	}
	tt.storeTenantAndUpdatePolicy(t.Name, rec)
}
