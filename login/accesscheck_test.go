package login

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/auth/mechanism"
	"github.com/mqcluster/mqcluster/broker"
)

func factsOf(now time.Time, users ...auth.User) accessState {
	return accessState{
		now: now, policy: auth.NewPolicy(1, slices.Values(users), nil), bans: auth.NewBans(slices.Values([]auth.Ban{{Kind: auth.BanClient, Value: "banned"}, {Kind: auth.BanUser, Value: "Bea"}, {Kind: auth.BanUser, Value: "Jo@example.org"}})),
		isRevoked: func(serial string) bool { return serial == "revoked" }, backends: []string{auth.FromLDAP},
	}
}

func TestRule(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	past, soon, late := now.Add(-time.Second), now.Add(time.Minute), now.Add(time.Hour)
	cert := func(until time.Time) *x509.Certificate { return &x509.Certificate{NotAfter: until} }
	of := func(name string) *x509.Certificate {
		return &x509.Certificate{NotAfter: late, Subject: pkix.Name{CommonName: name}}
	}
	passwords := []auth.Password{{Hash: "h", ID: 7}, {ID: 6}}
	f := factsOf(now,
		auth.User{Name: "own", Hash: "h", Version: 5},
		auth.User{Name: "guest", Expires: soon},
		auth.User{Name: "expired", Expires: now},
		auth.User{Name: "off", Disabled: true},
		auth.User{Name: "anna", Source: auth.FromLDAP, Version: 5, Passwords: passwords},
		auth.User{Name: "uwe", Source: auth.FromLDAP, Disabled: true},
		auth.User{Name: "UWE", Source: auth.FromLDAP},
		auth.User{Name: "bea", Source: auth.FromLDAP},
		auth.User{Name: "jo", Source: auth.FromLDAP, Aliases: []string{"jo@example.org"}},
		auth.User{Name: "BEA"},
		auth.User{Name: "left", Source: auth.FromLDAP, Refusal: "the account is disabled"},
		auth.User{Name: "former", Source: auth.FromHTTP, Version: 5, Passwords: passwords},
	)
	for name, c := range map[string]struct {
		connRecord
		until time.Time
		err   error
	}{
		"anonymous":                       {},
		"a password":                      {connRecord: connRecord{authResult: authResult{user: "own", passwordID: 5, version: 5}}},
		"a password that was changed":     {connRecord: connRecord{authResult: authResult{user: "own", passwordID: 4, version: 4}}, err: errOldPassword},
		"a user that was removed":         {connRecord: connRecord{cert: cert(late), authResult: authResult{user: "gone"}}, err: auth.ErrUnknownUser},
		"a certificate":                   {connRecord: connRecord{cert: cert(late), authResult: authResult{user: "own"}}, until: late},
		"a user that expires first":       {connRecord: connRecord{cert: cert(late), authResult: authResult{user: "guest"}}, until: soon},
		"an expired user":                 {connRecord: connRecord{cert: cert(late), authResult: authResult{user: "expired"}}, err: auth.ErrExpired},
		"an expired certificate":          {connRecord: connRecord{cert: cert(past), authResult: authResult{user: "own", passwordID: 5, version: 5}}, err: errCertExpired},
		"a revoked certificate, no user":  {connRecord: connRecord{cert: cert(late), serial: "revoked"}, err: errCertRevoked},
		"a token without a user":          {connRecord: connRecord{authResult: authResult{user: "gone", token: &mechanism.Token{Expires: soon}}}, until: soon},
		"an expired token":                {connRecord: connRecord{authResult: authResult{user: "own", token: &mechanism.Token{Expires: now}}}, err: errTokenExpired},
		"a token of a disabled user":      {connRecord: connRecord{authResult: authResult{user: "off", token: &mechanism.Token{Expires: soon}}}, err: auth.ErrDisabled},
		"a source's password":             {connRecord: connRecord{authResult: authResult{user: "anna", passwordID: 7, version: 5, expires: soon}}, until: soon},
		"one that it has refused since":   {connRecord: connRecord{authResult: authResult{user: "anna", passwordID: 6, version: 5}}, err: errOldPassword},
		"one whose time has passed":       {connRecord: connRecord{authResult: authResult{user: "anna", passwordID: 7, version: 5, expires: now}}, err: errLoginExpired},
		"a certificate of a leaver":       {connRecord: connRecord{cert: cert(late), authResult: authResult{user: "left"}}, err: auth.ErrSource},
		"a source that is no longer used": {connRecord: connRecord{authResult: authResult{user: "former", passwordID: 7, version: 5}}, err: auth.ErrUnknownUser},
		"a disabled user's certificate":   {connRecord: connRecord{cert: of("off"), authResult: authResult{user: "own"}}, err: auth.ErrDisabled},
		"an expiring user's certificate":  {connRecord: connRecord{cert: of("guest"), authResult: authResult{user: "own"}}, until: soon},
		"a disabled user in capitals":     {connRecord: connRecord{authResult: authResult{user: "UWE"}}, err: auth.ErrDisabled},
		"a ban in another case":           {connRecord: connRecord{authResult: authResult{user: "bea"}}, err: auth.ErrBanned},
		"which spares a local user":       {connRecord: connRecord{authResult: authResult{user: "BEA"}}},
		"a ban of an alias":               {connRecord: connRecord{authResult: authResult{user: "jo"}}, err: auth.ErrBanned},
		"a ban":                           {connRecord: connRecord{client: "banned"}, err: auth.ErrBanned},
	} {
		if until, err := f.checkAccess(&c.connRecord); !errors.Is(err, c.err) || err == nil && !until.Equal(c.until) {
			t.Errorf("%s: until %v, %v; want until %v, %v", name, until, err, c.until, c.err)
		}
	}
	f.isTrusted = func(*x509.Certificate) bool { return false }
	if _, err := f.checkAccess(&connRecord{cert: cert(late)}); !errors.Is(err, errCertUntrusted) {
		t.Errorf("a certificate of a retired CA: %v", err)
	}
}

