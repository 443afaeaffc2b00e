package apply

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/test/support/seed"
)

const stepUsers = 12

// randomAccess returns a file. Its shared rules depend on shared alone.
func randomAccess(r, shared *rand.Rand) string {
	rules := func(r *rand.Rand) string {
		return fmt.Sprintf("[%s publish t%d, %s publish t%d]", []string{"allow", "deny"}[r.IntN(2)], r.IntN(3), []string{"allow", "deny"}[r.IntN(2)], r.IntN(3))
	}
	acls, users := fmt.Sprintf("acls:\n  '*': %s\n  role:r0: %s\n  role:r1: %s\n", rules(shared), rules(shared), rules(shared)), "users:\n  stays: {}\n"
	for i := range stepUsers {
		if r.IntN(3) > 0 {
			users += fmt.Sprintf("  u%d: {password_env: %c, roles: [r%d], disabled: %t}\n", i, 'A'+r.IntN(2), r.IntN(2), r.IntN(6) == 0)
		}
		if r.IntN(2) == 0 {
			acls += fmt.Sprintf("  user:u%d: %s\n", i, rules(r))
		}
	}
	return "allow_mass_prune: true\n" + acls + users
}

// accessOf describes each user's password and permissions, or has "" for one without access.
func accessOf(p *auth.Policy, strangers bool) (all [stepUsers]string) {
	for i := range all {
		name := fmt.Sprint("u", i)
		if u, known := p.User(name); (known || strangers) && !u.Disabled {
			_, password, _ := strings.Cut(u.Hash, " of ")
			rights := p.RightsOf(auth.Who{User: name})
			all[i] = fmt.Sprint(password, rights.MayPublish("t0"), rights.MayPublish("t1"), rights.MayPublish("t2"))
		}
	}
	return all
}

// TestStepsNeverMixAccess interrupts an apply after every step, and repeats it until it is done.
func TestStepsNeverMixAccess(t *testing.T) {
	split, files := 0, seed.Cases(60)
	for seed := range uint64(files) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r, strangers := rand.New(rand.NewPCG(seed, 0)), seed%3 == 0
			first, second := randomAccess(r, rand.New(rand.NewPCG(seed, 1))), randomAccess(r, rand.New(rand.NewPCG(seed, 1+seed%2)))
			s, whole := newSite(t), newSite(t)
			s.writes(1, first, "")
			whole.writes(1, second, "")
			before, after := accessOf(s.Store.Policy(), strangers), accessOf(whole.Store.Policy(), strangers)

			interrupted := false
			s.stepChanges, s.ExternalLogins = 3, func() bool { return strangers }
			s.node.BeforePropose = func() error {
				if interrupted {
					return fault.Errorf(fault.Unavailable, "interrupted")
				}
				interrupted = true
				return nil
			}
			for done := false; !done; split++ {
				interrupted = false
				report, err := s.try(second, "prune")
				if done = err == nil; !done && !strings.Contains(err.Error(), "at least 1 of") {
					t.Fatal(report, err)
				}
				for i, now := range accessOf(s.Store.Policy(), strangers) {
					if now != "" && now != before[i] && now != after[i] {
						t.Fatalf("u%d has %q on its way from %q to %q", i, now, before[i], after[i])
					}
				}
			}
			if s.text() != whole.text() {
				t.Errorf("the steps led to\n%s\nand not to\n%s", s.text(), whole.text())
			}
		})
	}
	if split < 2*files {
		t.Errorf("%d files took only %d steps", files, split)
	}
}
