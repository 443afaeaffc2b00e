package auth

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// ThrottleConfig sets the limits on password guessing.
type ThrottleConfig struct {
	// PerAddress and PerUser are how many different wrong credentials are checked in a burst, and in each
	// Window after that. 0 means unlimited.
	PerAddress, PerUser int
	// Window is a minute if 0.
	Window time.Duration
	// Share, if set, is called with each table update that the peers should pass to Learn. It must not block.
	Share func(Note)
}

const (
	// A reserve budget holds reserveFactor times the usual limit, and refills within reserveWindows windows.
	// That accommodates a fleet's misconfigured devices, and gives an attacker only a fifth more in the long run.
	reserveFactor  = 10
	reserveWindows = 50
	// These limit how many passwords a node checks concurrently against the budget of one user or one address.
	maxChecksPerUser    = 4
	maxChecksPerAddress = 16
	// guessDelay delays the refusal of a new guess, so that it reaches the peers before the next guess can.
	guessDelay = 50 * time.Millisecond
	// maxOverdraft is how many guesses beyond its size a budget remembers. Logins that are checked at the same
	// moment, here or on other nodes, overdraw it.
	maxOverdraft = 256
	// wrongPasswordTTL is how long a wrong password is remembered after its last use. opaqueFailureTTL is how
	// long a client is denied the reserve budgets after a failed opaque (SCRAM) login.
	wrongPasswordTTL = 24 * time.Hour
	opaqueFailureTTL = time.Hour
	// refusedDeviceWindows is for how many windows a device counts as refused after its last attempt; see Login.ByClient.
	refusedDeviceWindows = 10
)

// Throttle limits the rate of password guesses, without locking out the devices that share a user or an
// address with an attacker or with misconfigured devices. It is safe for concurrent use.
//
// A login is checked only while its budgets (leaky buckets) have capacity, and is charged only if it is wrong
// and new. Whether it is checked must not depend on whether it is right: if a correct password passed an
// exhausted budget, say through the cache, every refusal would be a free test of a guess. So legitimate
// clients are recognised in other ways: by an address or a client ID that has logged in before, or by
// retrying with the same credentials.
type Throttle struct {
	share   func(Note)
	started time.Time

	mu           sync.Mutex
	cfg          ThrottleConfig
	tables       [Tables]recentMap[time.Duration] // the expiry of each entry, on the clock of elapsed
	backendCalls recentMap[time.Duration]         // budgets for calls to backends, and the logins they rejected
	// refused holds the logins that were not checked. It is not shared, since an attacker can cause any number.
	refused recentMap[refusedLogin]
	queues  map[uint64]*checkQueue
}

// refusedLogin records the credentials of a login that was throttled, so that a retry can be recognised.
type refusedLogin struct {
	secret     uint64
	mixedUntil time.Duration // until then, this user and address count as sending several different secrets
}

// checkQueue limits how many logins are checked concurrently against one budget. The others wait for a slot.
type checkQueue struct {
	id     uint64
	logins int // being checked or waiting; guarded by Throttle.mu
	slots  chan struct{}
}

// Login describes one password login attempt to the Throttle.
type Login struct {
	// Address represents the client's whole network, for example as the first address of an IPv6 /64.
	Address      netip.Addr
	User, Client string
	// Tenant is that of the user name, or "". Each tenant has its own budgets for an address.
	Tenant string
	// Secret is a fingerprint of the user name, the password, and the stored passwords.
	Secret uint64
	// Opaque means that the server never sees the password, as in SCRAM. Secret then identifies the client, and
	// every failure counts as a new guess.
	Opaque bool
	// Cached means that the password cache confirms the password. It only lets the login skip the queue.
	Cached bool
	// ByClient means that a backend decides by Client, and that the device may compute a new password, or even a new user
	// name, for each attempt. Its retries are then recognised by its address and client ID. Only its first refusal is
	// charged to the usual budgets, and later ones to those of refused devices.
	ByClient bool
}