// logIn opens connection number i and applies the rule to it.
func (s *connRegistry) logIn(i int, user string, read func() accessState) error {
	remote := netip.AddrPortFrom(netip.MustParseAddr("192.0.2.1"), uint16(i))
	s.add(nil, broker.ConnInfo{Remote: remote}, nil)
	return s.admit(broker.Credentials{Address: remote, ClientID: fmt.Sprint(i)}, authResult{user: user}, read)
}

func TestLoginsRacingWithALossAreRefusedOrEnded(t *testing.T) {
	for seed := range uint64(50) {
		var s connRegistry
		var disabled atomic.Bool
		var admitted, ended atomic.Int64
		read := func() accessState { return factsOf(time.Now(), auth.User{Name: "dev", Disabled: disabled.Load()}) }
		var all sync.WaitGroup
		const logins = 40
		when := rand.New(rand.NewPCG(seed, 0)).IntN(logins)
		for i := range logins {
			all.Go(func() {
				if s.logIn(i, "dev", read) == nil {
					admitted.Add(1)
				}
			})
			if i == when {
				all.Go(func() {
					disabled.Store(true)
					ended.Add(int64(len(s.sweep(read))))
				})
			}
		}
		all.Wait()
		if again := s.sweep(read); admitted.Load() != ended.Load() || len(again) > 0 {
			t.Fatalf("seed %d: %d were admitted, %d ended, and %d left for a later sweep", seed, admitted.Load(), ended.Load(), len(again))
		}
	}
}

func TestSweepIsDueWhenAccessExpires(t *testing.T) {
	start := time.Unix(1_800_000_000, 0)
	now := start
	read := func() accessState {
		return factsOf(now, auth.User{Name: "0", Expires: start.Add(time.Minute)}, auth.User{Name: "1", Expires: start.Add(time.Hour)}, auth.User{Name: "2"})
	}
	var s connRegistry
	for _, i := range []int{2, 1, 0} {
		if err := s.logIn(i, fmt.Sprint(i), read); err != nil {
			t.Fatal(err)
		}
	}
	for i, after := range []time.Duration{time.Minute, time.Hour} {
		if now = start.Add(after - time.Second); len(s.sweepExpired(read)) != 0 || s.visits.Load() != uint64(i) {
			t.Fatalf("a connection is checked before %v", after)
		}
		now = start.Add(after)
		if lost := s.sweepExpired(read); len(lost) != 1 || lost[0].user != fmt.Sprint(i) {
			t.Fatalf("after %v: %+v", after, lost)
		}
	}
	if now = now.AddDate(10, 0, 0); len(s.sweepExpired(read)) != 0 || s.visits.Load() != 2 {
		t.Error("a sweep is due though nothing expires")
	}
}
