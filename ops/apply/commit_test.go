package apply

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/mqcluster/mqcluster/auth"
	"github.com/mqcluster/mqcluster/fsm/logpb"
	"github.com/mqcluster/mqcluster/internal/fault"
	"github.com/mqcluster/mqcluster/ops/access"
)

// otherNode returns a site with the same state, whose applies do not wait for those of s.
func (s *site) otherNode() *site {
	other := newSite(s.t)
	other.node, other.Store, other.Cluster, other.Changes, other.Connectors = s.node, s.Store, s.Cluster, s.Changes, s.Connectors
	other.Kinds = other.newKinds()
	return other
}

// beforeProposal runs f once, just before the nth proposal from now, counted from 0.
func (s *site) beforeProposal(n int, f func()) {
	s.node.BeforePropose = func() error {
		if n--; n < 0 {
			s.node.BeforePropose = nil
			f()
		}
		return nil
	}
}

func opsFile(owner, rule, role string) string {
	return fmt.Sprintf("%s\nacls: {role:ops: [%q]}\nusers: {u: {roles: [%s]}}\n", owner, rule, role)
}

// TestTwoAppliesNeverMix: one file gives u the role ops, and the other gives that role every permission.
func TestTwoAppliesNeverMix(t *testing.T) {
	const narrow, wide = "allow subscribe b/#", "allow both #"
	for name, tt := range map[string]struct {
		slow, fast string
		byHand     bool
		conflict   bool
	}{
		"one owner":                   {slow: "owner: plant", fast: "owner: plant", conflict: true},
		"no owner":                    {},
		"two owners, objects by hand": {slow: "owner: red", fast: "owner: blue", byHand: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			if tt.byHand {
				s.node.MustPropose(access.UserItem(&logpb.UserPut{Name: "u"}))
				s.node.MustPropose(access.ACLItem(auth.ACL{Subject: "role:ops", Rules: []auth.Rule{{Action: 1, Filter: "x"}}}))
			}
			s.writes(1, opsFile(tt.slow, narrow, "view"), "ownerless")
			s.beforeProposal(0, func() { s.otherNode().writes(1, opsFile(tt.fast, wide, "view"), "ownerless") })
			_, err := s.try(opsFile(tt.slow, narrow, "ops"), "ownerless")
			if s.Store.Policy().RightsOf(auth.Who{User: "u"}).MayPublish("x") {
				t.Error("u has a permission that neither file gives it")
			}
			switch {
			case tt.conflict && fault.KindOf(err) == fault.Conflict:
				s.says(err.Error(), []string{"owner plant was applied at the same time", "changed nothing"})
				s.writes(0, opsFile(tt.fast, wide, "view"), "ownerless")
			case !tt.conflict && err == nil:
				s.writes(0, opsFile(tt.slow, narrow, "ops"), "ownerless")
			default:
				t.Errorf("the slower apply ended with %v", err)
			}
		})
	}
}

// TestOvertakenSteps runs a whole apply before a random step of another. It may find nothing to change.
func TestOvertakenSteps(t *testing.T) {
	outcomes := map[string]int{}
	for seed := range uint64(60) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r, s := rand.New(rand.NewPCG(seed, 0)), newSite(t)
			file := func() string { return randomAccess(r, rand.New(rand.NewPCG(seed, r.Uint64N(2)))) }
			s.writes(1, file(), "")
			slow, fast, other, step := file(), file(), s.otherNode(), r.IntN(3)
			s.stepChanges, other.stepChanges = 3, 3
			outcome := "not overtaken"
			s.beforeProposal(step, func() {
				if outcome = "planned again"; seed%4 == 0 {
					fast, outcome = s.otherNode().text(), "nothing to change"
				}
				if report, err := other.try(fast, "prune"); err != nil {
					t.Fatal(report, err)
				}
			})
			winner := slow
			if report, err := s.try(slow, "prune"); step == 0 && outcome == "planned again" {
				if winner, outcome = fast, "conflict"; fault.KindOf(err) != fault.Conflict {
					t.Fatalf("the loser ended with %v", err)
				}
			} else if err != nil {
				t.Fatal(report, err)
			}
			s.writes(0, winner, "prune")
			outcomes[outcome]++
		})
	}
	if outcomes["conflict"] == 0 || outcomes["planned again"] == 0 || outcomes["nothing to change"] == 0 {
		t.Errorf("the seeds miss a case: %v", outcomes)
	}
}

func TestPlanningAgainIsBounded(t *testing.T) {
	s, plans := newSite(t), 0
	other := s.otherNode()
	var overtake func()
	overtake = func() {
		plans++
		other.writes(1, fmt.Sprintf("owner: busy\nusers: {b%d: {}}", plans), "")
		s.beforeProposal(0, overtake)
	}
	s.beforeProposal(0, overtake)
	if _, err := s.try("users: {a: {}}", ""); fault.KindOf(err) != fault.Conflict || plans != maxPlans || s.Store.User("a") != nil {
		t.Errorf("after %d plans: %v", plans, err)
	}
}

func TestRejectionAfterAStepSaysSo(t *testing.T) {
	s := newSite(t)
	s.stepChanges = 1
	s.beforeProposal(1, func() { s.otherNode().writes(1, "owner: other\nusers: {b: {roles: [r]}}", "") })
	report, err := s.try("users: {a: {}, b: {}}", "")
	s.says(fmt.Sprint(report, err), []string{"belongs to owner other", "the file is partly applied"})
}
