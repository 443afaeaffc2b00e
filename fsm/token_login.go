package fsm

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/mqcluster/mqcluster/fsm/logpb"
)

// A dashboard session is stored as an API token with a Login. It is not listed as a token, and
// is not accepted as one.

// These are the values of Login.via for which apply ends a session together with its credential.
const (
	LoginByToken = "token"
	LoginByUser  = "user"
)

// These are the audit operations of dashboard sessions.
const (
	AuditLogin  = "login"
	AuditLogout = "logout"
)

// The limit per person keeps one person from displacing everybody else's sessions.
const (
	maxLogins          = 1000
	maxLoginsPerPerson = 50
)

// tenantOfLogin returns the tenant of the credential with which a dashboard session is opened.
func (tt *tokenTable) tenantOfLogin(l *logpb.Login) string {
	switch l.Via {
	case LoginByToken:
		return tt.apiTokens[l.Subject].GetTenant()
	case LoginByUser:
		return tt.objects.users[l.Subject].GetTenant()
	}
	return ""
}

// evictLoginsFor deletes expired dashboard sessions and, if next would exceed a limit, the longest idle one.
func (tt *tokenTable) evictLoginsFor(tenant string, next *logpb.Login) {
	var all, own []*logpb.ApiToken
	for id, t := range tt.apiTokens {
		switch {
		case t.Login == nil:
		case t.ExpiresAt <= tt.now:
			tt.deleteAPIToken(id)
		case t.Tenant != tenant:
		case t.Login.Via == next.Via && t.Login.Subject == next.Subject:
			all, own = append(all, t), append(own, t)
		default:
			all = append(all, t)
		}
	}
	idlest := func(x, y *logpb.ApiToken) int {
		return cmp.Or(cmp.Compare(x.ExpiresAt, y.ExpiresAt), strings.Compare(x.Id, y.Id))
	}
	switch {
	case len(own) >= maxLoginsPerPerson:
		tt.deleteAPIToken(slices.MinFunc(own, idlest).Id)
	case len(all) >= maxLogins, tenant != "" && len(all) >= maxTenantLogins:
		tt.deleteAPIToken(slices.MinFunc(all, idlest).Id)
	}
}

// applyLoginRenew extends the idle timeout of a dashboard session, unless that has already ended.
func (tt *tokenTable) applyLoginRenew(c *logpb.LoginRenew) {
	t := tt.apiTokens[c.Id]
	until := min(c.ExpiresAt, t.GetLogin().GetEndsAt())
	if t.GetLogin() == nil || t.ExpiresAt <= tt.now || until <= t.ExpiresAt {
		return
	}
	t = proto.CloneOf(t)
	t.ExpiresAt = until
	tt.setAPIToken(t.Id, t)
	tt.batch.setProto(apiTokenKey(t), t)
}

// endLogins deletes the dashboard sessions that were opened with one credential: an API token or a user.
func (tt *tokenTable) endLogins(via, subject string) {
	for id, t := range tt.apiTokens {
		if t.Login != nil && t.Login.Via == via && t.Login.Subject == subject {
			tt.deleteAPIToken(id)
			tt.batch.needsFlush = true
		}
	}
}

// endLoginsOfUser ends a user's dashboard sessions if the user is removed (next is nil) or its access changes.
// Nodes also check the user for each request, but then undoing the change would revive the sessions.
func (tt *tokenTable) endLoginsOfUser(old, next *logpb.User) {
	before := apiRolesOf(old)
	if len(before) == 0 {
		return // An import of devices must not scan the sessions for each device.
	}
	if next == nil || next.Version != old.Version || next.ExpiresAt != old.ExpiresAt || !slices.Equal(apiRolesOf(next), before) {
		tt.endLogins(LoginByUser, old.Name)
	}
}

func apiRolesOf(u *logpb.User) (roles []string) {
	for _, role := range u.GetRoles() {
		if strings.HasPrefix(role, "api-") {
			roles = append(roles, role)
		}
	}
	return roles
}

// Login returns a dashboard session, which may have expired, or nil. It does not block.
func (s *Store) Login(id string) *logpb.ApiToken {
	v, _ := s.visible.Load().apiTokens.Load(id)
	if t, _ := v.(*logpb.ApiToken); t.GetLogin() != nil {
		return t
	}
	return nil
}

// Logins returns the dashboard sessions, including expired ones, sorted by ID.
func (s *Store) Logins() []*logpb.ApiToken {
	all := sortedRecords(s, func(st *state) map[string]*logpb.ApiToken { return st.tokens.apiTokens })
	return slices.DeleteFunc(all, func(t *logpb.ApiToken) bool { return t.Login == nil })
}