// NewThrottle returns a Throttle with full budgets and no recorded logins.
func NewThrottle(cfg ThrottleConfig) *Throttle {
	cfg.Window = cmp.Or(cfg.Window, time.Minute)
	return &Throttle{cfg: cfg, share: cfg.Share, started: time.Now(), queues: map[uint64]*checkQueue{}}
}

// Configure changes the limits and refills all budgets.
func (t *Throttle) Configure(perAddress, perUser int, window time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cfg.PerAddress, t.cfg.PerUser, t.cfg.Window = perAddress, perUser, window
	t.tables[tableBudgets], t.backendCalls = recentMap[time.Duration]{}, recentMap[time.Duration]{}
}

func (t *Throttle) elapsed() time.Duration { return time.Since(t.started) }

// Trial is the Throttle's permission to check one login. The caller must report the outcome with End.
type Trial struct {
	// Repeat means that this password was tried before, and is known to match no stored password.
	Repeat bool
	// Probe means that the login is checked only to find out whether it is wrong. If it is right, it must still
	// be refused with ErrThrottled, because another client may have sent these credentials before.
	Probe bool

	t         *Throttle
	login     Login
	budgets   []Budget
	queues    []*checkQueue // the queues that this login has joined
	slotsHeld int           // in how many of them it holds a slot
}

// Begin requests permission to check a login, and returns ErrThrottled if its budgets are exhausted. It
// blocks while too many other logins are being checked against the same budget, or until ctx ends.
func (t *Throttle) Begin(ctx context.Context, l Login) (*Trial, error) {
	trial := &Trial{t: t, login: l}
	if !t.enqueue(trial) {
		return trial, nil
	}
	for _, q := range trial.queues {
		select {
		case q.slots <- struct{}{}:
			trial.slotsHeld++
		case <-ctx.Done():
			trial.dequeue()
			return nil, context.Cause(ctx)
		}
	}
	if err := t.chooseBudgets(trial); err != nil {
		trial.dequeue()
		return nil, err
	}
	return trial, nil
}

// enqueue adds a login to the check queues of its budgets, and reports whether it must wait for slots there.
// A known wrong password skips the queues, and so may a cached one.
func (t *Throttle) enqueue(trial *Trial) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := trial.login
	if trial.Repeat = t.isKnownWrong(l); trial.Repeat {
		return false
	}
	trial.budgets, _ = t.budgetsOf(l)
	// A cached password may skip the queue only if the budgets could also pay for all queued logins.
	overtakes := l.Cached
	for i, b := range trial.budgets {
		if q := t.queues[b.ID]; q != nil {
			overtakes = overtakes && t.canAfford(&t.tables[tableBudgets], trial.budgets[i:i+1], q.logins+1)
		}
	}
	if overtakes && t.canAfford(&t.tables[tableBudgets], trial.budgets, 1) {
		return false
	}
	// Queue for the address first: a login that waits there must not hold up the user's logins from elsewhere.
	for i, b := range slices.Backward(trial.budgets) {
		q := t.queues[b.ID]
		if q == nil {
			slots := maxChecksPerAddress
			if i == 0 && t.cfg.PerUser > 0 {
				slots = maxChecksPerUser
			}
			q = &checkQueue{id: b.ID, slots: make(chan struct{}, slots)}
			t.queues[b.ID] = q
		}
		q.logins++
		trial.queues = append(trial.queues, q)
	}
	return len(trial.queues) > 0
}

func (trial *Trial) dequeue() {
	t := trial.t
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, q := range trial.queues {
		if i < trial.slotsHeld {
			<-q.slots
		}
		if q.logins--; q.logins == 0 {
			delete(t.queues, q.id)
		}
	}
}

// isKnownWrong reports whether these credentials have failed before, and if so extends that record.
func (t *Throttle) isKnownWrong(l Login) bool {
	if l.Opaque || !t.hasEntry(tableGuesses, l.Secret) {
		return false
	}
	t.tables[tableGuesses].put(l.Secret, t.elapsed()+wrongPasswordTTL)
	return true
}

