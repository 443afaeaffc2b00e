package login

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/cluster"
	"github.com/mqcluster/mqcluster/config"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/moment"
	"github.com/mqcluster/mqcluster/internal/problems"
	"github.com/mqcluster/mqcluster/login/backend"
	"github.com/mqcluster/mqcluster/mqtt/tenancy"
)

// A backend's response is cached for auth.sources.remember. After that the backend is queried again, for
// logins and open connections alike. While it is unavailable, the cached response is used up to max_age.

// recheckRetryDelay is the longest delay before a connection's failed backend recheck is repeated.
const recheckRetryDelay = 30 * time.Second

// errPasswordNeeded refuses a connection whose backend recheck is due but needs a password that it lacks.
var errPasswordNeeded = errors.New("the user's authentication backend cannot be queried without the password")

// errGrantNotStored ends an access whose permissions the backend has changed, because the old ones would otherwise stay.
var errGrantNotStored = errors.New("the authentication backend has changed the permissions, and they could not be stored")

// responseTTL returns how long a backend's response is used without querying the backend again.
func responseTTL(c *config.Sources) time.Duration {
	if c.MaxAge > 0 {
		return min(c.Remember, c.MaxAge)
	}
	return c.Remember
}

// RecheckUsers queries the backends about connected users whose cached response has expired, and disconnects
// those that have lost access. It is a periodic task.
func (b *Backends) RecheckUsers(ctx context.Context) {
	c, now := &b.cfg().Auth.Sources, time.Now()
	if len(c.Order) == 0 {
		return
	}
	// If remember is 0, every login queries the backend, but rechecks of connections are still spaced out.
	pause := cmp.Or(min(responseTTL(c), recheckRetryDelay), recheckRetryDelay)
	var checks errgroup.Group
	checks.SetLimit(max(1, c.Requests/2)) // the other half is for logins
	for p, e := range b.conns.startRechecks(now.Add(-responseTTL(c)), now.Add(-pause), now) {
		if ctx.Err() != nil {
			break
		}
		checks.Go(func() error {
			confirmed, err := b.confirmAccess(ctx, e)
			if errors.Is(err, auth.ErrAnswer) { // The device may not try again, so no login would report it.
				b.reportRecheck(problems.UnusableAnswer, e, err)
			}
			if lost, end := b.conns.finishRecheck(p, confirmed, err); end && ctx.Err() == nil {
				b.disconnect(lost)
			}
			return nil
		})
	}
	_ = checks.Wait() // none fails
}

// confirmAccess rechecks a login at the user's backend, unless the cached response is recent. It returns when
// the backend last accepted the login, and an error if the client has no access.
func (b *Backends) confirmAccess(ctx context.Context, e authResult) (time.Time, error) {
	s, c := b.backendOf(e.user), &b.cfg().Auth.Sources
	if s == nil || s.PerConnection || e.passwordID == 0 && !s.CanLookup() {
		return time.Now(), nil
	}
	record := b.storedAnswer(e)
	if errors.Is(s.DownReason(), backend.ErrAcceptsAll) && e.passwordID != 0 && record.GetPasswords() == nil {
		// Below feature level 13, passwords were stored without a probe, so anyone may have set this one.
		return e.confirmed, fmt.Errorf("%w: authentication backend %s: %w", auth.ErrUnavailable, s.Name, backend.ErrAcceptsAll)
	}
	accepted, maxAgeFrom := lastConfirmations(record, e, b.store.Wall)
	if e.login != nil && record.GetName() != "" && storesPerClient(s.Name) { // The answer was for any client of the user.
		accepted, maxAgeFrom = e.confirmed, accepted
	}
	expired := hasExpired(passwordExpiry(record, e.passwordID), time.Now())
	// A time from the Raft log can be slightly ahead of this node's clock, which must not count as recent if remember is 0.
	if max(time.Since(accepted), 0) < responseTTL(c) && record.GetOrigin().GetRefusal() == "" && !expired && !b.mayBeSuperseded(s, accepted) {
		return accepted, nil
	}
	if e.login == nil && !s.CanLookup() {
		return accepted, errPasswordNeeded
	}
	if why := record.GetOrigin().GetRefusal(); why != "" && !b.guard.throttle.AskAboutRefused(e.user) {
		return accepted, fmt.Errorf("%w: %s", auth.ErrSource, why)
	}
	err, reportAs := s.DownReason(), authResult{} // An outage is reported once, and not for each client.
	if err == nil || errors.Is(err, backend.ErrUndecided) {
		reportAs = e
		if err = b.awaitRecheck(ctx, s, e); ctx.Err() != nil {
			return accepted, context.Cause(ctx)
		}
	}
	switch {
	case err == nil:
		return time.Now(), nil
	case errors.Is(err, backend.ErrDenied):
		return accepted, fmt.Errorf("%w: %w", auth.ErrSource, err)
	case errors.Is(err, errGrantNotStored):
		return accepted, fmt.Errorf("%w: %w", auth.ErrUnavailable, err)
	case s.Name == auth.FromLDAP && e.login != nil && hasNewerPassword(record, e.passwordID):
		return accepted, fmt.Errorf("%w: the user has a newer password, and authentication backend %s cannot confirm this one: %s", auth.ErrUnavailable, s.Name, err.Error())
	case expired:
		return accepted, fmt.Errorf("%w: the last response from authentication backend %s has expired: %s", auth.ErrUnavailable, s.Name, err.Error())
	case c.MaxAge > 0 && time.Since(maxAgeFrom) >= c.MaxAge:
		return accepted, fmt.Errorf("%w: authentication backend %s has not confirmed the user for longer than auth.sources.max_age (%v): %s", auth.ErrUnavailable, s.Name, c.MaxAge, err.Error())
	}
	b.reportRecheck(problems.RecheckFailed, reportAs, fmt.Errorf("%s: %w", s.Name, err))
	return accepted, nil
}

