package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"time"
	"unicode/utf8"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/sync/singleflight"

	"github.com/mqcluster/mqcluster/admin"
	"github.com/mqcluster/mqcluster/admin/logins"
	"github.com/mqcluster/mqcluster/api"
	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/login/backend"
	"github.com/mqcluster/mqcluster/login/openid"
)

// Only two things give a dashboard user a role: an api-* role that an operator has assigned to one of the
// cluster's own users, or a group listed in api.login. What a backend or an enrolment code grants to an MQTT
// client never counts, and a dashboard login never creates an MQTT user.

var _ admin.Authenticator = (*Dashboard)(nil)

// Dashboard authenticates dashboard logins (local, LDAP or OIDC) and checks that their sessions stay valid.
type Dashboard struct {
	*shared
	backends    *Backends
	accessState func() accessState

	oidc         openid.Client
	ldapLoginRPC *cluster.RPC[backend.Login, ldapLoginResponse]
	confirmed    simplelru.LRUCache[string, confirmation] // keyed by login time and subject
	lookups      singleflight.Group
}

func (a *Authenticator) openDashboard() (err error) {
	d := &Dashboard{shared: &a.shared, backends: a.Backends, accessState: a.accessState}
	a.Dashboard = d
	d.ldapLoginRPC = cluster.Serve(a.cluster, "/v1/person-login", d.serveLDAPLogin)
	d.confirmed, err = lru.New[string, confirmation](2 * logins.MaxSessions)
	return err
}

// LoginMethods returns the dashboard login methods that this node's configuration enables.
func (d *Dashboard) LoginMethods() api.LoginMethods {
	c := &d.cfg().API.Login
	m := api.LoginMethods{Password: c.Local || c.LDAP.On()}
	if u, err := url.Parse(c.OIDC.RedirectURL); err == nil && c.OIDC.On() {
		// The login must begin at the host of the callback, or its cookie would not be sent there.
		m.OIDC = &api.OIDCMethod{Name: c.OIDC.Name, URL: "https://" + u.Host + api.OIDCStartPath}
	}
	return m
}

// minRefusalDelay pads refused dashboard logins, because a directory responds faster for an unknown name.
const minRefusalDelay = 500 * time.Millisecond

var errWrongLogin = fault.Errorf(fault.Unauthenticated, "the user name or password is wrong, or the account cannot log in to the dashboard; after several failed attempts, even the right password may be refused for a while")

// looksLikeWrongPassword reports whether err is to be shown as a wrong password. That includes a login
// withheld to prevent a lockout, which would otherwise reveal that the account exists.
func looksLikeWrongPassword(err error) bool {
	return isBadCredentials(err) || errors.Is(err, auth.ErrWithheld)
}

// PasswordLogin authenticates a dashboard user by a local or LDAP password. An unknown name and a wrong
// password give the same error, after at least minRefusalDelay.
func (d *Dashboard) PasswordLogin(ctx context.Context, from netip.Addr, name string, password []byte) (admin.Identity, error) {
	if !d.LoginMethods().Password {
		return admin.Identity{}, fault.Errorf(fault.Invalid, "this node does not accept passwords: use an API token, or configure api.login")
	}
	earliest := time.After(minRefusalDelay)
	who, err := d.verifyPasswordThrottled(ctx, from, name, password)
	if err == nil && d.mustChangePassword(who, password) {
		return who, fault.PasswordChangeRequired.New()
	}
	if err == nil || fault.KindOf(err) == fault.Denied {
		return who, err
	}
	select {
	case <-earliest:
	case <-ctx.Done():
	}
	switch {
	case errors.Is(err, auth.ErrWithheld): // the account exists, so the name is not a mistyped password
		d.log.Warn("a dashboard password was not tried, to protect the directory account from lockout", "name", name, "address", from.String(), "err", err)
		return admin.Identity{}, errWrongLogin
	case looksLikeWrongPassword(err):
		return admin.Identity{}, errWrongLogin
	case errors.Is(err, auth.ErrThrottled):
		return admin.Identity{}, fault.Errorf(fault.TooMany, "too many failed logins for this user or address: wait a minute")
	}
	d.log.Warn("a dashboard password could not be checked", "address", from.String(), "err", err)
	return admin.Identity{}, fault.Errorf(fault.Unavailable, "the password cannot be checked right now: try again, or use an API token; mqcluster login test shows the cause")
}

// mustChangePassword reports whether a local user's correct password is too old or too short. A short one can predate
// the setting or the role, or have been imported as a hash. Without a leader nobody can change a password, and
// operators must still be able to log in.
func (d *Dashboard) mustChangePassword(who admin.Identity, password []byte) bool {
	if who.Via != api.ViaUser {
		return false
	}
	if utf8.RuneCount(password) >= d.store.Limits().PasswordMinLength && !d.store.IsPasswordExpired(who.Subject, time.Now()) {
		return false
	}
	_, hasLeader := d.cluster.Leader()
	return hasLeader
}

