package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/login/backend"
)

// passwordAttempt is the state of one password check that the throttle has admitted.
type passwordAttempt struct {
	*auth.Trial
	storedVersion string // passwordsVersion of the user when the check began
	unmatched     bool   // the password matches none of the stored ones
}

// passwordsVersion returns a string that changes whenever the user's stored passwords change.
func passwordsVersion(u auth.User) string { return fmt.Sprint(u.LastChange(), u.Hash) }

// sentClientID returns the client ID, or "" if the server assigned it: a new ID cannot identify a retry.
func sentClientID(c broker.Credentials) string {
	if c.Assigned {
		return ""
	}
	return c.ClientID
}

// verifyPasswordThrottled calls verifyPassword within the limits on guessing, and records the outcome.
func (a *Authenticator) verifyPasswordThrottled(ctx context.Context, c broker.Credentials) (authResult, error) {
	u, _ := a.findUser(c.Username, c.ClientID)
	try, passwords := &passwordAttempt{storedVersion: passwordsVersion(u)}, u.ValidPasswords()
	password := a.Backends.storedForm(u, c)
	// Guesses count against the user under any spelling. A backend may refuse only one spelling.
	l := auth.Login{
		Address: problems.Source(c.Address.Addr()), User: cmp.Or(u.Name, c.Username), Client: sentClientID(c),
		Tenant: a.store.Policy().TenantOfName(c.Username), Secret: a.cache.Fingerprint(password, c.Username, try.storedVersion),
	}
	cached := 0
	for _, p := range passwords {
		if auth.IsFastHash(p.Hash) { // The right password needs no hashing worker, so it counts as cached.
			cached++
			right, _ := auth.Verify(p.Hash, password) // verifyPassword reports a damaged hash
			l.Cached = l.Cached || right
		} else if a.cache.Has(auth.Credential{User: u.Name, Version: p.ID}) {
			cached++
			l.Cached = l.Cached || a.cache.Known(u.Name, p.ID, password)
		}
	}
	var err error
	if try.Trial, err = a.guard.throttle.Begin(ctx, l); err != nil {
		return authResult{}, err
	}
	outcome := auth.Unchecked
	defer func() { a.guard.endPasswordCheck(c, try.Trial, outcome) }()
	e, err := a.verifyPassword(ctx, c, try, "")
	// A cached password succeeds while hashing is busy, so "busy" reveals as much to a guesser as "wrong".
	switch missed := cached > 0 && !l.Cached; {
	case err == nil && try.Probe:
		return authResult{}, auth.ErrThrottled
	case err == nil && try.Repeat && storesPerClient(u.Source):
		// The backend has refused this password for another client ID. Forgetting that would make its next retry a new guess.
	case err == nil:
		outcome = auth.Right
	case errors.Is(err, errOldPassword): // it was correct a moment ago
	case isBadCredentials(err):
		outcome = auth.Wrong
	case try.unmatched || missed && cached == len(passwords):
		outcome = auth.Unmatched
	case missed:
		outcome = auth.Inconclusive
	}
	return e, err
}

// matchStored returns the ID of the user's stored password that matches. It skips hashing if the same
// password has already failed against the same stored passwords.
func (try *passwordAttempt) matchStored(ctx context.Context, v *auth.Verifier, u auth.User, password []byte) (uint64, error) {
	same := passwordsVersion(u) == try.storedVersion
	if same && try.Repeat {
		return 0, auth.ErrWrongPassword
	}
	id, err := v.Match(ctx, u, password)
	try.unmatched = try.unmatched || same && errors.Is(err, auth.ErrWrongPassword)
	return id, err
}

// allowBackendQuery returns an error if this known wrong password has been sent to the backends too often.
func (try *passwordAttempt) allowBackendQuery() error {
	if !try.Repeat {
		return nil
	}
	switch ask, denied := try.AskAgain(); {
	case ask:
		return nil
	case denied:
		return fmt.Errorf("%w: the backend recently rejected the same password and was not queried again", auth.ErrSource)
	}
	return auth.ErrThrottled
}

