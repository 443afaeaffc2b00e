package fsm

import (
	"cmp"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// applyUserPut creates or changes a user. A new one belongs to the given tenant.
func (ot *objectTable) applyUserPut(tenant string, c *logpb.UserPut, r *Result) error {
	old := ot.users[c.Name]
	switch {
	case c.Create && old != nil:
		return refused(fault.UserExists, c.Name)
	case c.Update && old == nil:
		return refused(fault.UserNotFound, c.Name)
	}
	u := &logpb.User{Name: c.Name, Tenant: tenant}
	if old != nil {
		u = proto.CloneOf(old)
	}
	if c.Replaces != "" {
		if u.Hash != c.Replaces || c.Hash == nil {
			return nil // The password changed after the proposer rehashed it.
		}
		u.Hash = *c.Hash // Version stays, because the password is the same.
		if c.Scram != "" {
			u.Scram = c.Scram
		}
		c = &logpb.UserPut{Name: c.Name}
	}
	if c.Hash != nil && *c.Hash != u.Hash {
		ot.noteReplacedPassword(u, c)
		ot.forgetAllClientLogins(u.Name)
		u.Hash, u.Scram, u.Passwords, u.Version = *c.Hash, c.Scram, nil, uint64(r.Pos)
		if ot.level >= levelV040 { // An older member would keep the field.
			u.PasswordSetAt = 0
		}
		if c.Declared {
			u.DeclaredHash = HashDigest(u.Hash)
		} else if u.FileHash == "" {
			u.DeclaredHash = nil
		}
		if u.Origin.GetSource() != auth.FromEnrolment {
			u.Origin = nil // With an operator's password, the user no longer belongs to its backend.
		}
	}
	if c.Disabled != nil && *c.Disabled != u.Disabled {
		u.Disabled, u.Version = *c.Disabled, uint64(r.Pos)
	}
	if c.SetRoles {
		u.Roles = c.Roles
	}
	if c.SetQuota {
		u.Quota = c.Quota
	}
	if c.ExpiresAt != nil {
		u.ExpiresAt = *c.ExpiresAt
	}
	if c.Description != nil {
		u.Description = *c.Description
	}
	u.NoPassword = (u.NoPassword || c.NoPassword) && u.Hash == ""
	if ot.lacksPasswordAge(u) {
		u.PasswordSetAt = ot.wallTime()
	}
	ot.tokens.endLoginsOfUser(old, u)
	ot.storeUserAndUpdatePolicy(u)
	return nil
}

func (ot *objectTable) storeUserAndUpdatePolicy(u *logpb.User) {
	ot.storeUser(u)
	if !ot.deferPolicy {
		ot.policy = ot.policy.WithUser(userOf(u))
		ot.batch.emit(Event{Kind: EventPolicy})
	}
}

func (ot *objectTable) storeUser(u *logpb.User) {
	ot.tenants.countTenantUser(ot.users[u.Name], -1)
	ot.tenants.countTenantUser(u, 1)
	ot.forgetFormerUser(u.Name)
	ot.storeWithAnswer(userKey(u), u, ot.users[u.Name])
	ot.users[u.Name] = u
}

func (ot *objectTable) applyUserRemove(c *logpb.UserRemove) error {
	if ot.users[c.Name] == nil {
		return refused(fault.UserNotFound, c.Name)
	}
	if c.RevokeCerts {
		ot.certs.revokeCertsOf(c.Name)
	}
	ot.tokens.endLoginsOfUser(ot.users[c.Name], nil)
	ot.tenants.countTenantUser(ot.users[c.Name], -1)
	ot.rememberFormerUser(ot.users[c.Name])
	ot.forgetAllClientLogins(c.Name)
	ot.releaseAnswer(ot.users[c.Name].Origin.GetAnswer())
	ot.batch.del(userKey(ot.users[c.Name]))
	delete(ot.users, c.Name)
	ot.disown(Object{KindUser, c.Name})
	ot.devices.deleteUserLastConnect(c.Name)
	if !ot.deferPolicy {
		ot.policy = ot.policy.WithoutUser(c.Name)
		ot.batch.emit(Event{Kind: EventPolicy})
	}
	return nil
}

func userOf(u *logpb.User) auth.User {
	out := auth.User{Name: u.Name, Hash: u.Hash, Disabled: u.Disabled, Roles: u.Roles, Version: u.Version, Scram: u.Scram, NoPassword: u.NoPassword}
	if u.ExpiresAt != 0 {
		out.Expires = time.UnixMilli(u.ExpiresAt)
	}
	if o := u.Origin; o != nil {
		out.Source, out.Grant = o.Source, auth.SharedGrant(o.Answer, func() auth.Grant { return grantIn(o) })
		out.Aliases, out.Refusal = o.Aliases, o.Refusal
	}
	out.Tenant, out.Description = u.Tenant, u.Description
	for _, p := range u.Passwords {
		out.Passwords = append(out.Passwords, auth.Password{Hash: p.Hash, ID: p.Id})
	}
	if q := u.Quota; q != nil {
		out.Quota = auth.Quota{
			MessageRate: int(q.MessageRate), ByteRate: int(min(q.ByteRate, 1<<40, math.MaxInt)), Connections: int(q.Connections),
			Subscriptions: int(q.Subscriptions), PacketSize: int(q.PacketSize), Inflight: int(q.Inflight), TopicLevels: int(q.TopicLevels),
		}
	}
	return out
}

// User returns the read-only record of a user, or nil.
func (s *Store) User(name string) *logpb.User {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.objects.users[name]
}

// These are the audit operations of users that an authentication backend accepts, and of devices that enrol.
const (
	AuditLearn = "user/learn"
	AuditEnrol = "cert/enrol"
)

// MoveConnector is the name of the bridge that a migration from another broker uses. While it exists, apply
// records each user's first connection.
const MoveConnector = "move"

// A user from an authentication backend keeps a few password hashes, each of which a wrong password must be
// checked against, and the IDs of a few refused passwords, by which nodes find the connections to close.
const (
	maxCachedPasswords  = 3
	maxRefusedPasswords = 8
)

// applyUserLearn stores what an authentication backend, such as LDAP, has reported about a user.
func (ot *objectTable) applyUserLearn(tenant string, c *logpb.UserLearn, at session.Pos) error {
	if len(c.Forget) > 0 {
		return ot.applyForgetLogins(c)
	}
	if c.Client != nil {
		return ot.applyClientLearn(tenant, c, at)
	}
	old, u := ot.users[c.Name], &logpb.User{Name: c.Name, Tenant: tenant}
	if old != nil {
		u = proto.CloneOf(old)
	}
	// Added passwords do not replace each other, so they need not wait for each other.
	stale := c.Add == "" && old.GetVersion() != c.Version
	if stale || old != nil && !userOf(old).MayComeFrom(c.Origin.GetSource()) {
		return refused(fault.UserChanged, c.Name)
	}
	if old == nil && c.Add != "" {
		u.Version = uint64(at)
	}
	switch {
	case c.Hash != nil:
		ot.forgetAllClientLogins(u.Name)
		u.Hash, u.Scram, u.Passwords, u.Version = *c.Hash, "", nil, uint64(at)
	case c.Add != "" || c.Confirm != 0 || c.Drop != 0:
		ot.updateCachedPasswords(u, c, at)
		dropPasswordsOnPermissionChange(u, c, at)
	}
	if u.Origin = c.Origin; c.Drop == 0 { // A refused password says nothing about the account.
		u.CheckedAt = ot.now
	}
	if c.Hash == nil && c.Add == "" && c.Drop == 0 && proto.Equal(old.GetOrigin(), c.Origin) {
		ot.storeUser(u) // A new policy would make every client look up its permissions again.
	} else {
		ot.storeUserAndUpdatePolicy(u)
	}
	return nil
}

// cachedPasswords returns the passwords of a backend's user, which may be nil or from before level 13.
func cachedPasswords(u *logpb.User) []*logpb.Password {
	if len(u.GetPasswords()) == 0 && u.GetHash() != "" {
		return []*logpb.Password{{Hash: u.Hash, Id: u.Version, CheckedAt: u.CheckedAt}}
	}
	return u.GetPasswords()
}

func (ot *objectTable) updateCachedPasswords(u *logpb.User, c *logpb.UserLearn, at session.Pos) {
	all := cachedPasswords(u)
	if c.Add != "" {
		all = slices.DeleteFunc(all, func(p *logpb.Password) bool { return c.AddId != 0 && p.Id == c.AddId })
		all = slices.Insert(all, 0, &logpb.Password{Hash: c.Add, Id: cmp.Or(c.AddId, uint64(at)), CheckedAt: ot.now, ExpiresAt: c.ExpiresAt})
	}
	var valid, dropped []*logpb.Password
	for _, p := range all {
		switch {
		case p.Id == c.Drop:
			dropped = slices.Insert(dropped, 0, &logpb.Password{Id: p.Id})
		case p.Hash == "":
			dropped = append(dropped, p)
		default:
			if p.Id == c.Confirm {
				p.CheckedAt, p.ExpiresAt = ot.now, c.ExpiresAt
			}
			valid = append(valid, p)
		}
	}
	if len(valid) > maxCachedPasswords {
		unused := slices.MinFunc(valid[1:], func(x, y *logpb.Password) int {
			return cmp.Or(cmp.Compare(x.CheckedAt, y.CheckedAt), cmp.Compare(x.Id, y.Id))
		})
		valid = slices.DeleteFunc(valid, func(p *logpb.Password) bool { return p == unused })
	}
	u.Hash, u.Passwords = "", slices.Concat(valid, dropped[:min(len(dropped), maxRefusedPasswords)])
	if len(valid) > 0 {
		u.Hash = valid[0].Hash
	}
}

func isSameGrant(a, b *logpb.Origin) bool {
	grant := func(o *logpb.Origin) *logpb.Origin { return &logpb.Origin{Roles: o.GetRoles(), Rules: o.GetRules()} }
	return proto.Equal(grant(a), grant(b))
}

// dropPasswordsOnPermissionChange drops u's other passwords if the HTTP backend grants different permissions
// for one. Permissions belong to the record, so a read-only password could otherwise gain an administrator's.
func dropPasswordsOnPermissionChange(u *logpb.User, c *logpb.UserLearn, at session.Pos) {
	if c.Origin.GetSource() != auth.FromHTTP || c.Drop != 0 || isSameGrant(u.Origin, c.Origin) {
		return
	}
	id := cmp.Or(c.Confirm, c.AddId, uint64(at))
	if !slices.ContainsFunc(u.Passwords, func(p *logpb.Password) bool { return p.Id != id && p.Hash != "" }) {
		return
	}
	u.Passwords = slices.DeleteFunc(u.Passwords, func(p *logpb.Password) bool { return p.Id != id })
	if u.Hash, u.Version = "", uint64(at); len(u.Passwords) > 0 {
		u.Hash = u.Passwords[0].Hash
	}
}

// recordMigratedUser stores the time of a user's first connection during a migration from another broker.
func (ot *objectTable) recordMigratedUser(name string) {
	if ot.visible.connectors[MoveConnector] == nil {
		return
	}
	if u := ot.users[name]; u != nil && u.MovedAt == 0 {
		u = proto.CloneOf(u)
		u.MovedAt = ot.now
		ot.storeUser(u)
	}
}
