package backend

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// inEachMode runs a test on a virtual clock: with a service account, and with users who bind by name.
func inEachMode(t *testing.T, test func(*testing.T, *fakeLDAP)) {
	for _, bindDN := range []string{serviceDN, "uid=%u," + people, "%u@example.org"} {
		t.Run(bindDN, func(t *testing.T) {
			withFake(t, func(t *testing.T, f *fakeLDAP) {
				if f.config.BindDN = bindDN; bindDN != serviceDN {
					f.config.PasswordFile = ""
				}
				test(t, f)
			})
		})
	}
}

func withFake(t *testing.T, test func(*testing.T, *fakeLDAP)) {
	synctest.Test(t, func(t *testing.T) { test(t, newFakeLDAP(t)) })
}

func (f *fakeLDAP) wantFailed(dn string, want int) {
	f.t.Helper()
	if f.failed[dn] != want {
		f.t.Errorf("%s has had %d failed binds, want %d", dn, f.failed[dn], want)
	}
}

func TestStalePasswordCostsOneBind(t *testing.T) {
	inEachMode(t, func(t *testing.T, f *fakeLDAP) {
		var memory BindTracker
		for range 12 {
			g := f.open(&memory) // as after a change of the configuration
			for _, name := range []string{"anna", "ANNA", "anna@example.org", `EXAMPLE\Anna`} {
				expect(t, g, name, "stale", "no")
			}
			expect(t, g, "anna", "pw-anna", "yes")
		}
		f.wantFailed(annaDN, 1)
	})
}

func TestGuessesAreBounded(t *testing.T) {
	inEachMode(t, func(t *testing.T, f *fakeLDAP) {
		g := f.node()
		expect(t, g, "anna", "pw-anna", "yes")
		var all sync.WaitGroup
		for i := range 60 {
			name := []string{"anna", "Anna", "anna@EXAMPLE.org", `example\anna`, " anna", "änna"}[i%6]
			all.Go(func() {
				if _, err := ask(t, g, name, fmt.Sprint("guess", i)); verdict(err) != "no" && verdict(err) != "busy" {
					t.Errorf("%q: %v", name, err)
				}
			})
		}
		all.Wait()
		if expect(t, g, "anna", "another", "busy", "lockout"); f.failed[annaDN] > 3 || g.NeedsProbe() {
			t.Errorf("%d failed binds; the source is in doubt: %t", f.failed[annaDN], g.NeedsProbe())
		}
		expect(t, g, "svc", "pw-svc", "yes")
		expect(t, g, "anna", "pw-anna", "yes")
	})
}

func TestFirstLoginAfterTheQuietPeriod(t *testing.T) {
	inEachMode(t, func(t *testing.T, f *fakeLDAP) {
		g := f.node()
		for i := range 3 {
			expect(t, g, "anna", fmt.Sprint(i), "no")
		}
		time.Sleep(30 * time.Minute) // of synctest: the lockout window
		expect(t, g, "anna", "pw-anna", "busy")
		time.Sleep(3 * time.Minute) // the tenth that the quiet period adds
		expect(t, g, "anna", "pw-anna", "yes")
	})
}

func TestHoldShowsTheLimit(t *testing.T) {
	inEachMode(t, func(t *testing.T, f *fakeLDAP) {
		g := f.node()
		want := func(password string, held, exempt bool) {
			t.Helper()
			h, err := g.CheckLockout(t.Context(), Login{User: "ANNA", Password: []byte(password)})
			if err != nil || strings.Contains(h.Reason, "until 2000-01-01T00:33:00Z") != held || h.Exempt != exempt {
				t.Errorf("with %q: %+v, %v", password, h, err)
			}
		}
		expect(t, g, "anna", "pw-anna", "yes")
		for i := range 3 {
			want("", false, false)
			expect(t, g, "anna", fmt.Sprint(i), "no")
		}
		want("", true, true)
		want("pw-anna", true, true)
		want("another", true, false)
		f.wantFailed(annaDN, 3)
		time.Sleep(33 * time.Minute) // of synctest
		want("another", false, false)
	})
}

// Failures that trickle in never let the directory's count restart, unless we pause.
func TestNoScheduleLocksAnAccount(t *testing.T) {
	for seed := range uint64(20) {
		withFake(t, func(t *testing.T, f *fakeLDAP) {
			random, nodes := rand.New(rand.NewPCG(seed, 0)), []*Backend{f.node()}
			if seed%2 == 0 {
				f.shows, nodes = "badPwdCount", append(nodes, f.node(), f.node(), f.node(), f.node())
			}
			for range 100 {
				time.Sleep(time.Duration(random.IntN(1<<random.IntN(12))) * time.Second) // of synctest: from bursts to long pauses
				at := random.IntN(len(nodes))
				if f.shows != "" && random.IntN(10) == 0 {
					nodes[at] = f.node()
				}
				_, _ = ask(t, nodes[at], "anna", fmt.Sprint(random.IntN(20)))
			}
			if f.peak[annaDN] != 3 {
				t.Errorf("seed %d: the directory's count reached %d, want 3", seed, f.peak[annaDN])
			}
		})
	}
}

