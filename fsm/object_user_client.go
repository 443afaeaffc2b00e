package fsm

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/mqtt/session"
)

// From LevelV050, the answers of an HTTP backend are stored for each client ID; see auth.ClientLogin. Such a record is a
// logpb.User that has only the passwords, the origin, the version and the time of the last answer.

func clientLoginKey(user, client string) []byte {
	return append(clientPrefix(keyClientLogin, user), client...)
}

func (st *state) loadClientLogin(k string, rec *logpb.User) {
	user, client, _ := strings.Cut(k, "\x00")
	st.setClientLogin(user, client, rec)
}

func (st *state) setClientLogin(user, client string, rec *logpb.User) {
	if st.clientLogins[user] == nil {
		st.clientLogins[user] = map[string]*logpb.User{}
	}
	st.clientLogins[user][client] = rec
}

func clientLoginOf(user, client string, rec *logpb.User) auth.ClientLogin {
	u := userOf(rec)
	return auth.ClientLogin{User: user, Client: client, Version: u.Version, Passwords: u.Passwords, Grant: u.Grant}
}

func (st *state) eachClientLogin(yield func(auth.ClientLogin) bool) {
	for user, logins := range st.clientLogins {
		for client, rec := range logins {
			if !yield(clientLoginOf(user, client, rec)) {
				return
			}
		}
	}
}

// ClientLogin returns the read-only record of a user's login with one auth.LoginKey, or nil.
func (s *Store) ClientLogin(user, client string) *logpb.User {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.clientLogins[user][client]
}

// applyClientLearn stores what an HTTP backend has reported about the login of a user with one client ID.
func (a *applier) applyClientLearn(tenant string, c *logpb.UserLearn, at session.Pos) error {
	user, old := a.users[c.Name], a.clientLogins[c.Name][*c.Client]
	stale := c.Add == "" && max(user.GetVersion(), old.GetVersion()) != c.Version
	if stale || c.Origin.GetSource() != auth.FromHTTP || user != nil && !userOf(user).MayComeFrom(auth.FromHTTP) {
		return refused(fault.UserChanged, c.Name)
	}
	login := new(logpb.User)
	if old != nil {
		login = proto.CloneOf(old)
	} else if c.Add == "" { // The client has logged in with a password that was stored for the whole user.
		all := cachedPasswords(user)
		i := slices.IndexFunc(all, func(p *logpb.Password) bool { return p.Id == c.Confirm && p.Hash != "" })
		if i < 0 {
			return refused(fault.UserChanged, c.Name)
		}
		login.Passwords = []*logpb.Password{proto.CloneOf(all[i])}
	} else if auth.IsAssignedID(*c.Client) {
		login.Version = uint64(at) // If it is deleted, its connection must not continue under the shared login.
	}
	a.updateCachedPasswords(login, c, at)
	dropPasswordsOnPermissionChange(login, c, at)
	if login.Origin = c.Origin; c.Drop == 0 {
		login.CheckedAt = a.now
	}
	a.setClientLogin(c.Name, *c.Client, login)
	a.setProto(clientLoginKey(c.Name, *c.Client), login)
	isNewGrant := old == nil || !isSameGrant(old.Origin, c.Origin)
	if version := a.policy.Version(); isNewGrant || c.Add != "" || c.Drop != 0 {
		if a.policy = a.policy.WithClientLogin(clientLoginOf(c.Name, *c.Client, login)); a.policy.Version() != version {
			a.emit(Event{Kind: EventPolicy})
		}
	}
	a.updateUserOfClient(tenant, c, at, isNewGrant)
	return nil
}

// updateUserOfClient creates or updates the user of a client's login. The user has the grant that any client was given
// last, for lists and for logins by certificate. It loses that with the last password.
func (a *applier) updateUserOfClient(tenant string, c *logpb.UserLearn, at session.Pos, isNewGrant bool) {
	old, u := a.users[c.Name], &logpb.User{Name: c.Name, Tenant: tenant, Version: uint64(at)}
	if old != nil {
		u = proto.CloneOf(old)
	}
	if c.Drop == 0 {
		u.CheckedAt = a.now
	} else if a.policy.HasPassword(userOf(u)) {
		return
	}
	if old != nil && (!isNewGrant || isSameGrant(old.Origin, c.Origin)) {
		a.storeUser(u)
		return
	}
	if u.Origin = c.Origin; u.Hash != "" { // The passwords of the whole user must not gain this client's permissions.
		u.Hash, u.Passwords, u.Version = "", nil, uint64(at)
	}
	a.storeUserAndUpdatePolicy(u)
}

// forgetClientLogins deletes those of a user's logins that exist. Their connections lose their access.
func (a *applier) forgetClientLogins(user string, clients ...string) {
	for _, client := range clients {
		if a.clientLogins[user][client] == nil {
			continue
		}
		if delete(a.clientLogins[user], client); len(a.clientLogins[user]) == 0 {
			delete(a.clientLogins, user)
		}
		if a.del(clientLoginKey(user, client)); !a.deferPolicy {
			a.policy = a.policy.WithoutClientLogin(user, client)
		}
	}
}

func (a *applier) forgetAllClientLogins(user string) {
	a.forgetClientLogins(user, sortedKeys(a.clientLogins[user])...)
}