// reportRecheck records the error of a recheck as a problem of the login e.
func (b *Backends) reportRecheck(reason string, e authResult, err error) {
	r := problems.Report{Reason: reason, User: e.user, Detail: []any{"err", err}, Line: "failed to recheck a login"}
	if e.login != nil {
		tenant := b.store.Policy().TenantOfName(e.user)
		address, _ := netip.ParseAddr(e.login.Address) // It was formatted from an address.
		r.Client, r.Source = tenancy.ClientID(tenant, e.login.ClientID), problems.Source(address).String()
	}
	r.More = []any{"client", r.Client, "user", r.User}
	b.guard.problems.Record(r)
}

// lastConfirmations returns when the backend last accepted this login, and the time from which max_age
// counts. For the newest password, the latter is the account's last confirmation for any client.
func lastConfirmations(u *logpb.User, e authResult, wall func(int64) time.Time) (accepted, maxAgeFrom time.Time) {
	account := wall(u.GetCheckedAt())
	accepted = account
	if e.login != nil && len(u.GetPasswords()) > 0 {
		accepted = time.Time{} // if the password was evicted by newer ones, only the connection knows
		if i := slices.IndexFunc(u.Passwords, func(p *logpb.Password) bool { return p.Id == e.passwordID }); i >= 0 {
			if accepted = wall(u.Passwords[i].CheckedAt); i == 0 {
				maxAgeFrom = account
			}
		}
	}
	accepted = later(accepted, e.confirmed)
	return accepted, later(accepted, maxAgeFrom)
}

// hasNewerPassword reports whether u has a valid password newer than this ID, as after a change in LDAP.
func hasNewerPassword(u *logpb.User, password uint64) bool {
	return slices.ContainsFunc(u.GetPasswords(), func(p *logpb.Password) bool { return p.Hash != "" && p.Id > password })
}

