package backend

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/atomicfile"
)

const (
	maxBindRecords      = 50_000
	maxRefusedPasswords = 8 // per account
)

// BindTracker records this node's failed LDAP binds for each account, so that the node can stop binding
// before the directory locks the account. It outlives configuration changes. The zero value is ready for use.
type BindTracker struct {
	// File is the path at which the service account's last refusal is kept across restarts, or "" for none.
	File string

	mu      sync.Mutex
	key     []byte
	records map[string]*bindRecord
	// refusalsClearedAt is the time, in Unix nanoseconds, before which refusals of passwords are ignored.
	refusalsClearedAt atomic.Int64
}

// passwordDigest is an HMAC that identifies a password. Its key never leaves the process.
type passwordDigest [sha256.Size]byte

// bindRecord is the bind history of one account on this node.
type bindRecord struct {
	refs int           // active calls of withRecord; guarded by BindTracker.mu
	lock chan struct{} // guards the other fields, so an account's binds run one at a time

	failures    int // since the last success or quiet period
	lastFailure time.Time
	seen        accountState
	accepted    passwordDigest
	refused     []refusedPassword
	fileLoaded  bool // BindTracker.File has been read
}

type refusedPassword struct {
	password passwordDigest
	at       time.Time
	err      error
}

// accountState is the lockout-related state in an account's LDAP entry. What the directory hides is zero.
type accountState struct {
	passwordVersion string // changes with the password
	entryVersion    string // changes with any attribute
	failures        int
	lastFailure     time.Time
	locked          bool // the lock may already have expired
}

// lockoutPolicy is the directory's lockout policy, as the operator configured it on this node.
type lockoutPolicy struct {
	maxFailures int // 0 means unlimited
	window      time.Duration
}

// quietPeriod returns how long an account must have no failed bind for the directory to reset its count.
// Active Directory measures from the last failure, so a simple rate limit would still lock the account.
func (p lockoutPolicy) quietPeriod() time.Duration { return p.window + p.window/10 }

// nextServiceRetry returns when a refused service account password may be tried again. All nodes share that
// password and choose the same times, because staggered retries would leave no quiet period.
func (p lockoutPolicy) nextServiceRetry(failed time.Time) time.Time {
	return failed.Add(p.quietPeriod()).Truncate(2 * p.window).Add(2 * p.window)
}

func (m *BindTracker) digest(parts ...string) passwordDigest {
	m.mu.Lock()
	if m.key == nil {
		m.key = []byte(rand.Text())
	}
	mac := hmac.New(sha256.New, m.key)
	m.mu.Unlock()
	_, _ = fmt.Fprintf(mac, "%q", parts) // writing to a hash never fails
	return passwordDigest(mac.Sum(nil))
}

// withRecord calls do with an account's record locked. It returns auth.ErrBusy if ctx ends first.
func (m *BindTracker) withRecord(ctx context.Context, account string, do func(*bindRecord) error) error {
	m.mu.Lock()
	r := m.records[account]
	if r == nil {
		m.evictIfFull()
		r = &bindRecord{lock: make(chan struct{}, 1)}
		m.records[account] = r
	}
	r.refs++
	m.mu.Unlock()
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		r.refs--
	}()
	if !lockContext(ctx, r.lock) {
		return auth.ErrBusy
	}
	defer func() { <-r.lock }()
	if account != serviceAccountKey {
		r.refused = slices.DeleteFunc(r.refused, func(old refusedPassword) bool { return old.at.UnixNano() < m.refusalsClearedAt.Load() })
	}
	return do(r)
}

// clearRefusals allows retries of user passwords refused in an outage. The failures still count.
func (m *BindTracker) clearRefusals() { m.refusalsClearedAt.Store(time.Now().UnixNano()) }

// evictIfFull deletes, from a sample, the record with the fewest failures if there are maxBindRecords. So a
// flood of made-up names cannot evict an account that is at its limit. The caller holds m.mu.
func (m *BindTracker) evictIfFull() {
	if m.records == nil {
		m.records = map[string]*bindRecord{}
	}
	if len(m.records) < maxBindRecords {
		return
	}
	var least *bindRecord
	name, sample := "", 32
	for account, r := range m.records {
		if r.refs > 0 || account == serviceAccountKey {
			continue
		}
		if least == nil || r.failures < least.failures || r.failures == least.failures && r.lastFailure.Before(least.lastFailure) {
			least, name = r, account
		}
		if sample--; sample == 0 {
			break
		}
	}
	delete(m.records, name)
}

// errWrongPassword is a refusal that the directory counts, and repeats until the password changes.
var errWrongPassword = fmt.Errorf("%w", ErrDenied)

