package source

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/configuration"
)

// Guarded is a source that is asked a few things at a time, and not at all while it is down.
// One login that fails does not make it so, or anybody could who knows a name that it chokes on:
// a probe has to fail as well.
type Guarded struct {
	Name    string
	check   Check
	timeout time.Duration
	places  chan struct{}

	mu       sync.Mutex
	open     int       // requests
	progress time.Time // when it last answered, or was asked while idle
	doubted  bool      // a request has failed since the last good probe
	down     error
}

// Guard bounds the requests to a source, and the time that a login waits for it.
func Guard(name string, check Check, requests int, timeout time.Duration) *Guarded {
	return &Guarded{Name: name, check: check, timeout: timeout, places: make(chan struct{}, requests)}
}

// Ask checks a login and passes a yes to keep, which holds the request's place: so the source is
// asked no faster than its answers can be stored. With patient it waits for a place until ctx
// ends. The error is ErrDenied, auth.ErrBusy, auth.ErrUnavailable or that of keep.
func (g *Guarded) Ask(ctx context.Context, l Login, patient bool, keep func(Account) error) error {
	if err := g.Down(); err != nil {
		return g.unavailable(err)
	}
	began, full := time.Now(), time.After(g.timeout/2)
	if patient {
		full = nil
	}
	select {
	case g.places <- struct{}{}:
		defer func() { <-g.places }()
	case <-ctx.Done():
		return auth.ErrBusy
	case <-full:
		if g.SilentFor(g.timeout / 3) {
			return g.unavailable(errors.New("it does not answer"))
		}
		return auth.ErrBusy
	}
	if patient {
		began = time.Now()
	}
	var grant auth.Grant
	err := g.Down()
	if err == nil {
		err = g.request(ctx, began, func(ctx context.Context) (err error) {
			grant, err = g.check(ctx, l)
			return err
		})
	}
	switch {
	case err == nil:
		return keep(Account{Grant: grant})
	case errors.Is(err, ErrDenied):
		return fmt.Errorf("source %s says: %w", g.Name, err)
	}
	return g.unavailable(err)
}

// Lookup returns the account of a user without its password, and waits for a place until ctx ends.
// The error is ErrAccount, ErrNoLookup, auth.ErrBusy or auth.ErrUnavailable.
func (g *Guarded) Lookup(context.Context, string) (Account, error) { return Account{}, ErrNoLookup }

// CanLookup reports whether Lookup can succeed with this source's configuration.
func (g *Guarded) CanLookup() bool { return false }

// Open returns the configured source of that name, nil if it is not set up.
func Open(name string, c *configuration.Sources) *Guarded {
	check := Of(name, c)
	if check == nil {
		return nil
	}
	return Guard(name, check, c.Requests, c.Timeout)
}

func (g *Guarded) unavailable(err error) error {
	return fmt.Errorf("%w: source %s: %w", auth.ErrUnavailable, g.Name, err)
}

func (g *Guarded) request(ctx context.Context, began time.Time, do func(context.Context) error) error {
	ctx, cancel := context.WithDeadline(ctx, began.Add(g.timeout))
	defer cancel()
	g.mu.Lock()
	if g.open++; g.open == 1 {
		g.progress = time.Now()
	}
	g.mu.Unlock()
	err := do(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open--; err == nil || errors.Is(err, ErrDenied) {
		g.progress = time.Now()
		return err
	}
	if g.doubted = true; ctx.Err() != nil {
		return fmt.Errorf("it does not answer within %v", g.timeout)
	}
	return err
}

// Probe asks for a user that nobody has, and so finds out whether the source is down.
func (g *Guarded) Probe(ctx context.Context) error {
	err := g.request(ctx, time.Now(), g.check.Probe)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.down, g.doubted = err, err != nil
	return err
}

// Doubted reports whether a Probe is due.
func (g *Guarded) Doubted() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.doubted
}

// Down returns why the last Probe failed, or nil.
func (g *Guarded) Down() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.down
}

// SilentFor reports whether the source has owed an answer for so long, and given none.
func (g *Guarded) SilentFor(d time.Duration) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.open > 0 && time.Since(g.progress) >= d
}