// verifyPasswordThrottled calls verifyPassword within the limits on guessing, which MQTT logins share.
func (d *Dashboard) verifyPasswordThrottled(ctx context.Context, from netip.Addr, name string, password []byte) (who admin.Identity, err error) {
	if auth.ValidUser(name) != nil {
		return who, auth.ErrUnknownUser
	}
	u, _, _ := d.localUser(name)
	known, _ := d.store.Policy().Find(name)
	try := &passwordAttempt{storedVersion: passwordsVersion(u)}
	l := auth.Login{Address: from, User: cmp.Or(known.Name, name), Secret: d.cache.Fingerprint(password, "dashboard", name, try.storedVersion)}
	if try.Trial, err = d.guard.throttle.Begin(ctx, l); err != nil {
		return who, err
	}
	outcome := auth.Unchecked
	defer func() { try.End(outcome) }()
	who, err = d.verifyPassword(ctx, u, backend.Login{User: name, Password: password}, try)
	switch proved := who.Name != ""; {
	case proved && try.Probe:
		return admin.Identity{}, auth.ErrThrottled
	case proved:
		outcome = auth.Right
		d.guard.throttle.Succeeded(from, l.User, "")
	case looksLikeWrongPassword(err):
		outcome = auth.Wrong
	default: // a cached password succeeds while hashing is busy, so this also reveals something to a guesser
		outcome = auth.Inconclusive
	}
	return who, err
}

// verifyPassword tries the password against the local user u and then against LDAP, as far as they are
// enabled. It takes the same steps whether or not u exists.
func (d *Dashboard) verifyPassword(ctx context.Context, u auth.User, l backend.Login, try *passwordAttempt) (admin.Identity, error) {
	c := &d.cfg().API.Login
	if c.Local {
		if _, err := try.matchStored(ctx, d.verifier, u, l.Password); err == nil {
			return admin.Identity{
				Name: u.Name, Role: api.UserRole(u.Roles), Via: api.ViaUser, Subject: u.Name, Version: strconv.FormatUint(u.Version, 10), Proved: time.Now(),
			}, nil
		} else if !errors.Is(err, auth.ErrWrongPassword) {
			return admin.Identity{}, err
		}
	}
	if !c.LDAP.On() {
		return admin.Identity{}, auth.ErrWrongPassword
	}
	if err := try.allowBackendQuery(); err != nil {
		return admin.Identity{}, err
	}
	return d.loginViaLDAP(ctx, l)
}

// localUser returns the named local user and its dashboard role, or why it cannot log in with a password.
func (d *Dashboard) localUser(name string) (auth.User, api.Role, error) {
	f := d.accessState()
	u, known := f.policy.User(name)
	role, err := api.UserRole(u.Roles), f.checkUserActive(u)
	switch {
	case !known:
		err = auth.ErrUnknownUser
	case f.checkUserBan(name) != nil:
		err = f.checkUserBan(name)
	case u.Source != "":
		err = fmt.Errorf("the user comes from %s, and only users that an operator has added can log in with a local password", u.Source)
	case role == "":
		err = errors.New("the user has no dashboard role: assign api-viewer, api-operator or api-admin with mqcluster user roles")
	case u.Hash == "":
		err = errors.New("the user has no password: set one with mqcluster user passwd")
	}
	if err != nil {
		return auth.User{}, "", err
	}
	return u, role, nil
}

// checkUserBan returns an error if the user name is banned. Address bans are meant for devices, and anyone
// can provoke an automatic ban, so neither locks a user out of the dashboard or the API.
func (f accessState) checkUserBan(name string) error { return f.bans.Check(netip.Addr{}, name, "") }

// checkUserBanFold is checkUserBan ignoring letter case, as LDAP directories and OIDC providers do.
func (f accessState) checkUserBanFold(name string) error {
	return f.checkUserBan(cmp.Or(f.bans.Spelling(name), name))
}

// checkOIDCBan checks for a ban of the name and of the subject, because users can often change their name.
func (f accessState) checkOIDCBan(who admin.Identity) error {
	return cmp.Or(f.checkUserBanFold(who.Name), f.checkUserBan(who.Subject))
}

// highestRole returns the highest API role that any of the groups is mapped to, and that group.
func highestRole(mapping config.RoleGroups, groups ...string) (api.Role, string) {
	for i, role := range slices.Backward(api.Roles()) {
		for _, group := range mapping[i] {
			if slices.Contains(groups, group) {
				return role, group
			}
		}
	}
	return "", ""
}

