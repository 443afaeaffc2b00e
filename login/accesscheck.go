package login

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/mechanism"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/login/backend"
)

// The same access check applies to logins and to open connections, whatever the login method: a client has
// access for as long as everything that admitted it remains valid.

// authResult records which user a login proved, and with what credentials.
type authResult struct {
	user string // empty for an anonymous client
	// byCertificate means that the certificate alone proved the user, on an MQTT listener.
	byCertificate bool
	// These are the auth.Password.ID and auth.User.Version of a login by password or SCRAM, otherwise 0.
	passwordID, version uint64
	token               *mechanism.Token // nil without a JWT
	// login holds the password of a backend's user, kept so that the backend can recheck it.
	login *backend.Login
	// answer is nil unless an HTTP backend was asked for this connection alone.
	answer *connectionAnswer
	// confirmed is when the user's backend last accepted these credentials.
	confirmed time.Time
	// expires is when the backend's acceptance of this login expires. The zero time means never.
	expires time.Time
}

// asClient returns u as its backend has answered for the client ID of this login.
func (e *authResult) asClient(policy *auth.Policy, u auth.User) auth.User {
	if e.login == nil {
		return u
	}
	return policy.AsClient(u, e.login.ClientID)
}

// accessState is a point-in-time view of users, bans and revocations, for checking connections.
type accessState struct {
	now       time.Time
	policy    *auth.Policy
	bans      *auth.Bans
	isRevoked func(serial string) bool
	// checkUnrecorded is Deps.CheckUnrecorded, and may be nil.
	checkUnrecorded func(serial string, cert *x509.Certificate) bool
	// isRevokedByCRL is Deps.IsRevokedByCRL, and may be nil.
	isRevokedByCRL func(*config.Listener, []*x509.Certificate) bool
	// isTrusted is nil unless the trusted CAs have changed since the TLS handshakes.
	isTrusted func(*x509.Certificate) bool
	// jwtKeys are the issuer's current keys, and may be nil.
	jwtKeys        *mechanism.KeySet
	backends       []string // auth.sources.order
	jwtNamesTenant bool     // auth.jwt.tenant_claim is set
}

// policyState returns the part of the access state that can be checked without blocking, even while the store is locked.
func (s *shared) policyState() accessState {
	return accessState{
		now: time.Now(), policy: s.store.Policy(), bans: s.store.Bans(), isRevoked: s.store.Revoked,
		backends: s.cfg().Auth.Sources.Order, jwtNamesTenant: s.jwtNamesTenant,
	}
}

func (a *Authenticator) accessState() accessState {
	f := a.policyState()
	f.checkUnrecorded, f.isRevokedByCRL, f.jwtKeys = a.checkUnrecorded, a.isRevokedByCRL, a.jwtKeys
	return f
}

var (
	errTokenExpired = fmt.Errorf("%w: the JWT has expired", auth.ErrProof)
	errKeyWithdrawn = fmt.Errorf("%w: the issuer has withdrawn the key that signed the JWT", auth.ErrProof)
	errLoginExpired = fmt.Errorf("%w: the expiry time that the backend set for this login has passed", auth.ErrSource)
	errCertExpired  = fmt.Errorf("%w: the certificate has expired", auth.ErrProof)
	errCertRevoked  = fmt.Errorf("%w: the certificate was revoked", auth.ErrProof)
	errCertInCRL    = fmt.Errorf("%w: the certificate was revoked by its CA: "+
		"if this device was replaced or retired, switch it off; otherwise issue a new certificate", auth.ErrProof)
	errCertUntrusted = fmt.Errorf("%w: the certificate's CA is no longer trusted", auth.ErrProof)
	errOldPassword   = fmt.Errorf("%w: the password has been changed or withdrawn", auth.ErrProof)

	errUnknownCertUser = fmt.Errorf("%w, or set allow_unknown_users on the listener", auth.ErrUnknownUser)
)

func errBackendNotListed(u auth.User) error {
	return fmt.Errorf("%w (the user comes from %s, which is not listed in auth.sources.order)", auth.ErrUnknownUser, u.Source)
}

// checkAccess returns why an MQTT connection has no access, or else when its access expires (zero is never).
func (f accessState) checkAccess(p *connRecord) (until time.Time, err error) {
	if until, err = f.checkIdentity(p); err == nil && p.admitted {
		err = f.checkOwner(p)
	}
	if err != nil {
		return until, err
	}
	name := p.user
	if u, _ := f.policy.User(name); u.Borrowed() || p.answer != nil { // a ban of any spelling counts
		name = cmp.Or(f.bans.Spelling(name), name)
		for _, alias := range u.Aliases {
			name = cmp.Or(f.bans.Spelling(alias), name)
		}
	}
	return until, f.bans.Check(p.remote.Addr(), name, p.client)
}

