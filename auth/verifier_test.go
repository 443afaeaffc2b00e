package auth_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/test/support/require"
	"github.com/mqcluster/mqcluster/test/support/seed"
	"go.uber.org/goleak"
	"pgregory.net/rapid"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func mustHash(t *testing.T, password string) string {
	t.Helper()
	h, err := auth.Hash([]byte(password), cheap)
	require.NoError(t, err)
	return h
}

func TestVerifierRemembers(t *testing.T) {
	var shared []auth.Entry
	m := auth.NewMemory(auth.MemoryConfig{OnRemember: func(e auth.Entry) { shared = append(shared, e) }})
	m.SetKey(1, []byte(strings.Repeat("k", 32)))
	v := auth.NewVerifier(1, 0, m, nil)
	hash := mustHash(t, "secret")
	verify := func(version uint64, password string) (bool, error) {
		return v.Verify(t.Context(), "u", version, hash, []byte(password))
	}
	if ok, err := verify(7, "wrong"); ok || err != nil || len(shared) != 0 {
		t.Fatal(ok, err, shared)
	}
	if ok, err := verify(7, "secret"); !ok || err != nil {
		t.Fatal(ok, err)
	}
	if len(shared) != 1 || shared[0].KeyID != 1 || shared[0].User != "u" || shared[0].Version != 7 {
		t.Fatal(shared)
	}
	release := v.Hold()
	defer release()
	// Now the pool is full: only what is remembered passes.
	if ok, err := verify(7, "secret"); !ok || err != nil {
		t.Fatal("not remembered:", ok, err)
	}
	if _, err := verify(7, "wrong"); !errors.Is(err, auth.ErrBusy) {
		t.Fatal(err)
	}
	if _, err := verify(8, "secret"); !errors.Is(err, auth.ErrBusy) {
		t.Fatal("remembered past a change of the password:", err)
	}
	if ok, err := v.Verify(t.Context(), "u", 7, "", []byte("secret")); ok || !errors.Is(err, auth.ErrBusy) {
		t.Fatal("a user without a hash was remembered:", ok, err)
	}
}

// Many clients of one user that wait for the pool cost one verification.
func TestVerifierAsksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := auth.NewMemory(auth.MemoryConfig{})
		m.SetKey(1, []byte(strings.Repeat("k", 32)))
		v := auth.NewVerifier(1, 1, m, nil)
		hash := mustHash(t, "other")
		release := v.Hold()
		var ok bool
		var err error
		var wg sync.WaitGroup
		wg.Go(func() { ok, err = v.Verify(t.Context(), "u", 1, hash, []byte("secret")) })
		synctest.Wait()
		m.Remember("u", 1, []byte("secret")) // what another one found out, whatever the hash says
		release()
		wg.Wait()
		if !ok || err != nil {
			t.Error("the hash was computed:", ok, err)
		}
	})
}

func TestVerifierQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := auth.NewVerifier(1, 2, nil, nil)
		hash := mustHash(t, "secret")
		release := v.Hold()
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		var waited, cancelled error
		var ok bool
		wg.Go(func() { ok, waited = v.Verify(t.Context(), "u", 1, hash, []byte("secret")) })
		wg.Go(func() { _, cancelled = v.Verify(ctx, "u", 1, hash, []byte("secret")) })
		synctest.Wait()
		if _, err := v.Verify(t.Context(), "u", 1, hash, []byte("secret")); !errors.Is(err, auth.ErrBusy) {
			t.Error("the queue has no end:", err)
		}
		cancel()
		synctest.Wait()
		if v.Pending() != 2 {
			t.Error("a cancelled caller keeps its place:", v.Pending())
		}
		release()
		wg.Wait()
		if !ok || waited != nil || !errors.Is(cancelled, context.Canceled) || v.Pending() != 0 {
			t.Error(ok, waited, cancelled, v.Pending())
		}
	})
}