func TestStalePasswordWhereFailuresNeverExpire(t *testing.T) {
	withFake(t, func(t *testing.T, f *fakeLDAP) {
		f.shows = "pwdFailureTime"
		g := f.node()
		for range 100 {
			expect(t, g, "anna", "stale", "no")
			time.Sleep(time.Hour)
		}
		f.wantFailed(annaDN, 2)
		expect(t, g, "anna", "pw-anna", "yes")
	})
}

func TestRefusedPasswordBecomesRight(t *testing.T) {
	for _, stamp := range []string{"pwdLastSet", "pwdChangedTime", "description"} {
		withFake(t, func(t *testing.T, f *fakeLDAP) {
			g := f.node()
			expect(t, g, "anna", "pw-anna", "yes")
			expect(t, g, "anna", "next", "no")
			f.set(annaDN, "userPassword", "next", stamp, "2")
			expect(t, g, "anna", "next", "yes")
			expect(t, g, "anna", "pw-anna", "no")
		})
	}
}

func TestLoginElsewhereLiftsTheLimit(t *testing.T) {
	withFake(t, func(t *testing.T, f *fakeLDAP) {
		f.shows = "badPwdCount"
		g := f.node()
		for i := range 3 {
			expect(t, g, "anna", fmt.Sprint(i), "no")
		}
		expect(t, g, "anna", "pw-anna", "busy")
		must(t, simpleBind(f, annaDN, "pw-anna"))
		expect(t, g, "anna", "pw-anna", "yes")
	})
}

func TestNoLimit(t *testing.T) {
	withFake(t, func(t *testing.T, f *fakeLDAP) {
		f.config.MaxFailures = 0
		g := f.node()
		for i := range 2 * maxRefusedPasswords {
			expect(t, g, "anna", fmt.Sprint(i/2), "no")
		}
		f.wantFailed(annaDN, maxRefusedPasswords)
	})
}

func TestStaleServicePassword(t *testing.T) {
	withFake(t, func(t *testing.T, f *fakeLDAP) {
		f.config.FallbackURLs = []string{"second"}
		g := f.node()
		expect(t, g, "anna", "pw-anna", "yes")
		f.set(serviceDN, "userPassword", "rotated")
		var all sync.WaitGroup
		for range 16 {
			all.Go(func() { expect(t, g, "anna", "pw-anna", "unknown", "bind_dn", "password_file") })
		}
		all.Wait()
		if _, err := g.Lookup(t.Context(), "anna"); verdict(err) != "unknown" {
			t.Errorf("lookup: %v", err)
		}
		f.wantFailed(serviceDN, 1)

		// Five nodes that start at different times probe for six hours.
		nodes := []*Backend{g}
		for minute := range 6 * 60 {
			if minute%12 == 11 && len(nodes) < 5 {
				nodes = append(nodes, f.node())
			}
			for _, n := range nodes {
				if n.Probe(t.Context()) == nil {
					t.Fatal("the probe succeeds")
				}
			}
			time.Sleep(time.Minute)
		}
		if f.peak[serviceDN] >= 10 || f.failed[serviceDN] < 20 {
			t.Errorf("the directory's count reached %d, with %d tries in all", f.peak[serviceDN], f.failed[serviceDN])
		}
		f.writePassword("rotated")
		if err := g.Probe(t.Context()); err != nil {
			t.Errorf("with the corrected file: %v", err)
		}
	})
}

func TestRestartsCostTheServiceAccountNothing(t *testing.T) {
	withFake(t, func(t *testing.T, f *fakeLDAP) {
		file := filepath.Join(t.TempDir(), "refused")
		f.set(serviceDN, "userPassword", "rotated")
		for range 10 {
			expect(t, f.open(&BindTracker{File: file}), "anna", "pw-anna", "unknown", "bind_dn")
		}
		f.wantFailed(serviceDN, 1)
		f.writePassword("rotated")
		if err := os.Chtimes(f.config.PasswordFile, time.Now(), time.Now()); err != nil { // the system's clock is coarse
			t.Fatal(err)
		}
		expect(t, f.open(&BindTracker{File: file}), "anna", "pw-anna", "yes")
	})
}

func TestFloodOfNamesKeepsAnAccountAtItsLimit(t *testing.T) {
	var m BindTracker
	fail := func(account string, n int) {
		_ = m.withRecord(t.Context(), account, func(r *bindRecord) error {
			r.failures += n
			return nil
		})
	}
	fail("anna", 3)
	for i := range maxBindRecords + 5000 {
		fail(fmt.Sprint(i), 1)
	}
	if len(m.records) != maxBindRecords || m.records["anna"] == nil {
		t.Errorf("%d records; that of anna: %v", len(m.records), m.records["anna"])
	}
}
