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

// From levelV050, the answers of an HTTP backend are stored for each client ID; see auth.ClientLogin. Such a record is a
// logpb.User that has only the passwords, the origin, the version and the time of the last answer.

func clientLoginKey(user, client string) []byte {
	return append(clientPrefix(keyClientLogin, user), client...)
}

func (ot *objectTable) loadClientLogin(k string, rec *logpb.User) {
	user, client, _ := strings.Cut(k, "\x00")
	ot.setClientLogin(user, client, ot.resolveAnswer(rec))
}

func (ot *objectTable) setClientLogin(user, client string, rec *logpb.User) {
	if ot.clientLogins[user] == nil {
		ot.clientLogins[user] = map[string]*logpb.User{}
	}
	ot.clientLogins[user][client] = rec
}

func clientLoginOf(user, client string, rec *logpb.User) auth.ClientLogin {
	u := userOf(rec)
	return auth.ClientLogin{User: user, Client: client, Version: u.Version, Passwords: u.Passwords, Grant: u.Grant}
}

func (ot *objectTable) eachClientLogin(yield func(auth.ClientLogin) bool) {
	for user, logins := range ot.clientLogins {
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
	return s.state.objects.clientLogins[user][client]
}

// StoredLogin describes what is stored for a user's login with one auth.LoginKey.
type StoredLogin struct {
	User, Client, Tenant string
	// CheckedAt is the cluster time at which the backend last accepted it.
	CheckedAt int64
	// Connected means that a connection depends on this login, and UserConnected that its user has any connection.
	Connected, UserConnected bool
	// Answer is the auth.Grant.Digest under which its grant is shared, or "".
	Answer string
}

// StoredLogins returns all stored logins, in no particular order.
func (s *Store) StoredLogins() (all []StoredLogin) {
	s.mu.Lock()
	defer s.mu.Unlock()
	st := s.state
	if len(st.objects.clientLogins) == 0 {
		return nil
	}
	users, logins := map[string]bool{}, map[[2]string]bool{}
	for _, session := range st.sessions {
		if user := session.rec.User; session.rec.Owner != "" && st.objects.clientLogins[user] != nil {
			_, client := st.objects.policy.SplitClientID(session.client)
			users[user], logins[[2]string{user, st.objects.policy.LoginKeyOf(user, client)}] = true, true
		}
	}
	for user, byClient := range st.objects.clientLogins {
		for client, rec := range byClient {
			all = append(all, StoredLogin{
				User: user, Client: client, Tenant: st.objects.users[user].GetTenant(), CheckedAt: rec.CheckedAt,
				Connected: logins[[2]string{user, client}], UserConnected: users[user], Answer: rec.Origin.GetAnswer(),
			})
		}
	}
	return all
}

// applyClientLearn stores what an HTTP backend has reported about the login of a user with one client ID.
func (ot *objectTable) applyClientLearn(tenant string, c *logpb.UserLearn, at session.Pos) error {
	user, old := ot.users[c.Name], ot.clientLogins[c.Name][*c.Client]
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
	ot.updateCachedPasswords(login, c, at)
	dropPasswordsOnPermissionChange(login, c, at)
	if login.Origin = c.Origin; c.Drop == 0 {
		login.CheckedAt = ot.now
	}
	ot.storeWithAnswer(clientLoginKey(c.Name, *c.Client), login, old)
	ot.setClientLogin(c.Name, *c.Client, login)
	isNewGrant := old == nil || !isSameGrant(old.Origin, c.Origin)
	if version := ot.policy.Version(); isNewGrant || c.Add != "" || c.Drop != 0 {
		if ot.policy = ot.policy.WithClientLogin(clientLoginOf(c.Name, *c.Client, login)); ot.policy.Version() != version {
			ot.batch.emit(Event{Kind: EventPolicy})
		}
	}
	ot.updateUserOfClient(tenant, c, at, isNewGrant)
	return nil
}

// updateUserOfClient creates or updates the user of a client's login. The user has the grant that any client was given
// last, for lists and for logins by certificate. It loses that with the last password.
func (ot *objectTable) updateUserOfClient(tenant string, c *logpb.UserLearn, at session.Pos, isNewGrant bool) {
	old, u := ot.users[c.Name], &logpb.User{Name: c.Name, Tenant: tenant, Version: uint64(at)}
	if old != nil {
		u = proto.CloneOf(old)
	}
	if c.Drop == 0 {
		u.CheckedAt = ot.now
	} else if ot.policy.HasPassword(userOf(u)) {
		return
	}
	if old != nil && (!isNewGrant || isSameGrant(old.Origin, c.Origin)) {
		ot.storeUser(u)
		return
	}
	if u.Origin = c.Origin; u.Hash != "" { // The passwords of the whole user must not gain this client's permissions.
		u.Hash, u.Passwords, u.Version = "", nil, uint64(at)
	}
	ot.storeUserAndUpdatePolicy(u)
}

// applyForgetLogins deletes logins that are old or beyond a limit. From levelV060, the user goes with its last login,
// unless an operator has changed it or it has a certificate. Otherwise a device that signs a new user name for each
// connection would leave any number of users behind.
func (ot *objectTable) applyForgetLogins(c *logpb.UserLearn) error {
	hadLogins := len(ot.clientLogins[c.Name]) > 0
	ot.forgetClientLogins(c.Name, c.Forget...)
	ot.batch.emit(Event{Kind: EventPolicy})
	u := ot.users[c.Name]
	if ot.reached < levelV060 || !hadLogins || len(ot.clientLogins[c.Name]) > 0 || len(ot.certs.clientCerts(c.Name)) > 0 {
		return nil
	}
	learned := &logpb.User{Name: u.Name, Tenant: u.Tenant, Version: u.Version, Origin: u.Origin, CheckedAt: u.CheckedAt, MovedAt: u.MovedAt}
	if !proto.Equal(u, learned) {
		return nil
	}
	return ot.applyUserRemove(&logpb.UserRemove{Name: c.Name})
}

// forgetClientLogins deletes those of a user's logins that exist. Their connections lose their access.
func (ot *objectTable) forgetClientLogins(user string, clients ...string) {
	for _, client := range clients {
		if ot.clientLogins[user][client] == nil {
			continue
		}
		ot.releaseAnswer(ot.clientLogins[user][client].Origin.GetAnswer())
		if delete(ot.clientLogins[user], client); len(ot.clientLogins[user]) == 0 {
			delete(ot.clientLogins, user)
		}
		if ot.batch.del(clientLoginKey(user, client)); !ot.deferPolicy {
			ot.policy = ot.policy.WithoutClientLogin(user, client)
		}
	}
}

func (ot *objectTable) forgetAllClientLogins(user string) {
	ot.forgetClientLogins(user, sortedKeys(ot.clientLogins[user])...)
}
