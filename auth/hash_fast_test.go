package auth_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/test/support/require"
)

// fastReference is the hash of "password", computed with Python's hashlib.
const fastReference = "$fast$MDEyMzQ1Njc4OWFiY2RlZg==$/zQmi4PetmjUq9m1kQeGg5JLffhgBbU+AyLiJPDanHhLL0UoHnoh4MmB24tE7xZ8YLleV8BX7XBZg2HocwGINQ=="

func TestFastHashFormat(t *testing.T) {
	for password, want := range map[string]bool{"password": true, "Password": false, "": false} {
		if ok, err := auth.Verify(fastReference, []byte(password)); ok != want || err != nil {
			t.Errorf("%q: %v, %v", password, ok, err)
		}
	}
	if one, two := auth.FastHash([]byte("a")), auth.FastHash([]byte("a")); one == two || auth.Foreign(one) {
		t.Errorf("the hashes are unsalted, or would be replaced at a login: %s, %s", one, two)
	}
	for _, damaged := range []string{"$fast$", "$fast$$", fastReference[:len(fastReference)-3], fastReference + "$"} {
		if err := auth.ValidHash(damaged); !errors.Is(err, auth.ErrHash) {
			t.Errorf("%q: %v", damaged, err)
		}
	}
}

func TestFastHashNeedsNoWorkerUnlessWrong(t *testing.T) {
	cache := auth.NewMemory(auth.MemoryConfig{})
	cache.SetKey(1, []byte(strings.Repeat("k", 32)))
	v := auth.NewVerifier(1, 0, cache, func(user, _ string) func(string) {
		t.Errorf("the hash of %s is replaced", user)
		return nil
	})
	require.NoError(t, v.SetCost(cheap))
	u := auth.User{Name: "u", Hash: auth.FastHash([]byte("right")), Version: 7}
	release := v.Hold()
	if id, err := v.Match(t.Context(), u, []byte("right")); id != 7 || err != nil || cache.Len() != 0 {
		t.Errorf("the right password while all workers are busy: ID %d, %v, %d cached", id, err, cache.Len())
	}
	// A wrong password must meet the same fate as an unknown user, whether or not a worker is free.
	for _, want := range []error{auth.ErrBusy, auth.ErrWrongPassword} {
		for _, u := range []auth.User{u, {}} {
			if _, err := v.Match(t.Context(), u, []byte("wrong")); !errors.Is(err, want) {
				t.Errorf("user %q: %v, want %v", u.Name, err, want)
			}
		}
		release()
		release = func() {}
	}
	if hashed, _ := v.Checks(); hashed != 2 {
		t.Errorf("two refusals cost %d slow hashes", hashed)
	}
}

func TestEstimateHashingCountsSlowHashes(t *testing.T) {
	v, now, slow := auth.NewVerifier(1, 0, nil, nil), time.Now(), mustHash(t, "secret")
	users := []auth.User{
		{Name: "generated", Hash: fastReference}, {Name: "certificate"},
		{Name: "disabled", Hash: slow, Disabled: true}, {Name: "expired", Hash: slow, Expires: now.Add(-time.Hour)},
	}
	estimate := func() (int, time.Duration) {
		return v.EstimateHashing(auth.NewPolicy(1, slices.Values(users), slices.Values([]auth.ACL{})), now)
	}
	if n, total := estimate(); n != 0 || total != 0 {
		t.Errorf("without slow hashes: %d users, %v", n, total)
	}
	users = append(users, auth.User{Name: "supplied", Hash: slow}, auth.User{Name: "imported", Hash: sha512Hash})
	if n, total := estimate(); n != 2 || total <= 0 {
		t.Errorf("with two slow hashes: %d users, %v", n, total)
	}
}
