package backend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/auth"
)

const (
	// maxProbeAge is how long after a passed probe the backend's acceptances are trusted without another one.
	maxProbeAge = time.Minute
	// idleProbeInterval is how often an idle backend is probed, so that the node's status shows its faults.
	idleProbeInterval = 5 * time.Minute
)

// Backend is the client of one authentication backend. It limits concurrent requests, and sends none while
// the backend is down or has not recently passed a probe (refused a made-up user). Only a failed probe marks
// it down; otherwise anyone who knows a user name that triggers an error could do so.
type Backend struct {
	Name string
	// PerConnection means that the backend is asked once for each connection, and that nothing of a login is stored.
	PerConnection bool

	check   func(context.Context, Login) (Account, error)
	lookup  func(context.Context, string) (Account, error)      // nil if the backend needs the password
	groups  func(context.Context, []string) (Account, error)    // set together with lookup
	lockout func(context.Context, Login) (LockoutStatus, error) // nil unless the backend is LDAP
	timeout time.Duration
	// slots is a semaphore that limits the concurrent requests.
	slots   chan struct{}
	probing chan struct{} // a lock that is held during a probe

	outage      outageDetector
	onRecovered func() // called when an ErrRefusesAll outage ends; may be nil

	mu           sync.Mutex
	inFlight     int       // number of requests
	lastProgress time.Time // the last response, or the first request after an idle period
	lastProbeOK  time.Time // when the last probe that the backend passed began
	suspect      bool      // a request has failed since lastProbeOK
	probeErr     error
	// failsForUnknown means that the backend has accepted a login while its probes ended with ErrUndecided.
	failsForUnknown bool
}

// New returns a Backend that runs at most requests calls of check at once, each limited to timeout.
func New(name string, check CheckFunc, requests int, timeout time.Duration) *Backend {
	return newBackend(name, func(ctx context.Context, l Login) (Account, error) {
		grant, err := check(ctx, l)
		return Account{Grant: grant}, err
	}, requests, timeout)
}

func newBackend(name string, check func(context.Context, Login) (Account, error), requests int, timeout time.Duration) *Backend {
	return &Backend{Name: name, check: check, timeout: timeout, slots: make(chan struct{}, requests), probing: make(chan struct{}, 1)}
}

// Authenticate checks a login and, if the backend accepts it, calls onAccept. That call still holds the
// request's slot, so the backend is queried no faster than its responses can be stored. With wait, it waits
// for a slot until ctx ends. The error is ErrDenied, auth.ErrBusy, auth.ErrUnavailable or that of onAccept.
func (g *Backend) Authenticate(ctx context.Context, l Login, wait bool, onAccept func(Account) error) error {
	if !wait && !g.outage.allowLogin() {
		return g.wrapError(ErrRefusesAll)
	}
	return g.callAboutUser(ctx, wait, func(ctx context.Context) (Account, error) { return g.check(ctx, l) }, onAccept)
}

// Lookup fetches a user's account without the password. It waits for a request slot until ctx ends. The error
// is ErrAccountDenied, ErrNoLookup, auth.ErrBusy or auth.ErrUnavailable.
func (g *Backend) Lookup(ctx context.Context, user string) (found Account, err error) {
	if !g.CanLookup() {
		return found, ErrNoLookup
	}
	err = g.callAboutUser(ctx, true, func(ctx context.Context) (Account, error) { return g.lookup(ctx, user) }, func(a Account) error {
		found = a
		return nil
	})
	return found, err
}

// FindGroups returns the role names of those of the named LDAP groups that exist. The directory ignores
// letter case, so their spelling may differ from names. The errors are those of Lookup.
func (g *Backend) FindGroups(ctx context.Context, names []string) (found []string, err error) {
	if g.groups == nil {
		return nil, ErrNoLookup
	}
	err = g.call(ctx, true, func(ctx context.Context) (Account, error) { return g.groups(ctx, names) }, func(a Account) error {
		found = a.Roles
		return nil
	})
	return found, err
}

// CanLookup reports whether the backend supports Lookup, which requires an LDAP service account.
func (g *Backend) CanLookup() bool { return g.lookup != nil }

// call takes a request slot, probes the backend if due, runs query, and passes its result to onSuccess.
func (g *Backend) call(ctx context.Context, wait bool, query func(context.Context) (Account, error), onSuccess func(Account) error) error {
	if err := unlessUndecided(g.lastProbeError()); err != nil {
		return g.wrapError(err)
	}
	waited, err := g.acquireSlot(ctx, wait)
	if err != nil {
		return err
	}
	defer func() { <-g.slots }()
	var account Account
	// Only an acceptance depends on a recent probe. A recheck asks first, so that a probe cannot make a refusal come too late.
	probeLast := wait && g.hasPassedProbe()
	if !probeLast {
		err = unlessUndecided(g.ensureProbed(ctx))
	}
	began := time.Now()
	if err == nil {
		err = g.runRequest(ctx, g.timeout-waited, func(ctx context.Context) (err error) {
			account, err = query(ctx)
			return err
		})
	}
	if err == nil && probeLast {
		err = unlessUndecided(g.ensureProbed(ctx))
	}
	// An answer that cannot be applied is about this user only if the backend still refuses a made-up one properly.
	if errors.Is(err, auth.ErrAnswer) || err == nil && g.noteAcceptanceIfUndecided() {
		err = cmp.Or(unlessUndecided(g.probeUnlessPassedSince(ctx, began)), err)
	}
	if down := g.lastProbeError(); err == nil && errors.Is(down, ErrAcceptsAll) {
		err = down // a probe detected it while this request was in flight
	}
	if err != nil {
		return g.wrapError(err)
	}
	return onSuccess(account)
}

func unlessUndecided(err error) error {
	if errors.Is(err, ErrUndecided) {
		return nil
	}
	return err
}

