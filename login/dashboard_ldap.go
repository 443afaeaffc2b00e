package login

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/login/backend"
)

// maxConfirmationAge limits how long a session's LDAP lookup is cached; auth.sources.remember may lower it.
const maxConfirmationAge = 30 * time.Second

// ReviewInterval is how often ReviewLogin must be called for each dashboard session.
const ReviewInterval = 5 * time.Second

// ldapClientCache holds a separate LDAP client for dashboard logins, so that they do not queue behind
// reconnecting devices. It shares the count of failed binds with MQTT logins.
type ldapClientCache struct {
	mu     sync.Mutex
	config *config.Sources
	client *backend.Backend
}

// dashboardBackend returns the LDAP client for dashboard logins, or nil unless api.login.ldap is configured.
func (b *Backends) dashboardBackend() *backend.Backend {
	c, d := b.cfg(), &b.dashboardLDAP
	if !c.API.Login.LDAP.On() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if sources := &c.Auth.Sources; d.config != sources && !reflect.DeepEqual(d.config, sources) {
		d.client = b.clients.binds.NewBackend(auth.FromLDAP, sources)
	}
	d.config = &c.Auth.Sources
	return d.client
}

// ldapLoginResponse is the RPC response for a dashboard login by LDAP: either an account or a refusal.
type ldapLoginResponse struct {
	Name        string        `json:"name,omitempty"`
	Groups      []string      `json:"groups,omitempty"`
	PasswordSet string        `json:"password_set,omitempty"`
	Refusal     loginResponse `json:"refusal,omitzero"`
}

// serveLDAPLogin checks a dashboard password at the directory. It returns an error only if it did not try it.
func (d *Dashboard) serveLDAPLogin(ctx context.Context, l backend.Login) (answer ldapLoginResponse, err error) {
	s := d.backends.dashboardBackend()
	if s == nil {
		return answer, errLoginConfigChanged
	}
	if err := s.DownReason(); err != nil {
		return answer, err
	}
	// A browser's disconnect must not make the directory look unreachable.
	err = s.Authenticate(context.WithoutCancel(ctx), l, false, func(account backend.Account) error {
		answer = ldapLoginResponse{Name: account.Name, Groups: account.Roles, PasswordSet: account.PasswordSet}
		return nil
	})
	if err != nil {
		answer.Refusal = loginResponse{Refusal: err.Error(), Denied: errors.Is(err, backend.ErrDenied), Withheld: errors.Is(err, auth.ErrWithheld)}
	}
	if answer.Refusal.Withheld {
		answer.Refusal.Refusal = d.backends.addLockoutRemedy(answer.Refusal.Refusal)
	}
	return answer, nil
}

// loginViaLDAP checks a dashboard password through the node that counts the user's failed binds, or on this
// node if that RPC fails, and maps the user's groups to a role.
func (d *Dashboard) loginViaLDAP(ctx context.Context, l backend.Login) (admin.Identity, error) {
	home := d.backends.bindCountingNode(l.User)
	answer, err := d.ldapLoginRPC.CallNode(ctx, home, l)
	if err != nil && ctx.Err() == nil && home != d.cluster.Node() {
		answer, err = d.serveLDAPLogin(ctx, l)
	}
	switch {
	case err != nil:
		return admin.Identity{}, err
	case answer.Refusal.Denied:
		return admin.Identity{}, fmt.Errorf("%w: %w", auth.ErrSource, refusalError(answer.Refusal))
	case answer.Refusal.Refusal != "":
		return admin.Identity{}, refusalError(answer.Refusal)
	case auth.ValidUser(answer.Name) != nil || d.checkLocalRestrictions(answer.Name) != nil:
		return admin.Identity{}, auth.ErrSource
	}
	who := admin.Identity{Name: answer.Name, Via: api.ViaLDAP, Subject: answer.Name, Version: answer.PasswordSet, Proved: time.Now()}
	if who.Role, who.Group = highestRole(d.cfg().API.Login.LDAP.Groups(), answer.Groups...); who.Role == "" {
		return who, errNoRole("api.login.ldap", answer.Groups)
	}
	return who, fault.As(fault.Denied, d.checkOwnedByPark(answer.Groups))
}

// checkLocalRestrictions returns an error if an LDAP user is banned in this cluster, or is also an MQTT user
// that an operator has disabled or set to expire.
func (d *Dashboard) checkLocalRestrictions(name string) error {
	f := d.accessState()
	if err := f.checkUserBanFold(name); err != nil {
		return err
	}
	if u, ok := f.policy.Namesake(name); ok && u.Source == auth.FromLDAP {
		return f.checkUserActive(u)
	}
	return nil
}

// confirmation is the cached result of an LDAP lookup for a dashboard session. err is why the session ended.
type confirmation struct {
	at           time.Time
	err          error
	lookupFailed bool
}

// confirmLDAPSession returns an error if a dashboard session's LDAP account has changed, using a cached
// lookup up to maxAge. The request waits for the lookup, so that a user who was disabled while idle gets no
// further request through. Sessions survive an outage of the directory.
func (d *Dashboard) confirmLDAPSession(who admin.Identity, maxAge time.Duration) error {
	if err := d.checkLocalRestrictions(who.Subject); err != nil {
		return asRevoked(err)
	}
	key := fmt.Sprint(who.Proved.UnixMilli(), " ", who.Subject)
	last, ok := d.confirmed.Get(key)
	if !ok {
		last.at = who.Proved
	}
	if last.err != nil || time.Since(last.at).Abs() < min(maxAge, d.cfg().Auth.Sources.Remember) {
		return last.err
	}
	_, err, _ := d.lookups.Do(key, func() (any, error) {
		ctx, cancel := context.WithTimeout(d.ctx, 2*d.cfg().Auth.Sources.Timeout)
		defer cancel()
		change, failure := d.findLDAPChange(ctx, who)
		if failure != nil && !last.lookupFailed {
			d.log.Warn("a dashboard session could not be confirmed with the directory and stays valid", "name", who.Name, "err", failure)
		}
		d.confirmed.Add(key, confirmation{time.Now(), asRevoked(change), failure != nil})
		return nil, asRevoked(change)
	})
	return err
}

// findLDAPChange looks up a session's user, and returns why the session must end or why the lookup failed.
func (d *Dashboard) findLDAPChange(ctx context.Context, who admin.Identity) (change, failure error) {
	s := d.backends.dashboardBackend()
	if s == nil {
		return nil, errLoginConfigChanged // LDAP was just disabled, which the next request will see
	}
	account, err := s.Lookup(ctx, who.Subject)
	switch role, _ := highestRole(d.cfg().API.Login.LDAP.Groups(), account.Roles...); {
	case errors.Is(err, backend.ErrDenied):
		change = err
	case err != nil:
		failure = err
	case role != who.Role:
		change = errors.New("the person's groups in the directory have changed")
	case account.PasswordSet != who.Version:
		change = errors.New("the person's password in the directory has changed")
	default:
		change = d.checkOwnedByPark(account.Roles)
	}
	return change, failure
}
