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

// ThrottleConfig bounds how often passwords may be guessed.
type ThrottleConfig struct {
	// PerAddress and PerUser are how many different wrong credentials are checked at once, and
	// in each Window after that; 0: any number.
	PerAddress, PerUser int
	// Window is a minute if 0.
	Window time.Duration
	// Share, if set, is called with what the peers should Learn. It must not block.
	Share func(Note)
}

const (
	// A reserve holds reserveSize times its limit and refills within reserveWindows: room for
	// the misconfigured devices of a fleet, at a fifth more for a guesser in the long run.
	reserveSize    = 10
	reserveWindows = 50
	// atOnce is how many passwords a node checks concurrently against the budget of a user, and
	// atOnceFrom against that of an address.
	atOnce     = 4
	atOnceFrom = 16
	// guessPause delays the refusal of a new guess, so that the peers know of it before the
	// guesser can try the next.
	guessPause = 50 * time.Millisecond
	// maxDebt is how many guesses beyond its size a budget remembers. Logins that are checked at
	// the same moment, here or on other nodes, overdraw it.
	maxDebt = 256
	// wrongFor is how long a wrong password is remembered after its last use, failedFor how long
	// a client whose opaque login failed has no access to the reserve.
	wrongFor  = 24 * time.Hour
	failedFor = time.Hour
)

// Throttle bounds the rate of password guesses without locking out the devices that share a user
// or an address with a guesser, or with misconfigured devices. It is safe for concurrent use.
//
// A login is checked only while a budget could pay for it, and is charged only if it is wrong
// and new. Whether it is checked must not depend on whether it is right: a right password that
// passed an empty budget, say by the cache, would make every refusal a free test of a guess.
// So honest clients are told apart by what else they have: an address or a client ID that has
// logged in before, or the patience to send the same credentials again.
type Throttle struct {
	share func(Note)
	began time.Time

	mu     sync.Mutex
	cfg    ThrottleConfig
	tables [Tables]recent[time.Duration] // until when, by now
	asked  recent[time.Duration]         // budgets of requests to sources, and their refusals
	// refused has the logins that were not checked. Peers are not told: a guesser makes any number.
	refused recent[refusedLogin]
	queues  map[uint64]*queue
}

type refusedLogin struct {
	secret     uint64
	mixedUntil time.Duration // other secrets have come as well
}

// queue has the logins that are being checked against one budget, and those that wait.
type queue struct {
	id     uint64
	logins int // under Throttle.mu
	places chan struct{}
}

// Login is an attempt to prove a user by a password.
type Login struct {
	// Address stands for a whole source, such as the first address of an IPv6 /64.
	Address      netip.Addr
	User, Client string
	// Secret is a fingerprint of the user name, the password, and the stored passwords.
	Secret uint64
	// Opaque says that the password cannot be recognised, as in SCRAM. Secret then stands for
	// the client, and every failure is a new guess.
	Opaque bool
	// Cached says that the password is known to be right. It only saves waiting.
	Cached bool
}

// NewThrottle returns a Throttle that has seen nobody.
func NewThrottle(cfg ThrottleConfig) *Throttle {
	cfg.Window = cmp.Or(cfg.Window, time.Minute)
	return &Throttle{cfg: cfg, share: cfg.Share, began: time.Now(), queues: map[uint64]*queue{}}
}

// Configure changes the limits and refills all budgets.
func (t *Throttle) Configure(perAddress, perUser int, window time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cfg.PerAddress, t.cfg.PerUser, t.cfg.Window = perAddress, perUser, window
	t.tables[tableBudgets], t.asked = recent[time.Duration]{}, recent[time.Duration]{}
}

func (t *Throttle) now() time.Duration { return time.Since(t.began) }

// Trial is the permission to check one login. It must be ended.
type Trial struct {
	// Repeat says that the password is known to match none that is stored.
	Repeat bool
	// Probe says that the login is checked only to learn whether it is wrong. If it is right, it
	// must be refused with ErrThrottled: any client may have sent these credentials before.
	Probe bool

	t       *Throttle
	login   Login
	budgets []Budget
	queues  []*queue // in which it is counted
	places  int      // in how many of them it has a place
}