// noteAcceptanceIfUndecided reports whether the last probe ended with ErrUndecided, and if so lets such probes pass from
// now on. The caller must then probe again, because the backend may have recovered into accepting everybody.
func (g *Backend) noteAcceptanceIfUndecided() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	undecided := errors.Is(g.probeErr, ErrUndecided)
	g.failsForUnknown = g.failsForUnknown || undecided
	return undecided
}

// acquireSlot takes a request slot and returns the waiting time to deduct from the request's timeout. Without
// wait, it gives up after half the timeout. With wait, it blocks until ctx ends and deducts nothing.
func (g *Backend) acquireSlot(ctx context.Context, wait bool) (time.Duration, error) {
	began, full := time.Now(), time.After(g.timeout/2)
	if wait {
		full = nil
	}
	select {
	case g.slots <- struct{}{}:
		if wait {
			return 0, nil
		}
		return time.Since(began), nil
	case <-ctx.Done():
	case <-full:
		if g.isSilentFor(g.timeout / 3) {
			return 0, g.wrapError(errors.New("the backend is not responding"))
		}
	}
	return 0, auth.ErrBusy
}

// wrapError adds the backend's name to err, and auth.ErrUnavailable unless err is a refusal or auth.ErrBusy.
func (g *Backend) wrapError(err error) error {
	switch {
	case errors.Is(err, ErrDenied):
		return fmt.Errorf("authentication backend %s reports: %w", g.Name, err)
	case errors.Is(err, auth.ErrBusy):
		return fmt.Errorf("authentication backend %s: %w", g.Name, err)
	}
	return fmt.Errorf("%w: authentication backend %s: %w", auth.ErrUnavailable, g.Name, err)
}

// runRequest runs do with a timeout, and records whether the backend responded or needs a probe.
func (g *Backend) runRequest(ctx context.Context, timeout time.Duration, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	g.mu.Lock()
	if g.inFlight++; g.inFlight == 1 {
		g.lastProgress = time.Now()
	}
	g.mu.Unlock()
	err := do(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inFlight--
	switch {
	case err == nil, errors.Is(err, ErrDenied):
		g.lastProgress = time.Now()
		return err
	case errors.Is(err, auth.ErrBusy): // this node withheld the request, so the backend is not at fault
		return err
	}
	if g.suspect = true; ctx.Err() != nil && !errors.Is(err, ErrAcceptsAll) {
		return fmt.Errorf("no response within %v", g.timeout)
	}
	return err
}

// ensureProbed probes the backend unless it passed a probe within maxProbeAge. Concurrent logins share one.
func (g *Backend) ensureProbed(ctx context.Context) error {
	if known, err := g.cachedProbeResult(); known {
		return err
	}
	return g.probeUnlessKnown(ctx, g.cachedProbeResult)
}

// probeUnlessPassedSince probes the backend, unless it has passed a probe that began after since.
func (g *Backend) probeUnlessPassedSince(ctx context.Context, since time.Time) error {
	return g.probeUnlessKnown(ctx, func() (bool, error) {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.probeErr == nil && g.lastProbeOK.After(since), nil
	})
}

// probeUnlessKnown waits for any probe in progress, and then probes the backend unless result knows the outcome.
func (g *Backend) probeUnlessKnown(ctx context.Context, result func() (known bool, down error)) error {
	if !lockContext(ctx, g.probing) {
		return auth.ErrBusy
	}
	defer func() { <-g.probing }()
	if known, err := result(); known {
		return err
	}
	return g.probeLocked(context.WithoutCancel(ctx)) // a client's disconnect must not mark the backend down
}

func (g *Backend) hasPassedProbe() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.lastProbeOK.IsZero()
}

func (g *Backend) cachedProbeResult() (known bool, down error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.probeErr != nil || time.Since(g.lastProbeOK) < maxProbeAge, g.probeErr
}

// Probe tries to log in as a made-up user, and records the result. It returns an error if the backend is
// down, or if it accepts that user (ErrAcceptsAll).
func (g *Backend) Probe(ctx context.Context) error {
	if !lockContext(ctx, g.probing) {
		return auth.ErrBusy
	}
	defer func() { <-g.probing }()
	return g.probeLocked(ctx)
}

func (g *Backend) probeLocked(ctx context.Context) error {
	began := time.Now()
	err := g.runRequest(ctx, g.timeout, CheckFunc(func(ctx context.Context, l Login) (auth.Grant, error) {
		account, err := g.check(ctx, l)
		return account.Grant, err
	}).Probe)
	if errors.Is(err, auth.ErrBusy) {
		return err // no request was sent
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if err == nil {
		g.failsForUnknown = false
	} else if g.failsForUnknown {
		err = unlessUndecided(err)
	}
	if g.probeErr, g.suspect = err, err != nil; err == nil {
		g.lastProbeOK = began
	}
	return err
}

// lockContext takes a lock, which is a channel of capacity one. It returns false if ctx ends first.
func lockContext(ctx context.Context, lock chan<- struct{}) bool {
	select {
	case lock <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// NeedsProbe reports whether a Probe is due: initially, after a failed request, and every idleProbeInterval.
func (g *Backend) NeedsProbe() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.suspect || time.Since(g.lastProbeOK) >= idleProbeInterval
}

// DownReason returns the error of the last Probe, or ErrRefusesAll, or nil if the backend is usable.
func (g *Backend) DownReason() error { return cmp.Or(g.lastProbeError(), g.refusesAll()) }

func (g *Backend) lastProbeError() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.probeErr
}

// isSilentFor reports whether requests have been in flight for at least d without any response.
func (g *Backend) isSilentFor(d time.Duration) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.inFlight > 0 && time.Since(g.lastProgress) >= d
}
