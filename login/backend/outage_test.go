package backend

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

// userTable is a backend whose users are all connected to the node.
type userTable struct {
	*Backend
	valid     map[string]bool
	connected []Login
}

func newUserTable(users int) *userTable {
	u := &userTable{valid: map[string]bool{}}
	for i := range users {
		l := Login{User: fmt.Sprint("user", i), Password: []byte("right")}
		u.valid[l.User], u.connected = true, append(u.connected, l)
	}
	u.Backend = New("http", func(_ context.Context, l Login) (auth.Grant, error) {
		time.Sleep(time.Millisecond) // Simulated time must advance, because answers are ordered by it.
		if !u.valid[l.User] || string(l.Password) != "right" {
			return auth.Grant{}, ErrDenied
		}
		return auth.Grant{}, nil
	}, 4, time.Second)
	return u
}

func (u *userTable) sample() Sample { return u.SampleKnownUsers(context.Background(), u.connected) }

func (u *userTable) login(l Login) error {
	return u.Authenticate(context.Background(), l, false, func(Account) error { return nil })
}

func (u *userTable) recheck(l Login) error { return u.VerifyRefusal(u.login(l), u.sample) }

func anybody(string) bool { return true }

// Whichever users are revoked, each is refused as long as one is left.
func TestRevocationsStandWhileAnybodyIsAccepted(t *testing.T) {
	for seed := range seed.Cases(uint64(200)) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			u := newUserTable(1 + random.IntN(SampleSize))
			for _, i := range random.Perm(len(u.connected))[1:] {
				u.valid[u.connected[i].User] = random.IntN(4) == 0
			}
			for _, l := range u.connected {
				if err := u.recheck(l); errors.Is(err, ErrDenied) == u.valid[l.User] || u.DownReason() != nil {
					t.Fatalf("seed %d: %s of %v: %v", seed, l.User, u.valid, err)
				}
			}
		})
	}
}

func TestRefusingEverybodyIsAnOutage(t *testing.T) {
	for users := 1; users <= 5; users++ {
		synctest.Test(t, func(t *testing.T) {
			u := newUserTable(users)
			clear(u.valid)
			for _, l := range u.connected {
				if err := u.recheck(l); errors.Is(err, auth.ErrUnavailable) != (users >= minRefusedUsers) || errors.Is(err, ErrDenied) == (users >= minRefusedUsers) {
					t.Fatalf("%d users: %v", users, err)
				}
			}
			if u.ReviewOutage(anybody, u.sample); u.Probe(t.Context()) != nil || errors.Is(u.DownReason(), ErrRefusesAll) != (users >= minRefusedUsers) {
				t.Fatalf("%d users: down is %v", users, u.DownReason())
			}
			u.valid["user0"] = true
			if u.ReviewOutage(anybody, u.sample); u.DownReason() != nil {
				t.Errorf("it stays down: %v", u.DownReason())
			}
		})
	}
}

func TestWrongPasswordsAreNoOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u := newUserTable(5)
		nobody := func() Sample { return Sample{} }
		for i := range 100 {
			err := u.login(Login{User: fmt.Sprint("user", i), Password: []byte("guess")})
			if err = u.VerifyRefusal(err, nobody); !errors.Is(err, ErrDenied) || u.DownReason() != nil {
				t.Fatal(err, u.DownReason())
			}
		}
	})
}

// After a restart, revoked devices wake up one after another, before any valid one does.
func TestRevokedSleepersAreNoOutage(t *testing.T) {
	for _, fromCache := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			u := newUserTable(5)
			sleepers := u.connected
			clear(u.valid)
			for _, l := range sleepers {
				if u.connected = nil; fromCache {
					u.connected = []Login{l}
				}
				if err := u.recheck(l); !errors.Is(err, ErrDenied) || u.DownReason() != nil {
					t.Fatalf("%s, admitted from the cache %v: %v", l.User, fromCache, err)
				}
			}
		})
	}
}

func TestWaysOutOfAMassRevocation(t *testing.T) {
	for name, end := range map[string]func(*userTable){
		"the users are removed": func(u *userTable) { u.ReviewOutage(func(string) bool { return false }, u.sample) },
		"another node has a user": func(u *userTable) {
			u.ReviewOutage(anybody, func() Sample { return Sample{Accepted: true} })
		},
		"a new user logs in": func(u *userTable) {
			u.valid["new"] = true
			l := Login{User: "new", Password: []byte("right")}
			if err := u.login(Login{User: "new", Password: []byte("guess")}); !errors.Is(err, auth.ErrUnavailable) || u.login(l) == nil {
				t.Errorf("guesses are not spaced: %v", err)
			}
			time.Sleep(outageLoginInterval) // until the next login is passed on, in simulated time
			if err := u.login(l); err != nil {
				t.Error(err)
			}
			if u.RememberLogin(l); !errors.Is(u.recheck(u.connected[0]), ErrDenied) {
				t.Error("a revoked user stays")
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			u := newUserTable(4)
			clear(u.valid)
			if err := u.recheck(u.connected[0]); !errors.Is(err, ErrRefusesAll) {
				t.Fatal(err)
			}
			if end(u); u.DownReason() != nil {
				t.Errorf("%s: %v", name, u.DownReason())
			}
		})
	}
}

func TestEmptiedDirectory(t *testing.T) {
	inEachMode(t, func(t *testing.T, f *fakeLDAP) {
		u := &userTable{Backend: f.node()}
		each := func(do func(dn string)) {
			for i := range minRefusedUsers {
				do(fmt.Sprintf("uid=user%d,%s", i, people))
			}
		}
		for i := range minRefusedUsers {
			u.connected = append(u.connected, Login{User: fmt.Sprint("user", i), Password: []byte("right")})
		}
		if err := u.recheck(u.connected[0]); !errors.Is(err, ErrRefusesAll) {
			t.Fatalf("without the entries: %v", err)
		}
		each(func(dn string) { f.set(dn, "userPassword", "right") })
		expect(t, u.Backend, "anna", "pw-anna", "yes")
		for _, l := range u.connected {
			if err := u.recheck(l); err != nil {
				t.Errorf("%s with the entries restored: %v", l.User, err)
			}
		}
		each(func(dn string) { f.set(dn, "nsAccountLock", "true") })
		for _, l := range u.connected {
			if err := u.recheck(l); !errors.Is(err, ErrAccountDenied) || u.DownReason() != nil {
				t.Errorf("%s with all accounts disabled: %v", l.User, err)
			}
		}
	})
}
