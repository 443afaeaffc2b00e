package access

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/broker"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/session"
	"github.com/mqcluster/mqcluster/source"
)

// A user that a source vouches for goes into the log, with a hash of our own. From then on it
// logs in like any other, on every node, whether or not the source is up.

// recheckWait is how long the login of a known user waits for its source. A no that comes later
// ends the connection.
const recheckWait = 200 * time.Millisecond

// provePassword is verifyPassword with the sources asked where that is due.
func (a *Control) provePassword(ctx context.Context, c broker.Credentials) error {
	u, known := a.store.Policy().User(c.Username)
	from := a.sourcesFor(u, known)
	if u.Borrowed() && len(from) == 0 {
		return fmt.Errorf("%w (it is from %s, which auth.sources.order does not have)", auth.ErrUnknownUser, u.Source)
	}
	if len(from) == 0 || u.Disabled || len(c.Password) == 0 || auth.ValidUser(c.Username) != nil {
		return a.verifyPassword(ctx, c)
	}
	q := firstLogin{source.Login{User: c.Username, Password: slices.Clone(c.Password), ClientID: c.ClientID}, u.Version}
	if u.Hash != "" {
		if err := a.verifyPassword(ctx, c); err == nil {
			return a.recheckUser(from[0], u, q)
		} else if !errors.Is(err, auth.ErrWrongPassword) {
			return err
		}
		a.proofs.shown(c, "", 0) // a new password is not to end this connection
	}
	switch err := a.learnUser(ctx, q); {
	case err == nil:
		return a.verifyPassword(ctx, c)
	case u.Hash != "" && !errors.Is(err, auth.ErrBusy):
		// Also while the source is down: only so does guessing count as a failed login.
		return fmt.Errorf("%w (%s)", auth.ErrWrongPassword, err.Error())
	case errors.Is(err, source.ErrDenied):
		_, _ = a.verifier.Verify(ctx, q.User, 0, "", q.Password) // as slow as the refusal of a known user
		return fmt.Errorf("%w: %w", auth.ErrProof, err)
	default:
		return err
	}
}

// firstLogin is one with a password that the cluster does not know, of a user in some version.
type firstLogin struct {
	source.Login
	Version uint64 `json:"version"`
}

func (q firstLogin) key() string { return fmt.Sprint(q.Version, sha256.Sum256(q.Password), q.User) }

// verdict is what became of it. Without Refusal the log has the user in Version; Proved says that
// it has this password.
type verdict struct {
	Version uint64 `json:"version,omitempty"`
	Proved  bool   `json:"proved,omitempty"`
	Refusal string `json:"refusal,omitempty"`
	Denied  bool   `json:"denied,omitempty"`
	Busy    bool   `json:"busy,omitempty"`
}

type refusal verdict

func (r refusal) Error() string { return r.Refusal }

func (r refusal) Unwrap() error {
	switch {
	case r.Denied:
		return source.ErrDenied
	case r.Busy:
		return auth.ErrBusy
	}
	return auth.ErrUnavailable
}

// learnUser has the sources asked, and returns when this node knows the user.
func (a *Control) learnUser(ctx context.Context, q firstLogin) error {
	v, err := a.askSources.Node(ctx, a.homeOf(q.User), q)
	if err != nil && ctx.Err() == nil {
		v, err = a.answerFirstLogin(ctx, q)
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w", auth.ErrUnavailable, err)
	case v.Refusal != "":
		return refusal(v)
	case v.Proved:
		a.memory.Remember(q.User, v.Version, q.Password)
	}
	return cluster.Await(ctx, 2*time.Millisecond, func() bool { return a.store.AppliedIndex() >= session.Pos(v.Version).Index() })
}

// homeOf is the node that asks about a user, so that its clients cost one request wherever they come.
func (a *Control) homeOf(user string) string {
	home, most := a.cluster.Node(), uint64(0)
	for _, m := range a.cluster.Members() {
		if weight := xxhash.Sum64String(m.Node + "/" + user); m.Incarnation != 0 && weight >= most {
			home, most = m.Node, weight
		}
	}
	return home
}