// chooseBudgets selects the budgets to charge if the login turns out wrong: the usual ones, that of the
// user's known client IDs, or the reserves. It returns ErrThrottled if none of them can be used.
func (t *Throttle) chooseBudgets(trial *Trial) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := trial.login
	if trial.Repeat = t.isKnownWrong(l); trial.Repeat {
		return nil
	}
	pays := func(budgets []Budget) bool {
		trial.budgets = budgets
		return t.canAfford(&t.tables[tableBudgets], budgets, 1)
	}
	usual, reserve := t.budgetsOf(l)
	if pays(usual) {
		return nil
	}
	if t.isRefusedDevice(l) { // It must not return to the usual budgets because it was throttled for so long.
		t.applyNote(t.refusedDeviceNote(l))
	} else if failed := l.Opaque && t.hasEntry(tableGuesses, l.Secret); !failed {
		if known := t.knownClientBudgets(l); known != nil && pays(known) {
			return nil
		}
		if retry, seen := t.recordRefused(l); (retry || seen && !l.Opaque) && pays(reserve) {
			trial.Probe = !retry
			return nil
		}
	}
	if t.cfg.PerUser > 0 && !t.canAfford(&t.tables[tableBudgets], usual[:1], 1) {
		return fmt.Errorf("%w (abuse.user_failures)", ErrThrottled)
	}
	return fmt.Errorf("%w (abuse.address_failures)", ErrThrottled)
}

// recordRefused records a login for which the usual budgets are exhausted. seen means that its address has
// sent these credentials before. retry means that it was the same device: it has the same client ID, or the
// address sends no other credentials for this user. Other credentials overwrite the record, so an attacker
// who poses as a retrying device gets one try. The caller holds mu.
func (t *Throttle) recordRefused(l Login) (retry, seen bool) {
	if l.ByClient {
		l.User, l.Secret = "", l.deviceID()
	}
	this := refusedLogin{secret: l.Secret}
	byClient, byUser, bySecret := hashID("retry", l.Address, l.User, l.Client), userAddressID(l.Address, l.User), addressSecretID(l.Address, l.Secret)
	last := t.refused.get(byUser)
	if last.secret != 0 && last.secret != l.Secret {
		last.mixedUntil = t.elapsed() + t.cfg.Window
	}
	retry = t.refused.get(byClient) == this || last.secret == l.Secret && last.mixedUntil <= t.elapsed()
	seen = t.refused.get(bySecret) == this
	t.refused.put(byClient, this)
	t.refused.put(bySecret, this)
	t.refused.put(byUser, refusedLogin{l.Secret, last.mixedUntil})
	return retry, seen
}

// Outcome is the result of checking a login's password, as reported to Trial.End.
type Outcome int

const (
	// Unchecked means that the client learned nothing about its password. It is not charged.
	Unchecked Outcome = iota
	// Right means that the password was correct. It is not charged.
	Right
	// Inconclusive means that only some of the user's passwords were compared. It is charged but not remembered.
	Inconclusive
	// Unmatched means that no stored password matched, and that no authentication backend gave a verdict.
	Unmatched
	// Wrong means that the password was definitely rejected.
	Wrong
)

// End finishes the check of a login and releases its queue slots. It reports whether the login was a new
// wrong guess. If it charges the budgets, it sleeps briefly so that the update reaches the peers.
func (trial *Trial) End(o Outcome) (guess bool) {
	defer trial.dequeue()
	guess, charged := trial.recordOutcome(o)
	if charged && trial.t.share != nil {
		time.Sleep(guessDelay)
	}
	return guess
}

