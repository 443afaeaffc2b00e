package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/source"
)

// provePassword compares the password with the hashes in the log, and asks the sources about one
// that is not there.
func (a *Control) provePassword(ctx context.Context, c broker.Credentials) (evidence, error) {
	// Another login may have stored a password while this one was waiting. If that is not this
	// one, the second round insists on asking.
	for _, insist := range []bool{false, true} {
		u, known := a.store.Policy().Find(c.Username)
		from := a.sourcesFor(u, known)
		if u.Borrowed() && len(from) == 0 {
			return evidence{}, errNoSource(u)
		}
		mayAsk := len(from) > 0 && !u.Disabled && !u.Expired(time.Now()) && auth.ValidUser(c.Username) == nil
		if u.Hash != "" || !mayAsk {
			id, err := a.verifier.Match(ctx, u, c.Password)
			switch {
			case err == nil:
				return a.matched(u, id, c), nil
			case !errors.Is(err, auth.ErrWrongPassword):
				return evidence{}, err
			case !known:
				return evidence{}, auth.ErrUnknownUser
			case !mayAsk && u.Borrowed():
				return evidence{}, fmt.Errorf("%w: it was not asked about a new password, because the user is disabled or has expired here", auth.ErrSource)
			case !mayAsk:
				return evidence{}, err
			}
		}
		v, err := a.learnUser(ctx, firstLogin{Login: *loginOf(c), Version: u.LastChange(), Insist: insist})
		if err != nil {
			return evidence{}, a.refusedBySource(ctx, u, c, err)
		}
		if v.Proved {
			u, _ = a.store.Policy().User(cmp.Or(v.User, c.Username))
			if u.Version == 0 || u.Version > v.position() { // an operator has removed or changed it since
				return evidence{}, errOldPassword
			}
			e := a.matched(u, v.Version, c)
			e.confirmed = time.Now()
			return e, nil
		}
	}
	return evidence{}, auth.ErrBusy
}

// matched is the evidence of a client that has sent the user's password with that ID.
func (a *Control) matched(u auth.User, id uint64, c broker.Credentials) evidence {
	e := evidence{user: u.Name, password: id, version: u.Version}
	if u.Borrowed() {
		e.login = loginOf(c)
	}
	a.keepScram(u, c.Password)
	return e
}

// loginOf copies the password, which is part of a packet.
func loginOf(c broker.Credentials) *source.Login {
	return &source.Login{User: c.Username, Password: slices.Clone(c.Password), ClientID: c.ClientID}
}

// refusedBySource is the error of a login with a password that no source has accepted.
func (a *Control) refusedBySource(ctx context.Context, u auth.User, c broker.Credentials, err error) error {
	switch {
	case u.Hash != "" && !errors.Is(err, auth.ErrBusy):
		// Also while the source is down: only so does guessing count as a failed login.
		return fmt.Errorf("%w (%s)", auth.ErrSource, err.Error())
	case !errors.Is(err, source.ErrDenied):
		return err
	}
	_, _ = a.verifier.Match(ctx, auth.User{}, c.Password) // as slow as the refusal of a known user
	if u.Borrowed() {
		return fmt.Errorf("%w: %w", auth.ErrSource, err)
	}
	return fmt.Errorf("%w: %w", auth.ErrProof, err)
}