// bindAttempt is one bind as a user. readState is called before the bind, and with again set after a refusal.
type bindAttempt struct {
	lockoutPolicy
	password  passwordDigest
	readState func(again bool) (accountState, error)
	bind      func() error
}

// tryBind binds and records the result, unless the password is known to be wrong or another failure could
// lock the account. The password that last succeeded is always tried.
func (r *bindRecord) tryBind(a bindAttempt) error {
	now, err := a.readState(false)
	if err != nil {
		return err
	}
	r.refresh(now, a.lockoutPolicy)
	trusted := a.password == r.accepted
	if !trusted {
		if err := r.checkMayBind(a); err != nil {
			return err
		}
	}
	err = a.bind()
	switch {
	case err == nil:
		r.accepted, r.failures = a.password, 0
		r.forgetRefusal(a.password)
	case errors.Is(err, ErrAccountDenied): // not counted by the directory
	case errors.Is(err, ErrDenied):
		r.recordRefusal(a, err)
	case !trusted: // the response was lost, and may have been a refusal
		r.failures, r.lastFailure = r.failures+1, time.Now()
	}
	return err
}

// refresh stores the account's current state, and drops failures and refusals that are outdated or expired.
func (r *bindRecord) refresh(now accountState, p lockoutPolicy) {
	switch {
	case now.passwordVersion != r.seen.passwordVersion:
		r.refused, r.accepted, r.failures = nil, passwordDigest{}, 0
	case now.passwordVersion == "" && now.entryVersion != r.seen.entryVersion:
		r.refused = nil
	}
	if time.Since(r.lastFailure) >= p.quietPeriod() || r.seen.failures > 0 && now.failures == 0 {
		r.failures = 0
	}
	r.seen = now
}

// checkMayBind returns an error if the password was refused recently, or the account is at its failure limit.
func (r *bindRecord) checkMayBind(a bindAttempt) error {
	// Some directories never reset their count, so retries of a stale password must stay below the limit.
	nearLimit := a.maxFailures > 0 && r.seen.failures >= max(a.maxFailures-1, 1)
	for _, old := range r.refused {
		if old.password == a.password && (nearLimit || time.Since(old.at) < a.quietPeriod()) {
			return fmt.Errorf("%w; not tried again, to protect the account from lockout", old.err)
		}
	}
	return r.checkFailureLimit(a.lockoutPolicy)
}

// checkFailureLimit returns auth.ErrWithheld while the account has too many failures to try a new password.
func (r *bindRecord) checkFailureLimit(p lockoutPolicy) error {
	// The directory's own count includes the failures at other nodes, and those before a restart.
	for _, count := range []accountState{{failures: r.failures, lastFailure: r.lastFailure}, r.seen} {
		if until := count.lastFailure.Add(p.quietPeriod()); p.maxFailures > 0 && count.failures >= p.maxFailures && time.Now().Before(until) {
			return errorOfKind(auth.ErrWithheld, "the account has %d failed logins: to protect it from lockout, no new password is tried until %s (max_failures, lockout_window)",
				count.failures, until.UTC().Format(time.RFC3339))
		}
	}
	return nil
}

func (r *bindRecord) recordRefusal(a bindAttempt, err error) {
	r.failures, r.lastFailure = r.failures+1, time.Now()
	if a.password == r.accepted {
		r.accepted = passwordDigest{}
	}
	// The failure itself changes the entry, which must not be mistaken for a password change.
	if after, err := a.readState(true); err == nil && after.passwordVersion == r.seen.passwordVersion {
		r.seen = after
	}
	// A locked account refuses the right password too.
	if r.forgetRefusal(a.password); errors.Is(err, errWrongPassword) && !r.seen.locked {
		r.refused = append(r.refused[max(0, len(r.refused)+1-maxRefusedPasswords):], refusedPassword{a.password, r.lastFailure, err})
	}
}

func (r *bindRecord) forgetRefusal(password passwordDigest) {
	r.refused = slices.DeleteFunc(r.refused, func(old refusedPassword) bool { return old.password == password })
}

// serviceAccountKey is the key of bind_dn's record in BindTracker. It cannot collide with a user's key.
const serviceAccountKey = "service"

// errServiceAccount means that bind_dn cannot log in. Trying another server of the directory would not help.
var errServiceAccount = errors.New("bind_dn cannot log in")