// answerFirstLogin goes on when the client has left: it will be back, and the source has been asked.
func (a *Control) answerFirstLogin(ctx context.Context, q firstLogin) (verdict, error) {
	if len(a.sourcesNow()) == 0 || len(a.SourcesDown()) > 0 && cluster.Asker(ctx) != "" && cluster.Asker(ctx) != a.cluster.Node() {
		return verdict{}, errors.New("this node has no source, or cannot ask one") // the asker may be better off
	}
	select {
	case r := <-a.logins.DoChan(q.key(), func() (any, error) { return a.askInTurn(q), nil }):
		return r.Val.(verdict), nil
	case <-ctx.Done():
		return verdict{}, ctx.Err()
	}
}

// askInTurn takes the first yes. One source that cannot be asked makes the others' no uncertain.
func (a *Control) askInTurn(q firstLogin) (v verdict) {
	u, known := a.store.Policy().User(q.User)
	if u.Version > q.Version {
		return verdict{Version: u.Version}
	}
	worst := source.ErrDenied
	for _, s := range a.sourcesFor(u, known) {
		err := s.Ask(a.ctx, q.Login, false, func(account source.Account) error {
			g := account.Grant
			hash, err := a.verifier.Hash(a.ctx, q.Password)
			if err == nil {
				v.Version, err = a.keepUser(s.Name, &logpb.UserLearn{Name: q.User, Version: q.Version, Hash: &hash}, g, "a password, "+g.String())
			}
			return err
		})
		if v.Proved = err == nil; v.Proved {
			return v
		}
		if errors.Is(worst, source.ErrDenied) {
			worst = err
		}
	}
	return verdict{Refusal: worst.Error(), Denied: errors.Is(worst, source.ErrDenied), Busy: errors.Is(worst, auth.ErrBusy)}
}

// keepUser puts what a source has said into the log, and into the audit if there is news.
func (a *Control) keepUser(from string, c *logpb.UserLearn, g auth.Grant, news string) (version uint64, err error) {
	c.Origin = &logpb.Origin{Source: from, Roles: g.Roles, Rules: fsm.RuleRecords(g.Rules)}
	item := &logpb.Item{Kind: &logpb.Item_UserLearn{UserLearn: c}}
	if news != "" {
		item.By = a.cluster.By("source "+from, fsm.AuditLearn, c.Name, news)
	}
	r, err := a.cluster.ProposeResult(a.ctx, item)
	return uint64(r.Pos), err
}

// recheckUser asks the source again about a password that was right when it was last asked, if
// that is long ago.
func (a *Control) recheckUser(s *source.Guarded, u auth.User, q firstLogin) error {
	if s.Down() != nil || time.Since(a.store.Wall(a.store.User(u.Name).GetCheckedAt())) < a.cfg().Auth.Sources.Remember {
		return nil
	}
	silent := s.SilentFor(recheckWait)
	done := a.logins.DoChan("again "+q.key(), func() (any, error) {
		learn := &logpb.UserLearn{Name: u.Name, Version: u.Version}
		err := s.Ask(a.ctx, q.Login, true, func(account source.Account) error {
			g := account.Grant
			news := g.String()
			if news == u.Grant.String() {
				news = ""
			}
			_, err := a.keepUser(s.Name, learn, g, news)
			return err
		})
		if errors.Is(err, source.ErrDenied) {
			learn.Hash = new("")
			_, _ = a.keepUser(s.Name, learn, auth.Grant{}, "its password counts no longer") // else the next login asks again
		}
		return nil, err
	})
	if silent {
		return nil
	}
	select {
	case r := <-done:
		if errors.Is(r.Err, source.ErrDenied) {
			return fmt.Errorf("%w: %w", auth.ErrProof, r.Err)
		}
	case <-time.After(recheckWait):
	}
	return nil
}
