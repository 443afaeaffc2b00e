package auth_test

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/test/support/require"
)

func TestDeprecatedAuthenticate(t *testing.T) {
	v := auth.NewVerifier(1, 0, nil, nil)
	require.NoError(t, v.SetCost(cheap))
	hash, p := mustHash(t, "right"), &auth.Policy{}
	for _, u := range []auth.User{
		{Name: "valid", Hash: hash, Version: 1},
		{Name: "no password"},
		{Name: "disabled", Hash: hash, Version: 1, Disabled: true},
		{Name: "expired", Hash: hash, Version: 1, Expires: time.Unix(1, 0)},
		{Name: "refused", Hash: hash, Version: 1, Source: auth.FromLDAP, Refusal: "locked"},
	} {
		p = p.WithUser(u)
	}
	for _, tt := range []struct {
		user, password string
		want           error
	}{
		{"valid", "right", nil},
		{"valid", "wrong", auth.ErrWrongPassword},
		{"valid", "", auth.ErrNoCredentials},
		{"", "right", auth.ErrNoCredentials},
		{"unknown", "right", auth.ErrUnknownUser},
		{"no password", "right", auth.ErrWrongPassword},
		{"disabled", "right", auth.ErrDisabled},
		{"disabled", "wrong", auth.ErrWrongPassword},
		{"expired", "right", auth.ErrExpired},
		{"refused", "right", auth.ErrSource},
	} {
		if err := v.Authenticate(t.Context(), p, tt.user, []byte(tt.password)); !errors.Is(err, tt.want) {
			t.Errorf("user %q with password %q: got %v, want %v", tt.user, tt.password, err, tt.want)
		}
	}
}

func TestDeprecatedExport(t *testing.T) {
	m := auth.NewMemory(auth.MemoryConfig{})
	m.SetKey(1, []byte("key"))
	for _, user := range []string{"a", "b", "c"} {
		m.Remember(user, 1, []byte("password"))
	}
	m.Known("a", 1, []byte("password"))
	var users []string
	for _, e := range m.Export() {
		users = append(users, e.User)
	}
	if want := []string{"a", "c", "b"}; !slices.Equal(users, want) {
		t.Errorf("got %q, want %q", users, want)
	}
}

func TestDeprecatedFullAndHas(t *testing.T) {
	tally, now := auth.NewTally[int](2, 2*time.Second), time.Unix(1000, 0)
	check := func(when string, full, has bool) {
		t.Helper()
		if f, h := tally.Full(0, now), tally.Has(0, now); f != full || h != has {
			t.Errorf("%s: Full %v and Has %v, want %v and %v", when, f, h, full, has)
		}
	}
	check("at first", false, false)
	tally.Add(0, now)
	check("after one event", false, true)
	tally.Add(0, now)
	check("at the limit", true, true)
	for key := range 100_000 {
		tally.Has(key+1, now)
	}
	check("after queries for more keys than it holds", true, true)
	now = now.Add(time.Second)
	check("after half the window", false, true)
	now = now.Add(time.Second)
	check("after the window", false, false)

	tally = auth.NewTally[int](0, time.Second)
	tally.Add(0, now)
	check("without a limit", false, false)
}

func TestDeprecatedAllowAndFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		throttle := auth.NewThrottle(auth.ThrottleConfig{PerAddress: 3, PerUser: 2})
		address := func(n byte) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, n}) }
		check := func(from byte, user string, want error) {
			t.Helper()
			if err := throttle.Allow(address(from), user); !errors.Is(err, want) {
				t.Errorf("user %q from %v: got %v, want %v", user, address(from), err, want)
			}
		}
		throttle.Succeeded(address(1), "device", "")
		for range 2 {
			check(2, "device", nil)
			throttle.Failed(address(2), "device")
		}
		check(3, "device", auth.ErrThrottled)
		check(1, "device", nil) // Failures elsewhere do not count where the user has logged in before.

		for i := range 3 {
			check(4, "other", nil)
			throttle.Failed(address(4), fmt.Sprint("user", i))
			throttle.Failed(address(5), "")
		}
		check(4, "other", auth.ErrThrottled)
		check(5, "", auth.ErrThrottled)
		check(6, "", nil)

		time.Sleep(time.Minute) // The budgets refill, on synctest's clock.
		check(3, "device", nil)
		check(4, "other", nil)
	})
}