// verifyPassword compares the password with the user's stored hashes. If none matches, it queries the
// authentication backends that may know the user, or the one that only names.
func (a *Authenticator) verifyPassword(ctx context.Context, c broker.Credentials, try *passwordAttempt, only string) (authResult, error) {
	// A concurrent login may have stored a password while this one was waiting. If that is a different
	// password, the second round forces a backend query.
	for _, insist := range []bool{false, true} {
		u, known := a.findUser(c.Username, c.ClientID)
		backends := a.Backends.candidatesFor(u, known)
		if u.Borrowed() && len(backends) == 0 {
			return authResult{}, errBackendNotListed(u)
		}
		canQuery := len(backends) > 0 && !u.Disabled && !u.Expired(time.Now()) && auth.ValidUser(c.Username) == nil
		if u.Hash != "" || !canQuery {
			id, err := try.matchStored(ctx, a.verifier, u, a.Backends.storedForm(u, c))
			switch {
			case err == nil:
				return a.acceptPassword(u, id, c), nil
			case !errors.Is(err, auth.ErrWrongPassword):
				return authResult{}, err
			case !known:
				return authResult{}, auth.ErrUnknownUser
			case !canQuery && u.Borrowed():
				return authResult{}, fmt.Errorf("%w: the backend was not queried about a new password, because the user is disabled or has expired in this cluster", auth.ErrSource)
			case !canQuery:
				return authResult{}, err
			}
		}
		if err := try.allowBackendQuery(); err != nil {
			return authResult{}, err
		}
		v, err := a.Backends.loginViaHomeNode(ctx, loginRequest{Login: *newBackendLogin(c), Version: u.LastChange(), Insist: insist, Only: only})
		if err != nil && only != "" { // The caller goes on to the next backend.
			return authResult{}, err
		} else if err != nil {
			return authResult{}, a.backendRefusalError(ctx, u, c, try, err)
		}
		if v.Proved {
			u, _ = a.findUser(v.User, c.ClientID)
			if u.Version == 0 || u.Version > v.position() { // an operator has removed or changed it since
				return authResult{}, errOldPassword
			}
			if u.PerClient && !slices.ContainsFunc(u.Passwords, func(p auth.Password) bool { return p.ID == v.Version }) {
				continue // The answer was stored for another client that asked at the same time.
			}
			e := a.acceptPassword(u, v.Version, c)
			e.confirmed = time.Now()
			return e, nil
		}
	}
	return authResult{}, auth.ErrBusy
}

// acceptPassword builds the result of a login that matched password id, and stores missing SCRAM keys.
func (a *Authenticator) acceptPassword(u auth.User, id uint64, c broker.Credentials) authResult {
	e := authResult{user: u.Name, passwordID: id, version: u.Version}
	if u.Borrowed() {
		e.login = newBackendLogin(c)
	}
	a.storeMissingScramKeys(u, c.Password)
	return e
}

// newBackendLogin converts the credentials. It copies the password, which points into a packet's buffer.
func newBackendLogin(c broker.Credentials) *backend.Login {
	return &backend.Login{User: c.Username, Password: slices.Clone(c.Password), ClientID: c.ClientID, Address: c.Address.Addr().Unmap().String()}
}

// backendRefusalError converts err, the reason why no backend accepted a password, to the login's error.
func (a *Authenticator) backendRefusalError(ctx context.Context, u auth.User, c broker.Credentials, try *passwordAttempt, err error) error {
	switch {
	case errors.Is(err, auth.ErrTenant):
		return err
	case errors.Is(err, auth.ErrAnswer):
		return fmt.Errorf("%w: %w", auth.ErrSource, err)
	case u.Source == auth.FromHTTP && a.Backends.storesPerAddress(u.Source) && !errors.Is(err, backend.ErrDenied):
		return err // The password may be right, and only the address new. The throttle still counts the attempt.
	case u.Hash != "" && !errors.Is(err, auth.ErrBusy):
		// This also applies while the backend is down, so that guesses still count as failed logins.
		return fmt.Errorf("%w (%s)", auth.ErrSource, err.Error())
	case !errors.Is(err, backend.ErrDenied):
		return err
	}
	if !try.Repeat {
		_, _ = a.verifier.Match(ctx, auth.User{}, c.Password) // take as long as the refusal of a known user
	}
	if u.Borrowed() {
		return fmt.Errorf("%w: %w", auth.ErrSource, err)
	}
	return fmt.Errorf("%w: %w", auth.ErrProof, err)
}