// Begin returns ErrThrottled if the login is not to be checked. It waits while others are checked
// against the same budget, until ctx ends at the latest.
func (t *Throttle) Begin(ctx context.Context, l Login) (*Trial, error) {
	trial := &Trial{t: t, login: l}
	if !t.enqueue(trial) {
		return trial, nil
	}
	for _, q := range trial.queues {
		select {
		case q.places <- struct{}{}:
			trial.places++
		case <-ctx.Done():
			trial.dequeue()
			return nil, context.Cause(ctx)
		}
	}
	if err := t.decide(trial); err != nil {
		trial.dequeue()
		return nil, err
	}
	return trial, nil
}

// enqueue reports whether a trial has to wait its turn.
func (t *Throttle) enqueue(trial *Trial) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := trial.login
	if trial.Repeat = t.repeats(l); trial.Repeat {
		return false
	}
	trial.budgets, _ = t.budgetsOf(l)
	// A cached password may overtake only if the budgets could pay for all the others too.
	overtakes := l.Cached
	for i, b := range trial.budgets {
		if q := t.queues[b.ID]; q != nil {
			overtakes = overtakes && t.affords(&t.tables[tableBudgets], trial.budgets[i:i+1], q.logins+1)
		}
	}
	if overtakes && t.affords(&t.tables[tableBudgets], trial.budgets, 1) {
		return false
	}
	// The address first: while it waits there, it must not hold up the user's logins elsewhere.
	for i, b := range slices.Backward(trial.budgets) {
		q := t.queues[b.ID]
		if q == nil {
			places := atOnceFrom
			if i == 0 && t.cfg.PerUser > 0 {
				places = atOnce
			}
			q = &queue{id: b.ID, places: make(chan struct{}, places)}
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
		if i < trial.places {
			<-q.places
		}
		if q.logins--; q.logins == 0 {
			delete(t.queues, q.id)
		}
	}
}

func (t *Throttle) repeats(l Login) bool {
	if l.Opaque || !t.has(tableGuesses, l.Secret) {
		return false
	}
	t.tables[tableGuesses].put(l.Secret, t.now()+wrongFor)
	return true
}

// decide finds the budgets that pay if the login is wrong.
func (t *Throttle) decide(trial *Trial) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := trial.login
	if trial.Repeat = t.repeats(l); trial.Repeat {
		return nil
	}
	pays := func(budgets []Budget) bool {
		trial.budgets = budgets
		return t.affords(&t.tables[tableBudgets], budgets, 1)
	}
	usual, reserve := t.budgetsOf(l)
	if pays(usual) {
		return nil
	}
	if failed := l.Opaque && t.has(tableGuesses, l.Secret); !failed {
		known := t.cfg.PerUser > 0 && t.has(tableClients, clientID(l.User, l.Client))
		if known && pays(t.budget(nil, idOf("clients", netip.Addr{}, l.User), t.cfg.PerUser, 1)) {
			return nil
		}
		if retry, seen := t.noteRefused(l); (retry || seen && !l.Opaque) && pays(reserve) {
			trial.Probe = !retry
			return nil
		}
	}
	if t.cfg.PerUser > 0 && !t.affords(&t.tables[tableBudgets], usual[:1], 1) {
		return fmt.Errorf("%w (abuse.user_failures)", ErrThrottled)
	}
	return fmt.Errorf("%w (abuse.address_failures)", ErrThrottled)
}