// errNoRole reports that none of a user's groups has a role. It lists them, to expose a misspelt one.
func errNoRole(key string, groups []string) error {
	return fault.Errorf(fault.Denied, "none of the person's groups is mapped to a role in %s; the groups are %s", key, auth.Shorten(fmt.Sprintf("%q", groups), 800))
}

var errLoginConfigChanged = errors.New("api.login on this node does not grant the session's role")

// ConfigGrantsRole reports whether this node's api.login configuration still gives a dashboard session its role.
func (a *Authenticator) ConfigGrantsRole(who admin.Identity) bool {
	return a.Dashboard.configGrantsRole(who)
}

func (d *Dashboard) configGrantsRole(who admin.Identity) bool {
	c := &d.cfg().API.Login
	grants := func(mapping config.RoleGroups) bool {
		role, _ := highestRole(mapping, who.Group)
		return role == who.Role
	}
	switch who.Via {
	case api.ViaUser:
		return c.Local
	case api.ViaLDAP:
		return grants(c.LDAP.Groups())
	case api.ViaOIDC:
		return grants(c.OIDC.Groups()) && who.Version == providerID(&c.OIDC)
	}
	return false
}

// ConfirmLogin returns an error if a dashboard session is no longer valid. It may block on an LDAP lookup.
func (d *Dashboard) ConfirmLogin(_ context.Context, who admin.Identity) error {
	return d.confirmLogin(who, maxConfirmationAge)
}

// ReviewLogin is ConfirmLogin for the periodic review of sessions. It queries LDAP early enough for a change
// there to end the session within maxConfirmationAge.
func (a *Authenticator) ReviewLogin(who admin.Identity) error {
	return a.Dashboard.confirmLogin(who, maxConfirmationAge-2*ReviewInterval)
}

func (d *Dashboard) confirmLogin(who admin.Identity, maxAge time.Duration) error {
	switch {
	case !d.configGrantsRole(who):
		return errLoginConfigChanged
	case who.Via == api.ViaLDAP:
		return d.confirmLDAPSession(who, maxAge)
	case who.Via == api.ViaOIDC:
		return asRevoked(d.accessState().checkOIDCBan(who))
	case who.Via == api.ViaUser:
		u, role, err := d.localUser(who.Subject)
		if err == nil && (role != who.Role || strconv.FormatUint(u.Version, 10) != who.Version) {
			err = errors.New("the user's password or role has changed")
		}
		return asRevoked(err)
	}
	return nil
}

// asRevoked wraps why in admin.ErrLoginRevoked, which ends the session on all nodes. It returns nil for nil.
func asRevoked(why error) error {
	if why == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", admin.ErrLoginRevoked, why)
}

func providerID(o *config.OIDCLogin) string { return o.Issuer + " " + o.ClientID }

var errNoProvider = fault.Errorf(fault.NotFound, "this node has no OpenID Connect provider: set api.login.oidc on every node")

// StartOIDC returns the provider's URL to redirect the browser to. Only that browser may know secret.
func (d *Dashboard) StartOIDC(ctx context.Context, secret string) (string, error) {
	o := &d.cfg().API.Login.OIDC
	if !o.On() {
		return "", errNoProvider
	}
	to, err := d.oidc.Start(ctx, o, secret)
	return to, fault.As(fault.Unavailable, err)
}

// FinishOIDC verifies the provider's callback, and returns the user with the role that its groups map to.
func (d *Dashboard) FinishOIDC(ctx context.Context, secret string, callback url.Values) (admin.Identity, error) {
	o := &d.cfg().API.Login.OIDC
	if !o.On() {
		return admin.Identity{}, errNoProvider
	}
	p, err := d.oidc.Finish(ctx, o, secret, callback)
	switch {
	case errors.Is(err, openid.ErrState):
		return admin.Identity{}, fault.As(fault.Invalid, err)
	case errors.Is(err, openid.ErrRejected):
		return admin.Identity{}, fault.As(fault.Unauthenticated, err)
	case err != nil:
		return admin.Identity{}, fault.As(fault.Unavailable, err)
	}
	who := admin.Identity{Name: p.Name, Via: api.ViaOIDC, Subject: p.Subject, Version: providerID(o), Proved: time.Now(), Lifetime: o.SessionLifetime}
	if err := d.accessState().checkOIDCBan(who); err != nil {
		return admin.Identity{}, fault.As(fault.Unauthenticated, err)
	}
	switch who.Role, who.Group = highestRole(o.Groups(), p.Groups...); {
	case p.NoGroups != "":
		return who, fault.Errorf(fault.Denied, "%s", auth.Shorten(p.NoGroups, 800))
	case who.Role == "":
		return who, errNoRole("api.login.oidc", p.Groups)
	}
	return who, nil
}
