package backend

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/iolock"
)

// A proxy without a route, or an emptied user table, refuses every login. It also passes the probe, which
// expects a refusal. So before a known user loses access, other known users are checked: if the backend
// accepts one of them, the refusal is real. Only credentials that the backend has accepted before are used
// and counted, so wrong passwords cannot cause it to be marked down.

const (
	// minRefusedUsers is how many known users must be refused, with none accepted, to count as an outage.
	minRefusedUsers = 3
	// SampleSize is how many recent users, and how many connected ones, a node rechecks to detect an outage.
	SampleSize = 8
	// outageLoginInterval spaces out new logins during an outage, when they do not count as guesses.
	outageLoginInterval = time.Second
)

// ErrRefusesAll means that a backend counts as down because it refused several known users and accepted none.
var ErrRefusesAll = errors.New("it refuses all known users; if that is intended, run mqcluster source test with a user that it still accepts, or remove it from auth.sources.order")

// Sample is the result of rechecking known users at a backend: whether it accepted one, or which it refused.
type Sample struct {
	Accepted bool     `json:"accepted,omitempty"`
	Refused  []string `json:"refused,omitempty"`
}

// outageDetector tracks a backend's responses for known users, to detect that it refuses all of them.
type outageDetector struct {
	sampling iolock.Mutex // concurrent refusals share one sample

	mu           sync.Mutex
	recent       []Login         // the latest successful logins, one per user
	lastAccepted time.Time       // when the last successful request began
	refused      map[string]bool // known users that the latest sample since then found refused
	lastTried    time.Time       // when a new login was last sent during an outage
}

// err returns ErrRefusesAll during an outage, and otherwise nil.
func (r *outageDetector) err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.refused) >= minRefusedUsers {
		return ErrRefusesAll
	}
	return nil
}

// refusesAll is outageDetector.err, with the remedy for a service whose passwords are valid for one login only.
func (g *Backend) refusesAll() error {
	err := g.outage.err()
	if err != nil && g.Name == auth.FromHTTP {
		return fmt.Errorf("%w; if the devices' passwords expire, set auth.sources.http.per_connection", err)
	}
	return err
}

// allowLogin rate-limits new logins during an outage. Some must pass, because an accepted one ends it.
func (r *outageDetector) allowLogin() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.refused) < minRefusedUsers {
		return true
	}
	if time.Since(r.lastTried) < outageLoginInterval {
		return false
	}
	r.lastTried = time.Now()
	return true
}

// RememberLogin keeps a successful login, including its password, for SampleKnownUsers.
func (g *Backend) RememberLogin(l Login) {
	if g.PerConnection {
		return
	}
	r := &g.outage
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recent = slices.DeleteFunc(r.recent, func(old Login) bool { return old.User == l.User })
	if r.recent = append(r.recent, l); len(r.recent) > SampleSize {
		r.recent = slices.Delete(r.recent, 0, 1)
	}
}

// SampleKnownUsers retries the remembered logins and the given ones until the backend accepts one. For a
// login without a password, it looks the user up.
func (g *Backend) SampleKnownUsers(ctx context.Context, connected []Login) (s Sample) {
	byUser := map[string]Login{} // random order keeps the same slow refusals from always using up ctx
	g.outage.mu.Lock()
	for _, l := range slices.Concat(connected, g.outage.recent) {
		byUser[l.User] = l
	}
	g.outage.mu.Unlock()
	for user, l := range byUser {
		if ctx.Err() != nil {
			break
		}
		// A request that ctx cut short would count as a failure of the backend.
		err := g.callAboutUser(context.WithoutCancel(ctx), false, func(ctx context.Context) (Account, error) {
			if l.Password == nil && g.CanLookup() {
				return g.lookup(ctx, user)
			}
			return g.check(ctx, l)
		}, func(Account) error { return nil })
		if err == nil {
			return Sample{Accepted: true}
		}
		if mayBeOutage(err) || errors.Is(err, ErrRefusesAll) {
			s.Refused = append(s.Refused, user)
		}
	}
	return s
}

// mayBeOutage reports whether err is a refusal that a broken backend could also give. A backend that reports
// an account as disabled, locked or expired has found the account, so it works. So does one whose answer
// cannot be applied, because it has just passed a probe.
func mayBeOutage(err error) bool {
	return errors.Is(err, errNoSuchUser) || errors.Is(err, ErrDenied) && !errors.Is(err, ErrAccountDenied) && !errors.Is(err, auth.ErrAnswer)
}

// VerifyRefusal returns refusal, the backend's response for a known user, if it is genuine, or
// auth.ErrUnavailable if the backend refuses everyone. sample checks the cluster's connected and recent
// users, and may block. Only those count towards an outage; otherwise, revoked devices that wake up one after
// another would be mistaken for one, and be admitted.
func (g *Backend) VerifyRefusal(refusal error, sample func() Sample) error {
	if !mayBeOutage(refusal) {
		return refusal
	}
	r, refusedAt := &g.outage, time.Now()
	acceptedSince := func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.lastAccepted.After(refusedAt)
	}
	r.sampling.Lock()
	defer r.sampling.Unlock()
	if r.err() == nil && !acceptedSince() {
		began, s := time.Now(), sample()
		if s.Accepted {
			g.recordAccepted(began)
		} else if !acceptedSince() {
			r.setRefused(s.Refused)
		}
	}
	if err := g.refusesAll(); err != nil {
		return g.wrapError(err)
	}
	return refusal
}

// ReviewOutage ends an ErrRefusesAll outage if the backend accepts a known user again, or if none of the
// refused users has any access left to protect.
func (g *Backend) ReviewOutage(hasAccess func(user string) bool, sample func() Sample) {
	r := &g.outage
	r.mu.Lock()
	refused := slices.Collect(maps.Keys(r.refused))
	r.mu.Unlock()
	if len(refused) < minRefusedUsers {
		return
	}
	if began := time.Now(); !slices.ContainsFunc(refused, hasAccess) || sample().Accepted {
		g.recordAccepted(began)
	}
}

func (r *outageDetector) setRefused(users []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refused = map[string]bool{} // samples must not add up, or successive revocations would look like an outage
	for _, user := range users {
		r.refused[user] = true
	}
}

// recordAccepted ends any ErrRefusesAll outage. began is the start time of the request that was accepted.
func (g *Backend) recordAccepted(began time.Time) {
	r := &g.outage
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.refused) >= minRefusedUsers && g.onRecovered != nil {
		g.onRecovered()
	}
	if r.refused = nil; began.After(r.lastAccepted) {
		r.lastAccepted = began
	}
}

// callAboutUser wraps call with outage detection. An acceptance ends an outage. During one, a refusal says
// nothing about the user and is returned as auth.ErrUnavailable.
func (g *Backend) callAboutUser(ctx context.Context, wait bool, query func(context.Context) (Account, error), onAccept func(Account) error) error {
	began, down := time.Now(), g.refusesAll()
	err := g.call(ctx, wait, query, func(a Account) error {
		g.recordAccepted(began)
		down = nil // a refusal by onAccept is not the backend's
		return onAccept(a)
	})
	if down != nil && mayBeOutage(err) {
		return g.wrapError(down)
	}
	return err
}