// noteRefused remembers a login that the usual budgets cannot pay for. seen says that its address
// has sent these credentials before, retry that it was the same device: one with the same client
// ID, or the only kind of device there. Other credentials replace what a retry is recognised by,
// so a guesser who poses as a waiting device gets one try.
func (t *Throttle) noteRefused(l Login) (retry, seen bool) {
	this := refusedLogin{secret: l.Secret}
	byClient, bySite, bySecret := idOf("retry", l.Address, l.User, l.Client), siteID(l.Address, l.User), seenID(l.Address, l.Secret)
	site := t.refused.get(bySite)
	if site.secret != 0 && site.secret != l.Secret {
		site.mixedUntil = t.now() + t.cfg.Window
	}
	retry = t.refused.get(byClient) == this || site.secret == l.Secret && site.mixedUntil <= t.now()
	seen = t.refused.get(bySecret) == this
	t.refused.put(byClient, this)
	t.refused.put(bySecret, this)
	t.refused.put(bySite, refusedLogin{l.Secret, site.mixedUntil})
	return retry, seen
}

// Outcome is what the check of a login found.
type Outcome int

const (
	// Unchecked costs nothing: the client has learned nothing about its password.
	Unchecked Outcome = iota
	// Right costs nothing either.
	Right
	// Inconclusive is charged and not remembered: only some of the user's passwords were compared.
	Inconclusive
	// Unmatched is a password that matches none that is stored, and on which no source has decided.
	Unmatched
	// Wrong is a password that was refused.
	Wrong
)

// End charges the budgets, and reports whether the login was a new guess. For one, it blocks briefly.
func (trial *Trial) End(o Outcome) (guess bool) {
	defer trial.dequeue()
	guess, charged := trial.settle(o)
	if charged && trial.t.share != nil {
		time.Sleep(guessPause)
	}
	return guess
}

func (trial *Trial) settle(o Outcome) (guess, charged bool) {
	t, l := trial.t, trial.login
	if o == Unchecked {
		return false, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if o == Right {
		if t.has(tableGuesses, l.Secret) { // the client or its account has been corrected
			t.tables[tableGuesses].put(l.Secret, 0)
		}
		return false, false
	}
	if o == Wrong && !l.Opaque {
		t.asked.put(deniedID(l), t.now()+wrongFor)
	}
	n := Note{Table: tableGuesses, ID: l.Secret, For: wrongFor, Budgets: trial.budgets, Always: l.Opaque}
	switch {
	case l.Opaque:
		n.For = failedFor
	case o == Inconclusive:
		n.For = 0
	}
	guess = !trial.Repeat && !t.has(tableGuesses, l.Secret)
	if !guess && !l.Opaque {
		return false, false
	}
	t.tell(n)
	return guess, len(n.Budgets) > 0
}

// AskAgain reports whether a source may be asked about a Repeat, whose account may have changed
// there. If not, denied says whether the source has refused this client's password before.
func (trial *Trial) AskAgain() (ask, denied bool) {
	t, l := trial.t, trial.login
	t.mu.Lock()
	defer t.mu.Unlock()
	budgets := t.budget(nil, idOf("ask", netip.Addr{}, fmt.Sprint(l.Secret), l.Client), t.cfg.PerUser, 1)
	budgets = t.budget(budgets, idOf("ask", l.Address), reserveSize*t.cfg.PerAddress, 1)
	return t.ask(budgets), t.asked.get(deniedID(l)) > t.now()
}

// AskAboutRefused reports whether a source may be asked again about an account that it refuses
// although the password is right.
func (t *Throttle) AskAboutRefused(user string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ask(t.budget(nil, idOf("ask about", netip.Addr{}, user), t.cfg.PerUser, 1))
}

func (t *Throttle) ask(budgets []Budget) bool {
	ok := t.affords(&t.asked, budgets, 1)
	if ok {
		t.charge(&t.asked, budgets)
	}
	return ok
}

// Seen reports whether an address has sent that secret before. It is for credentials that cannot
// be guessed, and therefore have no budget.
func (t *Throttle) Seen(address netip.Addr, secret uint64) bool {
	id, this := seenID(address, secret), refusedLogin{secret: secret}
	t.mu.Lock()
	defer t.mu.Unlock()
	seen := t.refused.get(id) == this
	t.refused.put(id, this)
	return seen
}
