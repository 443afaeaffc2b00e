package auth

import (
	"crypto/sha256"
	"encoding/hex"
	"iter"
	"maps"
	"slices"
	"strings"
)

// An HTTP backend is sent the client ID, and may decide by it. So its answer is stored for that client ID alone, and
// devices that share a user name each have their own passwords and permissions.

// ClientLogin is what an HTTP backend has answered for the logins of one user with one client ID.
type ClientLogin struct {
	// Client is the LoginKey of the client ID.
	User, Client string
	// Version, Passwords and Grant are as in User.
	Version   uint64
	Passwords []Password
	Grant     *Grant
}

// validPasswords counts 1 if a password of l is valid, and 0 if there is none or l is nil.
func (l *ClientLogin) validPasswords() int {
	if l != nil && slices.ContainsFunc(l.Passwords, func(p Password) bool { return p.Hash != "" }) {
		return 1
	}
	return 0
}

// AssignedIDPrefix begins the client IDs that the broker assigns. 26 base32 characters follow.
const AssignedIDPrefix = "auto-"

// IsAssignedID reports whether a client ID has the form of those that the broker assigns.
func IsAssignedID(client string) bool {
	random, ok := strings.CutPrefix(client, AssignedIDPrefix)
	return ok && len(random) == 26 && strings.Trim(random, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == ""
}

// maxLoginKeyBytes is the length of the longest client ID that is its own LoginKey.
const maxLoginKeyBytes = 256

// LoginKey returns the name under which the login with a client ID is normally stored. Assigned IDs share the empty one,
// because they are random and tell a backend nothing.
func LoginKey(client string) string {
	switch {
	case IsAssignedID(client):
		return ""
	case len(client) > maxLoginKeyBytes:
		sum := sha256.Sum256([]byte(client))
		return "\x00" + hex.EncodeToString(sum[:]) // No client ID contains NUL [MQTT-1.5.4-2].
	}
	return client
}

// LoginKeyOf is LoginKey, unless an assigned ID has a login under its own name. It gets one if its password has other
// permissions than the shared login.
func (p *Policy) LoginKeyOf(user, client string) string {
	if _, own := lookup(p.clientLogins, clientLoginName(user, client)); own {
		return client
	}
	return LoginKey(client)
}

func clientLoginName(user, key string) string { return user + "\x00" + key }

// WithClientLogins returns the policy with exactly these logins, at the same version.
func (p *Policy) WithClientLogins(all iter.Seq[ClientLogin]) *Policy {
	next, counts := *p, map[string]int{}
	next.clientLogins = newShards(func(yield func(string, *ClientLogin) bool) {
		for l := range all {
			if counts[l.User] += l.validPasswords(); !yield(clientLoginName(l.User, l.Client), &l) {
				return
			}
		}
	})
	next.validClients = newShards(maps.All(counts))
	return &next
}

// WithClientLogin returns the policy in which l is added or replaces the login of that client. The version stays if no
// open connection can be affected, because a program with random client IDs adds a login whenever it connects.
func (p *Policy) WithClientLogin(l ClientLogin) *Policy {
	name := clientLoginName(l.User, l.Client)
	old, _ := lookup(p.clientLogins, name)
	next := p.countValidClients(l.User, l.validPasswords()-old.validPasswords())
	next.clientLogins = withEntry(p.clientLogins, name, &l)
	if u, _ := p.User(l.User); old != nil || u.Grant == nil || !u.Grant.Equal(l.Grant) {
		next.version++
	}
	return next
}

// WithoutClientLogin returns the next version of the policy, without the login that has this LoginKey.
func (p *Policy) WithoutClientLogin(user, key string) *Policy {
	name := clientLoginName(user, key)
	old, _ := lookup(p.clientLogins, name)
	next := p.countValidClients(user, -old.validPasswords())
	next.version, next.clientLogins = p.version+1, withoutEntry(p.clientLogins, name)
	return next
}

// countValidClients returns a copy of the policy in which the user has delta more clients with a valid password.
func (p *Policy) countValidClients(user string, delta int) *Policy {
	next := *p
	if n, _ := lookup(p.validClients, user); n+delta == 0 {
		next.validClients = withoutEntry(p.validClients, user)
	} else if delta != 0 {
		next.validClients = withEntry(p.validClients, user, n+delta)
	}
	return &next
}

// EachClientLogin yields all stored logins, in no particular order. They are read-only.
func (p *Policy) EachClientLogin(yield func(ClientLogin) bool) {
	eachEntry(p.clientLogins, func(_ string, l *ClientLogin) bool { return yield(*l) })
}

// HasPassword reports whether u, or one of its clients, has a valid password.
func (p *Policy) HasPassword(u User) bool {
	clients, _ := lookup(p.validClients, u.Name)
	return u.Hash != "" || clients > 0
}

// AsClient returns u with the passwords and the grant of its login with the client ID that a device sends. If there is no
// such login, it returns u unchanged.
func (p *Policy) AsClient(u User, client string) User {
	l := p.clientLoginOf(&u, client)
	if l == nil {
		return u
	}
	u.PerClient, u.Version, u.Passwords, u.Grant, u.Hash = true, max(u.Version, l.Version), l.Passwords, l.Grant, ""
	if valid := u.ValidPasswords(); len(valid) > 0 {
		u.Hash = valid[0].Hash
	}
	return u
}

func (p *Policy) clientLoginOf(u *User, client string) *ClientLogin {
	if u.Source != FromHTTP {
		return nil
	}
	l, _ := lookup(p.clientLogins, clientLoginName(u.Name, p.LoginKeyOf(u.Name, client)))
	return l
}
