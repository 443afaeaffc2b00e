package login

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

func loginOf(tenant, user, client string, age time.Duration) *storedLogin {
	return &storedLogin{StoredLogin: fsm.StoredLogin{Tenant: tenant, User: user, Client: client}, age: age}
}

func TestLoginsToForget(t *testing.T) {
	// A login takes a little more than one record, and a user's newest one twice that.
	const day, record, plenty = 24 * time.Hour, recordBytes + 20, 1 << 20
	for name, c := range map[string]struct {
		maxAge time.Duration
		limits loginLimits
		want   map[string][]string
	}{
		"within the limits":            {0, loginLimits{plenty, plenty, plenty}, map[string][]string{}},
		"too old":                      {7 * day, loginLimits{plenty, plenty, plenty}, map[string][]string{"fleet": {"f2"}}},
		"a user's limit":               {0, loginLimits{3 * record, plenty, plenty}, map[string][]string{"random": {"r3", "r4"}}},
		"a program displaces no fleet": {0, loginLimits{plenty, 6 * record, plenty}, map[string][]string{"random": {"r3", "r4"}}},
		"the park displaces no tenant": {0, loginLimits{plenty, plenty, 6 * record}, map[string][]string{"random": {"r2", "r3", "r4"}, "fleet": {"f2"}}},
	} {
		inUse := loginOf("", "random", "connected", 100*day)
		inUse.Connected = true
		all := []*storedLogin{
			loginOf("", "fleet", "f2", 15*day), loginOf("", "fleet", "f1", 13*day), loginOf("acme", "alone", "a", 100*day), inUse,
			loginOf("", "random", "r4", 4), loginOf("", "random", "r1", 1), loginOf("", "random", "r3", 3), loginOf("", "random", "r2", 2),
		}
		got, overLimit := loginsToForget(all, c.maxAge, c.limits)
		if !reflect.DeepEqual(got, c.want) || overLimit != (len(got["random"]) > 0) {
			t.Errorf("%s: got %v, %t; want %v", name, got, overLimit, c.want)
		}
	}
}

func TestEqualAnswersCountOnce(t *testing.T) {
	for answers, want := range map[int]int{1: 0, 100: 91} {
		var all []*storedLogin
		for i := range 100 {
			l := loginOf("", "fleet", fmt.Sprint(i), time.Duration(i))
			l.Answer, l.grantBytes = fmt.Sprint(i%answers), 100_000
			all = append(all, l)
		}
		if got, _ := loginsToForget(all, 0, loginLimitsFor(16_000_000)); len(got["fleet"]) != want {
			t.Errorf("with %d different answers, %d logins are deleted; want %d", answers, len(got["fleet"]), want)
		}
	}
}

func TestStoredLoginsStayWithinTheLimits(t *testing.T) {
	seed.Check(t, func(t *rapid.T) {
		limits := loginLimitsFor(rapid.Uint64Range(50_000, 500_000).Draw(t, "memory"))
		var all []*storedLogin
		for i := range rapid.IntRange(0, 200).Draw(t, "logins") {
			user := rapid.IntRange(0, 20).Draw(t, "user")
			l := loginOf(fmt.Sprint("t", user%4), fmt.Sprint("u", user), fmt.Sprint(i), time.Duration(rapid.IntRange(0, 50).Draw(t, "age")))
			l.Connected, l.grantBytes = rapid.Bool().Draw(t, "connected"), rapid.IntRange(0, 5000).Draw(t, "bytes")
			all = append(all, l)
		}
		forget, _ := loginsToForget(all, 0, limits)
		used := map[string]int{}
		for _, l := range all {
			switch forgotten := slices.Contains(forget[l.User], l.Client); {
			case forgotten && l.Connected:
				t.Fatalf("the login of the connected client %s is deleted", l.Client)
			case forgotten || l.Connected:
				continue
			}
			for group, limit := range map[string]int{l.User: limits.user, l.Tenant: limits.tenant, "all": limits.total} {
				if used[group] += recordBytes + l.grantBytes; used[group] > limit {
					t.Fatalf("%s keeps more than %d bytes", group, limit)
				}
			}
		}
	})
}

func TestGrowthCountsASharedGrantOnce(t *testing.T) {
	grant := &auth.Grant{Rules: make([]auth.Rule, 10)}
	var growth loginGrowth
	for i := 1; i <= 20; i++ {
		if due := growth.add(100, grant, grant.Size()+1000); due != (i%10 == 0) {
			t.Errorf("after %d logins, a check is due: %t", i, due)
		}
	}
}