func TestVerifierDummy(t *testing.T) {
	v := auth.NewVerifier(1, 0, nil, nil)
	if !strings.Contains(v.Dummy(), "$m=19456,t=2,p=1$") {
		t.Fatal(v.Dummy())
	}
	if err := v.SetCost(auth.Params{}); err == nil {
		t.Fatal("a cost of nothing is accepted")
	}
	if err := v.SetCost(cheap); err != nil || !strings.Contains(v.Dummy(), "$m=1024,t=1,p=1$") {
		t.Fatal(err, v.Dummy())
	}
	if ok, err := v.Verify(t.Context(), "u", 0, "", []byte("x")); ok || err != nil {
		t.Fatal(ok, err)
	}
	if ok, err := v.Verify(t.Context(), "u", 0, "$6$x$y", []byte("x")); ok || !errors.Is(err, auth.ErrHash) {
		t.Fatal(ok, err)
	}
}

func TestMatch(t *testing.T) {
	m := auth.NewMemory(auth.MemoryConfig{})
	m.SetKey(1, []byte("key"))
	v := auth.NewVerifier(1, 0, m, nil)
	require.NoError(t, v.SetCost(cheap))
	own := auth.User{Name: "own", Hash: mustHash(t, "secret"), Version: 4}
	several := auth.User{Name: "several", Version: 1, Passwords: []auth.Password{
		{Hash: mustHash(t, "new"), ID: 9}, {ID: 8}, {Hash: mustHash(t, "old"), ID: 7},
	}}
	for _, c := range []struct {
		user       auth.User
		password   string
		id, hashes uint64
	}{
		{own, "Secret", 0, 1},
		{own, "secret", 4, 1},
		{own, "secret", 4, 0},
		{several, "wrong", 0, 2},
		{several, "old", 7, 2},
		{several, "new", 9, 1},
		{several, "old", 7, 0},
		{auth.User{Name: "certificate only"}, "secret", 0, 1},
		{auth.User{}, "secret", 0, 1},
	} {
		before, _ := v.Checks()
		id, err := v.Match(t.Context(), c.user, []byte(c.password))
		after, _ := v.Checks()
		if id != c.id || errors.Is(err, auth.ErrWrongPassword) != (c.id == 0) || after-before != c.hashes {
			t.Errorf("%q with %q: password %d after %d hashes (%v), want %d after %d", c.user.Name, c.password, id, after-before, err, c.id, c.hashes)
		}
	}
	defer v.Hold()()
	if _, err := v.Match(t.Context(), own, []byte("another")); !errors.Is(err, auth.ErrBusy) {
		t.Error(err)
	}
}

func TestMemory(t *testing.T) {
	m := auth.NewMemory(auth.MemoryConfig{Limit: 3})
	pw := []byte("secret")
	known := func(user string, version uint64) bool { return m.Known(user, version, pw) }
	m.Remember("a", 1, pw)
	if m.Len() != 0 || known("a", 1) {
		t.Fatal("remembers without a key")
	}
	m.SetKey(1, []byte("key one"))
	m.Remember("a", 1, pw)
	if !known("a", 1) || known("a", 2) || known("b", 1) || m.Known("a", 1, []byte("Secret")) {
		t.Fatal("one entry")
	}
	for _, u := range []string{"b", "c"} {
		m.Remember(u, 1, pw)
	}
	known("a", 1) // used: b is the oldest now
	m.Remember("d", 1, pw)
	if m.Len() != 3 || known("b", 1) || !known("a", 1) || !known("d", 1) {
		t.Fatal("the least recently used does not go first")
	}
}

func TestMemoryKeys(t *testing.T) {
	m := auth.NewMemory(auth.MemoryConfig{})
	pw := []byte("secret")
	m.SetKey(5, []byte("key"))
	m.Remember("a", 1, pw)
	old, _ := m.Touch(auth.Credential{User: "a", Version: 1})
	if m.SetKey(5, []byte("key")) || !m.Known("a", 1, pw) {
		t.Fatal("the same key emptied the cache")
	}
	changed := m.SetKey(6, []byte("another"))
	if m.Learn(old); !changed || m.Known("a", 1, pw) || m.Len() != 0 {
		t.Fatal("an entry of a replaced key is cached")
	}
}