// tryServiceBind binds as the service account, unless that password was refused and no retry is due yet.
func (r *bindRecord) tryServiceBind(p lockoutPolicy, password passwordDigest, bind func() error) error {
	if len(r.refused) > 0 && r.refused[0].password == password && time.Now().Before(p.nextServiceRetry(r.refused[0].at)) {
		return r.refused[0].err
	}
	err := bind()
	if errors.Is(err, ErrDenied) {
		now := time.Now()
		// ErrDenied is not wrapped, because the refusal says nothing about the user who is logging in.
		err = errorOfKind(errServiceAccount, "bind_dn cannot log in (%v): check it and password_file; to protect the account from lockout, the next try is when that file changes, or at %s",
			err, p.nextServiceRetry(now).UTC().Format(time.RFC3339))
		r.refused = []refusedPassword{{password, now, err}}
	}
	return err
}

// savedRefusal is the JSON content of BindTracker.File. It contains nothing derived from the password.
type savedRefusal struct {
	// Account consists of the server's URL, bind_dn and the modification time of password_file.
	Account string    `json:"account"`
	At      time.Time `json:"at"`
	Reason  string    `json:"reason"`
}

// tryServiceBind wraps bindRecord.tryServiceBind to keep the last refusal in m.File, so that a restart does
// not cost the account another failed bind. File errors are ignored, as that bind is their only cost.
func (m *BindTracker) tryServiceBind(r *bindRecord, p lockoutPolicy, account, password string, bind func() error) error {
	key := m.digest(account, password)
	if len(r.refused) == 0 && !r.fileLoaded {
		var last savedRefusal
		if text, err := os.ReadFile(m.File); err == nil && json.Unmarshal(text, &last) == nil && last.Account == account && !last.At.After(time.Now()) {
			r.refused = []refusedPassword{{key, last.At, errorOfKind(errServiceAccount, "%s", last.Reason)}}
		}
		r.fileLoaded = true
	}
	tried := false
	err := r.tryServiceBind(p, key, func() error { tried = true; return bind() })
	if tried && err != nil && len(r.refused) > 0 && m.File != "" && r.refused[0].password == key {
		if text, err := json.Marshal(savedRefusal{account, r.refused[0].at, r.refused[0].err.Error()}); err == nil {
			_ = atomicfile.Write(m.File, 0o600, text)
		}
	}
	return err
}

// LockoutStatus describes whether a node is withholding an account's LDAP binds to prevent its lockout.
type LockoutStatus struct {
	Reason string `json:"reason,omitempty"` // why binds are withheld; "" if they are not
	// Exempt is true if the password is the one that last succeeded, which is still tried. For a login
	// without a password, it is true if the node knows such a password.
	Exempt bool `json:"exempt,omitempty"`
}

// CheckLockout reports whether a login would be withheld to prevent a lockout. It never binds as the user.
func (g *Backend) CheckLockout(ctx context.Context, l Login) (h LockoutStatus, err error) {
	if g.lockout == nil {
		return h, nil
	}
	err = g.call(ctx, true, func(ctx context.Context) (_ Account, err error) {
		h, err = g.lockout(ctx, l)
		return Account{}, err
	}, func(Account) error { return nil })
	return h, err
}

// lockoutStatus evaluates the bind records that bindByName and bindEntry keep, without changing them.
func (d *ldapBackend) lockoutStatus(ctx context.Context, l Login) (h LockoutStatus, err error) {
	inspect := func(account, boundAs string, now accountState) error {
		return d.binds.withRecord(ctx, account, func(r *bindRecord) error {
			// Update a copy, because now may be older than what a concurrent login has seen.
			view := bindRecord{failures: r.failures, lastFailure: r.lastFailure, seen: r.seen, accepted: r.accepted}
			view.refresh(now, d.policy)
			h = LockoutStatus{}
			if err := view.checkFailureLimit(d.policy); err != nil {
				h.Reason = err.Error()
				h.Exempt = view.accepted != passwordDigest{} && (len(l.Password) == 0 || view.accepted == d.binds.digest(d.URL, boundAs, string(l.Password)))
			}
			return nil
		})
	}
	if strings.Contains(d.BindDN, "%u") {
		for _, n := range d.bindNames(l.User) {
			if err := inspect("name "+n.account, strings.ToLower(n.bind), accountState{}); err != nil || h.Reason == "" || h.Exempt {
				return h, err
			}
		}
		return h, nil
	}
	_, err = d.onAnyServer(ctx, func(c ldapConn) (Account, error) {
		if err := d.bindService(ctx, c); err != nil {
			return Account{}, err
		}
		u, err := d.resolveUser(c, l.User)
		if err != nil {
			return Account{}, err
		}
		dn := strings.ToLower(u.DN)
		return Account{}, inspect("dn "+dn, dn, u.state())
	})
	return h, err
}
