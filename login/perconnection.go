package login

import (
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

// With auth.sources.http.per_connection, the node of a connection asks the service once, at the login. The answer stays with
// that connection. Nothing is stored and no password is kept, so there is nothing to recheck, and no login during an outage.

// connectionAnswer is what an HTTP backend has answered for one connection.
type connectionAnswer struct {
	grant  *auth.Grant
	tenant string // "" for the park
	// ownsClientID means that the backend was sent the client ID, and so has decided whose it is.
	ownsClientID bool
}

var errNameTaken = fmt.Errorf("%w: the name now belongs to a user that is not from the HTTP backend", auth.ErrProof)

// checkAnswerApplies returns an error if the HTTP backend no longer decides about a name. u is the user of that name, if it
// is known. The connection would otherwise gain the roles of a user that an operator has just added.
func (f accessState) checkAnswerApplies(u auth.User, known bool) error {
	switch {
	case known && !u.MayComeFrom(auth.FromHTTP):
		return errNameTaken
	case !slices.Contains(f.backends, auth.FromHTTP):
		return errBackendNotListed(auth.User{Source: auth.FromHTTP})
	}
	return nil
}

// asksPerConnection reports whether a login under this name is sent to a backend that is asked for each connection.
func (b *Backends) asksPerConnection(name string) bool {
	return b.cfg().Auth.Sources.HTTP.PerConnection &&
		slices.ContainsFunc(b.candidatesFor(b.store.Policy().Find(name)), func(s *backend.Backend) bool { return s.PerConnection })
}

// verifyPerConnection asks the backends about a login within the limits on guessing, and records the outcome.
func (a *Authenticator) verifyPerConnection(ctx context.Context, c broker.Credentials) (e authResult, err error) {
	l := auth.Login{
		Address: problems.Source(c.Address.Addr()), User: c.Username, Client: sentClientID(c), Tenant: a.store.Policy().TenantOfName(c.Username),
	}
	decidesBy := []string{c.Username}
	if l.ByClient = l.Client != "" && a.cfg().Auth.Sources.HTTP.SendsClientID(); l.ByClient {
		decidesBy = append(decidesBy, l.Client) // A password that is refused for one device may be right for the others.
	}
	l.Secret = a.cache.Fingerprint(a.Backends.storedForm(auth.User{}, c), decidesBy...)
	try := new(passwordAttempt)
	if try.Trial, err = a.guard.throttle.Begin(ctx, l); err != nil {
		return e, err
	}
	outcome := auth.Unchecked
	defer func() { a.guard.endPasswordCheck(c, try.Trial, outcome) }()
	if err = try.allowBackendQuery(); err != nil {
		return e, err
	}
	switch e, err = a.askInOrder(ctx, c, try); {
	case err == nil && try.Probe:
		return authResult{}, auth.ErrThrottled
	case err == nil:
		outcome = auth.Right
	case isBadCredentials(err):
		outcome = auth.Wrong
	case errors.Is(err, backend.ErrUndecided) && a.DownBackends()[auth.FromHTTP] == "": // It may fail for every wrong password.
		outcome = auth.Inconclusive
	}
	return e, err
}

// askInOrder is queryInOrder for a list of backends of which one is asked for each connection.
func (a *Authenticator) askInOrder(ctx context.Context, c broker.Credentials, try *passwordAttempt) (e authResult, err error) {
	var order backendOrder
	for _, s := range a.Backends.candidatesFor(a.store.Policy().Find(c.Username)) {
		switch {
		case s.PerConnection:
			e, err = a.Backends.askForConnection(ctx, s, c)
		case order.skips(s), len(c.Password) == 0, auth.ValidUser(c.Username) != nil:
			continue
		default:
			e, err = a.verifyPassword(ctx, c, try, s.Name)
		}
		if err == nil {
			return e, nil
		}
		order.record(err)
	}
	if err = order.result(); errors.Is(err, backend.ErrDenied) && !errors.Is(err, auth.ErrTenant) && !isBadCredentials(err) {
		err = fmt.Errorf("%w: %w", auth.ErrSource, err)
	}
	return authResult{}, err
}

// askForConnection asks backend s about a login, and returns the result that its connection keeps.
func (b *Backends) askForConnection(ctx context.Context, s *backend.Backend, c broker.Credentials) (e authResult, err error) {
	err = s.Authenticate(ctx, *newBackendLogin(c), false, func(account backend.Account) error {
		tenant, err := b.tenantOfAccount(s.Name, c.Username, account)
		e = authResult{user: c.Username, confirmed: time.Now(), expires: account.Expires, answer: &connectionAnswer{
			grant: account.Shared(), tenant: tenant, ownsClientID: b.cfg().Auth.Sources.HTTP.SendsClientID(),
		}}
		return err
	})
	return e, err
}