// recordOutcome updates the tables and budgets for a checked login. guess means that it was new and wrong.
func (trial *Trial) recordOutcome(o Outcome) (guess, charged bool) {
	t, l := trial.t, trial.login
	if o == Unchecked {
		return false, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if o == Right {
		if t.hasEntry(tableGuesses, l.Secret) { // the client or its account has been corrected
			t.tables[tableGuesses].put(l.Secret, 0)
		}
		if t.isRefusedDevice(l) {
			t.tables[tableGuesses].put(l.deviceID(), 0)
		}
		if l.ByClient {
			t.renew(Note{Table: tableClients, ID: l.deviceID(), For: loginTTL})
		}
		return false, false
	}
	if o == Wrong && !l.Opaque {
		t.backendCalls.put(denialID(l), t.elapsed()+wrongPasswordTTL)
	}
	n := Note{Table: tableGuesses, ID: l.Secret, For: wrongPasswordTTL, Budgets: trial.budgets, Always: l.Opaque}
	switch {
	case l.Opaque:
		n.For = opaqueFailureTTL
	case o == Inconclusive:
		n.For = 0
	}
	guess = !trial.Repeat && !t.hasEntry(tableGuesses, l.Secret)
	if !guess && !l.Opaque {
		return false, false
	}
	if t.applyAndShare(n); l.ByClient {
		t.applyAndShare(t.refusedDeviceNote(l))
	}
	return guess, len(n.Budgets) > 0
}

// AskAgain reports whether a known wrong password (Repeat) may be sent to the authentication backend again,
// where the account may have changed, and charges a rate limit if so. denied reports whether the backend has
// rejected this client's password before.
func (trial *Trial) AskAgain() (ask, denied bool) {
	t, l := trial.t, trial.login
	t.mu.Lock()
	defer t.mu.Unlock()
	budgets := t.appendBudget(nil, hashID("ask", netip.Addr{}, fmt.Sprint(l.Secret), l.Client), t.cfg.PerUser, 1)
	budgets = t.appendBudget(budgets, l.addressID("ask"), reserveFactor*t.cfg.PerAddress, 1)
	return t.tryChargeBackendCall(budgets), t.backendCalls.get(denialID(l)) > t.elapsed()
}

// AskAboutRefused reports whether the authentication backend may be called again about an account that it
// rejects although the password is right, and charges a per-user rate limit if so.
func (t *Throttle) AskAboutRefused(user string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.tryChargeBackendCall(t.appendBudget(nil, hashID("ask about", netip.Addr{}, user), t.cfg.PerUser, 1))
}

// tryChargeBackendCall charges one call to an authentication backend, and reports false if over budget.
func (t *Throttle) tryChargeBackendCall(budgets []Budget) bool {
	ok := t.canAfford(&t.backendCalls, budgets, 1)
	if ok {
		t.chargeGuess(&t.backendCalls, budgets)
	}
	return ok
}

// Seen records that an address sent the credential with this fingerprint, and reports whether it had done so
// before. It is for credentials that cannot be guessed, such as JWTs, and therefore have no budget.
func (t *Throttle) Seen(address netip.Addr, secret uint64) bool {
	id, this := addressSecretID(address, secret), refusedLogin{secret: secret}
	t.mu.Lock()
	defer t.mu.Unlock()
	seen := t.refused.get(id) == this
	t.refused.put(id, this)
	return seen
}

// Succeeded records that a client has logged in or is still connected, so that its address and client ID
// count as known. user is "" for an anonymous client.
func (t *Throttle) Succeeded(address netip.Addr, user, client string) {
	notes := []Note{{Table: tableAddresses, ID: hashID("used", address), For: addressTTL}}
	if user != "" {
		notes = append(notes, Note{Table: tableUserAddresses, ID: userAddressID(address, user), For: loginTTL})
	}
	if user != "" && client != "" {
		notes = append(notes, Note{Table: tableClients, ID: userClientID(user, client), For: loginTTL})
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range notes {
		t.renew(n)
	}
}

// InUse reports whether a client at that address was logged in within the last hour.
func (t *Throttle) InUse(address netip.Addr) bool {
	id := hashID("used", address)
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.hasEntry(tableAddresses, id)
}