// checkIdentity checks that a connection's certificate, JWT, password and user are still valid, and returns
// when the first of them expires. It ignores bans, because only user bans apply to the API.
func (f accessState) checkIdentity(p *connRecord) (until time.Time, err error) {
	if p.cert != nil {
		switch until = p.cert.NotAfter; {
		case f.checkUnrecorded != nil && f.checkUnrecorded(p.serial, p.cert), f.isRevoked(p.serial):
			return until, errCertRevoked
		case f.isRevokedByCRL != nil && p.listener != nil && f.isRevokedByCRL(p.listener, p.chain):
			return until, errCertInCRL
		case f.now.After(until):
			return until, errCertExpired
		case f.isTrusted != nil && !f.isTrusted(p.cert):
			return until, errCertUntrusted
		}
		if err := f.checkCertTenant(p.cert); err != nil {
			return until, err
		}
		// The certificate's owner must be active even if the connection logged in as another user.
		if owner, ok := f.policy.User(p.cert.Subject.CommonName); ok {
			if until = earlier(until, owner.Expires); owner.Name != p.user && f.checkUserActive(owner) != nil {
				return until, fmt.Errorf("the certificate belongs to %q: %w", owner.Name, f.checkUserActive(owner))
			}
		}
	}
	if p.token != nil {
		if until = earlier(until, p.token.Expires); !f.now.Before(p.token.Expires) {
			return until, errTokenExpired
		}
		if f.jwtKeys != nil && !f.jwtKeys.Has(p.token.Key) {
			return until, errKeyWithdrawn
		}
	}
	if until = earlier(until, p.expires); hasExpired(p.expires, f.now) {
		return until, errLoginExpired
	}
	u, known := f.policy.User(p.user)
	switch {
	case p.answer != nil:
		if err := f.checkAnswerApplies(u, known); err != nil {
			return until, err
		}
	case !known && (p.user == "" || p.token != nil): // a JWT's issuer keeps its own users
		return until, nil
	case !known && p.byCertificate && p.listener.AllowUnknown:
		return until, nil
	case !known && p.byCertificate:
		return until, errUnknownCertUser
	case !known:
		return until, auth.ErrUnknownUser
	}
	if u.Borrowed() || p.answer != nil {
		if other, ok := f.policy.Namesake(p.user); ok && other.Name != p.user {
			if until = earlier(until, other.Expires); f.checkUserActive(other) != nil {
				return until, fmt.Errorf("the name belongs to user %q: %w", other.Name, f.checkUserActive(other))
			}
		}
	}
	return earlier(until, u.Expires), f.checkUser(p.asClient(f.policy, u), p.authResult)
}

// checkUserActive returns an error if the user is disabled or has expired.
func (f accessState) checkUserActive(u auth.User) error {
	switch {
	case u.Disabled:
		return auth.ErrDisabled
	case u.Expired(f.now):
		return auth.ErrExpired
	}
	return nil
}

// checkUser returns an error if u is inactive or refused by its backend, or e's password was withdrawn.
func (f accessState) checkUser(u auth.User, e authResult) error {
	listed := slices.Contains(f.backends, u.Source)
	switch {
	case f.checkUserActive(u) != nil:
		return f.checkUserActive(u)
	case u.Borrowed() && listed && u.Refusal != "" && e.answer == nil:
		return fmt.Errorf("%w: %s", auth.ErrSource, u.Refusal)
	case e.passwordID == 0:
		return nil
	case u.Borrowed() && !listed:
		return errBackendNotListed(u)
	case !u.StillAccepts(e.version, e.passwordID):
		return errOldPassword
	case u.Source == auth.FromHTTP && u.Hash == "": // Without its own login, it would get another client's permissions.
		return errOldPassword
	}
	return nil
}

// hasExpired reports whether now has reached t. A zero t never expires.
func hasExpired(t, now time.Time) bool { return !t.IsZero() && !now.Before(t) }

// earlier returns the earlier of two times. The zero time means never, and so is later than any other.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// AccessPreview describes a connected client, and whether a proposed change would disconnect it.
type AccessPreview struct {
	auth.Who
	// DisconnectReason is the reason why the client would be disconnected, or nil.
	DisconnectReason error
}

// PreviewAccess is a dry run of the access check for all clients on this node, with the given policy and with the
// certificate serials in revoked additionally revoked. It disconnects no client.
func (a *Authenticator) PreviewAccess(policy *auth.Policy, revoked map[string]bool) []AccessPreview {
	now := a.accessState()
	next := now
	next.policy, next.isRevoked = policy, func(serial string) bool { return revoked[serial] || now.isRevoked(serial) }
	var all []AccessPreview
	for _, p := range a.conns.copyAdmitted() {
		one := AccessPreview{Who: p.who()}
		_, one.DisconnectReason = next.checkAccess(&p)
		all = append(all, one)
	}
	return all
}

// AdmitsUnknownUsers reports whether a user that the cluster does not store could log in: by JWT, by
// certificate or through a backend.
func (a *Authenticator) AdmitsUnknownUsers() bool {
	return a.jwtVerifier != nil || a.cfg().AllowsUnknownUsers() || len(a.Backends.candidatesFor(auth.User{}, false)) > 0
}
