package backend

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/auth"
)

func isProbe(l Login) bool { return strings.HasPrefix(l.User, "mqcluster-probe-") }

// ask returns what a login would have stored.
func ask(t *testing.T, g *Backend, user, password string) (kept Account, err error) {
	err = g.Authenticate(t.Context(), Login{User: user, Password: []byte(password), ClientID: "id"}, true, func(a Account) error {
		kept = a
		return nil
	})
	return kept, err
}

// verdict names the kind of an error, which is all that package login goes by.
func verdict(err error) string {
	var kinds []string
	for name, is := range map[string]bool{
		"yes": err == nil, "account": errors.Is(err, ErrAccountDenied), "unusable": errors.Is(err, ErrDeniedFinally) && errors.Is(err, auth.ErrAnswer),
		"no":   errors.Is(err, ErrDenied) && !errors.Is(err, ErrAccountDenied) && !errors.Is(err, auth.ErrAnswer),
		"busy": errors.Is(err, auth.ErrBusy), "unknown": errors.Is(err, auth.ErrUnavailable),
	} {
		if is {
			kinds = append(kinds, name)
		}
	}
	return strings.Join(kinds, "+")
}

func expect(t *testing.T, g *Backend, user, password, want string, words ...string) Account {
	t.Helper()
	a, err := ask(t, g, user, password)
	if verdict(err) != want {
		t.Errorf("%q with %q: %s (%v), want %s", user, password, verdict(err), err, want)
	}
	for _, word := range words {
		if err == nil || !strings.Contains(err.Error(), word) {
			t.Errorf("%q with %q: no %q in %v", user, password, word, err)
		}
	}
	return a
}

func TestNoYesBeforeARefusedProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var open atomic.Bool
		var probes, logins atomic.Int32
		g := New("test", func(_ context.Context, l Login) (auth.Grant, error) {
			time.Sleep(2 * time.Second) // a probe and a login together exceed the timeout
			if !isProbe(l) {
				logins.Add(1)
			} else if probes.Add(1); !open.Load() {
				return auth.Grant{}, ErrDenied
			}
			return auth.Grant{}, nil
		}, 8, 3*time.Second)
		crowd := func(want string) {
			var all sync.WaitGroup
			for range 20 {
				all.Go(func() { expect(t, g, "anna", "pw", want) })
			}
			all.Wait()
		}
		open.Store(true)
		if !g.NeedsProbe() {
			t.Error("no probe is due at the start")
		}
		if crowd("unknown"); probes.Load() != 1 || logins.Load() != 0 || !errors.Is(g.DownReason(), ErrAcceptsAll) {
			t.Errorf("an open source got %d probes and %d passwords, and is down with %v", probes.Load(), logins.Load(), g.DownReason())
		}
		open.Store(false)
		if err := g.Probe(t.Context()); err != nil || g.NeedsProbe() {
			t.Errorf("the source is not trusted after it refused a probe: %v", err)
		}
		if crowd("yes"); probes.Load() != 2 {
			t.Errorf("%d probes, want 2", probes.Load())
		}
		if time.Sleep(idleProbeInterval); !g.NeedsProbe() { // of synctest
			t.Error("no probe is due after an idle time")
		}
		expect(t, g, "anna", "pw", "yes")
		open.Store(true)
		time.Sleep(maxProbeAge) // the last refused probe no longer counts
		expect(t, g, "anna", "pw", "unknown", "made-up user")
	})
}

func TestYesInFlightWhenTheSourceIsFoundOpen(t *testing.T) {
	var g *Backend
	probed := ErrDenied
	g = New("test", func(ctx context.Context, l Login) (auth.Grant, error) {
		if isProbe(l) {
			return auth.Grant{}, probed
		}
		probed = nil
		_ = g.Probe(ctx)
		return auth.Grant{}, nil
	}, 1, time.Minute)
	expect(t, g, "anna", "pw", "unknown", "made-up user")
}

func TestOneLoginDoesNotTakeASourceDown(t *testing.T) {
	others := ErrDenied
	g := New("test", func(_ context.Context, l Login) (auth.Grant, error) {
		switch l.User {
		case "chokes":
			return auth.Grant{}, io.EOF
		case "withheld":
			return auth.Grant{}, auth.ErrBusy
		}
		return auth.Grant{}, others
	}, 1, time.Minute)
	if expect(t, g, "withheld", "pw", "busy"); g.NeedsProbe() {
		t.Error("a withheld request counts as a failure")
	}
	if expect(t, g, "chokes", "pw", "unknown"); g.DownReason() != nil || !g.NeedsProbe() {
		t.Errorf("after a failed login the source is down (%v), or not in doubt", g.DownReason())
	}
	for _, c := range []struct{ says, down error }{{io.EOF, io.EOF}, {ErrDenied, nil}, {nil, ErrAcceptsAll}} {
		if others = c.says; !errors.Is(g.Probe(t.Context()), c.down) || !errors.Is(g.DownReason(), c.down) {
			t.Errorf("a source that says %v to everybody is down with %v", c.says, g.DownReason())
		}
	}
	if _, err := g.Lookup(t.Context(), "anna"); g.CanLookup() || !errors.Is(err, ErrNoLookup) {
		t.Errorf("a lookup at a source that has none: %v", err)
	}
}