// passwordExpiry returns the expiry time that the backend set for this password ID, or the zero time.
func passwordExpiry(u *logpb.User, password uint64) time.Time {
	for _, p := range u.GetPasswords() {
		if p.Id == password && p.ExpiresAt != 0 {
			return time.UnixMilli(p.ExpiresAt)
		}
	}
	return time.Time{}
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// pendingRefusal has the result of enforceRefusal once done is closed.
type pendingRefusal struct {
	done chan struct{}
	err  error
}

// awaitRecheck asks the backend about a login again, and waits up to auth.sources.timeout for its answer. The request
// outlives a login that stops waiting, so a late refusal still closes the connection. After a refusal that arrives in
// time, it also waits for the check whether the backend refuses everyone, which has its own limit.
func (b *Backends) awaitRecheck(ctx context.Context, s *backend.Backend, e authResult) error {
	key, timeout := fmt.Sprintf("again %t %d %q", e.login != nil, e.passwordID, e.user), b.cfg().Auth.Sources.Timeout
	if e.login != nil && s.Name == auth.FromHTTP {
		key += b.loginKeyOf(e)
	}
	answer := b.inFlight.DoChan(key, func() (any, error) {
		policy := b.store.Policy()
		u, _ := policy.User(e.user)
		u = e.asClient(policy, u)
		err := b.recheckUser(s, u, e)
		if !errors.Is(err, backend.ErrDenied) {
			return nil, err
		}
		refusal := &pendingRefusal{done: make(chan struct{})}
		go func() {
			defer close(refusal.done)
			refusal.err = b.enforceRefusal(s, u, e, err)
		}()
		return refusal, nil
	})
	select {
	case r := <-answer:
		if refusal, refused := r.Val.(*pendingRefusal); refused {
			<-refusal.done
			return refusal.err
		}
		return r.Err
	case <-time.After(timeout):
		return fmt.Errorf("no response within %v", timeout)
	case <-ctx.Done():
		return ctx.Err()
	}
}

// recheckUser queries the backend about a stored user, and proposes a confirmation if it is accepted.
func (b *Backends) recheckUser(s *backend.Backend, u auth.User, e authResult) error {
	keep := func(account backend.Account) error {
		if account.Name != "" && !strings.EqualFold(account.Name, u.Name) {
			return fmt.Errorf("%w: the name now belongs to %q", backend.ErrDenied, account.Name)
		}
		if _, err := b.tenantOfAccount(s.Name, u.Name, account); err != nil {
			return err
		}
		learn, auditDetail := newUserLearn(u, s.Name, account.Grant), describeGrant(&account.Grant)
		if e.login != nil {
			learn.Confirm, learn.ExpiresAt = e.passwordID, moment.ToMillis(account.Expires)
		}
		if e.login != nil && storesPerClient(s.Name) {
			learn.Client = new(b.loginKeyOf(e))
		}
		unchanged := u.Grant != nil && account.Equal(u.Grant)
		if unchanged && u.Refusal == "" {
			auditDetail = ""
		}
		_, err := b.proposeUserLearn(u.Tenant, learn, auditDetail)
		if err != nil && !unchanged && !b.hasGrant(e, &account.Grant) {
			return fmt.Errorf("%w: %s", errGrantNotStored, err.Error())
		}
		return err
	}
	if e.login != nil {
		return s.Authenticate(b.ctx, *e.login, true, keep)
	}
	account, err := s.Lookup(b.ctx, u.Name)
	if err != nil {
		return err
	}
	return keep(account)
}

// hasGrant reports whether g is stored for a login, as it is if another node has just received the same answer.
func (b *Backends) hasGrant(e authResult, g *auth.Grant) bool {
	policy := b.store.Policy()
	u, _ := policy.User(e.user)
	stored := e.asClient(policy, u).Grant
	return stored != nil && stored.Equal(g)
}

// enforceRefusal proposes to refuse the account or to remove one password, unless the backend refuses everyone. It returns
// the result of verifyRefusal.
func (b *Backends) enforceRefusal(s *backend.Backend, u auth.User, e authResult, refusal error) error {
	err := b.verifyRefusal(s, u.Name, refusal)
	switch {
	case !errors.Is(err, backend.ErrDenied):
	case e.login == nil || isAccountRefusal(u, e.login.User, err):
		b.storeRefusal(u, err)
	default:
		b.dropPassword(s, u, e)
	}
	return err
}

// isAccountRefusal reports whether err refuses the user's whole account, and not just a password or an alias.
func isAccountRefusal(u auth.User, loginName string, err error) bool {
	return errors.Is(err, backend.ErrAccountDenied) && strings.EqualFold(loginName, u.Name)
}

// storeRefusal proposes to withdraw the passwords, roles and rules of a user whose account the backend
// refuses. If the proposal fails, the next login or recheck queries the backend again.
func (b *Backends) storeRefusal(u auth.User, why error) {
	learn, reason := newUserLearn(u, u.Source, auth.Grant{}), auth.Shorten(why.Error(), 400)
	learn.Hash, learn.Origin.Refusal = new(""), reason
	// Propose only a change, so that a client that keeps retrying does not fill the Raft log.
	if u.Hash != "" || u.Refusal == "" {
		_, _ = b.proposeUserLearn(u.Tenant, learn, "its access has ended: "+reason)
	}
}

// dropPassword proposes to withdraw a password that the backend has refused, unless the user changed
// meanwhile. The roles and rules go with the last password, unless lookups can keep them current.
func (b *Backends) dropPassword(s *backend.Backend, queried auth.User, e authResult) {
	u, _ := b.findUser(queried.Name, e.login.ClientID)
	valid := u.ValidPasswords()
	if u.Version != queried.Version || !slices.ContainsFunc(valid, func(p auth.Password) bool { return p.ID == e.passwordID }) {
		return
	}
	grant := *u.Grant
	if len(valid) == 1 && !s.CanLookup() {
		grant = auth.Grant{}
	}
	learn := newUserLearn(u, u.Source, grant)
	if learn.Drop = e.passwordID; u.PerClient {
		learn.Client = new(b.loginKeyOf(e))
	}
	_, _ = b.proposeUserLearn(u.Tenant, learn, "a password is no longer valid") // after a failure, the next login rechecks
}

// verifyRefusal returns a backend's refusal of a known user unchanged, or auth.ErrUnavailable if the backend
// turns out to refuse everyone. user is "" if the client has not proved to be that user.
func (b *Backends) verifyRefusal(s *backend.Backend, user string, refusal error) error {
	if errors.Is(refusal, auth.ErrTenant) {
		return refusal // The backend itself has accepted the user.
	}
	if b.cfg().Auth.Sources.Remember == 0 {
		return refusal // The operator wants the backend to decide every login.
	}
	if user != "" && !b.hasAccess(s, user) {
		return refusal // it has been refused before
	}
	return s.VerifyRefusal(refusal, func() backend.Sample { return b.sampleCluster(b.ctx, s) })
}

// ReviewOutages checks whether backends that refused all known users have recovered. It is a periodic task.
func (b *Backends) ReviewOutages(ctx context.Context) {
	for _, s := range b.active() {
		s.ReviewOutage(func(user string) bool { return b.hasAccess(s, user) }, func() backend.Sample { return b.sampleCluster(ctx, s) })
	}
}

// hasAccess reports whether the user belongs to backend s, and would be admitted on its last stored response.
func (b *Backends) hasAccess(s *backend.Backend, name string) bool {
	policy := b.store.Policy()
	u, _ := policy.Find(name)
	return u.Source == s.Name && u.Refusal == "" && !u.Disabled && (policy.HasPassword(u) || s.CanLookup())
}

// sampleCluster rechecks known users at a backend until it accepts one: first this node's and then, because
// those may all be revoked, the other nodes'. A node that does not respond adds nothing.
func (b *Backends) sampleCluster(ctx context.Context, s *backend.Backend) backend.Sample {
	sample := b.sampleNode(ctx, s)
	if sample.Accepted {
		return sample
	}
	ctx, cancel := context.WithTimeout(ctx, b.cfg().Auth.Sources.Timeout)
	defer cancel()
	for _, answer := range b.sampleRPC.CallAllUp(ctx, s.Name) {
		sample.Accepted = sample.Accepted || answer.Out.Accepted
		sample.Refused = append(sample.Refused, answer.Out.Refused...)
	}
	return sample
}

// serveSample is the RPC handler that runs sampleNode if the caller is another node.
func (b *Backends) serveSample(ctx context.Context, backendName string) (backend.Sample, error) {
	caller := cluster.Caller(ctx)
	byPeer := caller != "" && caller != b.cluster.Node() // this node has already checked its own users
	if s := b.activeNamed(backendName); s != nil && byPeer && !s.PerConnection {
		return b.sampleNode(ctx, s), nil
	}
	return backend.Sample{}, nil
}

// sampleNode rechecks some of this node's connected and recent users at a backend, to detect an outage. It
// reports refused users by their canonical names, so that two spellings count once.
func (b *Backends) sampleNode(ctx context.Context, s *backend.Backend) backend.Sample {
	ctx, cancel := context.WithTimeout(ctx, b.cfg().Auth.Sources.Timeout/2)
	defer cancel()
	sample := s.SampleKnownUsers(ctx, b.conns.sampleLogins(func(e authResult) bool {
		return (e.login != nil || s.CanLookup()) && b.hasAccess(s, e.user)
	}))
	sample.Refused = slices.DeleteFunc(sample.Refused, func(name string) bool { return !b.hasAccess(s, name) })
	for i, name := range sample.Refused {
		u, _ := b.store.Policy().Find(name)
		sample.Refused[i] = u.Name
	}
	return sample
}