func TestMemoryPagesDuringLogins(t *testing.T) {
	m := auth.NewMemory(auth.MemoryConfig{})
	m.SetKey(1, []byte("key"))
	for i := range 200 {
		m.Remember(fmt.Sprint(i), uint64(i%2), nil)
	}
	m.DeleteFunc(func(e auth.Entry) bool { return e.Version == 1 })
	seen := map[string]bool{}
	for offset := 0; offset < 120; offset += 7 {
		for _, e := range m.Page(offset, 7) {
			seen[e.User] = true
		}
		m.Known(fmt.Sprint(offset), 0, nil)
	}
	for i := range 200 {
		if user, want := fmt.Sprint(i), i%2 == 0; seen[user] != want || m.Known(user, uint64(i%2), nil) != want {
			t.Errorf("user %s: listed %v, want %v", user, seen[user], want)
		}
	}
}

func TestMemoryPeers(t *testing.T) {
	pw := []byte("secret")
	b := auth.NewMemory(auth.MemoryConfig{})
	a := auth.NewMemory(auth.MemoryConfig{OnRemember: b.Learn})
	for _, m := range []*auth.Memory{a, b} {
		m.SetKey(1, []byte("shared"))
	}
	a.Remember("u", 1, pw)
	if !b.Known("u", 1, pw) {
		t.Fatal("a peer does not know")
	}
	// A false entry neither passes nor replaces a true one; a true one found out
	// here replaces it.
	a.Remember("u", 2, pw)
	b.Learn(auth.Entry{KeyID: 1, Credential: auth.Credential{User: "u", Version: 2}})
	b.Learn(auth.Entry{KeyID: 1, Credential: auth.Credential{User: "u", Version: 1}})
	if !b.Known("u", 2, pw) || b.Known("u", 2, nil) {
		t.Fatal("a false entry took the place")
	}
	b.Learn(auth.Entry{KeyID: 1, Credential: auth.Credential{User: "v", Version: 2}})
	b.Remember("v", 2, pw)
	if !b.Known("v", 2, pw) {
		t.Fatal("a false entry stays")
	}
	b.Learn(auth.Entry{KeyID: 2, Credential: auth.Credential{User: "w"}})
	b.Learn(auth.Entry{KeyID: 1})
	if b.Len() != 3 {
		t.Fatal("keeps entries that can be of no use")
	}
}

// Memory never says yes to what was not remembered as exactly that.
func TestMemoryAgainstModel(t *testing.T) {
	type fact struct {
		user, password string
		version        uint64
	}
	seed.Check(t, func(t *rapid.T) {
		m := auth.NewMemory(auth.MemoryConfig{Limit: rapid.IntRange(1, 6).Draw(t, "limit")})
		m.SetKey(1, []byte("k"))
		facts := map[fact]bool{}
		genFact := rapid.Custom(func(t *rapid.T) fact {
			return fact{
				rapid.SampledFrom([]string{"a", "aa", "b"}).Draw(t, "user"),
				rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "password"),
				rapid.Uint64Range(0, 2).Draw(t, "version"),
			}
		})
		for range 30 {
			f := genFact.Draw(t, "fact")
			switch rapid.IntRange(0, 3).Draw(t, "op") {
			case 0:
				m.Remember(f.user, f.version, []byte(f.password))
				facts[f] = true
				if !m.Known(f.user, f.version, []byte(f.password)) {
					t.Fatalf("%v was just remembered", f)
				}
			default:
				if m.Known(f.user, f.version, []byte(f.password)) && !facts[f] {
					t.Fatalf("%v was never remembered", f)
				}
			}
		}
	})
}
